//! Tests of the embedded backend: conformance, and exclusive use of its directory by one service and process.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use flaredb_engine::{Applied, Durability, Engine, Entry, Options, RegionId, format};
use flaredb_proto::v1::{
    CasCommit, CreateNamespaceRequest, FlareRequest, NamespaceMode, Write, flare_request::Command, write::Op,
};
use futures::{StreamExt as _, future::join_all};
use metadata_store::{
    Backend, Commit, Credentials, EmbeddedStore, IdempotencyId, MetadataConfig, MetadataStore, Namespace,
    OpenError, Scan, Version, conformance, open,
};
use prost::Message as _;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::harness::{EmbeddedHarness, NAMESPACE, TIMEOUT};

#[tokio::test(flavor = "multi_thread")]
async fn embedded_backend_passes_conformance() {
    for seed in 1..=photon_testkit::cases(1, 2) {
        let report = conformance::run(&EmbeddedHarness::start().await, seed).await;
        assert!(report.is_clean(), "{report}");
        assert_eq!(report.outcomes.len(), conformance::promises().count());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reopened_store_keeps_records() {
    let dir = TempDir::new().unwrap();
    let config = MetadataConfig { data_dir: Some(dir.path().join("a/b")), ..MetadataConfig::default() };
    assert_eq!(config.backend, Backend::Embedded);
    let store = open(&config, NAMESPACE, Credentials::default()).await.unwrap();
    let version = store.create("/suite/x", Bytes::from_static(b"{}")).await.unwrap();
    drop(store);
    let store = open(&config, NAMESPACE, Credentials::default()).await.unwrap();
    assert_eq!(store.fetch("/suite/x").await.unwrap().version, version);
    assert!(store.compare_and_delete("/suite/x", version).await.unwrap() > version);
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_reads_every_page_at_one_revision() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    for name in ["a", "b/1", "c", "d"] {
        store.create(&format!("/suite/{name}"), Bytes::from_static(b"{}")).await.unwrap();
    }
    let revision = store.revision("/suite/").await.unwrap();
    // The second page has only the common prefix `b/`.
    let mut stream = store.stream(Scan { limit: 1, delimiter: Some("/".into()), ..Scan::under("/suite/") });

    assert_eq!(stream.try_next().await.unwrap().unwrap().key, "/suite/a");
    store.create("/suite/e", Bytes::from_static(b"{}")).await.unwrap();
    let rest = stream.try_collect().await.unwrap();

    let keys: Vec<_> = rest.into_iter().map(|record| record.key).collect();
    assert_eq!(keys, ["/suite/c", "/suite/d"]);
    assert_eq!(stream.revision(), revision);
    assert_eq!(stream.try_next().await.unwrap(), None);
    assert!(store.stream_under("/other/").try_next().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_watch_survives_compaction_of_unrelated_revisions() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let mut watch = store.watch("/suite/quiet/", Version(0)).await.unwrap();
    assert!(watch.next().await.unwrap().unwrap().events.is_empty());
    store.create("/suite/busy/1", Bytes::from_static(b"{}")).await.unwrap();
    let unrelated = store.create("/suite/busy/2", Bytes::from_static(b"{}")).await.unwrap();
    store.compact(unrelated).await.unwrap();

    let version = store.create("/suite/quiet/1", Bytes::from_static(b"{}")).await.unwrap();

    let revision = watch.next().await.unwrap().unwrap();
    assert_eq!((revision.version, revision.events.len()), (version, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn size_counts_keys_and_values() {
    let dir = TempDir::new().unwrap();
    let config = MetadataConfig { data_dir: Some(dir.path().to_owned()), ..MetadataConfig::default() };
    let store = open(&config, NAMESPACE, Credentials::default()).await.unwrap();

    store.create("/suite/x", Bytes::from_static(b"{}")).await.unwrap();

    assert_eq!(store.size_bytes().await.unwrap(), Some(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_or_foreign_directory_is_rejected() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let second = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await;
    assert!(matches!(second, Err(OpenError::Folder { .. })), "{second:?}");
    drop(store);
    let foreign = Namespace { name: NAMESPACE.name, prefix: "/other/" };
    let error = EmbeddedStore::open(dir.path(), foreign, TIMEOUT).await.unwrap_err();
    assert!(error.to_string().contains("\"/suite/\""), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_commits_get_distinct_revisions() {
    let dir = TempDir::new().unwrap();
    let store = Arc::new(EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap());
    let commits = (0..500).map(|number| {
        let store = Arc::clone(&store);
        async move { store.create(&format!("/suite/{number}"), Bytes::from_static(b"1")).await.unwrap() }
    });
    let mut versions: Vec<Version> = join_all(commits).await;
    versions.sort_unstable();
    let expected: Vec<Version> = (1..=500).map(Version).collect();
    assert_eq!(versions, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_past_latest_revision_terminates() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let version = store.create("/suite/x", Bytes::from_static(b"1")).await.unwrap();
    timeout(TIMEOUT, store.compact(Version(u64::MAX))).await.unwrap().unwrap();
    assert_eq!(store.fetch("/suite/x").await.unwrap().version, version);
}

/// Creates a store in the first release's format, with one record committed under the id "once".
fn create_first_format_store(dir: &Path) {
    let options = Options { durability: Durability::Synced, ..Options::default() };
    let region = Engine::open(dir, options).unwrap().region(RegionId(1)).unwrap();
    let create = Command::CreateNamespace(CreateNamespaceRequest {
        name: NAMESPACE.name.to_owned(),
        mode: NamespaceMode::Strong.into(),
        key_prefix: NAMESPACE.prefix.into(),
        ..CreateNamespaceRequest::default()
    });
    let write = Write { key: "/suite/x".into(), op: Some(Op::Put("1".into())) };
    let commit = Command::CasCommit(CasCommit {
        namespace_id: 1,
        writes: vec![write],
        idempotency_id: "once".into(),
        ..CasCommit::default()
    });
    for (index, command) in (1..).zip([create, commit]) {
        let command = FlareRequest { command: Some(command) }.encode_to_vec().into();
        let entry = Entry { index, command: Some(&command) };
        region.apply(&[entry], Applied { index, host: Bytes::new() }).unwrap();
    }
    assert_eq!(region.format(), format::FIRST);
}

#[tokio::test(flavor = "multi_thread")]
async fn first_format_keeps_records_history_and_ids() {
    let dir = TempDir::new().unwrap();
    create_first_format_store(dir.path());
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    assert_eq!(store.fetch("/suite/x").await.unwrap().version, Version(1));
    let mut watch = store.watch("/suite/", Version(1)).await.unwrap();
    let revision = watch.next().await.unwrap().unwrap();
    assert_eq!((revision.version, revision.events.len()), (Version(1), 1));
    let retry = Commit {
        idempotency_id: Some(IdempotencyId::new("once").unwrap()),
        ..Commit::put("/suite/x", Bytes::from_static(b"2"), Version::ABSENT)
    };
    assert_eq!(store.commit(retry).await.unwrap(), Version(1), "the id is already committed");
    assert_eq!(
        store.compare_and_set("/suite/x", Version(1), Bytes::from_static(b"2")).await.unwrap(),
        Version(2)
    );
}
