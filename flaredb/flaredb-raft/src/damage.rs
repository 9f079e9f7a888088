//! Damage to a node's files, and the marker files that decide how the node recovers from it.
//!
//! Only a marker's existence matters, so a bad sector inside it has no effect.

use std::{
    fmt,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use crate::{
    error::OpenError,
    log::{self, sync_dir},
    recovery::FORCE_FILE,
};

/// Starts the message of every damage error. [`OpenError::Region`] carries only a message.
const PREFIX: &str = "damaged: ";
/// In the Raft directory: other voters hold this node's data.
const HAS_PEERS: &str = "has-peers";
/// In the log directory: the bytes of a bad final batch, which may have been acknowledged.
pub(crate) const UNVERIFIED_TAIL: &str = "unverified-tail";
/// In the log directory, followed by a term: a bad final batch that no peer could replace.
const DISCARDED: &str = "discarded-";
/// In the log directory: the operator allows the next start to truncate the log at the damage.
pub(crate) const ACCEPT_LOSS: &str = "accept-data-loss";
/// In the Raft directory: a damaged log, which is put back if it passes a verification.
const DAMAGED_LOG: &str = "log.damaged";
/// In the Raft directory: a damaged log that is never used again.
const REPLACED_LOG: &str = "log.replaced";
/// In the description of a state machine that lacks purged entries.
pub(crate) const STATE_BEHIND_LOG: &str = "the log before entry";
/// Starts the description of a damaged snapshot.
const IN_SNAPSHOT: &str = "a received snapshot: ";

/// The part of a replica that is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DamagedPart {
    /// The log, which also holds the vote.
    Log,
    /// The state machine.
    State,
    /// A snapshot that was received, but not yet installed.
    Snapshot,
}

/// An error that reports damaged or missing data.
pub(crate) fn damaged(description: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{PREFIX}{description}"))
}

/// Extracts the description from an error created by [`damaged`].
pub(crate) fn description(error: &impl ToString) -> Option<String> {
    error.to_string().strip_prefix(PREFIX).map(str::to_owned)
}

/// Separates the damage that a verification found from its failure to read.
pub(crate) fn describe(result: io::Result<()>) -> io::Result<Option<String>> {
    match result {
        Ok(()) => Ok(None),
        Err(error) => description(&error).map(Some).ok_or(error),
    }
}

/// Reclassifies a failure to decode a received snapshot as damage.
pub(crate) fn in_snapshot(error: io::Error) -> io::Error {
    let error = decode_error_as_damage(error);
    description(&error).map_or(error, |description| damaged(format_args!("{IN_SNAPSHOT}{description}")))
}

/// Reclassifies a failure to decode stored data as damage.
pub(crate) fn decode_error_as_damage(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => damaged(error),
        _ => error,
    }
}

/// Removes a file, if it exists, and syncs its directory.
pub(crate) fn remove_durably(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => path.parent().map_or(Ok(()), sync_dir),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The lock of a log directory, which the log engine also takes.
#[derive(Debug)]
pub(crate) struct LogLock(File);

impl LogLock {
    pub(crate) fn acquire(log_dir: &Path) -> io::Result<Self> {
        let file = File::create(log_dir.join("LOCK"))?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(fs::TryLockError::WouldBlock) => Err(io::Error::other("another process uses the Raft log")),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for LogLock {
    fn drop(&mut self) {
        // Closing is not enough: a forked child shares the lock until it calls exec.
        drop(self.0.unlock());
    }
}

impl OpenError {
    /// Describes the damaged or missing data that caused this error, if that is the cause.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Log { source, .. } => description(source),
            Self::Region { reason, .. } => description(reason),
            Self::Config(_) | Self::AlreadyOpen { .. } => None,
        }
    }

    /// The part that [`Self::damage`] describes.
    pub fn damaged_part(&self) -> Option<DamagedPart> {
        Some(match self.damage()? {
            description if description.starts_with(IN_SNAPSHOT) => DamagedPart::Snapshot,
            description if description.contains(STATE_BEHIND_LOG) => DamagedPart::State,
            _ => DamagedPart::Log,
        })
    }
}

/// The directory of [`NodeConfig::dir`](crate::NodeConfig::dir). All methods block.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RaftDir(PathBuf);

impl RaftDir {
    /// Wraps a path without accessing it.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// The directory of the log's files.
    pub fn log(&self) -> PathBuf {
        self.0.join("log")
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(crate) fn incoming(&self) -> PathBuf {
        self.0.join("incoming")
    }

    /// Whether other voters hold this node's data. False once an operator has declared them lost.
    pub fn has_peers(&self) -> bool {
        self.0.join(HAS_PEERS).exists() && !self.0.join(FORCE_FILE).exists()
    }

    pub(crate) fn set_has_peers(&self, has_peers: bool) -> io::Result<()> {
        let marker = self.0.join(HAS_PEERS);
        if !has_peers {
            return remove_durably(&marker);
        }
        File::create(marker)?;
        sync_dir(&self.0)
    }

    pub(crate) fn has_unverified_tail(&self) -> bool {
        self.log().join(UNVERIFIED_TAIL).exists()
    }

    /// Records that the end of the log is lost, when there are no bytes to save.
    pub(crate) fn mark_tail_unverified(&self) -> io::Result<()> {
        File::options().create(true).append(true).open(self.log().join(UNVERIFIED_TAIL))?;
        sync_dir(&self.log())
    }

    /// Deletes the saved tail, once the log has everything that the tail could have held.
    pub(crate) fn delete_saved_tail(&self) -> io::Result<()> {
        remove_durably(&self.log().join(UNVERIFIED_TAIL))
    }

    /// Keeps the saved tail for the operator, and returns its path.
    pub(crate) fn archive_tail(&self, term: u64) -> io::Result<PathBuf> {
        let archived = self.log().join(format!("{DISCARDED}{term}"));
        fs::rename(self.log().join(UNVERIFIED_TAIL), &archived)?;
        sync_dir(&self.log())?;
        Ok(archived)
    }

    /// The files with bytes that this node cut from its log while it was the only voter.
    pub fn discarded_tails(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.log()).into_iter().flatten().flatten();
        let discarded = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(DISCARDED));
        discarded.map(|entry| entry.path()).collect()
    }

    /// Allows the next start to truncate the log at the first damage, even if acknowledged entries follow.
    pub fn accept_data_loss(&self) -> io::Result<()> {
        fs::create_dir_all(self.log())?;
        File::create(self.log().join(ACCEPT_LOSS)).map(drop)
    }

    /// Keeps other processes from opening the log, until the result is dropped.
    ///
    /// # Errors
    /// Fails if a process has the log open.
    pub fn lock(&self) -> io::Result<impl Sized + use<>> {
        self.log().exists().then(|| LogLock::acquire(&self.log())).transpose()
    }

    /// The log that [`Self::set_log_aside`] renamed, while it can still be put back.
    pub fn damaged_log(&self) -> Option<PathBuf> {
        Some(self.file(DAMAGED_LOG)).filter(|path| path.exists())
    }

    /// The damaged log of a replica that has rejoined its peers. Keep it until the replica has caught up.
    pub fn replaced_log(&self) -> Option<PathBuf> {
        Some(self.file(REPLACED_LOG)).filter(|path| path.exists())
    }

    /// Whether a damaged log was set aside. Unless the new log has a vote, the replica must rejoin its peers.
    pub(crate) fn has_lost_log(&self) -> bool {
        self.has_peers() && (self.damaged_log().is_some() || self.replaced_log().is_some())
    }

    /// Renames a damaged log. The replica then rejoins its peers with an empty one, and keeps its state.
    ///
    /// # Errors
    /// Fails without a change if a process has the log open, or [`Self::replaced_log`] exists.
    pub fn set_log_aside(&self) -> io::Result<()> {
        let _lock = self.lock()?;
        if let Some(path) = self.replaced_log() {
            return Err(io::Error::other(format!("{} exists", path.display())));
        }
        if self.damaged_log().is_some() {
            // The replica has not rejoined since, so this log holds nothing.
            return fs::remove_dir_all(self.log());
        }
        // A log whose damage no verification shows would be put back again and again.
        let is_final = log::verify_closed(&self.log()).is_ok();
        fs::rename(self.log(), self.file(if is_final { REPLACED_LOG } else { DAMAGED_LOG }))?;
        sync_dir(&self.0)
    }

    /// Whether [`Self::damaged_log`] passes a verification now.
    pub fn is_damaged_log_intact(&self) -> bool {
        self.damaged_log().is_some_and(|path| log::verify_closed(&path).is_ok())
    }

    /// Undoes [`Self::set_log_aside`], unless the replica has rejoined. Until then, its new log holds nothing.
    pub fn put_log_back(&self) -> io::Result<()> {
        let Some(damaged_log) = self.damaged_log() else { return Ok(()) };
        let _lock = self.lock()?;
        if self.log().exists() {
            fs::remove_dir_all(self.log())?;
        }
        fs::rename(damaged_log, self.log())?;
        sync_dir(&self.0)
    }

    pub(crate) fn retire_damaged_log(&self) -> io::Result<()> {
        let Some(damaged_log) = self.damaged_log() else { return Ok(()) };
        fs::rename(damaged_log, self.file(REPLACED_LOG))?;
        sync_dir(&self.0)
    }

    /// Moves received snapshots into `destination`. The leader then sends another.
    pub fn move_snapshots_aside(&self, destination: &Path) -> io::Result<()> {
        let _lock = self.lock()?;
        fs::create_dir_all(destination)?;
        fs::rename(self.incoming(), destination.join("incoming"))?;
        sync_dir(destination)?;
        sync_dir(&self.0)
    }

    /// Moves the log and received snapshots into `destination`. May be repeated after a crash.
    ///
    /// Given an empty state machine, the node then rejoins its peers. It never bootstraps a new region.
    ///
    /// # Errors
    /// Fails without a change if a process has the log open.
    pub fn move_aside(&self, destination: &Path) -> io::Result<()> {
        let _lock = self.lock()?;
        fs::create_dir_all(destination)?;
        for (source, name) in [(self.incoming(), "incoming"), (self.log(), "log")] {
            if source.exists() {
                fs::rename(source, destination.join(name))?;
            }
        }
        sync_dir(destination)?;
        sync_dir(&self.0)
    }
}
