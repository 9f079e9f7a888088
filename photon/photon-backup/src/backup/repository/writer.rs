//! Writes one backup, by feeding files to the archiver of `rustic_core` on another thread.
//!
//! The archiver skips a file after any error. The snapshot is therefore held back until the number of files
//! is right and all their chunks are found in the repository.

use std::{
    ffi::OsStr,
    io::{self, Read},
    iter, mem,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use ring::hmac;
use rustic_core::{
    BackupOptions, Id, ReadSource, ReadSourceEntry, RusticResult,
    jiff::Timestamp,
    repofile::{Metadata, Node, NodeType, SnapshotFile},
};
use serde_json::json;
use tokio::{
    io::AsyncReadExt as _,
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
};
use uuid::Uuid;

use super::{
    Brief as _, Content, Indexed, Label, Reader, Repository, Snapshot, VERSION_ATTRIBUTE, backend::Backend,
    blocking,
};
use crate::backup::pace;

const QUEUED_FILES_MAX: u32 = 8;
const STOPPED: &str = "the archiver has stopped";

/// A file that is absent from the backup, because its content could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unread {
    pub(crate) path: String,
    pub(crate) reason: String,
}

/// A backup in progress. Dropping it aborts the backup.
pub(crate) struct Writer {
    repository: Repository,
    backend: Arc<Backend>,
    parent: Option<Reader>,
    label: Label,
    sequence: u64,
    queue: Option<mpsc::Sender<ReadSourceEntry<Input>>>,
    slots: Arc<Semaphore>,
    archived: oneshot::Receiver<Result<SnapshotFile>>,
    unread: Arc<Mutex<Vec<Unread>>>,
    /// Ends the reading of files when it is dropped.
    alive: watch::Sender<()>,
    last_path: PathBuf,
    /// The number of files added, less those reported as unread.
    file_count: u64,
}

impl Writer {
    pub(super) fn start(
        repository: Repository,
        backend: Arc<Backend>,
        indexed: Arc<Indexed>,
        parent: Option<Reader>,
        label: Label,
        sequence: u64,
    ) -> Result<Self> {
        let mut options = BackupOptions::default().no_scan(true);
        options.parent_opts.force = parent.is_none();
        options.parent_opts.parents.extend(parent.as_ref().map(|parent| parent.snapshot.id.clone()));
        let (queue, entries) = mpsc::channel(1);
        let (result_sender, archived) = oneshot::channel();
        thread::Builder::new().name("archiver".to_owned()).spawn(move || {
            let source = Source(Mutex::new(Some(entries)));
            let result = indexed.archive(&options, &source, SnapshotFile::default(), &[PathBuf::from("/")]);
            drop(indexed);
            result_sender.send(result.brief()).ok();
        })?;
        Ok(Self {
            repository,
            backend,
            parent,
            label,
            sequence,
            queue: Some(queue),
            slots: Arc::new(Semaphore::new(QUEUED_FILES_MAX as usize)),
            archived,
            unread: Arc::default(),
            alive: watch::Sender::new(()),
            last_path: PathBuf::new(),
            file_count: 0,
        })
    }

    /// The earlier backup from which unchanged files are taken.
    pub(crate) fn parent(&self) -> Option<&Reader> {
        self.parent.as_ref()
    }

    pub(crate) async fn add_bytes(&mut self, path: &str, data: Bytes) -> Result<()> {
        let metadata = self.metadata(data.len() as u64, &data)?;
        self.enqueue(path, metadata, stream::iter([Ok(data)]).boxed()).await
    }

    pub(crate) async fn add_file(&mut self, path: &str, source: &Path) -> Result<()> {
        let file = tokio::fs::File::open(source).await;
        let file = file.with_context(|| format!("cannot read {}", source.display()))?;
        let size = file.metadata().await?.len();
        let content = stream::try_unfold(file, |mut file| async move {
            let mut piece = BytesMut::with_capacity(256 << 10);
            file.read_buf(&mut piece).await?;
            Ok((!piece.is_empty()).then(|| (piece.freeze(), file)))
        });
        self.add(path, size, None, content.boxed()).await
    }

    /// Queues a file. Paths must ascend, component by component.
    ///
    /// `content` is not polled if the parent has the file with the same size and version, and still has its data.
    pub(crate) async fn add(
        &mut self,
        path: &str,
        size: u64,
        version: Option<&str>,
        content: Content,
    ) -> Result<()> {
        let random = Uuid::new_v4().into_bytes();
        let mut metadata = self.metadata(size, version.map_or(&random[..], str::as_bytes))?;
        if let Some(version) = version {
            // The attribute's type is not exported.
            let attribute = json!({ "name": VERSION_ATTRIBUTE, "value": null });
            metadata.extended_attributes.push(serde_json::from_value(attribute)?);
            metadata.extended_attributes[0].value = Some(version.into());
        }
        self.enqueue(path, metadata, content).await
    }

    /// The archiver detects changes by a file's times, so the change time is a keyed hash of its version.
    fn metadata(&self, size: u64, version: &[u8]) -> Result<Metadata> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.repository.id().as_bytes());
        let hash = hmac::sign(&key, version).as_ref().get_u64();
        let ctime = Timestamp::from_nanosecond(i128::from(hash >> 1))?;
        Ok(Metadata { size, mode: Some(0o600), ctime: Some(ctime), ..Metadata::default() })
    }

    async fn enqueue(&mut self, path: &str, metadata: Metadata, content: Content) -> Result<()> {
        self.backend.ensure_working()?;
        ensure!(path.split('/').all(is_valid_name), "{path:?} is not a valid path in a backup");
        let next = PathBuf::from(path);
        let is_first = self.last_path.as_os_str().is_empty();
        let is_in_order = is_first || (next > self.last_path && !next.starts_with(&self.last_path));
        ensure!(is_in_order, "{path} cannot be added after {}", self.last_path.display());
        self.last_path = next;
        self.file_count += 1;
        let slot = Arc::clone(&self.slots).acquire_owned().await?;
        // Unchanged files and known chunks cause no traffic to the target.
        pace::record_progress();
        let input = Input {
            path: path.to_owned(),
            content: content.fuse().boxed(),
            piece: Bytes::new(),
            remaining_bytes: metadata.size,
            runtime: Handle::current(),
            backend: Arc::clone(&self.backend),
            unread: Arc::clone(&self.unread),
            alive: self.alive.subscribe(),
            _slot: slot,
        };
        self.send(metadata, Some(input)).await
    }

    async fn send(&mut self, metadata: Metadata, open: Option<Input>) -> Result<()> {
        let name: &OsStr = self.last_path.file_name().unwrap_or_default();
        let node = Node::new_node(name, NodeType::File, metadata);
        let entry = ReadSourceEntry { path: self.last_path.clone(), node, open };
        self.queue.as_ref().context(STOPPED)?.send(entry).await.ok().context(STOPPED)
    }

    /// Waits for all queued files, and returns those that could not be read since the last call.
    pub(crate) async fn flush(&mut self) -> Result<Vec<Unread>> {
        if self.slots.available_permits() < QUEUED_FILES_MAX as usize {
            // The archiver starts a file when it has the next one. It skips this one, which cannot be opened.
            self.send(Metadata { size: u64::MAX, ..Metadata::default() }, None).await?;
            drop(self.slots.acquire_many(QUEUED_FILES_MAX).await?);
        }
        self.backend.ensure_working()?;
        let unread = mem::take(&mut *self.unread.lock());
        self.file_count -= unread.len() as u64;
        Ok(unread)
    }

    /// Checks the backup and writes its snapshot.
    pub(crate) async fn finish(mut self, complete: bool) -> Result<Snapshot> {
        if let Some(Unread { path, reason }) = self.flush().await?.pop() {
            bail!("cannot back up {path}: {reason}");
        }
        self.queue = None;
        self.parent = None;
        let result = (&mut self.archived).await.context(STOPPED)?;
        let mut file = self.backend.ensure_working().and(result)?;
        let stored_count = file.summary.as_ref().map_or(0, |summary| summary.total_files_processed);
        ensure!(stored_count == self.file_count, "{stored_count} of {} files were stored", self.file_count);
        self.label.complete = complete;
        self.label.apply(&mut file, self.sequence)?;
        let snapshot = Snapshot::parse(Id::default(), &file)?.context("the snapshot has no label")?;
        let indexed = self.repository.load_index(&self.backend).await?;
        let reader = Reader::new(&self.repository, &self.backend, &indexed, snapshot.clone());
        if let Some(damage) = reader.missing("").await?.first() {
            bail!("/{}: {}; run `photon backup verify --repair`", damage.path, damage.reason);
        }
        let backend = Arc::clone(&self.backend);
        let commit = move || {
            indexed.save_snapshots(vec![file]).brief()?;
            backend.commit_snapshot()
        };
        Ok(Snapshot { id: blocking(commit).await?.to_hex().to_string(), ..snapshot })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.backend.release();
    }
}

pub(super) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._%+=@-".contains(&byte);
    !matches!(name, "" | "." | "..") && name.bytes().all(is_allowed)
}

/// The archiver's end of the queue.
struct Source(Mutex<Option<mpsc::Receiver<ReadSourceEntry<Input>>>>);

impl ReadSource for Source {
    type Open = Input;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Input>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let mut entries = self.0.lock().take();
        Box::new(iter::from_fn(move || entries.as_mut()?.blocking_recv().map(Ok)))
    }
}

/// A queued file, which a thread of the archiver reads.
struct Input {
    path: String,
    content: Content,
    piece: Bytes,
    remaining_bytes: u64,
    runtime: Handle,
    backend: Arc<Backend>,
    unread: Arc<Mutex<Vec<Unread>>>,
    alive: watch::Receiver<()>,
    _slot: OwnedSemaphorePermit,
}

impl Input {
    fn next_piece(&mut self) -> Result<Option<Bytes>> {
        self.backend.ensure_working()?;
        let piece = self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = self.alive.changed() => bail!("the backup was aborted"),
                piece = self.content.try_next() => piece,
            }
        })?;
        pace::record_progress();
        match &piece {
            Some(piece) => {
                let remaining_bytes = self.remaining_bytes.checked_sub(piece.len() as u64);
                self.remaining_bytes = remaining_bytes.context("it is longer than announced")?;
            }
            None => ensure!(self.remaining_bytes == 0, "it ended {} bytes early", self.remaining_bytes),
        }
        Ok(piece)
    }
}

impl Read for Input {
    /// Fills the whole buffer, because the chunker shrinks its buffer for good after a short read.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            if self.piece.is_empty() {
                match self.next_piece() {
                    Ok(Some(piece)) => self.piece = piece,
                    Ok(None) => break,
                    Err(error) => {
                        self.unread
                            .lock()
                            .push(Unread { path: self.path.clone(), reason: format!("{error:#}") });
                        return Err(io::Error::other(error));
                    }
                }
            }
            let length = self.piece.len().min(buffer.len() - filled);
            self.piece.copy_to_slice(&mut buffer[filled..filled + length]);
            filled += length;
        }
        Ok(filled)
    }
}
