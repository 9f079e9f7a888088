//! Tests of plan updates and of starting from a checkpoint.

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
use crate::fixtures::{Item, TIMEOUT, item, store};

const PREFIX: &str = "/shop/items/";
/// A record that is not part of the desired state.
const STATUS: &str = "/shop/items/status";

/// Item names by key.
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
        if key == STATUS {
            return false;
        }
        match decode(key, value) {
            Ok(Item { name, .. }) => self.names.insert(key.to_owned(), name).is_none(),
            Err(_) => self.unread.insert(key.to_owned()),
        };
        true
    }

    fn remove(&mut self, key: &str) -> bool {
        self.names.remove(key).is_some()
    }

    fn after(mut self, previous: &Self) -> Self {
        let retained = self.unread.iter().filter_map(|key| previous.names.get_key_value(key));
        self.names.extend(retained.map(|(key, name)| (key.clone(), name.clone())));
        self
    }

    fn save(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    fn load(bytes: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

/// A plan that holds a revision and all item names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Names(Version, Vec<String>);

impl Plan<Items> for Names {
    fn next(&self, desired: &Items) -> Self {
        Self(desired.version, desired.names.values().cloned().collect())
    }
}

fn new_informer(store: &LazyStore, dir: &TempDir) -> (Informer<Items, Names>, watch::Receiver<Arc<Names>>) {
    let condition = Health::default().condition("items");
    Informer::new(store.clone(), PREFIX, &dir.path().join("data"), Names::default(), condition).unwrap()
}

/// Writes a checkpoint as if an earlier process had left it.
fn write_checkpoint(dir: &TempDir, names: &[(&str, &str)]) {
    let names = names.iter().map(|(key, name)| (format!("{PREFIX}{key}"), (*name).to_owned())).collect();
    let items = Items { version: Version(7), names, ..Items::default() };
    Checkpoint::open(&dir.path().join("data"), Items::FILE).unwrap().save(&items).unwrap();
}

async fn wait_for_plan(plans: &mut watch::Receiver<Arc<Names>>, names: &[&str]) {
    timeout(TIMEOUT, plans.wait_for(|plan| plan.1 == names)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_reach_plan_and_final_checkpoint() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let (informer, mut plans) = new_informer(&store, &dir);
    let shutdown = CancellationToken::new();
    let edits = async {
        let key = format!("{PREFIX}a");
        let version = store.create(&key, encode(&item("a")).unwrap()).await.unwrap();
        wait_for_plan(&mut plans, &["a"]).await;
        store.compare_and_delete(&key, version).await.unwrap();
        wait_for_plan(&mut plans, &[]).await;
        store.create(&key, encode(&item("b")).unwrap()).await.unwrap();
        wait_for_plan(&mut plans, &["b"]).await;
        shutdown.cancel();
    };
    tokio::join!(informer.run(shutdown.clone()), edits);
    let saved = Checkpoint::open(&dir.path().join("data"), Items::FILE).unwrap().load::<Items>();
    assert_eq!(saved.unwrap().unwrap().names.into_values().collect::<Vec<_>>(), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_passes_revisions_that_change_no_plan() {
    let dir = TempDir::new().unwrap();
    let store = store(&dir).await;
    let (informer, mut plans) = new_informer(&store, &dir);
    let mut progress = informer.progress();
    let shutdown = CancellationToken::new();
    let edits = async {
        store.create(&format!("{PREFIX}a"), encode(&item("a")).unwrap()).await.unwrap();
        wait_for_plan(&mut plans, &["a"]).await;
        let version = store.create(STATUS, encode(&item("up")).unwrap()).await.unwrap();
        timeout(TIMEOUT, progress.wait_for(|progress| *progress >= version)).await.unwrap().unwrap();
        assert!(plans.borrow().0 < version);
        shutdown.cancel();
    };
    tokio::join!(informer.run(shutdown.clone()), edits);
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_is_restored_without_store() {
    let dir = TempDir::new().unwrap();
    write_checkpoint(&dir, &[("a", "a")]);
    let (mut informer, plans) = new_informer(&LazyStore::default(), &dir);
    assert_eq!(**plans.borrow(), Names::default());
    informer.restore();
    informer.publish();
    assert_eq!(**plans.borrow(), Names(Version(7), vec!["a".to_owned()]));
    fs::write(dir.path().join("data").join(Items::FILE), "{").unwrap();
    assert!(informer.load_checkpoint().is_none(), "a corrupt checkpoint is ignored");
}

#[tokio::test(flavor = "multi_thread")]
async fn record_with_newer_schema_keeps_checkpointed_value() {
    let dir = TempDir::new().unwrap();
    write_checkpoint(&dir, &[("a", "a"), ("gone", "gone")]);
    let store = store(&dir).await;
    let newer = r#"{"kind":"Item","schema":99,"record":{}}"#;
    store.create(&format!("{PREFIX}a"), newer.into()).await.unwrap();
    let (informer, mut plans) = new_informer(&store, &dir);
    let shutdown = CancellationToken::new();
    let check = async {
        wait_for_plan(&mut plans, &["a"]).await;
        shutdown.cancel();
    };
    tokio::join!(informer.run(shutdown.clone()), check);
}

#[test]
fn only_non_empty_checkpoint_has_records() {
    let dir = TempDir::new().unwrap();
    let checkpoint = Checkpoint::open(&dir.path().join("data"), Items::FILE).unwrap();
    assert!(!checkpoint.has_records::<Items>());
    write_checkpoint(&dir, &[]);
    assert!(!checkpoint.has_records::<Items>());
    write_checkpoint(&dir, &[("a", "a")]);
    assert!(checkpoint.has_records::<Items>());
}

#[tokio::test(flavor = "multi_thread")]
async fn replanner_publishes_without_a_changed_record() {
    let dir = TempDir::new().unwrap();
    write_checkpoint(&dir, &[("a", "a")]);
    let (mut informer, mut plans) = new_informer(&LazyStore::default(), &dir);
    informer.restore_at = Some(Instant::now());
    let replan = informer.replanner();
    let shutdown = CancellationToken::new();
    let check = async {
        wait_for_plan(&mut plans, &["a"]).await;
        replan();
        timeout(TIMEOUT, plans.changed()).await.unwrap().unwrap();
        shutdown.cancel();
    };
    tokio::join!(informer.run(shutdown.clone()), check);
}
