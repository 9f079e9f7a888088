//! Real nodes in this process: TLS between them and before etcd's port, databases in temporary folders, clients made of
//! etcd's own protobuf.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a helper that fails is a test that fails")]

#[path = "../../../../flaredb/flaredb-node/tests/support/altered.rs"]
mod altered;
mod audits;
mod auth;
#[path = "../../../../flaredb/flaredb-node/tests/support/authority.rs"]
mod authority;
#[path = "../../../../common/photon-runtime/tests/support/budget.rs"]
mod budget;
mod callers;
mod cloud;
mod credentials;
#[path = "../../../../flaredb/flaredb-engine/tests/it/disk.rs"]
mod disk;
mod full_disk;
mod gossip;
mod history;
mod http;
mod kv;
mod leases;
mod members;
#[path = "../../../../common/photon-runtime/tests/support/monitoring.rs"]
mod monitoring;
mod nodes;
#[path = "../../../../common/photon-runtime/tests/support/program.rs"]
mod program;
mod secrets;
mod sessions;
mod snapshots;
mod streams;
mod turns;
mod users;
mod verbs;
mod watches;
