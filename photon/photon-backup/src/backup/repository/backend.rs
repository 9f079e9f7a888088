//! The storage interface of `rustic_core`, for one operation on a repository.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    sync::Arc,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RepositoryBackends, RepositoryOptions, RusticError,
    RusticResult, WriteBackend,
};

use super::{
    Brief as _,
    files::{CONFIG, Files},
    has_id,
    lock::Lock,
};

/// Damaged files are kept here.
const DAMAGED_DIR: &str = "damaged";
/// The size of a pack without blobs.
const PACK_BYTES_MIN: u32 = 36;

/// Releases the lock when it is dropped, although threads of `rustic_core` may hold the storage for longer.
pub(super) struct Backend(Arc<Storage>);

struct Storage {
    files: Files,
    lock: RwLock<Option<Lock>>,
    is_writable: bool,
    /// A reader's corrections of the index, which stay in memory. `None` hides a file.
    index_overlay: Mutex<HashMap<Id, Option<Bytes>>>,
    /// Hidden from `rustic_core`, which would look for their headers before the start of the file.
    truncated_packs: Mutex<HashSet<Id>>,
    /// The snapshot that waits for [`Backend::commit_snapshot`].
    pending_snapshot: Mutex<Option<(Id, BytesList)>>,
    /// The first failure of the target. `rustic_core` ignores some errors and obscures others.
    failure: Mutex<Option<String>>,
}

impl Backend {
    pub(super) fn writable(files: &Files, lock: Lock) -> Arc<Self> {
        Self::new(files, Some(lock), true)
    }

    pub(super) fn read_only(files: &Files, lock: Option<Lock>) -> Arc<Self> {
        Self::new(files, lock, false)
    }

    fn new(files: &Files, lock: Option<Lock>, is_writable: bool) -> Arc<Self> {
        Arc::new(Self(Arc::new(Storage {
            files: files.clone(),
            lock: RwLock::new(lock),
            is_writable,
            index_overlay: Mutex::default(),
            truncated_packs: Mutex::default(),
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

    /// Returns whether exactly the expected packs exist, with the expected sizes. Hides truncated ones.
    pub(super) fn compare_packs(&self, expected: &HashMap<Id, u32>) -> Result<bool> {
        let actual: HashMap<_, _> = self.0.list_with_size(FileType::Pack).brief()?.into_iter().collect();
        let truncated =
            actual.iter().filter(|(id, size)| *size < expected.get(id).unwrap_or(&PACK_BYTES_MIN));
        self.0.truncated_packs.lock().extend(truncated.map(|(id, _)| *id));
        Ok(actual == *expected)
    }

    /// Stores the snapshot that was saved last.
    pub(super) fn commit_snapshot(&self) -> Result<Id> {
        let (id, content) = self.0.pending_snapshot.lock().take().context("no snapshot was saved")?;
        self.0.change(|files| files.write(&path_of(FileType::Snapshot, &id), content.slice()))?;
        Ok(id)
    }

    /// Takes the files whose content does not match their name out of use, and returns their number.
    pub(super) fn set_damaged_aside(&self, kind: FileType) -> Result<usize> {
        let mut count = 0;
        for id in self.ids(kind)? {
            let path = path_of(kind, &id);
            let Some(data) = self.0.files.read(&path, None)?.filter(|data| !has_id(data, &id)) else {
                continue;
            };
            if self.0.is_writable {
                self.0.change(|files| files.write(&format!("{DAMAGED_DIR}/{path}"), &[data]))?;
            }
            self.delete(kind, &id)?;
            count += 1;
        }
        Ok(count)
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
        let lock = guard.as_ref().filter(|_| self.is_writable).context("the repository is not locked")?;
        let result = lock.ensure_held().and_then(|()| action(&self.files));
        result.inspect_err(|error| self.record_failure(error))
    }

    fn read(&self, kind: FileType, id: &Id, range: Option<Range<u64>>) -> Result<Bytes> {
        self.ensure_working()?;
        let path = path_of(kind, id);
        let is_named_by_content = range.is_none() && kind != FileType::Config;
        let result = self.files.read(&path, range);
        // On a disk, a failed read is usually a bad sector, which affects only this file.
        if let Err(error) = &result
            && self.files.is_remote()
        {
            self.record_failure(error);
        }
        let data = result?.with_context(|| format!("{path} is missing"))?;
        ensure!(!is_named_by_content || has_id(&data, id), "{path} is damaged");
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
        let parse = |(name, size): (String, u64)| Some((name.parse::<Id>().ok()?, u32::try_from(size).ok()?));
        let mut files: Vec<_> = listing.map_err(to_rustic)?.into_iter().filter_map(parse).collect();
        match kind {
            FileType::Index => {
                let overlay = self.index_overlay.lock();
                files.retain(|(id, _)| !overlay.contains_key(id));
                files.extend(overlay.iter().filter(|(_, data)| data.is_some()).map(|(id, _)| (*id, 0)));
            }
            FileType::Pack => {
                let truncated = self.truncated_packs.lock();
                files.retain(|(id, _)| !truncated.contains(id));
            }
            _ => {}
        }
        Ok(files)
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let corrected = self.index_overlay.lock().get(id).cloned().flatten();
        corrected.map_or_else(|| self.read(kind, id, None).map_err(to_rustic), Ok)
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
        } else if kind == FileType::Index && !self.is_writable {
            self.index_overlay.lock().insert(*id, Some(content.slice().concat().into()));
        } else {
            self.change(|files| files.write(&path_of(kind, id), content.slice())).map_err(to_rustic)?;
        }
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        if kind == FileType::Index && !self.is_writable {
            self.index_overlay.lock().insert(*id, None);
            return Ok(());
        }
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
