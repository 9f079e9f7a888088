//! The storage interface of `rustic_core`, for one operation on a repository.
//!
//! Traffic is paced here and not in [`Files`], so that heartbeats are neither delayed nor count as progress.

use std::{collections::HashMap, ops::Range, sync::Arc};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RepositoryBackends, RepositoryOptions, RusticError,
    RusticResult, WriteBackend,
};

use super::{
    Brief as _,
    files::{CONFIG, Files},
    has_id, id_of,
    lock::{Lock, Purpose},
};
use crate::backup::pace;

/// Damaged files are kept here.
const DAMAGED_DIR: &str = "damaged";

/// Releases the lock when it is dropped, although threads of `rustic_core` may hold the storage for longer.
pub(super) struct Backend(Arc<Storage>);

struct Storage {
    files: Files,
    lock: RwLock<Option<Lock>>,
    purpose: Purpose,
    /// Corrections of the index that stay in memory. `None` hides a file.
    index_overlay: Mutex<HashMap<Id, Option<Bytes>>>,
    /// The snapshot that waits for [`Backend::commit_snapshot`].
    pending_snapshot: Mutex<Option<(Id, BytesList)>>,
    /// The first failure of the target. `rustic_core` ignores some errors and obscures others.
    failure: Mutex<Option<String>>,
}

impl Backend {
    pub(super) fn writable(files: &Files, lock: Lock) -> Arc<Self> {
        Self::new(files, lock.purpose, Some(lock))
    }

    pub(super) fn read_only(files: &Files, lock: Option<Lock>) -> Arc<Self> {
        Self::new(files, Purpose::Read, lock)
    }

    fn new(files: &Files, purpose: Purpose, lock: Option<Lock>) -> Arc<Self> {
        Arc::new(Self(Arc::new(Storage {
            files: files.clone(),
            lock: RwLock::new(lock),
            purpose,
            index_overlay: Mutex::default(),
            pending_snapshot: Mutex::default(),
            failure: Mutex::default(),
        })))
    }

    pub(super) fn repository(&self) -> Result<rustic_core::Repository<()>> {
        let backends = RepositoryBackends::new(Arc::<Storage>::clone(&self.0), None);
        rustic_core::Repository::new(&RepositoryOptions::default().no_cache(true), &backends).brief()
    }

    pub(super) fn ids(&self, kind: FileType) -> Result<Vec<Id>> {
        self.0.list(kind).brief()
    }

    pub(super) fn delete(&self, kind: FileType, id: &Id) -> Result<()> {
        self.0.remove(kind, id, false).brief()
    }

    /// Fails if the target has failed, as opposed to holding a damaged file.
    pub(super) fn ensure_working(&self) -> Result<()> {
        self.0.ensure_working()
    }

    pub(super) fn purpose(&self) -> Purpose {
        self.0.purpose
    }

    pub(super) fn pack_sizes(&self) -> Result<HashMap<Id, u32>> {
        Ok(self.0.list_with_size(FileType::Pack).brief()?.into_iter().collect())
    }

    /// Adds an index file, or hides one, for this operation only.
    pub(super) fn overlay(&self, id: Id, content: Option<Bytes>) {
        self.0.index_overlay.lock().insert(id, content);
    }

    pub(super) fn clear_overlay(&self) {
        self.0.index_overlay.lock().clear();
    }

    /// Reads a file without checking it.
    pub(super) fn read(&self, kind: FileType, id: &Id, range: Option<Range<u64>>) -> Result<Bytes> {
        self.0.read(kind, id, range)
    }

    pub(super) fn read_intact(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        self.0.read_intact(kind, id)
    }

    /// Reads a file, and returns damaged content only if a second read shows that the fault is in the file.
    pub(super) fn read_confirmed(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let first = self.read(kind, id, None)?;
        if has_id(&first, id) {
            return Ok(first);
        }
        let second = self.read(kind, id, None)?;
        ensure!(second == first || has_id(&second, id), "two reads of {} differ", path_of(kind, id));
        Ok(second)
    }

    /// Writes a new file, and reads it back.
    pub(super) fn write_verified(&self, kind: FileType, data: &Bytes) -> Result<()> {
        let id = id_of(data);
        let path = path_of(kind, &id);
        self.0.write(&path, std::slice::from_ref(data))?;
        if self.read(kind, &id, None)? != *data {
            self.delete(kind, &id)?;
            bail!("the target did not store {path} correctly");
        }
        Ok(())
    }

    /// Stores the snapshot that was saved last.
    pub(super) fn commit_snapshot(&self) -> Result<Id> {
        let (id, content) = self.0.pending_snapshot.lock().take().context("no snapshot was saved")?;
        self.0.write(&path_of(FileType::Snapshot, &id), content.slice())?;
        Ok(id)
    }

    /// Takes a damaged file out of use, without destroying it.
    pub(super) fn set_aside(&self, kind: FileType, id: &Id) -> Result<()> {
        let path = path_of(kind, id);
        let destination = format!("{DAMAGED_DIR}/{path}");
        if !self.0.files.is_remote() {
            return self.0.change(|files| files.rename(&path, &destination));
        }
        self.0.write(&destination, &[self.read(kind, id, None)?])?;
        self.delete(kind, id)
    }

    /// Releases the lock. All later changes fail.
    pub(super) fn release(&self) {
        self.0.lock.write().take();
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.release();
    }
}

impl Storage {
    fn ensure_working(&self) -> Result<()> {
        self.failure.lock().as_ref().map_or(Ok(()), |failure| Err(anyhow!("{failure}")))
    }

    fn record_failure(&self, error: &anyhow::Error) {
        self.failure.lock().get_or_insert_with(|| format!("{error:#}"));
    }

    /// Makes a change, provided that the lock is still held and nothing has failed.
    fn change(&self, action: impl FnOnce(&Files) -> Result<()>) -> Result<()> {
        self.ensure_working()?;
        let guard = self.lock.read();
        let lock =
            guard.as_ref().filter(|_| self.purpose.is_writing()).context("the repository is not locked")?;
        #[cfg(test)]
        let action = |files: &Files| super::tests::faults::before_change(files).and_then(|()| action(files));
        let result = lock.ensure_held().and_then(|()| action(&self.files));
        pace::record_progress();
        result.inspect_err(|error| self.record_failure(error))
    }

    fn write(&self, path: &str, pieces: &[Bytes]) -> Result<()> {
        // The lock is checked after the wait.
        pace::throttle(pieces.iter().map(Bytes::len).sum());
        self.change(|files| files.write(path, pieces))
    }

    fn read_intact(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        if let Some(Some(corrected)) = self.index_overlay.lock().get(id) {
            return Ok(corrected.clone());
        }
        let data = self.read(kind, id, None)?;
        ensure!(kind == FileType::Config || has_id(&data, id), "{} is damaged", path_of(kind, id));
        Ok(data)
    }

    fn read(&self, kind: FileType, id: &Id, range: Option<Range<u64>>) -> Result<Bytes> {
        self.ensure_working()?;
        let path = path_of(kind, id);
        let result = self.files.read(&path, range);
        #[cfg(test)]
        let result = super::tests::faults::after_read(&self.files, &path, result);
        pace::record_progress();
        // On a disk, a failed read is usually a bad sector, which affects only this file.
        if let Err(error) = &result
            && self.files.is_remote()
        {
            self.record_failure(error);
        }
        let data = result?.with_context(|| format!("{path} is missing"))?;
        pace::throttle(data.len());
        Ok(data)
    }
}

impl ReadBackend for Storage {
    fn location(&self) -> String {
        self.files.to_string()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            let exists = self.files.exists(CONFIG).map_err(to_rustic)?;
            return Ok(exists.then(|| (Id::default(), 0)).into_iter().collect());
        }
        let listing = self.files.list(kind.dirname()).inspect_err(|error| self.record_failure(error));
        pace::record_progress();
        let parse = |(name, size): (String, u64)| Some((name.parse::<Id>().ok()?, u32::try_from(size).ok()?));
        let mut files: Vec<_> = listing.map_err(to_rustic)?.into_iter().filter_map(parse).collect();
        if kind == FileType::Index {
            let overlay = self.index_overlay.lock();
            files.retain(|(id, _)| !overlay.contains_key(id));
            files.extend(overlay.iter().filter(|(_, data)| data.is_some()).map(|(id, _)| (*id, 0)));
        }
        Ok(files)
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.read_intact(kind, id).map_err(to_rustic)
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let start = u64::from(offset);
        self.read(kind, id, Some(start..start + u64::from(length))).map_err(to_rustic)
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path_of(kind, id)
    }
}

impl WriteBackend for Storage {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        if kind == FileType::Snapshot {
            *self.pending_snapshot.lock() = Some((*id, content));
        } else {
            self.write(&path_of(kind, id), content.slice()).map_err(to_rustic)?;
        }
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.change(|files| files.delete(&path_of(kind, id))).map_err(to_rustic)
    }
}

/// Returns a file's path in the repository.
pub(super) fn path_of(kind: FileType, id: &Id) -> String {
    let name = id.to_hex().to_string();
    match kind {
        FileType::Config => CONFIG.to_owned(),
        FileType::Pack => format!("data/{}/{name}", &name[..2]),
        _ => format!("{}/{name}", kind.dirname()),
    }
}

fn to_rustic(error: anyhow::Error) -> Box<RusticError> {
    RusticError::new(ErrorKind::Backend, format!("{error:#}"))
}
