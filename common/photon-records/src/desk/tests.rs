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

    async fn decide(&self, draft: &mut Draft<'_>) -> Result<usize, CommitError> {
        let (version, mut item) = draft.read::<Item>(KEY).await?.unwrap_or_default();
        item.sizes.push(Size { id: Uuid::now_v7(), price: 1 });
        draft.replace(KEY.to_owned(), version, &item)?;
        Ok(item.sizes.len())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_when_two_processes_change_the_same() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder).await;
    // Each has queues of its own, as two processes have.
    let desks = [(); 2].map(|()| Desk::new(store.clone()));
    let add = async |desk: &Desk| {
        for _ in 0..20 {
            desk.edit("shop", &AddSize).await.unwrap();
        }
    };
    tokio::join!(add(&desks[0]), add(&desks[1]));
    let (made, version) = desks[0].edit("shop", &AddSize).await.unwrap();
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

    async fn decide(&self, draft: &mut Draft<'_>) -> Result<Vec<Uuid>, CommitError> {
        let holders = draft.holders(NAME).await?;
        holders.retain(|id| *id != self.id);
        if self.has_name {
            holders.push(self.id);
        }
        Ok(draft.named(NAME).await?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn name_is_there_for_as_long_as_somebody_has_it() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder).await;
    let (desk, [one, other]) = (Desk::new(store.clone()), [(); 2].map(|()| Uuid::now_v7()));
    let mut before = Version::ABSENT;
    for (id, has_name, expected, is_written) in [
        (one, true, vec![one], true),
        (other, true, vec![one, other], true),
        (one, false, vec![other], true),
        (one, false, vec![other], false),
        (other, false, vec![], true),
    ] {
        let (made, _) = desk.edit("shop", &Rename { id, has_name }).await.unwrap();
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
    let mut draft = Draft::new(&store, true);
    draft.fetch([KEY, OTHER, ITEMS].map(str::to_owned).to_vec()).await.unwrap();
    store.create(OTHER, encode(&item("b")).unwrap()).await.unwrap();
    assert_eq!(draft.look::<Item>(OTHER).await.unwrap(), None);
    assert_eq!(draft.read::<Item>(KEY).await.unwrap(), Some((version, item("a"))));
    assert_eq!(draft.keys_under(ITEMS).await.unwrap(), [KEY]);
    assert_eq!(draft.keys_under("/shop/").await.unwrap(), [KEY, OTHER]);
    draft.fetch(vec![OTHER.to_owned()]).await.unwrap();
    assert_eq!(draft.look::<Item>(OTHER).await.unwrap(), None, "it is read once");
}

/// Creates so many items.
struct Fill(usize);

impl Change for Fill {
    type Made = bool;
    type Error = CommitError;

    async fn decide(&self, draft: &mut Draft<'_>) -> Result<bool, CommitError> {
        for number in 0..self.0 {
            draft.create(format!("/shop/items/{number}"), &item("a"))?;
        }
        Ok(draft.has_room_for(1))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_is_too_much_before_the_store_says_so() {
    let folder = TempDir::new().unwrap();
    let desk = Desk::new(store(&folder).await);
    let refused = desk.edit("shop", &Fill(501)).await.unwrap_err();
    assert!(matches!(refused, CommitError::TooMuch), "{refused}");
    assert!(!desk.edit("shop", &Fill(500)).await.unwrap().0);
}

#[tokio::test(start_paused = true)]
async fn change_does_not_wait_for_ever_for_those_before_it() {
    let desk = Desk::new(LateStore::default());
    let _before = desk.turn("shop").await.unwrap();
    let refused = desk.edit("shop", &AddSize).await.unwrap_err();
    assert!(matches!(refused, CommitError::Busy), "{refused}");
}
