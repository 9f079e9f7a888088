//! Real nodes in this process: TLS between them and before etcd's port, databases in temporary folders, clients made of
//! etcd's own protobuf.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a helper that fails is a test that fails")]

#[path = "../../../../flaredb/flaredb-node/tests/support/altered.rs"]
mod altered;
mod audits;
mod auth;
mod callers;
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
mod secrets;
mod sessions;
mod snapshots;
mod streams;
mod users;
mod verbs;
mod watches;

#[test]
fn completions_and_manual_are_generated() {
    photon_testkit::program::check_completions_and_manual(env!("CARGO_BIN_EXE_chainfire"), "chainfire");
}
