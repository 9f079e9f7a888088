//! Storage pools: directories on other file systems, which may be unmounted, full or hung.
//!
//! A pool holds only data files. Each has one symlink in the volume directory, which is renamed in its place:
//!
//! | symlink | state of the file |
//! | --- | --- |
//! | `staging/<file>` | being written |
//! | `<id>.qcow2` | the volume |
//! | `trash/…` | kept for a backup |
//! | `garbage/<file>` | to be deleted when the pool is available |
//!
//! # Invariants
//! - A volume exists as long as its symlink does, so an unavailable pool never causes it to be recreated.
//! - No rename crosses file systems.
//! - A file name is never reused, so an abandoned operation that completes late harms no other file.
//! - Paths in a pool are accessed only on blocking threads, and without holding a lock.

mod directory;
mod links;
mod monitor;
mod probes;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};
use uuid::Uuid;

use self::directory::{PoolDirectory, Usage};
pub(super) use self::links::{Links, PoolFile};
use crate::{config::PoolConfig, images::files::run_blocking, spec::pool_name};

/// The time limit for one operation in a pool that still answers probes.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a pool cannot be used. Tenants see these messages, so they contain no paths.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PoolProblem {
    #[error("is not in the node's configuration")]
    NotConfigured,
    #[error("is not mounted")]
    NotMounted,
    #[error("lacks the node's directory, and may not be mounted")]
    MissingDirectory,
    #[error("belongs to another installation of the node")]
    Foreign,
    #[error("is not writable: {0}")]
    NotWritable(String),
    #[error("cannot be written: {0}")]
    WriteFailed(String),
    #[error("does not respond")]
    Unresponsive,
    #[error("cannot be used: {0}")]
    Failed(String),
}

impl From<io::Error> for PoolProblem {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl PoolProblem {
    pub(super) fn to_error(&self, pool: &str) -> io::Error {
        io::Error::other(format!("storage pool {} {self}", pool_name(pool)))
    }
}

/// The latest probe result of each pool that has one. The default pool has the empty name.
type States = BTreeMap<String, Result<Usage, PoolProblem>>;

/// This node's pools. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pools {
    directories: Arc<BTreeMap<String, Arc<PoolDirectory>>>,
    /// The directory of the default pool.
    volume_dir: PathBuf,
    states: watch::Sender<States>,
    /// The pools whose problem has lasted. It is updated before `states`.
    failed: Arc<Mutex<BTreeSet<String>>>,
}

impl Pools {
    /// Prepares the volume directory for the pools, without accessing them.
    pub(super) fn new(links: &Links, node: &str, configs: &BTreeMap<String, PoolConfig>) -> io::Result<Self> {
        let mut directories = BTreeMap::new();
        for (name, config) in configs {
            let directory = PoolDirectory::new(links, node, name, config)?;
            directories.insert(name.clone(), Arc::new(directory));
        }
        links.discard_staged()?;
        Ok(Self { directories: Arc::new(directories), volume_dir: links.dir.clone(), ..Self::default() })
    }

    pub(crate) fn is_configured(&self, pool: &str) -> bool {
        self.directories.contains_key(pool)
    }

    /// Returns the named pools that passed their latest probe.
    pub(crate) fn available(&self) -> Vec<String> {
        let states = self.states.borrow();
        states
            .iter()
            .filter(|(name, state)| !name.is_empty() && state.is_ok())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Whether the latest probe of a pool did not find a volume's file there.
    pub(super) fn has_lost(&self, id: Uuid) -> bool {
        self.states.borrow().values().flatten().any(|usage| usage.lost_volumes.contains(&id))
    }

    /// Returns a named pool that had no inodes left at its latest probe.
    pub(crate) fn without_inodes(&self) -> Option<String> {
        let states = self.states.borrow();
        let mut named = states.iter().filter(|(name, _)| !name.is_empty());
        named
            .find(|(_, state)| state.as_ref().is_ok_and(|usage| usage.lacks_inodes))
            .map(|(name, _)| name.clone())
    }

    /// Returns why a pool failed its latest probe.
    pub(super) fn problem(&self, pool: &str) -> Option<PoolProblem> {
        self.states.borrow().get(pool)?.as_ref().err().cloned()
    }

    /// Returns the free and total bytes of a pool's file system, as of the latest probe.
    pub(super) fn space(&self, pool: &str) -> io::Result<(u64, u64)> {
        match self.states.borrow().get(pool) {
            Some(Ok(usage)) => Ok((usage.free_bytes, usage.size_bytes)),
            Some(Err(problem)) => Err(problem.to_error(pool)),
            None => Err(PoolProblem::NotConfigured.to_error(pool)),
        }
    }

    /// Returns the space that a file uses, as of the latest probe.
    pub(super) fn allocated_bytes(&self, file: &PoolFile) -> Option<u64> {
        let states = self.states.borrow();
        let usage = states.get(&file.pool)?.as_ref().ok()?;
        usage.file_bytes.get(&file.name).copied()
    }

    /// Waits for a pool's first probe, and fails unless the pool is available.
    pub(crate) async fn check(&self, pool: &str) -> io::Result<()> {
        if self.is_configured(pool) {
            let mut states = self.states.subscribe();
            drop(states.wait_for(|states| states.contains_key(pool)).await);
        }
        self.space(pool).map(drop)
    }

    /// Fails unless the node's directory in a pool exists right now.
    pub(super) async fn recheck(&self, pool: &str) -> io::Result<()> {
        let path = self.directories.get(pool).map(|directory| directory.path.clone()).unwrap_or_default();
        match self.run(pool, move || path.try_exists()).await? {
            true => Ok(()),
            false => Err(PoolProblem::MissingDirectory.to_error(pool)),
        }
    }

    /// Runs blocking I/O in a pool. If the pool becomes unavailable, `work` is abandoned and may complete later.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        pool: &str,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.check(pool).await?;
        tokio::select! {
            result = run_blocking(work) => result,
            error = self.until_unavailable(pool) => Err(error),
            () = sleep(OPERATION_TIMEOUT) => Err(PoolProblem::Unresponsive.to_error(pool)),
        }
    }

    async fn until_unavailable(&self, pool: &str) -> io::Error {
        let mut states = self.states.subscribe();
        loop {
            if let Err(error) = self.space(pool) {
                return error;
            }
            // `self` holds a sender, so the channel cannot close.
            states.changed().await.ok();
        }
    }
}

#[cfg(test)]
mod tests;
