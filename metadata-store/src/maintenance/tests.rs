//! Tests of the embedded store's admin socket and fence.

use std::{path::Path, sync::Arc};

use futures::StreamExt as _;

use super::*;
use crate::{Credentials, MetadataConfig, MetadataStore, Namespace, Scan, Version};

const NAMESPACE: Namespace = Namespace { name: "test", prefix: "/test/" };

async fn open(dir: &Path) -> Arc<dyn MetadataStore> {
    let config = MetadataConfig { data_dir: Some(dir.to_owned()), ..MetadataConfig::default() };
    crate::open(&config, NAMESPACE, Credentials::default()).await.unwrap()
}

#[tokio::test]
async fn admin_shares_an_open_store_with_a_long_path() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("x".repeat(200));
    let service = open(&dir).await;
    let admin = EmbeddedAdmin::connect(&dir, NAMESPACE).await.unwrap();

    admin.create("/test/a", "1".into()).await.unwrap();
    admin.create("/test/a", "2".into()).await.unwrap_err();
    admin.create("/other/a", "2".into()).await.unwrap_err();

    let record = service.fetch("/test/a").await.unwrap();
    assert_eq!(record.value, "1");
    assert_eq!(admin.fetch("/test/a").await.unwrap(), record);
    assert_eq!(admin.read(Bytes::new()).await.unwrap(), [record]);
}

#[tokio::test]
async fn admin_scans_like_the_service() {
    let dir = tempfile::tempdir().unwrap();
    let service = open(dir.path()).await;
    let admin = EmbeddedAdmin::connect(dir.path(), NAMESPACE).await.unwrap();
    for name in ["a", "b/1", "b/2", "bb", "c/1", "d"] {
        service.create(&format!("/test/{name}"), "1234".into()).await.unwrap();
    }
    let all = || Scan::under("/test/");
    let scans = [
        Scan { limit: 2, ..all() },
        Scan { begins: "b".to_owned(), ..all() },
        Scan { begins: "b".to_owned(), from: "/test/b/2".into(), limit: 1, ..all() },
        Scan { value_bytes_max: Some(1), ..all() },
        Scan { delimiter: Some("/".to_owned()), limit: 3, ..all() },
    ];

    for scan in scans {
        assert_eq!(pages(&admin, &scan).await, pages(&*service, &scan).await, "{scan:?}");
    }
}

/// Returns the records and common prefixes of each page that has any.
async fn pages(store: &dyn MetadataStore, scan: &Scan) -> Vec<(Vec<Record>, Vec<String>)> {
    let mut pages = Vec::new();
    let mut token = None;
    loop {
        let page = store.page(scan, token.as_ref()).await.unwrap();
        if !page.records.is_empty() || !page.folded.is_empty() {
            pages.push((page.records, page.folded));
        }
        token = page.next;
        if token.is_none() {
            return pages;
        }
    }
}

#[tokio::test]
async fn service_never_sees_a_partial_restore() {
    let dir = tempfile::tempdir().unwrap();
    let service = open(dir.path()).await;
    let version = service.create("/test/a", "1".into()).await.unwrap();
    let mut watch = service.watch("/test/", version.next()).await.unwrap();
    let admin = EmbeddedAdmin::connect(dir.path(), NAMESPACE).await.unwrap();

    admin.fence().await.unwrap();
    admin.write(vec![Write::Delete { key: "/test/a".to_owned() }]).await.unwrap();
    assert!(watch.next().await.unwrap().unwrap_err().is_transient());
    assert!(service.fetch("/test/a").await.unwrap_err().is_transient());
    assert!(service.create("/test/b", "1".into()).await.unwrap_err().is_transient());
    admin.release().await.unwrap();

    let resumed = service.watch("/test/", version.next()).await;
    assert!(matches!(resumed, Err(StoreError::TooOld { .. })));
    assert_eq!(service.get("/test/a", Version::ABSENT).await.unwrap(), None);
}

#[tokio::test]
async fn fence_of_a_stopped_service_holds_when_it_starts() {
    let dir = tempfile::tempdir().unwrap();
    let admin = EmbeddedAdmin::connect(dir.path(), NAMESPACE).await.unwrap();
    admin.fence().await.unwrap();
    drop(admin);

    let service = open(dir.path()).await;

    assert!(service.fetch("/test/a").await.unwrap_err().is_transient());
}
