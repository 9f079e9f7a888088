//! Tests with simulated bad sectors.

use std::cell::Cell;

use nix::errno::Errno;
use tempfile::TempDir;

use super::*;
use crate::{DataId, Disk, Options};

thread_local! {
    /// The start and end of the unreadable byte range on this thread.
    static BAD: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// Returns `EIO` if the read overlaps the bad range.
pub(super) fn inject_bad_sector(offset: u64, bytes: usize) -> io::Result<()> {
    let (start, end) = BAD.get();
    let is_bad = offset < end && offset + bytes as u64 > start;
    if is_bad { Err(Errno::EIO.into()) } else { Ok(()) }
}

#[tokio::test]
async fn bad_sector_hides_only_its_record_until_readable() {
    let dir = TempDir::new().unwrap();
    let open = || Disk::open(dir.path(), &Options { extent_bytes: 1 << 20, free_bytes_min: 0 }).unwrap();
    let block = |index| BlockId { data: DataId([1; 16]), index };
    let disk = open();
    for index in 1..=3 {
        disk.write(block(index), vec![7_u8; 150_000].into()).await.unwrap();
    }
    drop(disk);
    // The file header, then the headers of the last and the second record.
    for (page, expected) in [(0, vec![1, 2, 3]), (75, vec![1, 2]), (38, vec![1, 3])] {
        BAD.set((page * ALIGN, page * ALIGN + 512));
        let disk = open();
        let actual: Vec<_> = disk.blocks(None, 10).iter().map(|block| block.index).collect();
        assert_eq!(actual, expected, "page {page}");
        assert!(expected.iter().all(|index| disk.read(block(*index), 0..usize::MAX).is_ok()), "page {page}");
    }
    let disk = open();
    disk.delete(vec![block(1), block(3)]).await.unwrap();
    while disk.compact().await.unwrap() {}
    drop(disk);
    BAD.set((0, 0));
    let disk = open();
    assert_eq!(disk.blocks(None, 10), [block(2)]);
    assert_eq!(disk.read(block(2), 0..usize::MAX).unwrap().len(), 150_000);
}
