//! Makes a replica diverge from its peers, as a disk fault or a bug would. The tests of both database servers
//! include this file.

use std::path::Path;

use flaredb_engine::{Engine, Options, RegionId};
use photon_runtime::Process;

use crate::cloud::wait_for;

/// A value that all replicas hold.
pub(crate) const ORIGINAL: &[u8] = b"original value of a record";
const ALTERED: &[u8] = b"tampered value of a record";

/// Returns the quarantine reason once the node is quarantined. Ignores the other reasons that its condition
/// may have before that.
pub(crate) fn quarantined(process: &Process) -> Option<String> {
    let reason = process.health().readiness().conditions["replica"].reason.clone();
    reason.filter(|reason| reason.starts_with("quarantined: "))
}

/// Replaces [`ORIGINAL`] in a stopped node's data directory, after waiting for the node to release it.
pub(crate) async fn alter(dir: &Path) {
    wait_for("the data directory is unlocked", async || {
        tokio::task::block_in_place(|| std::panic::catch_unwind(|| replace(dir)).ok())
    })
    .await;
}

fn replace(dir: &Path) {
    let engine = Engine::open(&dir.join("state"), Options::default()).unwrap();
    let region = engine.region(RegionId(1)).unwrap();
    let snapshot = region.snapshot().unwrap();
    let rows = snapshot.read(&[], usize::MAX).unwrap().data.to_vec();
    let offset = rows.windows(ORIGINAL.len()).position(|window| window == ORIGINAL).unwrap();
    let altered = [&rows[..offset], ALTERED, &rows[offset + ORIGINAL.len()..]].concat();
    let applied = snapshot.applied().clone();
    drop(snapshot);
    let mut install = region.install().unwrap();
    install.write(&altered).unwrap();
    install.finish(applied).unwrap();
}
