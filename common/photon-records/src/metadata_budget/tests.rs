//! Metadata budgets over an embedded store.

use tempfile::TempDir;

use super::*;
use crate::{
    Change, TransactionRunner,
    fixtures::{Item, item, store},
};

#[derive(Debug, Clone, Copy, PartialEq)]
struct Items;

impl Countable for Items {
    fn name(self) -> &'static str {
        "item"
    }

    fn word(self) -> &'static str {
        "item"
    }

    fn usual_max(self) -> u64 {
        u64::MAX
    }
}

struct Process {
    runner: TransactionRunner,
    budget: MetadataBudget,
    usage: QuotaUsage<Items>,
}

/// Writes an item with a name of `bytes` letters, or deletes it.
struct Set<'a> {
    process: &'a Process,
    project: &'a str,
    id: usize,
    bytes: Option<usize>,
}

impl Change for Set<'_> {
    type Made = ();
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<(), CommitError> {
        let key = format!("/shop/items/{}/{}", self.project, self.id);
        let (version, _) = transaction.read::<Item>(&key).await?.unwrap_or_default();
        match self.bytes {
            Some(bytes) => transaction.replace(key, version, &item(&"x".repeat(bytes)))?,
            None => transaction.delete(key, version),
        }
        self.process.budget.admit(transaction, self.project, &mut self.process.usage.clone(), false).await
    }
}

impl Process {
    fn new(store: &LazyStore, kind: MetadataKind, limit: u64) -> Self {
        let mut usage = QuotaUsage::default();
        usage.limit_metadata(kind, limit);
        let budget = MetadataBudget::new("/shop/", &["items"]);
        Self { runner: TransactionRunner::new(store.clone()), budget, usage }
    }

    async fn set(&self, project: &str, id: usize, bytes: Option<usize>) -> Result<(), CommitError> {
        self.runner.edit(project, &Set { process: self, project, id, bytes }).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn record_limit_counts_writes_of_other_processes() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let first = Process::new(&store, MetadataKind::Records, 2);
    let second = Process::new(&store, MetadataKind::Records, 2);
    first.set("a", 1, Some(1)).await.unwrap();
    second.set("a", 2, Some(1)).await.unwrap();

    let error = first.set("a", 3, Some(1)).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::ResourceExhausted);
    assert!(error.to_string().contains("may have 2 metadata records in this service, has 2"), "{error}");

    first.set("ab", 1, Some(1)).await.unwrap();
    second.set("a", 1, None).await.unwrap();
    first.set("a", 3, Some(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn project_over_its_byte_limit_can_update_and_delete() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    Process::new(&store, MetadataKind::Bytes, u64::MAX).set("a", 1, Some(50_000)).await.unwrap();
    let process = Process::new(&store, MetadataKind::Bytes, 10_000);

    process.set("a", 2, Some(1)).await.unwrap_err();
    process.set("a", 1, Some(60_000)).await.unwrap_err();
    process.set("a", 1, Some(50_100)).await.unwrap();
    process.set("a", 1, Some(40_000)).await.unwrap();
    process.set("a", 1, None).await.unwrap();

    let [_, bytes] = process.budget.quotas(&store, "a", &process.usage).await.unwrap();
    assert_eq!((bytes.used, bytes.limit), (0, 10_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_estimate_exceeds_the_limit_by_one_step_at_most() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let stale = Process::new(&store, MetadataKind::Bytes, 32_000);
    let other = Process::new(&store, MetadataKind::Bytes, 32_000);
    stale.set("a", 1, Some(1)).await.unwrap();
    other.set("a", 2, Some(31_500)).await.unwrap();
    stale.set("a", 3, Some(500)).await.unwrap();
    stale.set("a", 4, Some(500)).await.unwrap_err();
}

#[test]
fn initial_limit_is_not_below_existing_usage() {
    assert_eq!(MetadataKind::Records.initial_limit(250_000), 250_000);
    assert_eq!(MetadataKind::Records.initial_limit(400_000), 500_000);
}

#[tokio::test]
async fn waiting_caller_shares_a_later_scan() {
    let budget = MetadataBudget::new("/shop/", &["items"]);
    let unopened = LazyStore::default();
    let size = Size { records: 1, bytes: 7 };
    let mut running = budget.last_scan("a").lock_owned().await;
    let finish = async move {
        *running = Some((Instant::now() + crate::fixtures::TIMEOUT, size));
    };
    let (measured, ()) = tokio::join!(budget.measure(&unopened, "a"), finish);
    assert_eq!(measured.unwrap(), size);
}

/// Creates an item for a project without stored limits, and returns the project's new quota record.
struct Create<'a>(&'a MetadataBudget, &'a str);

impl Change for Create<'_> {
    type Made = QuotaUsage<Items>;
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<Self::Made, CommitError> {
        let Self(budget, name) = self;
        let mut usage = QuotaUsage::default();
        transaction.create(format!("/shop/items/a/{name}"), &item(name))?;
        budget.admit(transaction, "a", &mut usage, false).await?;
        Ok(usage)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_wait_for_the_gate_and_survive_a_restart() {
    let dir = TempDir::new().unwrap();
    let runner = TransactionRunner::new(store(&dir).await);
    let closed = MetadataBudget::new("/shop/", &["items"]).with_gate(FeatureGate::closed());
    let open = MetadataBudget::new("/shop/", &["items"]).with_gate(FeatureGate::open());

    let (usage, _) = runner.edit("a", &Create(&closed, "first")).await.unwrap();
    assert!(!closed.is_active(&usage));
    assert!(closed.estimates().is_empty());

    let (usage, _) = runner.edit("a", &Create(&open, "second")).await.unwrap();
    assert!(closed.is_active(&usage));
}
