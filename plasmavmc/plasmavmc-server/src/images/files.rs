//! Helpers for local image files. Incomplete files have no name, so a crash leaves nothing behind.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::Path,
};

use nix::sys::statvfs::fstatvfs;
use tokio::task::spawn_blocking;

use super::tools;

/// Space kept free for guests, which write to the same file system.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Runs blocking I/O on tokio's blocking thread pool.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    // Boxed, so that tokio's task code is compiled per result type, not per caller.
    let work: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(work);
    spawn_blocking(work).await?
}

/// Creates an unnamed temporary file that sandboxed tools can open.
pub(super) fn temp_file(dir: &Path) -> io::Result<File> {
    let file = tempfile::tempfile_in(dir)?;
    tools::grant_tool_access(&file)?;
    Ok(file)
}

/// Returns the space available to images on the file's file system. Fails if only the guests' reserve is
/// left.
pub(crate) fn available_bytes(file: &File) -> io::Result<u64> {
    let disk = fstatvfs(file)?;
    let free = disk.blocks_available() * disk.fragment_size();
    free.checked_sub(FREE_BYTES_MIN).filter(|available| *available > 0).ok_or_else(|| {
        let message = format!("the disk has {} MiB left, and 1 GiB stays free for guests", free >> 20);
        io::Error::new(ErrorKind::StorageFull, message)
    })
}

/// Creates a directory that only its owner can access.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Reads up to `bytes_max` bytes at `offset`, stopping at the end of the file.
pub(crate) fn read_range(file: &File, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
    let rest = file.metadata()?.len().saturating_sub(offset);
    let bytes = usize::try_from(rest).map_or(bytes_max, |rest| rest.min(bytes_max));
    let mut data = vec![0; bytes];
    file.read_exact_at(&mut data, offset)?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_range_stops_at_end_of_file() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        for (offset, bytes, expected) in [(0, 3, "012"), (8, 5, "89"), (20, 5, "")] {
            assert_eq!(read_range(&file, offset, bytes).unwrap(), expected.as_bytes());
        }
    }
}
