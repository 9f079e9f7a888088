//! Tests of stored tasks. Each `Process` stands for a server on the same store.

use photon_runtime::{Condition, Health};
use tempfile::TempDir;

use super::{
    worker::{ABANDONED_PASSES, Progress, REPEAT_PASSES, WARNING_FAILURES},
    *,
};
use crate::{Change, TransactionRunner, fixtures};

const PREFIX: &str = "/shop/cleanups/";

impl CleanupTask for u32 {}

#[derive(Default)]
struct OtherService {
    cleaned: Mutex<Vec<u32>>,
    is_down: AtomicBool,
}

impl Cleaner<u32> for OtherService {
    async fn clean(&self, _project: &str, task: &u32) -> Result<(), Status> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(Status::unavailable("no route"));
        }
        self.cleaned.lock().push(*task);
        Ok(())
    }
}

struct Process {
    cleanups: Cleanups<u32>,
    other: OtherService,
    progress: Progress,
    health: Health,
    notice: Condition,
}

impl Process {
    fn new(store: &LazyStore) -> Self {
        let health = Health::default();
        Self {
            cleanups: Cleanups::new(store.clone(), PREFIX),
            other: OtherService::default(),
            progress: Progress::default(),
            notice: health.notice("cleanup"),
            health,
        }
    }

    async fn begin(&self, subject: &str, task: u32) -> Pending<u32> {
        self.cleanups.begin(&self.other, "shop", subject, task).await.unwrap()
    }

    async fn commit(&self, change: &impl Change<Made = (), Error = CommitError>) -> Result<(), CommitError> {
        TransactionRunner::new(self.cleanups.store.clone()).edit("shop", change).await.map(drop)
    }

    /// Returns whether records are left.
    async fn passes(&mut self, count: u32) -> bool {
        for _ in 0..count {
            self.cleanups.pass(&self.other, &mut self.progress, &self.notice).await;
        }
        !self.cleanups.list(PREFIX).await.unwrap().is_empty()
    }

    fn cleaned(&self) -> Vec<u32> {
        self.other.cleaned.lock().clone()
    }

    fn warning(&self) -> Option<String> {
        self.health.readiness().conditions["cleanup"].reason.clone()
    }
}

impl Change for Pending<u32> {
    type Made = ();
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<(), CommitError> {
        self.complete(transaction).await
    }
}

struct Deletion<'a>(&'a Cleanups<u32>);

impl Change for Deletion<'_> {
    type Made = ();
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<(), CommitError> {
        self.0.schedule(transaction, "shop", "item a", 1).map(drop)
    }
}

#[tokio::test]
async fn completed_creation_is_never_undone() {
    let dir = TempDir::new().unwrap();
    let mut process = Process::new(&fixtures::store(&dir).await);
    let pending = process.begin("item a", 1).await;
    assert!(process.passes(2 * ABANDONED_PASSES).await);

    process.commit(&pending).await.unwrap();
    process.cleanups.end(&process.other, pending, None).await;

    assert!(!process.passes(1).await);
    assert!(process.cleaned().is_empty());
}

#[tokio::test]
async fn refused_creation_is_undone_at_once() {
    let dir = TempDir::new().unwrap();
    let mut process = Process::new(&fixtures::store(&dir).await);
    let pending = process.begin("item a", 1).await;

    process.cleanups.end(&process.other, pending, Some(Code::AlreadyExists)).await;

    assert!(!process.passes(0).await);
    assert_eq!(process.cleaned(), [1]);
}

#[tokio::test]
async fn silent_creation_is_fenced_and_undone_twice() {
    let dir = TempDir::new().unwrap();
    let store = fixtures::store(&dir).await;
    let frozen = Process::new(&store);
    let mut survivor = Process::new(&store);
    let mut pending = frozen.begin("item a", 1).await;
    pending.heartbeat = None;

    survivor.passes(ABANDONED_PASSES).await;
    assert!(survivor.cleaned().is_empty());
    assert!(survivor.passes(2).await);
    assert_eq!(survivor.cleaned(), [1]);
    assert!(matches!(frozen.commit(&pending).await, Err(CommitError::Contended)));
    assert!(!survivor.passes(REPEAT_PASSES + 1).await);
    assert_eq!(survivor.cleaned(), [1, 1]);
}

#[tokio::test]
async fn repeated_creation_takes_over_only_its_own_name() {
    let dir = TempDir::new().unwrap();
    let store = fixtures::store(&dir).await;
    let crashed = Process::new(&store);
    let restarted = Process::new(&store);
    let interrupted = crashed.begin("item a", 1).await;
    let unrelated = crashed.begin("item b", 2).await;

    let repeated = restarted.begin("item a", 3).await;
    let _concurrent = restarted.begin("item a", 4).await;

    assert_eq!(BTreeSet::from_iter(restarted.cleaned()), BTreeSet::from([1]));
    assert!(matches!(crashed.commit(&interrupted).await, Err(CommitError::Contended)));
    crashed.commit(&unrelated).await.unwrap();
    restarted.commit(&repeated).await.unwrap();
}

#[tokio::test]
async fn scheduled_task_outlasts_an_outage_and_is_reported() {
    let dir = TempDir::new().unwrap();
    let store = fixtures::store(&dir).await;
    let crashed = Process::new(&store);
    crashed.commit(&Deletion(&crashed.cleanups)).await.unwrap();
    let mut restarted = Process::new(&store);
    restarted.other.is_down.store(true, Ordering::Relaxed);

    assert!(restarted.passes(WARNING_FAILURES * REPEAT_PASSES).await);
    assert!(restarted.warning().unwrap().contains("cannot clean up after item a: no route"));

    restarted.other.is_down.store(false, Ordering::Relaxed);
    assert!(!restarted.passes(REPEAT_PASSES + 2).await);
    assert_eq!(restarted.cleaned(), [1]);
    assert_eq!(restarted.warning(), None);
}
