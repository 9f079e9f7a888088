//! The conformance harness for the embedded backend. It simulates a crash by reopening a copy of the live
//! directory.

use std::{fs, io, path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::StreamExt as _;
use metadata_store::{
    Cause, Commit, EmbeddedStore, MetadataStore, Namespace, Page, Record, Scan, StoreError, Token, Version,
    Watch, conformance::Harness,
};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::broken::{BrokenStore, Bug};

pub(crate) const NAMESPACE: Namespace = Namespace { name: "suite", prefix: "/suite/" };
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// One run of the store, from start to crash.
#[derive(Clone)]
struct Incarnation {
    dir: Arc<TempDir>,
    store: EmbeddedStore,
    crashed: CancellationToken,
}

impl Incarnation {
    async fn start(dir: TempDir) -> Result<Incarnation, Cause> {
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await?;
        Ok(Incarnation { dir: Arc::new(dir), store, crashed: CancellationToken::new() })
    }
}

pub(crate) struct EmbeddedHarness {
    current: Mutex<Incarnation>,
    bug: Option<Arc<dyn Bug>>,
}

impl EmbeddedHarness {
    pub(crate) async fn start() -> EmbeddedHarness {
        let incarnation = Incarnation::start(TempDir::new().unwrap()).await.unwrap();
        EmbeddedHarness { current: Mutex::new(incarnation), bug: None }
    }

    pub(crate) async fn broken(bug: impl Bug + 'static) -> EmbeddedHarness {
        EmbeddedHarness { bug: Some(Arc::new(bug)), ..EmbeddedHarness::start().await }
    }

    fn current(&self) -> Incarnation {
        self.current.lock().clone()
    }
}

#[async_trait]
impl Harness for EmbeddedHarness {
    fn namespace(&self) -> Namespace {
        NAMESPACE
    }

    async fn connect(&self) -> Result<Arc<dyn MetadataStore>, Cause> {
        let incarnation = self.current();
        let store: Arc<dyn MetadataStore> =
            Arc::new(CrashableStore { store: incarnation.store, crashed: incarnation.crashed });
        Ok(match &self.bug {
            Some(bug) => Arc::new(BrokenStore { store, bug: Arc::clone(bug) }),
            None => store,
        })
    }

    async fn crash(&self) -> Result<(), Cause> {
        let old = self.current();
        old.crashed.cancel();
        let dir = TempDir::new()?;
        copy_dir(old.dir.path(), dir.path())?;
        if self.bug.as_ref().is_some_and(|bug| bug.loses_log_tail()) {
            truncate_log(dir.path())?;
        }
        let new = Incarnation::start(dir).await?;
        *self.current.lock() = new;
        Ok(())
    }

    async fn compact(&self, up_to: Version) -> Result<(), Cause> {
        Ok(self.current().store.compact(up_to).await?)
    }
}

/// Copies the files without stopping the writer.
fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match fs::copy(entry.path(), to.join(entry.file_name())) {
            // The file was deleted after the directory was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => drop(other?),
        }
    }
    Ok(())
}

/// Truncates the write-ahead log, as a crash does to unsynced writes.
fn truncate_log(dir: &Path) -> io::Result<()> {
    let logs = fs::read_dir(dir)?.filter_map(|entry| Some(entry.ok()?.path()));
    let newest = logs.filter(|path| path.extension().is_some_and(|kind| kind == "log")).max();
    let file = fs::OpenOptions::new().write(true).open(newest.unwrap())?;
    let bytes = file.metadata()?.len();
    file.set_len(bytes.saturating_sub(16))
}

/// A store that fails every operation once its incarnation has crashed.
struct CrashableStore {
    store: EmbeddedStore,
    crashed: CancellationToken,
}

fn crash_error() -> StoreError {
    StoreError::unavailable("the store has died")
}

impl CrashableStore {
    /// Returns the result only if it arrived before the crash, because later writes may be missing from the
    /// copy.
    async fn unless_crashed<T>(
        &self,
        operation: impl Future<Output = Result<T, StoreError>>,
    ) -> Option<Result<T, StoreError>> {
        self.crashed.run_until_cancelled(operation).await.filter(|_result| !self.crashed.is_cancelled())
    }
}

#[async_trait]
impl MetadataStore for CrashableStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.unless_crashed(self.store.get(key, at_least)).await.unwrap_or_else(|| Err(crash_error()))
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.unless_crashed(self.store.page(scan, token)).await.unwrap_or_else(|| Err(crash_error()))
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        if self.crashed.is_cancelled() {
            return Err(crash_error());
        }
        let id = commit.idempotency_id.clone();
        let result = self.unless_crashed(self.store.commit(commit)).await;
        result.unwrap_or_else(|| Err(StoreError::Indeterminate { id, source: "the store has died".into() }))
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        let watch = self
            .unless_crashed(self.store.watch(prefix, from))
            .await
            .unwrap_or_else(|| Err(crash_error()))?;
        Ok(watch.take_until(self.crashed.clone().cancelled_owned()).boxed())
    }
}
