//! Reloads files when they change, without a restart.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, SystemTime},
};

use tokio::time::sleep;

/// How often they are looked at: what is revoked in one is good for so long.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(500);

/// What changes with a file's contents: its inode, its length and its time. Nothing for one that is away.
type Stamp = Option<(u64, u64, SystemTime)>;

fn stamp(file: &Path) -> Stamp {
    let metadata = fs::metadata(file).ok()?;
    Some((metadata.ino(), metadata.len(), metadata.modified().ok()?))
}

/// Calls `read` whenever one of the files has changed, for ever. It does so at once as well: they may have changed since they were read.
pub(crate) async fn follow(files: &[&Path], mut read: impl FnMut()) {
    let mut known = None;
    loop {
        let now = Some(files.iter().copied().map(stamp).collect::<Vec<_>>());
        if now != known {
            known = now;
            read();
        }
        sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn file_is_read_at_first_and_then_once_for_each_change() {
        let folder = tempfile::tempdir().unwrap();
        let (file, reads) = (folder.path().join("file"), Cell::new(0));
        let files = [file.as_path()];
        let mut following = Box::pin(follow(&files, || reads.set(reads.get() + 1)));
        for (text, expected) in [(None, 1), (Some("a"), 2), (None, 2), (Some("bb"), 3)] {
            if let Some(text) = text {
                fs::write(&file, text).unwrap();
            }
            timeout(LOOK_EVERY * 3, &mut following).await.unwrap_err();
            assert_eq!(reads.get(), expected);
        }
    }
}
