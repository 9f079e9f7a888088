//! Tests the client against in-process ChainFire nodes: TLS, authorization, leases and failover.

#![expect(clippy::unwrap_used, reason = "tests")]

mod calls;
#[allow(dead_code, reason = "shared with the server's tests, which use the rest")]
#[path = "../../../chainfire-server/tests/it/cloud.rs"]
mod cloud;
mod connections;
mod leases;
mod passwords;
mod registry;
#[path = "../../../chainfire-server/tests/it/users.rs"]
mod users;
