//! Gates writes, applies and flushes on a node's free disk space.

use std::{
    error::Error,
    io,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use flaredb_engine::{EngineError, Region};

use super::Disk;

/// The delay before retrying an apply that hit a full disk.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The backoff after a flush that hit a full disk. RocksDB recovers automatically, but not while a flush is
/// running, and a failing flush runs for a second.
const FLUSH_BACKOFF: Duration = Duration::from_secs(3);

/// Why a shortage of disk space currently prevents writes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpaceError {
    /// The leader or a quorum of voters lacks disk space.
    #[error("the disk is full, nothing was written: {0}")]
    NoRoom(String),
    /// Leadership is being transferred to a node with free space.
    #[error("leadership is moving to a node with free disk space")]
    HandingOver,
}

/// An error that may indicate a full disk, in which case the operation changed nothing.
pub(crate) trait MayBeFull: Error + Send + Sync + 'static {
    /// Whether a full disk caused the error.
    fn is_full(&self) -> bool;
}

impl MayBeFull for EngineError {
    fn is_full(&self) -> bool {
        Self::is_full(self)
    }
}

impl MayBeFull for io::Error {
    fn is_full(&self) -> bool {
        self.kind() == io::ErrorKind::StorageFull
    }
}

/// The disk space state shared by this node's writes, applies and flushes.
#[derive(Debug)]
pub struct FreeSpace {
    rejection: RwLock<Option<SpaceError>>,
    /// Mirrors `rejection.is_some()`, because every write checks it.
    is_rejecting: AtomicBool,
    /// The database hit a full disk and has had no successful write since.
    is_state_blocked: AtomicBool,
    /// Checked for free space before each flush.
    disk: Arc<Disk>,
    /// When the latest flush hit a full disk, unless one has succeeded since.
    flush_failed_at: Mutex<Option<Instant>>,
    is_shutting_down: AtomicBool,
}

impl FreeSpace {
    /// Creates the state for `disk`, initially admitting writes.
    pub fn on(disk: Arc<Disk>) -> Self {
        Self {
            rejection: RwLock::default(),
            is_rejecting: AtomicBool::default(),
            is_state_blocked: AtomicBool::default(),
            disk,
            flush_failed_at: Mutex::default(),
            is_shutting_down: AtomicBool::default(),
        }
    }

    /// Admits a command unless disk space is short. Small commands that delete data set `frees_space` and are
    /// always admitted, because they are how an operator reclaims space.
    ///
    /// # Errors
    /// [`SpaceError`], which indicates whether a node with free space is taking over. Nothing was written.
    pub fn admit(&self, frees_space: bool) -> Result<(), SpaceError> {
        if !self.is_rejecting.load(Ordering::Relaxed) || frees_space {
            return Ok(());
        }
        match &*self.rejection.read().unwrap_or_else(PoisonError::into_inner) {
            None => Ok(()),
            Some(rejection) => Err(rejection.clone()),
        }
    }

    /// Sets the error with which writes are rejected. `None` admits them again.
    pub(super) fn set_rejection(&self, rejection: Option<SpaceError>) {
        let is_rejecting = rejection.is_some();
        *self.rejection.write().unwrap_or_else(PoisonError::into_inner) = rejection;
        self.is_rejecting.store(is_rejecting, Ordering::Relaxed);
    }

    /// Whether the database hit a full disk and has had no successful write since.
    pub(crate) fn is_state_blocked(&self) -> bool {
        self.is_state_blocked.load(Ordering::Relaxed)
    }

    /// Retries `work` while it fails with a full disk. Blocks.
    pub(crate) fn retry_while_full<T, E: MayBeFull>(
        &self,
        mut work: impl FnMut() -> Result<T, E>,
    ) -> io::Result<T> {
        loop {
            match work() {
                Err(error) if error.is_full() => {
                    if !self.is_state_blocked.swap(true, Ordering::Relaxed) {
                        tracing::warn!(
                            "the disk of the database is full; waiting for space to apply entries"
                        );
                    }
                    if self.is_shutting_down.load(Ordering::Relaxed) {
                        return Err(storage_full(error));
                    }
                    std::thread::sleep(RETRY_DELAY);
                }
                result => {
                    if self.is_state_blocked.load(Ordering::Relaxed) && result.is_ok() {
                        self.is_state_blocked.store(false, Ordering::Relaxed);
                        tracing::info!("database writes have resumed");
                    }
                    return result.map_err(io::Error::other);
                }
            }
        }
    }

    /// Flushes, unless the disk is full or was full very recently. Blocks.
    ///
    /// A flush that hits a full disk stalls RocksDB. No entries can then be applied, which also blocks reads
    /// that wait for earlier writes. Applied but unflushed entries need no disk space.
    pub fn flush<T>(&self, flush: impl FnOnce() -> Result<T, EngineError>) -> io::Result<T> {
        self.flush_up_to(u64::MAX, flush)
    }

    /// Like [`FreeSpace::flush`], for a flush of at most `bytes`.
    fn flush_up_to<T>(&self, bytes: u64, flush: impl FnOnce() -> Result<T, EngineError>) -> io::Result<T> {
        let mut failed_at = self.flush_failed_at.lock().unwrap_or_else(PoisonError::into_inner);
        if self.disk.is_full(bytes) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "not enough disk space for a flush"));
        }
        if failed_at.is_some_and(|at| is_in_backoff(at, Instant::now())) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk was full a moment ago"));
        }
        let result = flush();
        *failed_at = result.as_ref().is_err_and(EngineError::is_full).then(Instant::now);
        result.map_err(|error| if error.is_full() { storage_full(error) } else { io::Error::other(error) })
    }

    /// Compacts the database if its files still hold deleted data, and returns whether they did. Fails if
    /// there is no space for a flush. Blocks.
    pub(super) fn compact(&self, state: &Region) -> io::Result<bool> {
        if !state.has_to_merge().map_err(io::Error::other)? {
            return Ok(false);
        }
        // While compaction lacks space, each flush would only add a file, until RocksDB stops accepting
        // writes.
        if !state.is_compaction_lagging().map_err(io::Error::other)? {
            // Deletes are small. Do not require the space for a large flush, which only they can free.
            let bytes = state.unflushed_bytes().map_err(io::Error::other)?;
            self.flush_up_to(bytes, || state.flush())?;
        }
        state.merge().map_err(io::Error::other)?;
        Ok(true)
    }

    /// Fails operations that are waiting for space, so that the process can exit.
    pub fn end(&self) {
        self.is_shutting_down.store(true, Ordering::Relaxed);
    }
}

/// Whether the backoff after a failed flush is still in effect.
fn is_in_backoff(failed_at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(failed_at) < FLUSH_BACKOFF
}

/// Wraps `error` as `StorageFull`, which the Raft host takes to mean that nothing changed.
fn storage_full(error: impl MayBeFull) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, error)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use flaredb_engine::{Applied, Engine, Entry, Options, RegionId};
    use flaredb_proto::v1::{
        CasPut, CompactHistory, CreateNamespaceRequest, FlareRequest, NamespaceMode, flare_request::Command,
    };
    use prost::Message as _;

    use super::*;

    fn new_free_space(low_bytes: u64) -> (FreeSpace, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        (FreeSpace::on(Arc::new(Disk::new(dir.path().to_owned(), low_bytes))), dir)
    }

    #[test]
    fn flush_backs_off_after_full_disk() {
        let (free_space, _dir) = new_free_space(0);
        let failed_at = Instant::now();
        assert!(
            is_in_backoff(failed_at, failed_at + Duration::from_secs(2)),
            "a failing flush runs for a second"
        );
        assert!(!is_in_backoff(failed_at, failed_at + FLUSH_BACKOFF));
        assert_eq!(free_space.flush(|| Ok(7)).unwrap(), 7);
        *free_space.flush_failed_at.lock().unwrap() = Some(Instant::now());
        let result = free_space.flush(|| -> Result<u64, EngineError> { panic!("unexpected flush") });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        *free_space.flush_failed_at.lock().unwrap() = failed_at.checked_sub(FLUSH_BACKOFF);
        assert_eq!(free_space.flush(|| Ok(8)).unwrap(), 8);
    }

    #[test]
    fn flush_is_not_attempted_on_full_disk() {
        let (full, _dir) = new_free_space(u64::MAX);
        let result = full.flush(|| -> Result<u64, EngineError> { panic!("unexpected flush") });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        let (with_space, _dir) = new_free_space(0);
        assert_eq!(with_space.flush(|| Ok(7)).unwrap(), 7);
    }

    /// Creates a region with unflushed deletes.
    fn region_with_deletes(engine: &Engine) -> Region {
        let region = engine.region(RegionId(1)).unwrap();
        region.take_newest_format().unwrap();
        let mode = NamespaceMode::Strong.into();
        let create =
            CreateNamespaceRequest { name: "n".to_owned(), mode, ..CreateNamespaceRequest::default() };
        let put = |expected_version| {
            let key = "k".into();
            let value = "v".into();
            Command::CasPut(CasPut { namespace_id: 1, key, value, expected_version, ..CasPut::default() })
        };
        let compact = CompactHistory { namespace_id: 1, revision: 2, ids_revision: Some(3) };
        let commands =
            [Command::CreateNamespace(create), put(0), put(1), put(2), Command::CompactHistory(compact)];
        for (index, command) in (region.applied().index + 1..).zip(commands) {
            let command = FlareRequest { command: Some(command) }.encode_to_vec().into();
            let applied = Applied { index, host: Bytes::from_static(b"host") };
            region.apply(&[Entry { index, command: Some(&command) }], applied).unwrap();
        }
        region
    }

    #[test]
    fn deletes_are_compacted_without_space_for_large_flush() {
        let dir = tempfile::tempdir().unwrap();
        let free = Disk::new(dir.path().to_owned(), 0).usage().unwrap();
        let (free_space, _dir) = new_free_space(free.free_bytes.saturating_mul(3));
        let result = free_space.flush(|| -> Result<u64, EngineError> { panic!("unexpected flush") });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        let region = region_with_deletes(&Engine::open(dir.path(), Options::default()).unwrap());
        assert!(free_space.compact(&region).unwrap(), "nothing was deleted");
        assert!(!free_space.compact(&region).unwrap(), "data remains to be compacted");
    }

    #[test]
    fn space_freeing_command_is_admitted_on_full_disk() {
        let (free_space, _dir) = new_free_space(0);
        free_space.set_rejection(Some(SpaceError::NoRoom("full".to_owned())));
        free_space.admit(true).unwrap();
        assert_eq!(free_space.admit(false), Err(SpaceError::NoRoom("full".to_owned())));
        free_space.set_rejection(None);
        free_space.admit(false).unwrap();
    }
}
