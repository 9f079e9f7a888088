//! The embedded backend keeps every promise, and its folder is one service's and one process's.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use flaredb_engine::{Applied, Durability, Engine, Entry, Options, RegionId, format};
use flaredb_proto::v1::{
    CasCommit, CreateNamespaceRequest, FlareRequest, NamespaceMode, Write, flare_request::Command, write::Op,
};
use futures::{StreamExt as _, future::join_all};
use metadata_store::{
    Backend, Commit, Credentials, EmbeddedStore, IdempotencyId, MetadataConfig, MetadataStore, Namespace,
    OpenError, Version, conformance, open,
};
use prost::Message as _;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::harness::{Embedded, OURS, TIMEOUT};

#[tokio::test(flavor = "multi_thread")]
async fn embedded_backend_keeps_every_promise() {
    for seed in 1..=photon_testkit::cases(1, 2) {
        let report = conformance::run(&Embedded::start().await, seed).await;
        assert!(report.is_clean(), "{report}");
        assert_eq!(report.outcomes.len(), conformance::promises().count());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn store_that_was_dropped_is_opened_again_with_everything() {
    let folder = TempDir::new().unwrap();
    let config = MetadataConfig { data_dir: Some(folder.path().join("a/b")), ..MetadataConfig::default() };
    assert_eq!(config.backend, Backend::Embedded);
    let store = open(&config, OURS, Credentials::default()).await.unwrap();
    let version = store.create("/suite/x", Bytes::from_static(b"{}")).await.unwrap();
    drop(store);
    let store = open(&config, OURS, Credentials::default()).await.unwrap();
    assert_eq!(store.fetch("/suite/x").await.unwrap().version, version);
    assert!(store.compare_and_delete("/suite/x", version).await.unwrap() > version);
}

#[tokio::test(flavor = "multi_thread")]
async fn folder_that_is_in_use_or_another_services_is_refused() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), OURS, TIMEOUT).await.unwrap();
    let second = EmbeddedStore::open(folder.path(), OURS, TIMEOUT).await;
    assert!(matches!(second, Err(OpenError::Folder { .. })), "{second:?}");
    drop(store);
    let foreign = Namespace { name: OURS.name, prefix: "/other/" };
    let refused = EmbeddedStore::open(folder.path(), foreign, TIMEOUT).await.unwrap_err();
    assert!(refused.to_string().contains("\"/suite/\""), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_commits_at_once_are_all_answered_with_revisions_of_their_own() {
    let folder = TempDir::new().unwrap();
    let store = Arc::new(EmbeddedStore::open(folder.path(), OURS, TIMEOUT).await.unwrap());
    let commits = (0..500).map(|number| {
        let store = Arc::clone(&store);
        async move { store.create(&format!("/suite/{number}"), Bytes::from_static(b"1")).await.unwrap() }
    });
    let mut versions: Vec<Version> = join_all(commits).await;
    versions.sort_unstable();
    let wanted: Vec<Version> = (1..=500).map(Version).collect();
    assert_eq!(versions, wanted);
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_ends_also_beyond_the_newest_revision() {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), OURS, TIMEOUT).await.unwrap();
    let version = store.create("/suite/x", Bytes::from_static(b"1")).await.unwrap();
    timeout(TIMEOUT, store.compact(Version(u64::MAX))).await.unwrap().unwrap();
    assert_eq!(store.fetch("/suite/x").await.unwrap().version, version);
}

/// A folder as the first release has left it: with one record, written under the id "once".
fn first_format(folder: &Path) {
    let options = Options { durability: Durability::Synced, ..Options::default() };
    let region = Engine::open(folder, options).unwrap().region(RegionId(1)).unwrap();
    let create = Command::CreateNamespace(CreateNamespaceRequest {
        name: OURS.name.to_owned(),
        mode: NamespaceMode::Strong.into(),
        key_prefix: OURS.prefix.into(),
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
async fn folder_of_the_first_release_is_opened_with_records_history_and_ids() {
    let folder = TempDir::new().unwrap();
    first_format(folder.path());
    let store = EmbeddedStore::open(folder.path(), OURS, TIMEOUT).await.unwrap();
    assert_eq!(store.fetch("/suite/x").await.unwrap().version, Version(1));
    let seen = store.watch("/suite/", Version(1)).await.unwrap().next().await.unwrap().unwrap();
    assert_eq!((seen.version, seen.events.len()), (Version(1), 1));
    let again = Commit {
        idempotency_id: Some(IdempotencyId::new("once").unwrap()),
        ..Commit::put("/suite/x", Bytes::from_static(b"2"), Version::ABSENT)
    };
    assert_eq!(store.commit(again).await.unwrap(), Version(1), "it was done before");
    assert_eq!(
        store.compare_and_set("/suite/x", Version(1), Bytes::from_static(b"2")).await.unwrap(),
        Version(2)
    );
}
