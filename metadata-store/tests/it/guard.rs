//! Tests of which stores `StoreGuard` accepts at startup.

use std::{fs, path::Path, sync::Arc};

use metadata_store::{
    ACCEPT_EMPTY_FILE, Credentials, MetadataConfig, MetadataStore, Namespace, SERVICES, StoreGuard,
    identity_key, mark_restored,
};
use tokio::sync::mpsc;

const NAMESPACE: Namespace = SERVICES[0];
const RESOURCE: &str = "/fiberlb/pools/a";

fn guard(dir: &Path, store: &str) -> StoreGuard {
    let config = MetadataConfig { data_dir: Some(dir.join(store)), ..MetadataConfig::default() };
    StoreGuard::new(config, NAMESPACE, dir)
}

/// Returns the store, or the message of the first permanent or transient error.
async fn start(guard: StoreGuard) -> Result<Arc<dyn MetadataStore>, String> {
    let open =
        |config, credentials| async move { metadata_store::open(&config, NAMESPACE, credentials).await };
    let credentials = Credentials::default();
    let (sender, mut reasons) = mpsc::channel(1);
    let opening = guard.open(open, &credentials, |error| drop(sender.try_send(format!("waiting: {error}"))));
    tokio::select! {
        result = opening => result.map_err(|error| error.to_string()),
        Some(reason) = reasons.recv() => Err(reason),
    }
}

async fn start_and_create(dir: &Path, store: &str, key: &str) {
    start(guard(dir, store)).await.unwrap().create(key, "{}".into()).await.unwrap();
}

#[tokio::test]
async fn empty_store_is_refused_until_overridden() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    // A node's report neither binds the service to a store nor makes that store acceptable.
    start_and_create(dir, "new", "/fiberlb/machines/a").await;
    start_and_create(dir, "old", RESOURCE).await;

    for _attempt in 0..2 {
        let error = start(guard(dir, "new")).await.unwrap_err();
        assert!(error.contains("photon migrate copy fiberlb --from embedded:"), "{error}");
        assert!(error.ends_with(ACCEPT_EMPTY_FILE), "{error}");
    }

    fs::write(dir.join(ACCEPT_EMPTY_FILE), "").unwrap();
    start(guard(dir, "new")).await.unwrap();
    assert!(!dir.join(ACCEPT_EMPTY_FILE).exists());
    start(guard(dir, "new").with_local_data(|| true)).await.unwrap();
}

#[tokio::test]
async fn store_may_change_its_address() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    start(guard(dir, "a")).await.unwrap();
    fs::rename(dir.join("a"), dir.join("b")).unwrap();
    start_and_create(dir, "b", RESOURCE).await;
    fs::rename(dir.join("b"), dir.join("c")).unwrap();
    start(guard(dir, "c")).await.unwrap().fetch(RESOURCE).await.unwrap();
    fs::rename(dir.join("c"), dir.join("d")).unwrap();

    let reason = start(guard(dir, "typo")).await.unwrap_err();

    assert!(reason.starts_with("waiting: ") && reason.contains("cannot be checked"), "{reason}");
}

#[tokio::test]
async fn released_data_directory_accepts_only_a_used_store() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let store = start(guard(dir, "used")).await.unwrap();
    let version = store.create(RESOURCE, "{}".into()).await.unwrap();
    store.compare_and_delete(RESOURCE, version).await.unwrap();
    drop(store);
    fs::remove_file(dir.join("metadata-store.json")).unwrap();

    for _attempt in 0..2 {
        let error = start(guard(dir, "new").with_local_data(|| true)).await.unwrap_err();
        assert!(error.contains("shows that it had records"), "{error}");
    }
    start(guard(dir, "used").with_local_data(|| true)).await.unwrap();
}

/// Removes the identity from a store and from the process's memory, as earlier releases left them.
async fn downgrade(dir: &Path, store: Arc<dyn MetadataStore>) {
    let key = identity_key(NAMESPACE);
    store.compare_and_delete(&key, store.fetch(&key).await.unwrap().version).await.unwrap();
    let file = dir.join("metadata-store.json");
    let mut memory: serde_json::Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    memory.as_object_mut().unwrap().remove("identity").unwrap();
    fs::write(file, memory.to_string()).unwrap();
}

#[tokio::test]
async fn lost_directory_is_refused_and_not_recreated() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    start_and_create(dir, "store", RESOURCE).await;
    fs::rename(dir.join("store"), dir.join("unmounted")).unwrap();

    let reason = start(guard(dir, "store")).await.unwrap_err();

    assert!(reason.starts_with("waiting: ") && reason.contains("is an empty database"), "{reason}");
    fs::rename(dir.join("unmounted"), dir.join("store")).unwrap();
    start(guard(dir, "store")).await.unwrap().fetch(RESOURCE).await.unwrap();
}

#[tokio::test]
async fn another_database_needs_a_restore_or_the_override() {
    for is_restored in [false, true] {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let other_dir = dir.join("other");
        start_and_create(dir, "store", RESOURCE).await;
        start_and_create(&other_dir, "store", RESOURCE).await;

        let reason = start(guard(dir, "other/store")).await.unwrap_err();
        assert!(reason.contains("is another database"), "{reason}");

        if is_restored {
            let other = start(guard(&other_dir, "store")).await.unwrap();
            mark_restored(other.as_ref(), NAMESPACE).await.unwrap();
        } else {
            fs::write(dir.join(ACCEPT_EMPTY_FILE), "").unwrap();
        }
        start(guard(dir, "other/store")).await.unwrap();
        let reason = start(guard(dir, "store")).await.unwrap_err();
        assert!(reason.contains("is another database"), "{reason}");
    }
}

#[tokio::test]
async fn upgrade_assigns_an_identity_unless_the_store_is_lost() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    start_and_create(dir, "store", RESOURCE).await;
    downgrade(dir, start(guard(dir, "store")).await.unwrap()).await;
    fs::rename(dir.join("store"), dir.join("unmounted")).unwrap();

    let reason = start(guard(dir, "store")).await.unwrap_err();
    assert!(reason.contains("is an empty database"), "{reason}");

    let store = start(guard(dir, "unmounted")).await.unwrap();
    store.fetch(&identity_key(NAMESPACE)).await.unwrap();
    assert!(metadata_store::remembers_identity(dir));
}

#[tokio::test]
async fn optional_directory_is_used_only_if_it_exists() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("default");
    let config = MetadataConfig { data_dir: Some(temp.path().join("store")), ..MetadataConfig::default() };
    let optional = || StoreGuard::new(config.clone(), NAMESPACE, &dir).create_dir(false);

    start(optional()).await.unwrap();
    assert!(!dir.exists());

    fs::create_dir(&dir).unwrap();
    start(optional()).await.unwrap();
    assert!(dir.join("metadata-store.json").exists());
}
