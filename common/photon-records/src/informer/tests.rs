//! Records that become plans, and a start without a store.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
};

use metadata_store::{MetadataStore as _, decode, encode};
use photon_runtime::Health;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::examples::{Item, TIMEOUT, item, store};

const PREFIX: &str = "/shop/items/";

/// The names of items, by their keys.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Items {
    version: Version,
    names: BTreeMap<String, String>,
    unread: BTreeSet<String>,
}

impl DesiredState for Items {
    const FILE: &'static str = "items.checkpoint";

    fn version(&self) -> Version {
        self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn put(&mut self, key: &str, value: &[u8]) -> bool {
        match decode(key, value) {
            Ok(Item { name, .. }) => self.names.insert(key.to_owned(), name).is_none(),
            Err(_) => self.unread.insert(key.to_owned()),
        };
        true
    }

    fn remove(&mut self, key: &str) -> bool {
        self.names.remove(key).is_some()
    }

    fn after(mut self, before: &Self) -> Self {
        let known = self.unread.iter().filter_map(|key| before.names.get_key_value(key));
        self.names.extend(known.map(|(key, name)| (key.clone(), name.clone())));
        self
    }

    fn save(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    fn load(bytes: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

/// All names, and the revision that they are of.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Names(Version, Vec<String>);

impl Plan<Items> for Names {
    fn next(&self, wanted: &Items) -> Self {
        Self(wanted.version, wanted.names.values().cloned().collect())
    }
}

fn feed(store: &LazyStore, folder: &TempDir) -> (Informer<Items, Names>, watch::Receiver<Arc<Names>>) {
    let condition = Health::default().condition("items");
    Informer::new(store.clone(), PREFIX, &folder.path().join("data"), Names::default(), condition).unwrap()
}

/// Puts a checkpoint there, as a process has left it.
fn leave(folder: &TempDir, names: &[(&str, &str)]) {
    let names = names.iter().map(|(key, name)| (format!("{PREFIX}{key}"), (*name).to_owned())).collect();
    let items = Items { version: Version(7), names, ..Items::default() };
    Checkpoint::open(&folder.path().join("data"), Items::FILE).unwrap().save(&items).unwrap();
}

async fn until(plans: &mut watch::Receiver<Arc<Names>>, names: &[&str]) {
    timeout(TIMEOUT, plans.wait_for(|plan| plan.1 == names)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn change_is_in_the_plan_and_the_last_one_in_the_checkpoint() {
    let folder = TempDir::new().unwrap();
    let store = store(&folder).await;
    let ((feed, mut plans), stopping) = (feed(&store, &folder), CancellationToken::new());
    let edits = async {
        let key = format!("{PREFIX}a");
        let version = store.create(&key, encode(&item("a")).unwrap()).await.unwrap();
        until(&mut plans, &["a"]).await;
        store.compare_and_delete(&key, version).await.unwrap();
        until(&mut plans, &[]).await;
        store.create(&key, encode(&item("b")).unwrap()).await.unwrap();
        until(&mut plans, &["b"]).await;
        stopping.cancel();
    };
    tokio::join!(feed.run(stopping.clone()), edits);
    let saved = Checkpoint::open(&folder.path().join("data"), Items::FILE).unwrap().load::<Items>();
    assert_eq!(saved.unwrap().unwrap().names.into_values().collect::<Vec<_>>(), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_goes_on_with_its_checkpoint_when_there_is_no_store() {
    let folder = TempDir::new().unwrap();
    leave(&folder, &[("a", "a")]);
    let (mut feed, plans) = feed(&LazyStore::default(), &folder);
    assert_eq!(**plans.borrow(), Names::default());
    feed.restore();
    feed.publish();
    assert_eq!(**plans.borrow(), Names(Version(7), vec!["a".to_owned()]));
    fs::write(folder.path().join("data").join(Items::FILE), "{").unwrap();
    assert!(feed.recall().is_none(), "what is damaged is as good as none");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_newer_program_has_written_is_known_from_before_a_restart() {
    let folder = TempDir::new().unwrap();
    leave(&folder, &[("a", "a"), ("gone", "gone")]);
    let store = store(&folder).await;
    let newer = r#"{"kind":"Item","schema":99,"record":{}}"#;
    store.create(&format!("{PREFIX}a"), newer.into()).await.unwrap();
    let ((feed, mut plans), stopping) = (feed(&store, &folder), CancellationToken::new());
    let looks = async {
        until(&mut plans, &["a"]).await;
        stopping.cancel();
    };
    tokio::join!(feed.run(stopping.clone()), looks);
}

#[test]
fn only_a_filled_checkpoint_is_evidence_of_records() {
    let dir = TempDir::new().unwrap();
    let checkpoint = Checkpoint::open(&dir.path().join("data"), Items::FILE).unwrap();
    assert!(!checkpoint.has_records::<Items>());
    leave(&dir, &[]);
    assert!(!checkpoint.has_records::<Items>());
    leave(&dir, &[("a", "a")]);
    assert!(checkpoint.has_records::<Items>());
}
