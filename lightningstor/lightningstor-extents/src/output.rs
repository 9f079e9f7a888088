//! Direct and buffered writes to an extent file.
//!
//! Large writes use direct I/O, which saves the kernel from zeroing page cache pages. Direct I/O must be 4
//! KiB-aligned in memory and in the file. All writes are, so no page is written both ways. Buffered reads see
//! direct writes, because the kernel invalidates the cached range.

use std::{
    fs::{File, OpenOptions},
    io::{self, IoSlice},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    sync::Arc,
};

use nix::{errno::Errno, fcntl::OFlag};
use rustix::io::{pwritev, retry_on_intr};

/// Smaller writes are buffered: zeroing a few pages is cheap, and small blocks may be read again soon.
const DIRECT_BYTES_MIN: usize = 64 << 10;

/// The write handles of an extent file.
#[derive(Debug)]
pub(crate) struct Output {
    file: Arc<File>,
    /// The same file opened with `O_DIRECT`, if the file system supports that.
    direct: Option<File>,
}

impl Output {
    /// `file` must be the file at `path`.
    pub(crate) fn new(path: &Path, file: Arc<File>) -> Self {
        let direct = OpenOptions::new().write(true).custom_flags(OFlag::O_DIRECT.bits()).open(path);
        let log_fallback = |error: &io::Error| {
            tracing::debug!(%error, file = %path.display(), "the extent is written through the page cache");
        };
        Self { file, direct: direct.inspect_err(log_fallback).ok() }
    }

    /// Writes whole pages contiguously at `offset`, with vectored I/O.
    pub(crate) fn write(&mut self, pages: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let bytes: usize = pages.iter().map(|slice| slice.len()).sum();
        if let Some(direct) = self.direct.as_ref().filter(|_| bytes >= DIRECT_BYTES_MIN) {
            match write_all(pages, offset, |rest, position| pwritev(direct, rest, position)) {
                // Some file systems reject direct I/O only on write, or when a short write is resumed.
                Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => {
                    tracing::debug!(%error, "an extent is written through the page cache");
                    self.direct = None;
                }
                result => return result,
            }
        }
        write_all(pages, offset, |rest, position| pwritev(&*self.file, rest, position))
    }
}

/// Writes all slices, resuming after short writes. `write` receives the remaining slices and their file
/// offset.
fn write_all(
    slices: &[IoSlice<'_>],
    mut offset: u64,
    mut write: impl FnMut(&[IoSlice<'_>], u64) -> rustix::io::Result<usize>,
) -> io::Result<()> {
    let mut remaining = slices.to_vec();
    let mut remaining = &mut remaining[..];
    while !remaining.is_empty() {
        let written = retry_on_intr(|| write(remaining, offset))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut remaining, written);
        offset += written as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::FileExt as _};

    use tempfile::TempDir;

    use super::*;
    use crate::{record::PAGE_BYTES, write_batch::WriteBatch};

    /// Creates an empty file and its `Output`.
    fn output(dir: &TempDir) -> (Arc<File>, Output) {
        let path = dir.path().join("file");
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
        let file = Arc::new(file);
        (Arc::clone(&file), Output::new(&path, file))
    }

    #[test]
    fn direct_write_invalidates_cached_pages() {
        let dir = TempDir::new().unwrap();
        let (file, mut output) = output(&dir);
        file.set_len(1 << 20).unwrap();
        let mut contents = vec![1_u8; 1 << 20];
        file.read_exact_at(&mut contents, 0).unwrap();
        assert!(contents.iter().all(|byte| *byte == 0));
        let mut batch = WriteBatch::new();
        batch.add(1, &[7; 48], &vec![7_u8; 200_000].into());
        batch.write(&mut output).unwrap();
        file.read_exact_at(&mut contents, 0).unwrap();
        assert!(contents[PAGE_BYTES..PAGE_BYTES + 200_048].iter().all(|byte| *byte == 7));
    }

    /// Most file systems reject direct I/O that is not sector-aligned.
    #[test]
    fn rejected_direct_write_falls_back_to_buffered() {
        let dir = TempDir::new().unwrap();
        let (_, mut output) = output(&dir);
        let data = vec![7_u8; DIRECT_BYTES_MIN + 1];
        output.write(&[IoSlice::new(&data)], 3).unwrap();
        assert!(fs::read(dir.path().join("file")).unwrap()[3..] == data);
    }

    #[test]
    fn short_write_is_resumed() {
        let data: Vec<u8> = (0_u8..251).cycle().take(10_000).collect();
        let slices = [&data[..4_096], &data[4_096..4_097], &data[4_097..]].map(IoSlice::new);
        for bytes_max in [1, 512, 4_096, 4_097, 9_999, 10_000] {
            let mut written: Vec<u8> = Vec::new();
            let outcome = write_all(&slices, 7, |remaining, position| {
                assert_eq!(position, 7 + written.len() as u64);
                let before = written.len();
                written.extend(remaining.iter().flat_map(|slice| slice.iter()).take(bytes_max));
                Ok(written.len() - before)
            });
            outcome.unwrap();
            assert!(written == data, "{bytes_max} bytes at a time");
        }
        let error = write_all(&slices, 7, |_, _| Ok(0)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WriteZero);
    }
}
