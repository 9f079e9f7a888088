//! Reloads files when they change, without a restart.

mod changes;
mod loaded;

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path, time::SystemTime};

pub(crate) use self::{
    changes::{POLL_INTERVAL, possible_change},
    loaded::LoadedCredentials,
};
use crate::ConfigError;

/// Explains why the file in the setting `key` cannot be [followed](crate::FollowedFile).
pub(crate) fn follow_error(key: &'static str, path: &Path, error: io::Error) -> ConfigError {
    match error.kind() {
        io::ErrorKind::InvalidData => ConfigError::file(key, path, error.to_string().trim_end(), None),
        _ => ConfigError::unreadable(key, path, error),
    }
}

/// A file's inode, length and modification time, or `None` if the file is missing.
type Stamp = Option<(u64, u64, SystemTime)>;

fn stamp(file: &Path) -> Stamp {
    let metadata = fs::metadata(file).ok()?;
    Some((metadata.ino(), metadata.len(), metadata.modified().ok()?))
}

/// Calls `reload` whenever one of the files changes, and never returns. The first call is immediate, because
/// the files may have changed since they were loaded.
pub(crate) async fn watch_files(files: &[&Path], mut reload: impl FnMut()) {
    let mut previous = None;
    loop {
        let change = possible_change(files);
        let current = Some(files.iter().copied().map(stamp).collect::<Vec<_>>());
        if current != previous {
            previous = current;
            reload();
        }
        change.await;
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, time::Duration};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reloads_at_start_and_once_per_change() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let reads = Cell::new(0);
        let files = [file.as_path()];
        let mut watcher = Box::pin(watch_files(&files, || reads.set(reads.get() + 1)));
        for (text, expected) in [(None, 1), (Some("a"), 2), (None, 2), (Some("bb"), 3)] {
            if let Some(text) = text {
                fs::write(&file, text).unwrap();
            }
            timeout(Duration::from_secs(60), &mut watcher).await.unwrap_err();
            assert_eq!(reads.get(), expected);
        }
    }
}
