//! Periodically reads all blocks, to find bit rot while it can still be repaired.
//!
//! The position is saved in a file on the disk, so a pass resumes after a restart. Damage is rarely
//! limited to one block, so a read that finds some starts a pass early.

use std::{path::PathBuf, time::Duration};

use futures::FutureExt as _;
use lightningstor_extents::{BlockId, DataId};
use serde::{Deserialize, Serialize};
use tokio::{fs, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{background::throttle::Throttle, clock, storage::disks::LocalDisk};

/// The number of blocks read between checkpoints.
const BLOCKS_MAX: usize = 1_000;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Position {
    begun_unix_ms: u64,
    /// The last block read, or `None` between passes.
    last: Option<([u8; 16], u32)>,
    /// Damaged blocks are known only in memory, so a restarted process must find them again.
    #[serde(default)]
    has_damage: bool,
}

/// Reads all blocks of a disk once per `interval`. Reading a damaged block queues it for repair.
pub(crate) async fn scrub(disk: LocalDisk, throttle: Throttle, interval: Duration, stop: CancellationToken) {
    let work = async {
        let saved = fs::read(position_path(&disk)).await.unwrap_or_default();
        let mut position: Position = serde_json::from_slice(&saved).unwrap_or_default();
        if position.has_damage {
            position.begun_unix_ms = 0;
        }
        loop {
            if position.last.is_none() {
                let elapsed = Duration::from_millis(clock::unix_ms().abs_diff(position.begun_unix_ms));
                timeout(interval.saturating_sub(elapsed), disk.wait_for_damage()).await.ok();
                position.begun_unix_ms = clock::unix_ms();
            }
            let after = position.last.map(|(data, index)| BlockId { data: DataId(data), index });
            let blocks = disk.disk().blocks(after, BLOCKS_MAX);
            position.last = blocks.last().map(|block| (block.data.0, block.index));
            if after.is_none() && blocks.is_empty() {
                continue;
            }
            for block in blocks {
                throttle.take(disk.scrub(block).await).await;
            }
            // Damage that is found during a pass does not start another.
            disk.wait_for_damage().now_or_never();
            position.has_damage = disk.has_damage();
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
    use tempfile::TempDir;

    use super::*;
    use crate::test_cluster::wait_for;

    fn block(index: u32) -> BlockId {
        BlockId { data: DataId([1; 16]), index }
    }

    /// Returns a disk with three damaged blocks, whose last pass has just started.
    async fn damaged_disk(position: Position) -> (LocalDisk, TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { extent_bytes: 1 << 20, free_bytes_min: 0 };
        let disk = LocalDisk::new(Disk::open(dir.path(), &options).unwrap());
        for index in 0..3 {
            disk.disk().write(block(index), "data".into()).await.unwrap();
        }
        std::fs::write(dir.path().join("00000001.extent"), "").unwrap();
        let position = Position { begun_unix_ms: clock::unix_ms(), ..position };
        std::fs::write(position_path(&disk), serde_json::to_vec(&position).unwrap()).unwrap();
        (disk, dir)
    }

    async fn scrub_during(disk: &LocalDisk, work: impl Future<Output = ()>) {
        let interval = Duration::from_secs(3_600);
        tokio::select! {
            () = scrub(disk.clone(), Throttle::new(u64::MAX), interval, CancellationToken::new()) => {}
            () = work => {}
        }
    }

    async fn wait_for_pass(disk: &LocalDisk) {
        let saved = || std::fs::read_to_string(position_path(disk)).unwrap();
        wait_for("the pass ends", || saved().contains("null")).await;
    }

    async fn wait_for_all_damage(disk: &LocalDisk) {
        wait_for("all damage is found", || disk.counts().damaged.get() == 3).await;
    }

    #[tokio::test]
    async fn scrub_resumes_after_saved_position() {
        let (disk, _dir) = damaged_disk(Position { last: Some(([1; 16], 1)), ..Position::default() }).await;

        scrub_during(&disk, wait_for_pass(&disk)).await;

        assert_eq!(disk.repair_queue().next_damaged().await, [block(2)].into());
    }

    #[tokio::test]
    async fn known_damage_is_found_again_after_restart() {
        let (disk, _dir) = damaged_disk(Position { has_damage: true, ..Position::default() }).await;

        scrub_during(&disk, wait_for_all_damage(&disk)).await;

        assert!(disk.has_damage());
        disk.remove((0..3).map(block).collect()).await.unwrap();
        assert!(!disk.has_damage());
    }

    #[tokio::test]
    async fn failed_read_starts_a_pass() {
        let (disk, _dir) = damaged_disk(Position::default()).await;

        disk.read(block(0), 0..1).await.unwrap_err();

        scrub_during(&disk, wait_for_all_damage(&disk)).await;
    }
}
