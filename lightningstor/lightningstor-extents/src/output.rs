//! The way to the disk, of which an extent has one.
//!
//! Large writes go past the page cache, for which the kernel would clear as many pages first. They have to begin and end at multiples
//! of 4 KiB, in memory as in the file. All writes do, so that no page is ever written both ways. Who reads through the page cache
//! sees them: the kernel drops what it has of the place.

use std::{
    fs::{File, OpenOptions},
    io::{self, IoSlice},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    sync::Arc,
};

use nix::{errno::Errno, fcntl::OFlag};
use rustix::io::{pwritev, retry_on_intr};

/// Smaller writes go through the page cache: few pages are cleared soon, and what is small may be read again soon.
const DIRECT_BYTES_MIN: usize = 64 << 10;

/// The file of an extent that is written to.
#[derive(Debug)]
pub(crate) struct Output {
    file: Arc<File>,
    /// The same file, past the page cache. `None`: the file system has no such thing.
    direct: Option<File>,
}

impl Output {
    /// `file` is what is at `path`.
    pub(crate) fn new(path: &Path, file: Arc<File>) -> Self {
        let direct = OpenOptions::new().write(true).custom_flags(OFlag::O_DIRECT.bits()).open(path);
        let told = |error: &io::Error| {
            tracing::debug!(%error, file = %path.display(), "the extent is written through the page cache");
        };
        Self { file, direct: direct.inspect_err(told).ok() }
    }

    /// Writes whole pages, one behind the other, which may lie apart in memory.
    pub(crate) fn write(&mut self, pages: &[IoSlice<'_>], from: u64) -> io::Result<()> {
        let bytes: usize = pages.iter().map(|piece| piece.len()).sum();
        if let Some(direct) = self.direct.as_ref().filter(|_| bytes >= DIRECT_BYTES_MIN) {
            match write_all(pages, from, |rest, at| pwritev(direct, rest, at)) {
                // Some file systems find out only now that they cannot do it, or not from where a call has stopped.
                Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => {
                    tracing::debug!(%error, "an extent is written through the page cache");
                    self.direct = None;
                }
                written => return written,
            }
        }
        write_all(pages, from, |rest, at| pwritev(&*self.file, rest, at))
    }
}

/// Writes pieces one behind the other. `write` is told what is left and where it goes, and may stop anywhere in it.
fn write_all(
    pieces: &[IoSlice<'_>],
    mut from: u64,
    mut write: impl FnMut(&[IoSlice<'_>], u64) -> rustix::io::Result<usize>,
) -> io::Result<()> {
    let mut left = pieces.to_vec();
    let mut left = &mut left[..];
    while !left.is_empty() {
        let written = retry_on_intr(|| write(left, from))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut left, written);
        from += written as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::FileExt as _};

    use tempfile::TempDir;

    use super::*;
    use crate::{record::PAGE_BYTES, write_batch::WriteBatch};

    /// An empty file in a folder, and the way to it.
    fn output(folder: &TempDir) -> (Arc<File>, Output) {
        let path = folder.path().join("file");
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
        let file = Arc::new(file);
        (Arc::clone(&file), Output::new(&path, file))
    }

    #[test]
    fn what_was_read_before_it_was_written_is_read_anew() {
        let folder = TempDir::new().unwrap();
        let (file, mut output) = output(&folder);
        file.set_len(1 << 20).unwrap();
        let mut read = vec![1_u8; 1 << 20];
        file.read_exact_at(&mut read, 0).unwrap();
        assert!(read.iter().all(|byte| *byte == 0));
        let mut gathered = WriteBatch::new();
        gathered.add(1, &[7; 48], &vec![7_u8; 200_000].into());
        gathered.write(&mut output).unwrap();
        file.read_exact_at(&mut read, 0).unwrap();
        assert!(read[PAGE_BYTES..PAGE_BYTES + 200_048].iter().all(|byte| *byte == 7));
    }

    /// Most file systems refuse to write past the page cache what is not at a multiple of a sector.
    #[test]
    fn what_is_refused_past_the_page_cache_is_written_through_it() {
        let folder = TempDir::new().unwrap();
        let (_, mut output) = output(&folder);
        let data = vec![7_u8; DIRECT_BYTES_MIN + 1];
        output.write(&[IoSlice::new(&data)], 3).unwrap();
        assert!(fs::read(folder.path().join("file")).unwrap()[3..] == data);
    }

    #[test]
    fn write_that_stops_early_is_continued_where_it_stopped() {
        let data: Vec<u8> = (0_u8..251).cycle().take(10_000).collect();
        let pieces = [&data[..4_096], &data[4_096..4_097], &data[4_097..]].map(IoSlice::new);
        for bytes_max in [1, 512, 4_096, 4_097, 9_999, 10_000] {
            let mut written: Vec<u8> = Vec::new();
            let outcome = write_all(&pieces, 7, |left, at| {
                assert_eq!(at, 7 + written.len() as u64);
                let before = written.len();
                written.extend(left.iter().flat_map(|piece| piece.iter()).take(bytes_max));
                Ok(written.len() - before)
            });
            outcome.unwrap();
            assert!(written == data, "{bytes_max} bytes at a time");
        }
        let refused = write_all(&pieces, 7, |_, _| Ok(0)).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WriteZero);
    }
}
