//! Files of images on this machine's disk. Until they are complete they have no name, so nothing is left over, whatever ends the process.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::Path,
};

use nix::sys::statvfs::fstatvfs;
use tokio::task::spawn_blocking;

use super::tools;

/// Guests write to the same disk, and fail when nothing is left of it.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Does what would hold others up on a thread of its own.
pub(crate) async fn apart<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    // Boxed, so that tokio's task code is compiled per result type, not per caller.
    let work: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(work);
    spawn_blocking(work).await?
}

/// A file for a while, which tools may get.
pub(super) fn nameless(folder: &Path) -> io::Result<File> {
    let file = tempfile::tempfile_in(folder)?;
    tools::lend(&file)?;
    Ok(file)
}

/// How much images may still take on the disk of a file.
///
/// # Errors
/// Also when that is nothing.
pub(crate) fn room(file: &File) -> io::Result<u64> {
    let disk = fstatvfs(file)?;
    let free = disk.blocks_available() * disk.fragment_size();
    free.checked_sub(FREE_BYTES_MIN).filter(|room| *room > 0).ok_or_else(|| {
        let words = format!("the disk has {} MiB left, and 1 GiB stays free for guests", free >> 20);
        io::Error::new(ErrorKind::StorageFull, words)
    })
}

/// A folder into which only this process looks.
pub(crate) fn private_folder(folder: &Path) -> io::Result<()> {
    if let Some(parent) = folder.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// A part of a file, or what there is of it.
pub(crate) fn part(file: &File, at: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
    let rest = file.metadata()?.len().saturating_sub(at);
    let bytes = usize::try_from(rest).map_or(bytes_max, |rest| rest.min(bytes_max));
    let mut data = vec![0; bytes];
    file.read_exact_at(&mut data, at)?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_ends_where_its_file_does() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        for (at, bytes, expected) in [(0, 3, "012"), (8, 5, "89"), (20, 5, "")] {
            assert_eq!(part(&file, at, bytes).unwrap(), expected.as_bytes());
        }
    }
}
