//! Locks on a repository, which compare no clocks.
//!
//! A process writes its lock and then looks for others, so at least one of two rivals sees the other. The
//! holder keeps rewriting a heartbeat file, and a rival deletes a lock whose heartbeat it has seen stand still.
//! The lock itself is never rewritten, so a holder that was only slow finds out before it does harm.

use std::{
    fs,
    sync::mpsc::{self, RecvTimeoutError, SyncSender},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use photon_runtime::output::remark;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::files::Files;

pub(super) const DIR: &str = "photon-locks";
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 10_000 });
const STALE_AFTER: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 60 });

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Never waits.
    Read,
    /// Excludes other writers.
    Write,
    /// Excludes writers and readers.
    Prune,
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

    fn is_known_dead(&self) -> bool {
        let pid = i32::try_from(self.pid).ok().and_then(rustix::process::Pid::from_raw);
        self.pid_space.is_some()
            && self.pid_space == Self::current().pid_space
            && pid.is_some_and(|pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH))
    }
}

/// A lock, released when it is dropped.
pub(super) struct Lock {
    files: Files,
    path: String,
    heartbeat: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl Lock {
    pub(super) fn acquire(files: &Files, purpose: Purpose) -> Result<Self> {
        let extension = if purpose == Purpose::Read { "read" } else { "write" };
        let path = format!("{DIR}/{}.{extension}", Uuid::new_v4());
        files.write(&path, &[serde_json::to_vec(&Holder::current())?.into()])?;
        let heartbeat = Some(start_heartbeat(files.clone(), path.clone())?);
        let lock = Self { files: files.clone(), path, heartbeat };
        for (name, _) in files.list(DIR)? {
            let other = format!("{DIR}/{name}");
            let conflicts = match name.rsplit('.').next() {
                Some("write") => purpose != Purpose::Read,
                Some("read") => purpose == Purpose::Prune,
                _ => false,
            };
            if conflicts && other != lock.path {
                break_if_stale(files, &other)?;
            }
        }
        Ok(lock)
    }

    pub(super) fn ensure_held(&self) -> Result<()> {
        ensure!(self.files.exists(&self.path)?, "the lock on {} was lost; try again", self.files);
        Ok(())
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
fn start_heartbeat(files: Files, path: String) -> Result<(SyncSender<()>, JoinHandle<()>)> {
    let (stop, stopped) = mpsc::sync_channel(0);
    let thread = thread::Builder::new().name("backup-lock".to_owned()).spawn(move || {
        // After a failure here, the lock merely becomes stale.
        while stopped.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            files.write(&heartbeat_path(&path), &[Uuid::new_v4().to_string().into()]).ok();
        }
        remove(&files, &path).ok();
    })?;
    Ok((stop, thread))
}

/// Removes another process's lock, or fails if that process is alive.
fn break_if_stale(files: &Files, path: &str) -> Result<()> {
    let Some(content) = files.read(path, None)? else {
        return Ok(());
    };
    let holder: Holder = serde_json::from_slice(&content).unwrap_or_default();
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
        ensure!(beat.is_none() || beat == first_beat, "{files} is in use by {description}; try again later");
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
