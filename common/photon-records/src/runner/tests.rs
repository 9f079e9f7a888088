//! Tests of transactions, conflicts and queueing.

use metadata_store::encode;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::{
    NameRecord,
    fixtures::{Item, Size, item, store},
    read,
};

const KEY: &str = "/shop/items/a";
const NAME: &str = "/shop/names/a";

/// Adds a size to an item, creating the item if necessary.
struct AddSize;

impl Change for AddSize {
    type Made = usize;
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<usize, CommitError> {
        let (version, mut item) = transaction.read::<Item>(KEY).await?.unwrap_or_default();
        item.sizes.push(Size { id: Uuid::now_v7(), price: 1 });
        transaction.replace(KEY.to_owned(), version, &item)?;
        Ok(item.sizes.len())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_runners_lose_no_updates() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    // Each runner has its own queues, like separate processes.
    let runners = [(); 2].map(|()| TransactionRunner::new(store.clone()));
    let add = async |runner: &TransactionRunner| {
        for _ in 0..20 {
            runner.edit("shop", &AddSize).await.unwrap();
        }
    };
    tokio::join!(add(&runners[0]), add(&runners[1]));
    let (output, version) = runners[0].edit("shop", &AddSize).await.unwrap();
    let (stored_version, item) = read::<Item>(&store, KEY).await.unwrap().unwrap();
    assert_eq!((output, version, item.sizes.len()), (41, stored_version, 41));
}

/// Adds a resource to a name's index entry, or removes it.
struct Rename {
    id: Uuid,
    has_name: bool,
}

impl Change for Rename {
    type Made = Vec<Uuid>;
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<Vec<Uuid>, CommitError> {
        let holders = transaction.holders(NAME).await?;
        holders.retain(|id| *id != self.id);
        if self.has_name {
            holders.push(self.id);
        }
        Ok(transaction.named(NAME).await?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn name_record_exists_while_it_has_holders() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let runner = TransactionRunner::new(store.clone());
    let first = Uuid::now_v7();
    let second = Uuid::now_v7();
    let mut previous_version = Version::ABSENT;
    for (id, has_name, expected, is_written) in [
        (first, true, vec![first], true),
        (second, true, vec![first, second], true),
        (first, false, vec![second], true),
        (first, false, vec![second], false),
        (second, false, vec![], true),
    ] {
        let (output, _) = runner.edit("shop", &Rename { id, has_name }).await.unwrap();
        let (version, NameRecord { ids }) = read(&store, NAME).await.unwrap().unwrap_or_default();
        assert_eq!((&output, &ids, version != previous_version), (&expected, &expected, is_written));
        previous_version = version;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn prefetched_records_are_not_reread() {
    const OTHER: &str = "/shop/items/b";
    const ITEMS: &str = "/shop/items/";
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let version = store.create(KEY, encode(&item("a")).unwrap()).await.unwrap();
    let mut transaction = Transaction::new(&store, true);
    transaction.fetch([KEY, OTHER, ITEMS].map(str::to_owned).to_vec()).await.unwrap();
    store.create(OTHER, encode(&item("b")).unwrap()).await.unwrap();
    assert_eq!(transaction.peek::<Item>(OTHER).await.unwrap(), None);
    assert_eq!(transaction.read::<Item>(KEY).await.unwrap(), Some((version, item("a"))));
    assert_eq!(transaction.keys_under(ITEMS).await.unwrap(), [KEY]);
    assert_eq!(transaction.keys_under("/shop/").await.unwrap(), [KEY, OTHER]);
    transaction.fetch(vec![OTHER.to_owned()]).await.unwrap();
    assert_eq!(transaction.peek::<Item>(OTHER).await.unwrap(), None, "a key is fetched only once");
}

/// Creates the given number of items.
struct Fill(usize);

impl Change for Fill {
    type Made = bool;
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<bool, CommitError> {
        for number in 0..self.0 {
            transaction.create(format!("/shop/items/{number}"), &item("a"))?;
        }
        Ok(transaction.has_capacity_for(1))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_change_is_rejected_before_commit() {
    let dir = TempDir::new().unwrap();
    let runner = TransactionRunner::new(store(&dir).await);
    let error = runner.edit("shop", &Fill(501)).await.unwrap_err();
    assert!(matches!(error, CommitError::TooMuch), "{error}");
    assert!(!runner.edit("shop", &Fill(500)).await.unwrap().0);
}

#[tokio::test(start_paused = true)]
async fn queued_change_times_out() {
    let runner = TransactionRunner::new(LazyStore::default());
    let _queue_guard = runner.lock_queue("shop").await.unwrap();
    let error = runner.edit("shop", &AddSize).await.unwrap_err();
    assert!(matches!(error, CommitError::Busy), "{error}");
}

#[tokio::test(start_paused = true)]
async fn busy_project_delays_no_other() {
    let runner = TransactionRunner::new(LazyStore::default());
    let _busy = runner.lock_queue("shop").await.unwrap();
    for project in 0..1_000 {
        drop(runner.lock_queue(&project.to_string()).await.unwrap());
    }
    assert_eq!(runner.queues.lock().len(), 2);
}
