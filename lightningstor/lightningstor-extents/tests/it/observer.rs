//! Notifications about the set of live blocks.

use std::sync::Arc;

use lightningstor_extents::{BlockId, BlockObserver, BlockSize};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::{change_byte, data, id, open};

#[derive(Debug, Default)]
struct Log(Mutex<Vec<String>>);

impl Log {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

impl BlockObserver for Log {
    fn added(&self, id: BlockId, size: BlockSize) {
        self.0.lock().push(format!("+{} {} {}", id.index, size.bytes, size.stored_bytes));
    }

    fn removed(&self, id: BlockId, size: BlockSize) {
        self.0.lock().push(format!("-{} {} {}", id.index, size.bytes, size.stored_bytes));
    }
}

#[tokio::test]
async fn observer_sees_only_changes_of_live_set() {
    let dir = TempDir::new().unwrap();
    let disk = open(dir.path());
    let log = Arc::new(Log::default());
    disk.write(id(1), data(1, 10)).await.unwrap();
    disk.observe(log.clone());
    assert_eq!(log.take(), ["+1 10 4096"]);

    for bytes in [20, 20, 4_096] {
        disk.write(id(2), data(2, bytes)).await.unwrap();
    }
    assert_eq!(log.take(), ["+2 20 4096", "-2 20 4096", "+2 4096 8192"]);
    assert_eq!(disk.block_size(id(2)).map(|size| (size.bytes, size.stored_bytes)), Some((4_096, 8_192)));

    disk.write(id(3), data(3, 100_000)).await.unwrap();
    disk.delete(vec![id(3), id(3), id(9)]).await.unwrap();
    assert_eq!(log.take(), ["+3 100000 102400", "-3 100000 102400"]);
    assert_eq!(disk.block_size(id(3)), None);

    // Compaction drops the first block, whose header is damaged, and moves the second.
    change_byte(dir.path(), 4_096 + 20);
    assert!(disk.compact().await.unwrap());
    assert_eq!(log.take(), ["-1 10 4096"]);

    disk.forget(&[id(2)]);
    assert_eq!(log.take(), ["-2 4096 8192"]);
}
