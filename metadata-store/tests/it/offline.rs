//! Offline copies between embedded stores. A scenario covers the clusters.

use std::{path::Path, time::Duration};

use metadata_store::{
    Commit, EmbeddedStore, MetadataStore as _, Namespace, OpenError, Record, SERVICES, Write,
    migrate::{
        Moment, Step,
        offline::{CopyError, OfflineCopy, Store},
    },
};
use tokio::task::JoinSet;

const NAMESPACE: Namespace = SERVICES[0];

async fn open(dir: &Path) -> Result<EmbeddedStore, OpenError> {
    EmbeddedStore::open(dir, NAMESPACE, Duration::from_secs(60)).await
}

async fn records(dir: &Path) -> Vec<Record> {
    open(dir).await.unwrap().scan(NAMESPACE.prefix, 0, None).await.unwrap().records
}

async fn fill(dir: &Path, count: usize) -> Vec<Record> {
    let put = |index: usize| Write::Put { key: format!("/fiberlb/{index}"), value: index.to_string().into() };
    let commit = Commit { writes: (0..count).map(put).collect(), ..Commit::default() };
    open(dir).await.unwrap().commit(commit).await.unwrap();
    records(dir).await
}

fn copy(source: &Path, target: &Path) -> OfflineCopy {
    OfflineCopy::new(NAMESPACE, Store::embedded(source), Store::embedded(target))
}

#[tokio::test]
async fn interrupted_copy_never_opens_a_partial_target() {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("a");
    let target = dir.path().join("b");
    let expected = fill(&source, 150).await;

    for last in [Step::Begin, Step::CopyPage, Step::Compare, Step::Close] {
        let crash = move |step, moment| assert_ne!((step, moment), (last, Moment::After), "simulated crash");
        let attempt = copy(&source, &target).observed(crash);
        let mut task = JoinSet::new();
        task.spawn(async move { attempt.run().await });
        assert!(task.join_next().await.unwrap().unwrap_err().is_panic());

        assert!(matches!(open(&target).await, Err(OpenError::Moved { .. })), "{last:?}");
        assert_eq!(open(&source).await.is_ok(), last != Step::Close, "{last:?}");
        assert!(matches!(copy(&target, &source).run().await, Err(CopyError::StaleSource(_))));
    }

    assert_eq!(copy(&source, &target).run().await.unwrap().records(), 150);
    assert_eq!(records(&target).await, expected);
}

#[tokio::test]
async fn copy_back_replaces_retired_records_and_keeps_versions_rising() {
    let dir = tempfile::tempdir().unwrap();
    let first = dir.path().join("a");
    let second = dir.path().join("b");
    let mut expected = fill(&first, 3).await;
    copy(&first, &second).run().await.unwrap();
    let Record { key, value, version } = expected.remove(0);
    let deleted = open(&second).await.unwrap().compare_and_delete(&key, version).await.unwrap();

    assert!(matches!(copy(&first, &second).run().await, Err(CopyError::StaleSource(_))));
    copy(&second, &first).run().await.unwrap();

    assert_eq!(records(&first).await, expected);
    let created = open(&first).await.unwrap().create(&key, value).await.unwrap();
    assert!(version < deleted && deleted < created);
}

#[tokio::test]
async fn refused_copy_changes_no_store() {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("a");
    let occupied = dir.path().join("b");
    let empty = dir.path().join("c");
    let missing = dir.path().join("d");
    let before = [fill(&source, 2).await, fill(&occupied, 1).await, records(&empty).await];

    assert!(matches!(copy(&source, &occupied).run().await, Err(CopyError::Occupied { .. })));
    assert!(matches!(copy(&source, &source.join("../a")).run().await, Err(CopyError::SameStore(_))));
    assert!(matches!(copy(&empty, &source).run().await, Err(CopyError::EmptySource(_))));
    assert!(matches!(copy(&missing, &empty).run().await, Err(CopyError::Open(_))));
    let running = open(&source).await.unwrap();
    assert!(matches!(copy(&source, &missing).run().await, Err(CopyError::Open(_))));
    drop(running);

    assert!(!missing.exists());
    assert_eq!([records(&source).await, records(&occupied).await, records(&empty).await], before);
}
