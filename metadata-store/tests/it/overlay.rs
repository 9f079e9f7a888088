//! The overlay of dry runs, and the interception that leads a task to it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use metadata_store::{
    Commit, EmbeddedStore, LazyStore, MetadataStore, Namespace, Overlay, Scan, StoreError, Version, Write,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;

const NAMESPACE: Namespace = Namespace { name: "shop", prefix: "/shop/" };
const VALUE: Bytes = Bytes::from_static(b"{}");

async fn open(dir: &TempDir) -> Arc<dyn MetadataStore> {
    Arc::new(EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(60)).await.unwrap())
}

async fn keys(store: &dyn MetadataStore, limit: usize) -> Vec<String> {
    let records = store.stream(Scan { limit, ..Scan::under("/shop/b/") }).try_collect().await.unwrap();
    records.into_iter().map(|record| record.key).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_match_a_model_and_the_base_is_unchanged() {
    let dir = TempDir::new().unwrap();
    let base = open(&dir).await;
    let stored: Vec<_> = (10..30).step_by(2).map(|number| format!("/shop/b/{number}")).collect();
    let writes = stored.iter().map(|key| Write::Put { key: key.clone(), value: VALUE }).collect();
    base.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    let overlay = Overlay::new(Arc::clone(&base), NAMESPACE, 1 << 20);
    overlay.create("/shop/a/1", VALUE).await.unwrap();
    overlay.create("/shop/c/1", VALUE).await.unwrap();
    let mut model = BTreeSet::from_iter(stored.clone());
    let mut random = StdRng::seed_from_u64(1);

    for _ in 0..200 {
        let key = format!("/shop/b/{:02}", random.random_range(5..35));
        if model.remove(&key) {
            let version = overlay.fetch(&key).await.unwrap().version;
            overlay.compare_and_delete(&key, version).await.unwrap();
        } else {
            overlay.create(&key, VALUE).await.unwrap();
            model.insert(key);
        }
        let limit = random.random_range(1..8);
        assert_eq!(keys(&overlay, limit).await, Vec::from_iter(model.clone()));
        let first_page = overlay.scan("/shop/b/", limit, None).await.unwrap();
        assert_eq!(first_page.records.len(), limit.min(model.len()));
    }

    assert_eq!(keys(base.as_ref(), 0).await, stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_obey_compares_and_the_size_limit() {
    let dir = TempDir::new().unwrap();
    let base = open(&dir).await;
    let version = base.create("/shop/b/1", VALUE).await.unwrap();
    let overlay = Overlay::new(base, NAMESPACE, 15);
    let nothing_under = vec!["/shop/b/".to_owned()];
    let if_empty = Commit { nothing_under, ..Commit::put("/shop/a/1", VALUE, Version::ABSENT) };

    assert!(matches!(overlay.create("/shop/b/1", VALUE).await, Err(StoreError::Conflict(_))));
    assert!(matches!(overlay.commit(if_empty.clone()).await, Err(StoreError::Conflict(_))));
    overlay.compare_and_delete("/shop/b/1", version).await.unwrap();
    overlay.commit(if_empty).await.unwrap();
    assert!(matches!(overlay.create("/shop/a/2", VALUE).await, Err(StoreError::NoSpace { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn interception_covers_only_clones_within_the_future() {
    let dir = TempDir::new().unwrap();
    let base = open(&dir).await;
    let store = LazyStore::over(Arc::clone(&base));
    let other = LazyStore::over(Arc::clone(&base));
    let write = async {
        store.clone().create("/shop/b/1", VALUE).await.unwrap();
        assert_eq!(keys(&store, 0).await, ["/shop/b/1"]);
        assert!(keys(&other, 0).await.is_empty());
    };

    store.intercept(Arc::new(Overlay::new(base, NAMESPACE, 1 << 20)), write).await;

    assert!(keys(&store, 0).await.is_empty());
}
