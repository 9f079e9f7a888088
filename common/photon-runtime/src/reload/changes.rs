//! Waits until a file may have changed.
//!
//! A process has one inotify instance, because a user has only 128 by default. Any event wakes every waiter,
//! which then checks its own files.

use std::{
    fs,
    os::fd::OwnedFd,
    path::Path,
    sync::{Arc, LazyLock},
    thread,
    time::Duration,
};

use photon_dial::next_tick;
use rustix::{
    fs::inotify::{self, CreateFlags, WatchFlags},
    io::{Errno, read},
};
use tokio::sync::watch;

/// How often files are checked if inotify is unavailable. A revoked credential stays valid for up to this long.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often watched files are checked. Some changes cause no event, such as a mount or a write over NFS.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Events are collected for this long, so that a certificate and its key are read together.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// `MODIFY` is omitted, because the file is then still incomplete.
const EVENTS: WatchFlags = WatchFlags::CLOSE_WRITE
    .union(WatchFlags::MOVE)
    .union(WatchFlags::CREATE)
    .union(WatchFlags::DELETE)
    .union(WatchFlags::ATTRIB);

static NOTIFIER: LazyLock<Option<Notifier>> = LazyLock::new(Notifier::start);

struct Notifier {
    inotify: Arc<OwnedFd>,
    events: watch::Receiver<()>,
}

impl Notifier {
    fn start() -> Option<Self> {
        let inotify = Arc::new(inotify::init(CreateFlags::CLOEXEC).ok()?);
        let (sender, events) = watch::channel(());
        let source = Arc::clone(&inotify);
        let forward = move || {
            let mut buffer = [0; 4096];
            while matches!(read(&*source, &mut buffer), Ok(_) | Err(Errno::INTR)) {
                thread::sleep(SETTLE_TIME);
                sender.send_replace(());
            }
        };
        thread::Builder::new().name("file-events".to_owned()).spawn(forward).ok()?;
        Some(Self { inotify, events })
    }

    /// Watches a file's directory for replacements, and the file itself, which may be a link or a bind mount.
    fn add(&self, file: &Path) -> bool {
        let add = |path: &Path| inotify::add_watch(&*self.inotify, path, EVENTS).is_ok();
        let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
        add(dir) && (add(file) || fs::symlink_metadata(file).is_err())
    }
}

/// Returns a future that completes when one of the files may have changed after this call. Call it before
/// reading them.
pub(crate) fn possible_change(files: &[&Path]) -> impl Future<Output = ()> + use<> {
    let notifier = NOTIFIER.as_ref().filter(|notifier| files.iter().all(|file| notifier.add(file)));
    let events = notifier.map(|notifier| {
        let mut events = notifier.events.clone();
        events.mark_unchanged();
        events
    });
    async move {
        let Some(mut events) = events else { return next_tick(POLL_INTERVAL).await };
        tokio::select! {
            () = next_tick(SLOW_POLL_INTERVAL) => {}
            result = events.changed() => if result.is_err() {
                next_tick(POLL_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tokio::time::timeout;

    use super::*;

    /// Checks that `change` causes an event for a process that watches `file`.
    async fn assert_event(file: &Path, change: impl FnOnce()) {
        let notifier = Notifier::start().unwrap();
        assert!(notifier.add(file));
        let mut events = notifier.events.clone();

        change();

        timeout(Duration::from_secs(60), events.changed()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn every_way_to_replace_a_file_is_an_event() {
        let dir = tempfile::tempdir().unwrap();
        let other_dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let target = other_dir.path().join("target");
        let staged = other_dir.path().join("staged");
        let replace = |path: &Path| {
            fs::write(&staged, "new").unwrap();
            fs::rename(&staged, path).unwrap();
        };

        assert_event(&file, || fs::write(&file, "created").unwrap()).await;
        assert_event(&file, || fs::write(&file, "overwritten").unwrap()).await;
        assert_event(&file, || replace(&file)).await;
        assert_event(&file, || fs::remove_file(&file).unwrap()).await;
        fs::write(&target, "linked").unwrap();
        assert_event(&file, || symlink(&target, &file).unwrap()).await;
        assert_event(&file, || fs::write(&target, "overwritten").unwrap()).await;
        assert_event(&file, || replace(&target)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn file_in_a_missing_directory_is_polled() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("missing/file");

        timeout(POLL_INTERVAL * 2, possible_change(&[&file])).await.unwrap();
    }
}
