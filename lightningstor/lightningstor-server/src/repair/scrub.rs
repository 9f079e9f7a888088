//! Reads everything now and then, so that what has rotted is found while there is still something to make it of.
//!
//! How far a pass is stays in a file on the disk, so that restarts neither repeat it nor keep it from ending.

use std::{path::PathBuf, time::Duration};

use lightningstor_extents::{BlockId, DataId};
use serde::{Deserialize, Serialize};
use tokio::{fs, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{clock, disks::LocalDisk, throttle::Throttle};

/// Blocks between two saves of the position.
const BLOCKS_MAX: usize = 1_000;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Position {
    begun_unix_ms: u64,
    /// The last block that was read; `None`: the pass is over.
    last: Option<([u8; 16], u32)>,
}

/// Reads all blocks of a disk, again and again. Reading a damaged block has it restored.
pub(crate) async fn scrub(disk: LocalDisk, pace: Throttle, every: Duration, stop: CancellationToken) {
    let work = async {
        let saved = fs::read(file(&disk)).await.unwrap_or_default();
        let mut position: Position = serde_json::from_slice(&saved).unwrap_or_default();
        loop {
            if position.last.is_none() {
                let since = Duration::from_millis(clock::unix_ms().abs_diff(position.begun_unix_ms));
                sleep(every.saturating_sub(since)).await;
                position.begun_unix_ms = clock::unix_ms();
            }
            let behind = position.last.map(|(data, index)| BlockId { data: DataId(data), index });
            let blocks = disk.disk().blocks(behind, BLOCKS_MAX);
            position.last = blocks.last().map(|block| (block.data.0, block.index));
            if behind.is_none() && blocks.is_empty() {
                continue;
            }
            for block in blocks {
                let read = disk.read(block, 0..usize::MAX).await;
                pace.take(read.map_or(0, |data| data.len())).await;
            }
            if let Err(error) =
                fs::write(file(&disk), serde_json::to_vec(&position).unwrap_or_default()).await
            {
                tracing::debug!(%error, disk = %disk.id(), "could not save the scrub position");
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

fn file(disk: &LocalDisk) -> PathBuf {
    disk.disk().folder().join("scrub.json")
}

#[cfg(test)]
mod tests {
    use lightningstor_extents::{Disk, Options};

    use super::*;
    use crate::test_cluster::wait_for;

    #[tokio::test]
    async fn scrub_resumes_behind_its_saved_position() {
        let folder = tempfile::tempdir().unwrap();
        let disk = LocalDisk::new(
            Disk::open(folder.path(), &Options { extent_bytes: 1 << 20, free_bytes_min: 0 }).unwrap(),
        );
        let block = |index| BlockId { data: DataId([1; 16]), index };
        for index in 0..3 {
            disk.disk().write(block(index), "data".into()).await.unwrap();
        }
        // Each block that is read is now found damaged.
        std::fs::write(folder.path().join("00000001.extent"), "").unwrap();
        let position = Position { begun_unix_ms: clock::unix_ms(), last: Some(([1; 16], 1)) };
        std::fs::write(file(&disk), serde_json::to_vec(&position).unwrap()).unwrap();
        tokio::select! {
            () = scrub(disk.clone(), Throttle::new(u64::MAX), Duration::from_secs(3_600), CancellationToken::new()) => {}
            () = wait_for("the pass ends", || std::fs::read_to_string(file(&disk)).unwrap().contains("null")) => {}
        }
        assert_eq!(disk.checks().take().damaged, [block(2)].into());
    }
}
