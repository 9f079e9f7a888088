//! The conformance harness for the embedded store.
//!
//! To simulate SIGKILL, the harness copies the directory of the running store and reopens the store from the
//! copy. All calls on handles to the old store then fail.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use async_trait::async_trait;
use futures::{FutureExt as _, StreamExt as _, stream};
use metadata_store::{
    Cause, Commit, EmbeddedStore, MetadataStore, Namespace, Page, Record, Scan, StoreError, Token, Version,
    Watch, conformance::Harness,
};
use tokio::sync::{Mutex, watch};

use super::NAMESPACE;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A copy is retried if files are created or deleted while it runs.
const COPY_ATTEMPTS_MAX: u32 = 50;

#[derive(Debug)]
pub(super) struct Embedded {
    root: PathBuf,
    running: Mutex<Running>,
}

#[derive(Debug, Default)]
struct Running {
    /// The number of crashes so far, which is part of the directory name.
    generation: u32,
    store: Option<CrashableStore>,
}

/// A store wrapper that fails every call after a simulated crash.
#[derive(Clone, Debug)]
struct CrashableStore {
    store: EmbeddedStore,
    crashed: watch::Sender<bool>,
}

impl Embedded {
    /// Creates a harness whose store is opened lazily under `root`.
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), running: Mutex::default() }
    }

    fn store_dir(&self, generation: u32) -> PathBuf {
        self.root.join(format!("store-{generation}"))
    }

    async fn store(&self) -> Result<CrashableStore, Cause> {
        let mut running = self.running.lock().await;
        if let Some(store) = &running.store {
            return Ok(store.clone());
        }
        let dir = self.store_dir(running.generation);
        let store = EmbeddedStore::open(&dir, NAMESPACE, CALL_TIMEOUT).await?;
        Ok(running.store.insert(CrashableStore { store, crashed: watch::Sender::new(false) }).clone())
    }
}

#[async_trait]
impl Harness for Embedded {
    fn namespace(&self) -> Namespace {
        NAMESPACE
    }

    async fn connect(&self) -> Result<Arc<dyn MetadataStore>, Cause> {
        Ok(Arc::new(self.store().await?))
    }

    async fn crash(&self) -> Result<(), Cause> {
        let mut running = self.running.lock().await;
        // Fail all calls first, because later writes may be missing from the copy.
        if let Some(store) = running.store.take() {
            store.crashed.send_replace(true);
        }
        copy_live_dir(&self.store_dir(running.generation), &self.store_dir(running.generation + 1))?;
        running.generation += 1;
        Ok(())
    }

    async fn compact(&self, up_to: Version) -> Result<(), Cause> {
        Ok(self.store().await?.store.compact(up_to).await?)
    }
}

/// Copies a directory that is being written to. Files are append-only, so the copy is consistent if no file
/// was created or deleted meanwhile.
fn copy_live_dir(from: &Path, to: &Path) -> Result<()> {
    for _ in 0..COPY_ATTEMPTS_MAX {
        fs::create_dir_all(to)?;
        let names = file_names(from)?;
        // Copy the manifest first, so that the files it lists may be newer than it but never older.
        let result: io::Result<()> =
            names.iter().rev().try_for_each(|name| fs::copy(from.join(name), to.join(name)).map(drop));
        match result {
            Ok(()) if file_names(from)? == names => return Ok(()),
            Ok(()) => fs::remove_dir_all(to)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs::remove_dir_all(to)?,
            Err(error) => return Err(error).with_context(|| format!("{} cannot be copied", from.display())),
        }
    }
    bail!("files were created or deleted during each of {COPY_ATTEMPTS_MAX} copies of {}", from.display())
}

/// Lists the store's files, except the lock file.
fn file_names(dir: &Path) -> Result<BTreeSet<OsString>> {
    let names = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.file_name()));
    Ok(names.filter(|name| !name.as_ref().is_ok_and(|name| name == "LOCK")).collect::<io::Result<_>>()?)
}

impl CrashableStore {
    fn is_crashed(&self) -> bool {
        *self.crashed.borrow()
    }

    async fn read<T>(&self, operation: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        let result = operation.await;
        if self.is_crashed() { Err(crash_error()) } else { result }
    }
}

fn crash_error() -> StoreError {
    StoreError::unavailable("the store has crashed")
}

#[async_trait]
impl MetadataStore for CrashableStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.read(self.store.get(key, at_least)).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.read(self.store.page(scan, token)).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        if self.is_crashed() {
            return Err(crash_error());
        }
        let id = commit.idempotency_id.clone();
        let result = self.store.commit(commit).await;
        if self.is_crashed() {
            Err(StoreError::Indeterminate { id, source: crash_error().into() })
        } else {
            result
        }
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        let revisions = self.read(self.store.watch(prefix, from)).await?;
        let mut crashed = self.crashed.subscribe();
        let crash = async move { crashed.wait_for(|crashed| *crashed).await.map(drop).ok() };
        let end = stream::once(async { Err(crash_error()) });
        Ok(revisions.take_until(crash.boxed()).chain(end).boxed())
    }
}
