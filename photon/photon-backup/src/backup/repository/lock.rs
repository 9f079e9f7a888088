//! Locks on a repository, which compare no clocks.
//!
//! A process writes its lock and then looks for others, so at least one of two rivals sees the other. The
//! holder keeps rewriting a heartbeat file, and a rival deletes a lock whose heartbeat it has seen stand still.
//! The lock itself is never rewritten, so a holder that was only slow finds out before it does harm.
//!
//! Each lock is accompanied by one in [`restic`]'s format.

pub(super) mod restic;

use std::{
    fmt, fs,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError, SyncSender},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use photon_runtime::output::remark;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::restic::ResticLock;
use super::{cipher::Cipher, files::Files};
use crate::backup::pace;

pub(super) const DIR: &str = "photon-locks";
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 10_000 });
const STALE_AFTER: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 60 });

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Never waits, so that no lock delays a restore.
    Read,
    /// Reads, but not during a prune, whose deletions would look like damage.
    Verify,
    /// Excludes other writers, except for restic's backups.
    Write,
    /// Excludes other writers and restic.
    Delete,
    /// Excludes writers, readers and restic.
    Prune,
}

impl Purpose {
    pub(super) fn is_writing(self) -> bool {
        !matches!(self, Self::Read | Self::Verify)
    }

    fn excludes_restic(self) -> bool {
        matches!(self, Self::Delete | Self::Prune)
    }
}

/// The error if another process holds a conflicting lock.
#[derive(Debug)]
pub(super) struct InUse(String);

impl fmt::Display for InUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The content of a lock file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Holder {
    host: String,
    /// Identifies the boot and PID namespace in which `pid` has a meaning.
    pid_space: Option<String>,
    pid: u32,
}

impl Holder {
    fn current() -> Self {
        let read = |name: &str| {
            let text = fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?;
            Some(text.trim().to_owned())
        };
        let parts = read("random/boot_id").zip(fs::read_link("/proc/self/ns/pid").ok());
        Self {
            host: read("hostname").unwrap_or_default(),
            pid_space: parts.map(|(boot, namespace)| format!("{boot} {}", namespace.display())),
            pid: std::process::id(),
        }
    }

    fn read(files: &Files, path: &str) -> Result<Option<Self>> {
        Ok(files.read(path, None)?.map(|content| serde_json::from_slice(&content).unwrap_or_default()))
    }

    fn is_known_dead(&self) -> bool {
        let pid = i32::try_from(self.pid).ok().and_then(rustix::process::Pid::from_raw);
        self.pid_space.is_some()
            && self.pid_space == Self::current().pid_space
            && pid.is_some_and(|pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH))
    }
}

type Companion = Arc<Mutex<Option<ResticLock>>>;

/// A lock, released when it is dropped.
pub(super) struct Lock {
    files: Files,
    path: String,
    pub(super) purpose: Purpose,
    companion: Companion,
    heartbeat: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl Lock {
    /// `cipher` is `None` only while the repository is created.
    pub(super) fn acquire(files: &Files, cipher: Option<&Cipher>, purpose: Purpose) -> Result<Self> {
        let extension = if purpose.is_writing() { "write" } else { "read" };
        let own_name = format!("{}.{extension}", Uuid::new_v4());
        let path = format!("{DIR}/{own_name}");
        files.write(&path, &[serde_json::to_vec(&Holder::current())?.into()])?;
        let companion = Companion::default();
        let heartbeat = Some(start_heartbeat(files.clone(), path.clone(), Arc::clone(&companion))?);
        let lock = Self { files: files.clone(), path, purpose, companion, heartbeat };
        for (name, _) in files.list(DIR)?.into_iter().filter(|(name, _)| *name != own_name) {
            let other = format!("{DIR}/{name}");
            let conflicts = match name.rsplit('.').next() {
                Some("write") => purpose.is_writing(),
                Some("read") => purpose == Purpose::Prune,
                _ => continue,
            };
            if conflicts {
                break_if_stale(files, &other)?;
            } else if Holder::read(files, &other).ok().flatten().is_some_and(|holder| holder.is_known_dead())
            {
                // Its companion would block restic.
                remove(files, &other)?;
            }
        }
        if let Some(cipher) = cipher {
            let companion = ResticLock::acquire(files, cipher, purpose, &own_name)?;
            *lock.companion.lock() = Some(companion);
        }
        pace::record_progress();
        Ok(lock)
    }

    pub(super) fn ensure_held(&self) -> Result<()> {
        let has_companion = self.companion.lock().as_ref().map_or(Ok(true), ResticLock::is_held)?;
        let is_held = has_companion && self.files.exists(&self.path)?;
        ensure!(is_held, "the lock on {} was lost; try again", self.files);
        Ok(())
    }

    /// Acts as if `age` had passed.
    #[cfg(test)]
    pub(super) fn advance(&self, age: Duration) {
        let mut companion = self.companion.lock();
        let companion = companion.as_mut().unwrap();
        companion.backdate(age);
        companion.refresh_if_due().unwrap();
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.heartbeat.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

/// Starts the thread that refreshes a lock, and releases it when the sender is dropped.
fn start_heartbeat(
    files: Files,
    path: String,
    companion: Companion,
) -> Result<(SyncSender<()>, JoinHandle<()>)> {
    let (stop, stopped) = mpsc::sync_channel(0);
    let thread = thread::Builder::new().name("backup-lock".to_owned()).spawn(move || {
        // After a failure here, the lock merely becomes stale.
        while stopped.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            files.write(&heartbeat_path(&path), &[Uuid::new_v4().to_string().into()]).ok();
            if let Some(companion) = companion.lock().as_mut() {
                companion.refresh_if_due().ok();
            }
        }
        companion.lock().take();
        remove(&files, &path).ok();
    })?;
    Ok((stop, thread))
}

/// Removes another process's lock, or fails if that process is alive.
fn break_if_stale(files: &Files, path: &str) -> Result<()> {
    let Some(holder) = Holder::read(files, path)? else {
        return Ok(());
    };
    if holder.is_known_dead() {
        return remove(files, path);
    }
    let description = format!("process {} on {:?}", holder.pid, holder.host);
    remark(&format!("{files} is locked by {description}; checking whether it still runs"));
    let first_beat = files.read(&heartbeat_path(path), None)?;
    let started = Instant::now();
    while started.elapsed() < STALE_AFTER && !holder.is_known_dead() && files.exists(path)? {
        thread::sleep(HEARTBEAT_INTERVAL / 10);
        let beat = files.read(&heartbeat_path(path), None)?;
        ensure!(
            beat.is_none() || beat == first_beat,
            InUse(format!("{files} is in use by {description}; try again later"))
        );
        pace::record_progress();
    }
    remove(files, path)
}

fn remove(files: &Files, path: &str) -> Result<()> {
    files.delete(&heartbeat_path(path))?;
    files.delete(path)
}

fn heartbeat_path(lock_path: &str) -> String {
    format!("{lock_path}.heartbeat")
}
