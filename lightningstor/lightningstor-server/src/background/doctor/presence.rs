//! Checks whether the disks still have one object's data.

use std::time::Duration;

use tokio::time::timeout;

use super::{inspection::block_runs, probe::Probe};
use crate::{
    background::throttle::Throttle,
    metadata::head::Head,
    storage::{disks::Disks, shards::ShardId},
};

const BLOCKS_PER_QUERY: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Whether the responding disks have too few shards of any block of the object. In doubt, it is lost.
pub(crate) async fn is_lost(disks: &Disks, head: &Head) -> bool {
    // Reading is expensive, so checksums are verified only once a read or a scrub has found damage.
    let has_damage = disks.local().iter().any(|disk| disk.counts().damaged.get() > 0);
    let probe = Probe::new(disks.clone(), has_damage.then(|| Throttle::new(u64::MAX)));
    timeout(TIMEOUT, lacks_block(probe, head)).await.unwrap_or(true)
}

async fn lacks_block(mut probe: Probe, head: &Head) -> bool {
    let mut blocks = Vec::new();
    for (first, count) in block_runs(head) {
        blocks.extend((0..count).map(|number| ShardId { number, ..first }));
    }
    for batch in blocks.chunks(BLOCKS_PER_QUERY) {
        if probe.find(batch).await.iter().any(|block| block.is_lost) {
            return true;
        }
    }
    false
}
