//! restic's locks, as described in the section "Locks" of its design document.
//!
//! restic replaces its lock every five minutes, and calls one stale whose time is 30 minutes old. Either clock
//! may be wrong, and containers share host names but not process IDs. So a lock counts as stale here only if
//! this host has seen the same file 30 minutes of uptime ago.

use std::{
    fs, mem, thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use rustic_core::{Id, jiff::Timestamp};
use serde::{Deserialize, Serialize};

use super::{Holder, InUse, Purpose, break_if_stale};
use crate::backup::repository::{cipher::Cipher, files::Files, id_of};

pub(in crate::backup::repository) const DIR: &str = "locks";
const REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// A holder that cannot refresh its lock gives up before others may ignore it.
const VALID_FOR: Duration = Duration::from_secs(20 * 60);
const STALE_AFTER_S: i64 = 30 * 60;
/// The time that restic allows for a rival's lock to become visible.
const SETTLE_TIME: Duration = Duration::from_millis(if cfg!(test) { 0 } else { 200 });
const LISTINGS_MAX: usize = 10;
/// Ends the name of a file with the uptime at which a host first saw a lock.
const SEEN_SUFFIX: &str = ".seen";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct LockFile {
    time: String,
    exclusive: bool,
    hostname: String,
    username: String,
    pid: u32,
    /// The name of the PhotonCloud lock that this one accompanies, and without which it is void.
    photon_lock: Option<String>,
}

/// The lock that makes restic respect a PhotonCloud process.
pub(super) struct ResticLock {
    files: Files,
    cipher: Cipher,
    content: LockFile,
    path: String,
    refreshed: Instant,
}

impl ResticLock {
    pub(super) fn acquire(
        files: &Files,
        cipher: &Cipher,
        purpose: Purpose,
        photon_lock: &str,
    ) -> Result<Self> {
        let Holder { host, pid, .. } = Holder::current();
        let mut content = LockFile {
            time: String::new(),
            exclusive: purpose.excludes_restic(),
            // `restic unlock` probes the holders on its own host with SIGHUP, which would end this process.
            hostname: format!("{host} (PhotonCloud)"),
            username: "photon".to_owned(),
            pid,
            photon_lock: Some(photon_lock.to_owned()),
        };
        check_others(files, cipher, purpose)?;
        let refreshed = Instant::now();
        let path = write(files, cipher, &mut content)?;
        let lock = Self { files: files.clone(), cipher: cipher.clone(), content, path, refreshed };
        if purpose.is_writing() {
            thread::sleep(SETTLE_TIME);
        }
        check_others(files, cipher, purpose)?;
        Ok(lock)
    }

    pub(super) fn is_held(&self) -> Result<bool> {
        Ok(self.files.exists(&self.path)? && self.refreshed.elapsed() < VALID_FOR)
    }

    /// Replaces the file with a newer one. A lost lock stays lost, because restic may have pruned meanwhile.
    pub(super) fn refresh_if_due(&mut self) -> Result<()> {
        if self.refreshed.elapsed() < REFRESH_INTERVAL || !self.is_held()? {
            return Ok(());
        }
        let started = Instant::now();
        let mut obsolete = write(&self.files, &self.cipher, &mut self.content)?;
        if self.is_held().unwrap_or(false) {
            mem::swap(&mut self.path, &mut obsolete);
            self.refreshed = started;
        }
        self.files.delete(&obsolete)
    }

    #[cfg(test)]
    pub(super) fn backdate(&mut self, age: Duration) {
        self.refreshed -= age;
    }
}

impl Drop for ResticLock {
    fn drop(&mut self) {
        // After a failure, the next process removes the file.
        self.files.delete(&self.path).ok();
    }
}

fn write(files: &Files, cipher: &Cipher, content: &mut LockFile) -> Result<String> {
    content.time = Timestamp::now().to_string();
    let data = cipher.encrypt_json(content)?;
    let path = format!("{DIR}/{}", id_of(&data).to_hex().as_str());
    files.write(&path, &[data])?;
    Ok(path)
}

/// Removes stale locks, and fails if a live one conflicts.
fn check_others(files: &Files, cipher: &Cipher, purpose: Purpose) -> Result<()> {
    if purpose == Purpose::Read {
        return Ok(());
    }
    let locks = read_all(files, cipher)?;
    let mut conflict = None;
    for (name, lock) in &locks {
        let is_stale = if let Some(photon_lock) = &lock.photon_lock {
            let path = format!("{}/{photon_lock}", super::DIR);
            // All other conflicts between PhotonCloud's processes are already settled.
            if lock.exclusive && purpose == Purpose::Verify {
                break_if_stale(files, &path)?;
            }
            !files.exists(&path)?
        } else if lock.exclusive || purpose.excludes_restic() {
            let is_stale = observed_s(files, name)? >= STALE_AFTER_S;
            if !is_stale {
                conflict = Some(lock);
            }
            is_stale
        } else {
            false
        };
        if is_stale {
            files.delete(&format!("{DIR}/{name}"))?;
        }
    }
    for (note, _) in files.list(super::DIR)? {
        if note.ends_with(SEEN_SUFFIX) && !locks.iter().any(|(name, _)| note.starts_with(name)) {
            files.delete(&format!("{}/{note}", super::DIR))?;
        }
    }
    let Some(LockFile { pid, hostname, .. }) = conflict else { return Ok(()) };
    bail!(InUse(format!(
        "{files} is in use by restic (process {pid} on {hostname:?}); try again later, or run `restic unlock` \
         if that process is gone"
    )))
}

fn read_all(files: &Files, cipher: &Cipher) -> Result<Vec<(String, LockFile)>> {
    for _ in 0..LISTINGS_MAX {
        let mut listing = files.list(DIR)?;
        // These are unfinished uploads.
        listing.retain(|(name, size)| *size > 0 && name.parse::<Id>().is_ok());
        let mut locks = Vec::new();
        for (name, _) in &listing {
            if let Some(data) = files.read(&format!("{DIR}/{name}"), None)? {
                let unknown = LockFile { exclusive: true, ..LockFile::default() };
                let mut lock: LockFile = cipher.decrypt_json(&data).unwrap_or(unknown);
                lock.photon_lock.take_if(|name| name.contains('/'));
                locks.push((name.clone(), lock));
            }
        }
        // A lock that has vanished may have been refreshed under another name.
        if locks.len() == listing.len() {
            return Ok(locks);
        }
    }
    bail!(InUse(format!("{files} is in use: its locks keep changing; try again later")))
}

/// Returns the time since this host first saw a lock, during its current boot.
fn observed_s(files: &Files, name: &str) -> Result<i64> {
    let Some(boot) = Holder::current().pid_space else { return Ok(0) };
    let uptime = fs::read_to_string("/proc/uptime").context("cannot read /proc/uptime")?;
    let now_s: i64 = uptime.split('.').next().unwrap_or_default().parse()?;
    let path = format!("{}/{name}.{}{SEEN_SUFFIX}", super::DIR, id_of(boot.as_bytes()));
    if let Some(first_s) = files.read(&path, None)?.and_then(|data| serde_json::from_slice(&data).ok()) {
        return Ok(now_s.saturating_sub(first_s));
    }
    files.write(&path, &[now_s.to_string().into()])?;
    Ok(0)
}
