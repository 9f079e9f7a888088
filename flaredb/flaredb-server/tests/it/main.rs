//! Integration tests of the server, with TLS, real ports and real data directories.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

#[path = "../../../flaredb-node/tests/support/altered.rs"]
mod altered;
mod audit_log;
mod audits;
mod checks;
mod cli;
mod cloud;
mod cluster;
mod compaction;
mod credentials;
mod damage;
#[path = "../../../flaredb-node/tests/support/damaged_files.rs"]
mod damaged_files;
mod dashboard;
mod default_namespace;
mod errors;
mod expiry;
mod failed_sync;
mod first_start;
mod forwarding;
mod full_disk;
mod groups;
mod kills;
mod logs;
mod moved_member;
mod namespaced;
mod namespaces;
mod overload;
mod processes;
mod projects;
#[path = "../../../flaredb-node/tests/support/read_faults.rs"]
mod read_faults;
mod records;
mod response_size;
mod restart;
mod salvage;
mod secrets;
mod snapshots;

#[test]
fn completions_and_manual_are_generated() {
    photon_testkit::program::check_completions_and_manual(env!("CARGO_BIN_EXE_flaredb"), "flaredb");
}
