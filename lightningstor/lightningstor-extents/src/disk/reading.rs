//! Reads blocks. Those who cannot wait for the disk get what the page cache has, checked like all that is read.

use std::ops::Range;

use bytes::Bytes;

use super::Disk;
use crate::{
    BlockId, ReadError,
    extent::Extent,
    index::{Index, Place},
};

/// Largest read that does not wait. To copy and check so much takes a fifth of a millisecond.
const CACHED_BYTES_MAX: usize = 1 << 20;

impl Disk {
    /// Reads a part of a block, as far as the block goes. Waits for the disk.
    ///
    /// # Errors
    /// When the block is not there, or is not what was written.
    pub fn read(&self, id: BlockId, range: Range<usize>) -> Result<Bytes, ReadError> {
        let (extent, place) = find(&self.index(), id)?;
        extent.read(id, place.at, range)
    }

    /// The same for async tasks, which cannot wait. `None`: [`read`](Self::read) has to do it, because the page cache does not have
    /// all of it, it is more than 1 MiB, or something is wrong with it.
    pub fn read_cached(&self, id: BlockId, range: Range<usize>) -> Option<Bytes> {
        // Whoever deletes much holds the index for a while.
        let index = self.0.index.try_read().ok()?;
        let (extent, place) = find(&index, id).ok()?;
        drop(index);
        let bytes = range.end.min(place.bytes as usize).saturating_sub(range.start);
        if bytes > CACHED_BYTES_MAX {
            return None;
        }
        extent.without_waiting().read(id, place.at, range).ok()
    }
}

/// The extent that has a block, and where. It can be read even if the block is moved meanwhile.
fn find(index: &Index, id: BlockId) -> Result<(Extent, Place), ReadError> {
    let place = index.place(id).ok_or(ReadError::Missing(id))?;
    let extent = index.extent(place).ok_or(ReadError::Missing(id))?;
    Ok((extent, place))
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

    /// A disk with one block, and what is in that.
    async fn disk_with_block(folder: &Path, bytes: usize) -> (Disk, Bytes) {
        let disk = Disk::open(folder, &Options { free_bytes_min: 0, ..Options::default() }).unwrap();
        let data: Bytes = (0_u8..251).cycle().take(bytes).collect();
        disk.write(ID, data.clone()).await.unwrap();
        (disk, data)
    }

    fn extent(folder: &Path) -> PathBuf {
        folder.join("00000001.extent")
    }

    /// Whether the file system tells what is in the page cache.
    fn tells(folder: &Path) -> bool {
        let path = folder.join("just written");
        fs::write(&path, [1_u8]).unwrap();
        let file = File::open(path).unwrap();
        preadv2(&file, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT) == Ok(1)
    }

    #[tokio::test]
    async fn small_block_that_was_just_written_is_read_without_waiting() {
        let folder = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(folder.path(), 20_000).await;
        assert!(disk.read_cached(ID, ALL) == tells(folder.path()).then_some(data));
    }

    #[tokio::test]
    async fn index_is_free_when_a_write_is_answered() {
        let folder = TempDir::new().unwrap();
        let disk = disk_with_block(folder.path(), 10).await.0;
        for index in 1..=200 {
            disk.write(BlockId { index, ..ID }, Bytes::from_static(b"small")).await.unwrap();
            assert!(disk.0.index.try_read().is_ok(), "it is held after write {index}");
        }
    }

    #[tokio::test]
    async fn block_is_read_from_the_disk_once_the_page_cache_has_lost_it() {
        let folder = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(folder.path(), 300_000).await;
        for _ in 0..3 {
            let file = File::open(extent(folder.path())).unwrap();
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
            assert!(disk.read_cached(ID, ALL).is_none_or(|cached| cached == data));
            assert!(disk.read(ID, ALL).unwrap() == data);
            assert!(disk.read_cached(ID, ALL) == tells(folder.path()).then(|| data.clone()));
        }
    }

    #[tokio::test]
    async fn any_part_is_the_same_whether_who_reads_it_waits_or_not() {
        for bytes in [1, 2 * CHUNK_BYTES, 2 * CHUNK_BYTES + 5] {
            let folder = TempDir::new().unwrap();
            let (disk, data) = disk_with_block(folder.path(), bytes).await;
            disk.read(ID, ALL).unwrap();
            let is_told = tells(folder.path());
            let borders = (0..=3_usize).flat_map(|chunk| {
                let border = chunk * CHUNK_BYTES;
                [border.saturating_sub(1), border, border + 1]
            });
            let borders: Vec<_> = borders.chain([bytes - 1, bytes, bytes + 1]).collect();
            for (from, to) in borders.iter().flat_map(|from| borders.iter().map(move |to| (*from, *to))) {
                if from <= to {
                    let wanted = data.slice(from.min(bytes)..to.min(bytes));
                    assert!(disk.read(ID, from..to).unwrap() == wanted, "{from}..{to} of {bytes}");
                    let cached = disk.read_cached(ID, from..to);
                    assert!(cached == is_told.then_some(wanted), "{from}..{to} of {bytes}");
                }
            }
        }
    }

    #[tokio::test]
    async fn damage_is_found_whether_who_reads_waits_or_not() {
        let folder = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(folder.path(), 100_000).await;
        disk.read(ID, ALL).unwrap();
        let file = File::options().write(true).open(extent(folder.path())).unwrap();
        let (record, body) = (PAGE_BYTES, PAGE_BYTES + head_bytes(data.len()));
        // In the second chunk, and then in the head.
        for (place, damaged_at, is_first_chunk_read) in
            [(body + 70_000, CHUNK_BYTES, true), (record + 20, 0, false)]
        {
            file.write_all_at(&[0xff], place as u64).unwrap();
            assert_eq!(disk.read_cached(ID, 70_000..70_001), None);
            let read = disk.read(ID, 70_000..70_001);
            assert!(matches!(read, Err(ReadError::Damaged { at, .. }) if at == damaged_at), "{read:?}");
            let first = disk.read_cached(ID, 0..10);
            let is_read = is_first_chunk_read && tells(folder.path());
            assert_eq!(first, is_read.then(|| data.slice(0..10)));
        }
    }

    #[tokio::test]
    async fn who_cannot_wait_does_not_wait_for_the_index_either() {
        let folder = TempDir::new().unwrap();
        let disk = disk_with_block(folder.path(), 10).await.0;
        let held = disk.0.index.write().unwrap();
        assert_eq!(disk.read_cached(ID, ALL), None);
        drop(held);
    }

    #[tokio::test]
    async fn who_cannot_wait_reads_no_more_than_1_mib() {
        let folder = TempDir::new().unwrap();
        let (disk, data) = disk_with_block(folder.path(), 2 << 20).await;
        assert!(disk.read(ID, ALL).unwrap() == data);
        assert_eq!(disk.read_cached(ID, 5..CACHED_BYTES_MAX + 6), None);
        let most = 5..CACHED_BYTES_MAX + 5;
        assert!(disk.read_cached(ID, most.clone()) == tells(folder.path()).then(|| data.slice(most)));
    }
}
