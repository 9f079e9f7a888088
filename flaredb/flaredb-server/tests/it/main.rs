//! The server as its callers see it: whole processes over TLS on real ports, with real data folders.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

#[path = "../../../flaredb-node/tests/support/altered.rs"]
mod altered;
mod audits;
#[path = "../../../flaredb-node/tests/support/authority.rs"]
mod authority;
#[path = "../../../../common/photon-runtime/tests/support/budget.rs"]
mod budget;
mod checks;
mod cloud;
mod cluster;
mod credentials;
mod dashboard;
#[path = "../../../flaredb-engine/tests/it/disk.rs"]
mod disk;
mod failed_sync;
mod forgetting;
mod full_disk;
mod kills;
mod logs;
#[path = "../../../../common/photon-runtime/tests/support/monitoring.rs"]
mod monitoring;
mod namespaces;
mod overload;
#[path = "../../../../common/photon-runtime/tests/support/program.rs"]
mod program;
mod records;
mod restart;
mod secrets;
mod snapshots;
mod verbs;
