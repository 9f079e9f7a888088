//! Reads a replica's files from the disk, past the caches of the database and the kernel.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use flaredb_engine::{Engine, RegionId, VerifiedFiles, is_resource_error};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use photon_runtime::errors::chain;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::is_read_error;

/// Why a verification did not pass.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    /// A file is missing, or has the wrong contents.
    #[error("{0}")]
    Damaged(String),
    /// The contents are unknown.
    #[error("{0}")]
    Unreadable(String),
    /// The process lacks memory, descriptors or permission, which never justifies a repair.
    #[error("{0}")]
    Inconclusive(String),
}

impl Failure {
    fn new(damage: Option<String>, error: &(dyn std::error::Error + 'static)) -> Self {
        let message = chain(error).to_string();
        match damage {
            Some(description) if !is_read_error(&description) => Self::Damaged(description),
            None if is_resource_error(&message) => Self::Inconclusive(message),
            _ => Self::Unreadable(message),
        }
    }
}

/// Drops the unmodified pages of the files in `dir` from the kernel's cache. Blocks.
pub(super) fn evict(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        // Closing any descriptor of a lock file would release the lock.
        if entry.file_name() != "LOCK"
            && let Ok(file) = File::open(entry.path())
        {
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).ok();
        }
    }
}

/// Verifies the database in `dir`. Pass `engine` if it has that directory open.
pub(super) async fn state(
    dir: PathBuf,
    engine: Option<Engine>,
    region: u64,
) -> Result<VerifiedFiles, Failure> {
    let cancellation = CancellationToken::new();
    let _cancel_on_drop = cancellation.clone().drop_guard();
    let verify = move || {
        let pinned = engine.map(|engine| engine.pin_files()).transpose();
        let pinned = pinned.map_err(|error| Failure::new(None, &error))?;
        evict(&dir);
        let is_cancelled = || cancellation.is_cancelled();
        let verified = match pinned {
            Some(pinned) => pinned.verify(RegionId(region), &is_cancelled),
            None => Engine::verify_files(&dir, RegionId(region), &is_cancelled),
        };
        let verified = verified.map_err(|error| Failure::new(error.damage(), &error))?;
        verified.ok_or_else(|| Failure::Unreadable("the verification was cancelled".to_owned()))
    };
    spawn_blocking(verify).await.map_err(|error| Failure::new(None, &error))?
}

/// Verifies the open log in `dir`.
pub(super) async fn log(dir: PathBuf, raft: flaredb_raft::Node) -> Result<(), Failure> {
    let verify = move || {
        evict(&dir);
        match raft.find_any_log_damage() {
            Ok(None) => Ok(()),
            Ok(Some(description)) if is_read_error(&description) => Err(Failure::Unreadable(description)),
            Ok(Some(description)) => Err(Failure::Damaged(description)),
            Err(error) => Err(Failure::new(None, &error)),
        }
    };
    spawn_blocking(verify).await.map_err(|error| Failure::new(None, &error))?
}
