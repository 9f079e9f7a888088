//! Block reads, either blocking or served from the page cache. Both verify checksums.

use std::ops::Range;

use bytes::Bytes;

use super::Disk;
use crate::{
    BlockId, ReadError,
    extent::ExtentHandle,
    index::{BlockLocation, Index},
};

/// The largest non-blocking read. Copying and verifying this much takes 0.2 ms.
const CACHED_BYTES_MAX: usize = 1 << 20;

impl Disk {
    /// Reads a range of a block, clamped to its length. Performs blocking I/O.
    ///
    /// # Errors
    /// If the block is missing, damaged or unreadable.
    pub fn read(&self, id: BlockId, range: Range<usize>) -> Result<Bytes, ReadError> {
        let (extent, location) = find(&self.index(), id)?;
        self.read_from(id, extent, location, range)
    }

    /// Reads a block that was at `location`, and follows it if compaction has freed that record since.
    fn read_from(
        &self,
        id: BlockId,
        extent: ExtentHandle,
        location: BlockLocation,
        range: Range<usize>,
    ) -> Result<Bytes, ReadError> {
        let nonce = extent.nonce;
        let extent = extent.open().map_err(|error| ReadError::from_io(id, error));
        let result = extent.and_then(|extent| extent.read(id, location.page, range.clone()));
        if result.is_ok() {
            return result;
        }
        let (current_extent, current_location) = find(&self.index(), id)?;
        if current_extent.nonce == nonce && current_location == location {
            return result;
        }
        self.read_from(id, current_extent, current_location, range)
    }

    /// Reads a range without blocking, for async tasks. Returns `None` if the range is not fully in the page
    /// cache, exceeds 1 MiB, is in a closed file or cannot be read; the caller then falls back to
    /// [`read`](Self::read).
    pub fn read_cached(&self, id: BlockId, range: Range<usize>) -> Option<Bytes> {
        // A large deletion can hold the index lock for a while.
        let index = self.0.index.try_read()?;
        let (extent, location) = find(&index, id).ok()?;
        drop(index);
        let bytes = range.end.min(location.bytes as usize).saturating_sub(range.start);
        if bytes > CACHED_BYTES_MAX {
            return None;
        }
        extent.nonblocking()?.read(id, location.page, range).ok()
    }
}

fn find(index: &Index, id: BlockId) -> Result<(ExtentHandle, BlockLocation), ReadError> {
    let location = index.location(id).ok_or(ReadError::Missing(id))?;
    let extent = index.extent(location).ok_or(ReadError::Missing(id))?;
    Ok((extent, location))
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        io::IoSliceMut,
        os::unix::fs::FileExt as _,
        path::{Path, PathBuf},
    };

    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
    use rustix::io::{ReadWriteFlags, preadv2};
    use tempfile::TempDir;

    use super::*;
    use crate::{
        DataId, Options,
        record::{CHUNK_BYTES, PAGE_BYTES, head_bytes},
    };

    const ID: BlockId = BlockId { data: DataId([1; 16]), index: 0 };
    const ALL: Range<usize> = 0..usize::MAX;

    /// Returns a disk with one block, and the block's data.
    async fn disk_with_block(dir: &Path, bytes: usize) -> (Disk, Bytes) {
        let disk = Disk::open(dir, &Options { free_bytes_min: 0, ..Options::default() }).unwrap();
        let data: Bytes = (0_u8..251).cycle().take(bytes).collect();
        disk.write(ID, data.clone()).await.unwrap();
        (disk, data)
    }

    fn extent_path(dir: &Path) -> PathBuf {
        dir.join("00000001.extent")
    }

    /// Whether the file system supports `RWF_NOWAIT` reads.
    fn supports_nowait(dir: &Path) -> bool {
        let path = dir.join("just written");
        fs::write(&path, [1_u8]).unwrap();
        let file = File::open(path).unwrap();
        preadv2(&file, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT) == Ok(1)
    }

    #[tokio::test]
    async fn read_follows_block_out_of_removed_extent() {
        let dir = TempDir::new().unwrap();
        let disk = Disk::open(dir.path(), &Options { extent_bytes: 1 << 20, free_bytes_min: 0 }).unwrap();
        let deleted = BlockId { index: 1, ..ID };
        disk.write(ID, Bytes::from_static(b"moved")).await.unwrap();
        disk.write(deleted, vec![7; 100_000].into()).await.unwrap();
        let (extent, location) = find(&disk.index(), ID).unwrap();
        let deleted_location = disk.index().location(deleted).unwrap();
        disk.delete(vec![deleted]).await.unwrap();
        assert!(disk.compact().await.unwrap());
        extent.close();
        extent.clone().open().unwrap_err();

        assert_eq!(disk.read_from(ID, extent.clone(), location, ALL).unwrap(), "moved");
        let result = disk.read_from(deleted, extent, deleted_location, ALL);
        assert!(matches!(result, Err(ReadError::Missing(_))), "{result:?}");
    }

    #[tokio::test]
    async fn new_small_block_is_cached() {
        let dir = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(dir.path(), 20_000).await;
        assert!(disk.read_cached(ID, ALL) == supports_nowait(dir.path()).then_some(data));
    }

    #[tokio::test]
    async fn index_is_unlocked_when_write_returns() {
        let dir = TempDir::new().unwrap();
        let disk = disk_with_block(dir.path(), 10).await.0;
        for index in 1..=200 {
            disk.write(BlockId { index, ..ID }, Bytes::from_static(b"small")).await.unwrap();
            assert!(disk.0.index.try_read().is_some(), "the index is locked after write {index}");
        }
    }

    #[tokio::test]
    async fn evicted_block_is_read_from_disk() {
        let dir = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(dir.path(), 300_000).await;
        for _ in 0..3 {
            let file = File::open(extent_path(dir.path())).unwrap();
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
            assert!(disk.read_cached(ID, ALL).is_none_or(|cached| cached == data));
            assert!(disk.read(ID, ALL).unwrap() == data);
            assert!(disk.read_cached(ID, ALL) == supports_nowait(dir.path()).then(|| data.clone()));
        }
    }

    #[tokio::test]
    async fn cached_and_blocking_reads_agree_on_every_range() {
        for bytes in [1, 2 * CHUNK_BYTES, 2 * CHUNK_BYTES + 5] {
            let dir = TempDir::new().unwrap();
            let (disk, data) = disk_with_block(dir.path(), bytes).await;
            disk.read(ID, ALL).unwrap();
            let has_nowait = supports_nowait(dir.path());
            let boundaries = (0..=3_usize).flat_map(|chunk| {
                let boundary = chunk * CHUNK_BYTES;
                [boundary.saturating_sub(1), boundary, boundary + 1]
            });
            let boundaries: Vec<_> = boundaries.chain([bytes - 1, bytes, bytes + 1]).collect();
            for (from, to) in boundaries.iter().flat_map(|from| boundaries.iter().map(move |to| (*from, *to)))
            {
                if from <= to {
                    let expected = data.slice(from.min(bytes)..to.min(bytes));
                    assert!(disk.read(ID, from..to).unwrap() == expected, "{from}..{to} of {bytes}");
                    let cached = disk.read_cached(ID, from..to);
                    assert!(cached == has_nowait.then_some(expected), "{from}..{to} of {bytes}");
                }
            }
        }
    }

    #[tokio::test]
    async fn cached_and_blocking_reads_detect_damage() {
        let dir = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(dir.path(), 100_000).await;
        disk.read(ID, ALL).unwrap();
        let file = File::options().write(true).open(extent_path(dir.path())).unwrap();
        let record = PAGE_BYTES;
        let body = PAGE_BYTES + head_bytes(data.len());
        // Damage the second chunk, then the header.
        for (offset, damaged_at, is_first_chunk_read) in
            [(body + 70_000, CHUNK_BYTES, true), (record + 20, 0, false)]
        {
            file.write_all_at(&[0xff], offset as u64).unwrap();
            assert_eq!(disk.read_cached(ID, 70_000..70_001), None);
            let result = disk.read(ID, 70_000..70_001);
            assert!(matches!(result, Err(ReadError::Damaged { at, .. }) if at == damaged_at), "{result:?}");
            let first = disk.read_cached(ID, 0..10);
            let is_read = is_first_chunk_read && supports_nowait(dir.path());
            assert_eq!(first, is_read.then(|| data.slice(0..10)));
        }
    }

    #[tokio::test]
    async fn cached_read_does_not_wait_for_index_lock() {
        let dir = TempDir::new().unwrap();
        let disk = disk_with_block(dir.path(), 10).await.0;
        let guard = disk.0.index.write();
        assert_eq!(disk.read_cached(ID, ALL), None);
        drop(guard);
    }

    #[tokio::test]
    async fn cached_read_is_limited_to_1_mib() {
        let dir = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(dir.path(), 2 << 20).await;
        assert!(disk.read(ID, ALL).unwrap() == data);
        assert_eq!(disk.read_cached(ID, 5..CACHED_BYTES_MAX + 6), None);
        let largest = 5..CACHED_BYTES_MAX + 5;
        assert!(
            disk.read_cached(ID, largest.clone()) == supports_nowait(dir.path()).then(|| data.slice(largest))
        );
    }
}
