//! Two processes that change the same at once.

use metadata_store::encode;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::{
    NameRecord,
    examples::{Item, Size, item, store},
    read,
};

const KEY: &str = "/shop/items/a";
const NAME: &str = "/shop/names/a";

/// Adds a size to an item, which it creates if it is not there.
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
async fn nothing_is_lost_when_two_processes_change_the_same() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder).await;
    // Each has queues of its own, as two processes have.
    let runners = [(); 2].map(|()| TransactionRunner::new(store.clone()));
    let add = async |runner: &TransactionRunner| {
        for _ in 0..20 {
            runner.edit("shop", &AddSize).await.unwrap();
        }
    };
    tokio::join!(add(&runners[0]), add(&runners[1]));
    let (made, version) = runners[0].edit("shop", &AddSize).await.unwrap();
    let (found, item) = read::<Item>(&store, KEY).await.unwrap().unwrap();
    assert_eq!((made, version, item.sizes.len()), (41, found, 41));
}

/// Gives a name to something, or takes it away.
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
async fn name_is_there_for_as_long_as_somebody_has_it() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder).await;
    let (runner, [one, other]) = (TransactionRunner::new(store.clone()), [(); 2].map(|()| Uuid::now_v7()));
    let mut before = Version::ABSENT;
    for (id, has_name, expected, is_written) in [
        (one, true, vec![one], true),
        (other, true, vec![one, other], true),
        (one, false, vec![other], true),
        (one, false, vec![other], false),
        (other, false, vec![], true),
    ] {
        let (made, _) = runner.edit("shop", &Rename { id, has_name }).await.unwrap();
        let (version, NameRecord { ids }) = read(&store, NAME).await.unwrap().unwrap_or_default();
        assert_eq!((&made, &ids, version != before), (&expected, &expected, is_written));
        before = version;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_fetched_stays_as_it_was_read() {
    const OTHER: &str = "/shop/items/b";
    const ITEMS: &str = "/shop/items/";
    let folder = TempDir::new().unwrap();
    let store = store(&folder).await;
    let version = store.create(KEY, encode(&item("a")).unwrap()).await.unwrap();
    let mut transaction = Transaction::new(&store, true);
    transaction.fetch([KEY, OTHER, ITEMS].map(str::to_owned).to_vec()).await.unwrap();
    store.create(OTHER, encode(&item("b")).unwrap()).await.unwrap();
    assert_eq!(transaction.look::<Item>(OTHER).await.unwrap(), None);
    assert_eq!(transaction.read::<Item>(KEY).await.unwrap(), Some((version, item("a"))));
    assert_eq!(transaction.keys_under(ITEMS).await.unwrap(), [KEY]);
    assert_eq!(transaction.keys_under("/shop/").await.unwrap(), [KEY, OTHER]);
    transaction.fetch(vec![OTHER.to_owned()]).await.unwrap();
    assert_eq!(transaction.look::<Item>(OTHER).await.unwrap(), None, "it is read once");
}

/// Creates so many items.
struct Fill(usize);

impl Change for Fill {
    type Made = bool;
    type Error = CommitError;

    async fn decide(&self, transaction: &mut Transaction<'_>) -> Result<bool, CommitError> {
        for number in 0..self.0 {
            transaction.create(format!("/shop/items/{number}"), &item("a"))?;
        }
        Ok(transaction.has_room_for(1))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_is_too_much_before_the_store_says_so() {
    let folder = TempDir::new().unwrap();
    let runner = TransactionRunner::new(store(&folder).await);
    let refused = runner.edit("shop", &Fill(501)).await.unwrap_err();
    assert!(matches!(refused, CommitError::TooMuch), "{refused}");
    assert!(!runner.edit("shop", &Fill(500)).await.unwrap().0);
}

#[tokio::test(start_paused = true)]
async fn change_does_not_wait_for_ever_for_those_before_it() {
    let runner = TransactionRunner::new(LazyStore::default());
    let _before = runner.turn("shop").await.unwrap();
    let refused = runner.edit("shop", &AddSize).await.unwrap_err();
    assert!(matches!(refused, CommitError::Busy), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn busy_project_delays_no_other() {
    let runner = TransactionRunner::new(LazyStore::default());
    let _busy = runner.turn("shop").await.unwrap();
    for project in 0..1_000 {
        drop(runner.turn(&project.to_string()).await.unwrap());
    }
    assert_eq!(runner.queues.lock().unwrap().len(), 2);
}
