//! Backup repositories in restic's format; see `docs/reference/backup-format.md`.
//!
//! `rustic_core` chunks, encrypts and packs the data. This module adds storage, locking, and a check of each
//! backup before its snapshot is written. It knows nothing about the files in a backup.

mod backend;
mod check;
mod cipher;
mod files;
mod index;
mod keys;
mod lock;
mod pack;
mod reader;
mod snapshot;
#[cfg(test)]
mod tests;
mod upkeep;
mod writer;

use std::{fmt, sync::Arc};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use futures::stream::BoxStream;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use photon_runtime::output::remark;
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, IndexedFullStatus, KeyOptions, OpenStatus, RusticResult,
    repofile::{MasterKey, SnapshotFile},
};

use self::{
    backend::{Backend, path_of},
    cipher::Cipher,
    files::Files,
    index::Index,
    lock::{InUse, Lock, Purpose},
    reader::{Depth, Intact},
};
pub(crate) use self::{
    check::Share,
    reader::{Damage, Entry, Reader},
    snapshot::{Label, Snapshot},
    writer::Writer,
};
use super::location::Location;

/// The content of a file in a backup.
pub(crate) type Content = BoxStream<'static, Result<Bytes>>;

type Unlocked = rustic_core::Repository<OpenStatus>;
type Indexed = rustic_core::Repository<IndexedFullStatus>;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-');
/// The extended attribute with a file's version.
const VERSION_ATTRIBUTE: &str = "user.photon.version";
/// Several packs are in memory at a time, so they do not grow with the repository.
const PACK_BYTES: u32 = 8 << 20;

/// An open repository.
#[derive(Clone)]
pub(crate) struct Repository {
    files: Files,
    key: Arc<MasterKey>,
    cipher: Arc<Cipher>,
    id: Id,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Repository({})", self.files)
    }
}

impl Repository {
    pub(crate) async fn exists(location: &Location) -> Result<bool> {
        let files = Files::new(location)?;
        blocking(move || files.exists(files::CONFIG)).await
    }

    /// Opens the repository, creating it if necessary.
    pub(crate) async fn create(location: &Location, passphrase: &[u8]) -> Result<Self> {
        if Self::exists(location).await? {
            return Self::open(location, passphrase).await;
        }
        let files = Files::new(location)?;
        let credentials = credentials(passphrase)?;
        let result = blocking(move || Self::initialize(files, &credentials)).await;
        result.with_context(|| format!("cannot create a backup repository at {location}"))
    }

    fn initialize(files: Files, credentials: &Credentials) -> Result<Self> {
        files.create_dirs(&[lock::DIR, lock::restic::DIR, FileType::Key.dirname()])?;
        let backend = Backend::writable(&files, Lock::acquire(&files, None, Purpose::Write)?);
        ensure!(!files.exists(files::CONFIG)?, "another process has just created it; try again");
        for kind in [FileType::Snapshot, FileType::Index, FileType::Pack] {
            ensure!(backend.ids(kind)?.is_empty(), "it has backups, but its file `config` is missing");
        }
        // An interrupted attempt leaves a key that the passphrase opens, and that decrypts nothing.
        for id in backend.ids(FileType::Key)? {
            backend.delete(FileType::Key, &id)?;
        }
        let size = |bytes: u32| bytes.to_string().parse().ok();
        let mut options = ConfigOptions::default();
        options.set_chunk_min_size = size(128 << 10);
        options.set_chunk_size = size(256 << 10);
        options.set_chunk_max_size = size(2 << 20);
        options.set_datapack_size_limit = size(PACK_BYTES);
        options.set_treepack_size_limit = size(PACK_BYTES);
        let unlocked = backend.repository()?.init(credentials, &KeyOptions::default(), &options).brief()?;
        Self::new(files, &unlocked)
    }

    pub(crate) async fn open(location: &Location, passphrase: &[u8]) -> Result<Self> {
        let files = Files::new(location)?;
        let credentials = credentials(passphrase)?;
        blocking(move || {
            files.ensure_present()?;
            let backend = Backend::read_only(&files, None);
            ensure!(!backend.ids(FileType::Key)?.is_empty(), "the files in {files}/keys are missing");
            let result = backend.repository()?.open(&credentials);
            let is_refused = result.as_ref().is_err_and(|error| error.is_incorrect_password());
            ensure!(!is_refused, "wrong passphrase for {files}");
            let unlocked =
                result.brief().with_context(|| format!("cannot read `keys` and `config` of {files}"))?;
            Self::new(files, &unlocked)
        })
        .await
    }

    fn new(files: Files, unlocked: &Unlocked) -> Result<Self> {
        let key = Arc::new(unlocked.key());
        let cipher = Arc::new(Cipher::from_master_key(&key, unlocked.config().version)?);
        Ok(Self { files, key, cipher, id: *unlocked.config().id })
    }

    pub(crate) fn id(&self) -> String {
        self.id.to_hex().to_string()
    }

    /// Lists the backups in the order of writing, and warns of those that cannot be listed.
    pub(crate) async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let (snapshots, damage) = self.run(Self::list_snapshots).await?;
        for Damage { reason, .. } in damage {
            remark(&format!("Warning: a backup in {} cannot be listed: {reason}", self.files));
        }
        Ok(snapshots)
    }

    /// Counts the snapshots of all programs.
    pub(crate) async fn snapshot_count(&self) -> Result<usize> {
        self.run(|this| Ok(Backend::read_only(&this.files, None).ids(FileType::Snapshot)?.len())).await
    }

    fn list_snapshots(&self) -> Result<(Vec<Snapshot>, Vec<Damage>)> {
        let backend = Backend::read_only(&self.files, None);
        let unlocked = self.unlock(&backend)?;
        let mut snapshots = Vec::new();
        let mut damage = Vec::new();
        for id in backend.ids(FileType::Snapshot)? {
            let path = path_of(FileType::Snapshot, &id);
            let file = unlocked.get_file::<SnapshotFile>(&id.into()).brief();
            backend.ensure_working()?;
            match file.and_then(|file| Snapshot::parse(id, &file)) {
                Ok(snapshot) => snapshots.extend(snapshot),
                Err(_deleted) if !self.files.exists(&path)? => {}
                Err(error) => {
                    damage.push(Damage { backup: id.to_string(), path, reason: format!("{error:#}") })
                }
            }
        }
        snapshots.sort_by_key(|snapshot| (snapshot.sequence, snapshot.label.created_unix_ms));
        Ok((snapshots, damage))
    }

    /// Starts a backup. Until it ends, only restic's backups can also write to the repository.
    pub(crate) async fn begin(&self, label: Label) -> Result<Writer> {
        let backend = self.run(|this| this.lock(Purpose::Write)).await?;
        self.files.create_reserve()?;
        let indexed = self.load_index(&backend).await?;
        let snapshots = self.snapshots().await?;
        let sequence = snapshots.last().map_or(1, |last| last.sequence + 1);
        let own = snapshots.into_iter().filter(|snapshot| snapshot.label.cloud == label.cloud);
        let similarity = |other: &Label| (other.writer == label.writer, other.schedule == label.schedule);
        let mut parent = None;
        if let Some(snapshot) = own.max_by_key(|snapshot| similarity(&snapshot.label)) {
            let reader = Reader::new(self, &backend, &indexed, snapshot);
            // rustic_core would refer to the parent's unchanged directories even if they are lost.
            if reader.check("", Depth::Directories, &mut Intact::default()).await?.is_empty() {
                parent = Some(reader);
            }
        }
        Writer::start(self.clone(), backend, indexed, parent, label, sequence)
    }

    /// Opens a backup. The repository is not pruned while the reader lives.
    pub(crate) async fn read(&self, snapshot: &Snapshot) -> Result<Reader> {
        let backend = self.reading_backend(Purpose::Read).await?;
        let indexed = self.load_index(&backend).await?;
        Ok(Reader::new(self, &backend, &indexed, snapshot.clone()))
    }

    /// Reads all data of the backups. Also reports backups that are too damaged to be listed.
    pub(crate) async fn verify(&self, snapshots: &[Snapshot]) -> Result<Vec<Damage>> {
        let backend = self.reading_backend(Purpose::Verify).await?;
        let indexed = self.load_index(&backend).await?;
        let (_, mut damage) = self.run(Self::list_snapshots).await?;
        let mut intact = Intact::default();
        for snapshot in snapshots {
            let reader = Reader::new(self, &backend, &indexed, snapshot.clone());
            damage.extend(reader.check("", Depth::Data, &mut intact).await?);
        }
        Ok(damage)
    }

    /// Deletes backups. Their data stays until [`Self::prune`].
    pub(crate) async fn delete(&self, snapshots: &[Snapshot]) -> Result<()> {
        if snapshots.is_empty() {
            return Ok(());
        }
        let ids = snapshots.iter().map(|snapshot| snapshot.id.parse::<Id>().brief());
        let ids = ids.collect::<Result<Vec<_>>>()?;
        self.run(move |this| {
            this.files.with_reserve(|| {
                let backend = this.lock(Purpose::Delete)?;
                ids.iter().try_for_each(|id| backend.delete(FileType::Snapshot, id))
            })
        })
        .await
    }

    fn lock(&self, purpose: Purpose) -> Result<Arc<Backend>> {
        self.files.ensure_present()?;
        Ok(Backend::writable(&self.files, Lock::acquire(&self.files, Some(&self.cipher), purpose)?))
    }

    async fn reading_backend(&self, purpose: Purpose) -> Result<Arc<Backend>> {
        self.run(move |this| match Lock::acquire(&this.files, Some(&this.cipher), purpose) {
            Err(error) if error.is::<InUse>() => Err(error),
            // A read-only or full target takes no lock, but must be readable.
            lock => Ok(Backend::read_only(&this.files, lock.ok())),
        })
        .await
    }

    fn unlock(&self, backend: &Arc<Backend>) -> Result<Unlocked> {
        self.files.ensure_present()?;
        backend.repository()?.open(&Credentials::Masterkey(self.key.as_ref().clone())).brief()
    }

    fn index<'a>(&'a self, backend: &'a Backend) -> Index<'a> {
        Index { backend, cipher: &self.cipher }
    }

    async fn load_index(&self, backend: &Arc<Backend>) -> Result<Arc<Indexed>> {
        self.run_on(backend, |this, backend| {
            let unlocked = this.unlock(backend)?;
            this.index(backend).reconcile()?;
            unlocked.to_indexed().brief().map(Arc::new)
        })
        .await
    }

    async fn run_on<T: Send + 'static>(
        &self,
        backend: &Arc<Backend>,
        work: impl FnOnce(&Self, &Arc<Backend>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let backend = Arc::clone(backend);
        self.run(move |this| work(this, &backend)).await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let this = self.clone();
        blocking(move || work(&this)).await
    }
}

/// Turns any text into one component of a path.
pub(crate) fn escape(text: &str) -> String {
    match text {
        "" => "%".to_owned(),
        "." | ".." => text.replace('.', "%2E"),
        _ => utf8_percent_encode(text, ESCAPED).to_string(),
    }
}

/// The inverse of [`escape`].
pub(crate) fn unescape(component: &str) -> String {
    match component {
        "%" => String::new(),
        _ => percent_decode_str(component).decode_utf8_lossy().into_owned(),
    }
}

fn credentials(passphrase: &[u8]) -> Result<Credentials> {
    let text = str::from_utf8(passphrase).context("the passphrase is not UTF-8 text")?;
    // restic trims its password file too.
    Ok(Credentials::Password(text.trim().to_owned()))
}

fn id_of(data: &[u8]) -> Id {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, data).as_ref());
    Id::new(bytes)
}

fn has_id(data: &[u8], id: &Id) -> bool {
    id_of(data) == *id
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Reduces an error of `rustic_core`, which displays as a page of advice, to one line.
trait Brief<T> {
    fn brief(self) -> Result<T>;
}

impl<T> Brief<T> for RusticResult<T> {
    fn brief(self) -> Result<T> {
        self.map_err(|error| {
            let text = error.display_log();
            let message = text.split(" (kind: ").next().unwrap_or_default();
            anyhow!("{}", message.trim_start_matches("Error: ").replace('\n', " "))
        })
    }
}
