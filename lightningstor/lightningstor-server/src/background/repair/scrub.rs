//! Periodically reads all blocks, to find bit rot while it can still be repaired.
//!
//! The position is saved in a file on the disk, so a pass resumes after a restart.

use std::{path::PathBuf, time::Duration};

use lightningstor_extents::{BlockId, DataId};
use serde::{Deserialize, Serialize};
use tokio::{fs, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{background::throttle::Throttle, clock, storage::disks::LocalDisk};

/// The number of blocks read between checkpoints.
const BLOCKS_MAX: usize = 1_000;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Position {
    begun_unix_ms: u64,
    /// The last block read, or `None` between passes.
    last: Option<([u8; 16], u32)>,
}

/// Reads all blocks of a disk once per `interval`. Reading a damaged block queues it for repair.
pub(crate) async fn scrub(disk: LocalDisk, throttle: Throttle, interval: Duration, stop: CancellationToken) {
    let work = async {
        let saved = fs::read(position_path(&disk)).await.unwrap_or_default();
        let mut position: Position = serde_json::from_slice(&saved).unwrap_or_default();
        loop {
            if position.last.is_none() {
                let elapsed = Duration::from_millis(clock::unix_ms().abs_diff(position.begun_unix_ms));
                sleep(interval.saturating_sub(elapsed)).await;
                position.begun_unix_ms = clock::unix_ms();
            }
            let after = position.last.map(|(data, index)| BlockId { data: DataId(data), index });
            let blocks = disk.disk().blocks(after, BLOCKS_MAX);
            position.last = blocks.last().map(|block| (block.data.0, block.index));
            if after.is_none() && blocks.is_empty() {
                continue;
            }
            for block in blocks {
                let result = disk.read(block, 0..usize::MAX).await;
                throttle.take(result.map_or(0, |data| data.len())).await;
            }
            if let Err(error) =
                fs::write(position_path(&disk), serde_json::to_vec(&position).unwrap_or_default()).await
            {
                tracing::debug!(%error, disk = %disk.id(), "could not save the scrub position");
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

fn position_path(disk: &LocalDisk) -> PathBuf {
    disk.disk().folder().join("scrub.json")
}

#[cfg(test)]
mod tests {
    use lightningstor_extents::{Disk, Options};

    use super::*;
    use crate::test_cluster::wait_for;

    #[tokio::test]
    async fn scrub_resumes_after_saved_position() {
        let dir = tempfile::tempdir().unwrap();
        let disk = LocalDisk::new(
            Disk::open(dir.path(), &Options { extent_bytes: 1 << 20, free_bytes_min: 0 }).unwrap(),
        );
        let block = |index| BlockId { data: DataId([1; 16]), index };
        for index in 0..3 {
            disk.disk().write(block(index), "data".into()).await.unwrap();
        }
        // Truncate the extent, so that every block read is reported as damaged.
        std::fs::write(dir.path().join("00000001.extent"), "").unwrap();
        let position = Position { begun_unix_ms: clock::unix_ms(), last: Some(([1; 16], 1)) };
        std::fs::write(position_path(&disk), serde_json::to_vec(&position).unwrap()).unwrap();
        tokio::select! {
            () = scrub(disk.clone(), Throttle::new(u64::MAX), Duration::from_secs(3_600), CancellationToken::new()) => {}
            () = wait_for("the pass ends", || std::fs::read_to_string(position_path(&disk)).unwrap().contains("null")) => {}
        }
        assert_eq!(disk.repair_queue().next_damaged().await, [block(2)].into());
    }
}
