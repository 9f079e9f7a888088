//! Tests with real in-process nodes: TLS on both ports, databases in temporary directories, and clients
//! generated from etcd's protobuf files.

#![expect(clippy::unwrap_used, clippy::panic, reason = "test helpers fail by panicking")]

#[path = "../../../../flaredb/flaredb-node/tests/support/altered.rs"]
mod altered;
mod audits;
mod auth;
mod callers;
mod cli;
mod cloud;
mod credentials;
mod damage;
#[path = "../../../../flaredb/flaredb-node/tests/support/damaged_files.rs"]
mod damaged_files;
mod full_disk;
mod gossip;
mod history;
mod http;
mod kv;
mod leases;
mod locks;
mod members;
mod nodes;
#[path = "../../../../flaredb/flaredb-node/tests/support/read_faults.rs"]
mod read_faults;
mod salvage;
mod secrets;
mod sessions;
mod snapshots;
mod streams;
mod users;
mod watches;

#[test]
fn completions_and_manual_are_generated() {
    photon_testkit::program::check_completions_and_manual(env!("CARGO_BIN_EXE_chainfire"), "chainfire");
}
