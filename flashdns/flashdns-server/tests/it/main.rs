//! FlashDNS as its users meet it: the whole process on free ports, called by gRPC and asked by DNS packets.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "what fails in a test is a failed test"
)]

mod access;
#[path = "../../../../common/photon-runtime/tests/support/budget.rs"]
mod budget;
mod changes;
mod dns;
mod files;
mod lifecycle;
#[path = "../../../../common/photon-runtime/tests/support/monitoring.rs"]
mod monitoring;
mod node;
#[path = "../../../../common/photon-runtime/tests/support/program.rs"]
mod program;
mod restart;
mod transport;
