//! Tests quotas with concurrent processes on an embedded store.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{join, join_all};
use metadata_store::EmbeddedStore;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    commits::{Change, CommitError, Commits},
    metadata::NAMESPACE,
};

const BUCKET: Uuid = Uuid::from_u128(1);

/// Processes that share a store.
struct Cloud {
    store: ServiceStore,
    processes: Vec<Commits>,
    _tasks: JoinSet<()>,
    _dir: TempDir,
}

impl Cloud {
    async fn new(processes: usize) -> Self {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let mut commits = Vec::new();
        let mut tasks = JoinSet::new();
        for number in 0..processes {
            let (process, committer) = Commits::new(store.clone(), &format!("process-{number}"));
            tasks.spawn(committer.run(CancellationToken::new()));
            commits.push(process);
        }
        Self { store, processes: commits, _tasks: tasks, _dir: dir }
    }

    async fn set(&self, bytes: u64) {
        let unchanged = Compare { key: keys::bucket("tests"), version: Version::ABSENT };
        let quota = Quota { bytes: Some(bytes), objects: None };
        set(&self.store, BUCKET, unchanged, Some(quota)).await.unwrap();
    }

    async fn used(&self) -> i64 {
        BucketUsage::read(&self.store, BUCKET).await.unwrap().used().bytes
    }

    /// Writes an object through a process, or deletes one if `bytes` is negative. Returns false if the quota
    /// is exceeded.
    async fn write(&self, process: usize, key: &str, bytes: i64) -> bool {
        let write =
            Write::Put { key: format!("/lightningstor/tests/{key}"), value: Bytes::from_static(b"1") };
        let usage = vec![(BUCKET, Usage { objects: bytes.signum(), bytes })];
        let change = Change { writes: vec![write], usage, ..Change::default() };
        match self.processes[process % self.processes.len()].commit(change).await {
            Ok(_) => true,
            Err(CommitError::Full(_)) => false,
            Err(error) => panic!("{error:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_fill_quota_exactly() {
    let cloud = &Cloud::new(3).await;
    cloud.set(1_000).await;
    for (bytes, expected_writes, used) in [(7, 142, 994), (1, 6, 1_000), (1, 0, 1_000)] {
        let write = async |number: usize| cloud.write(number, &format!("{bytes}/{number}"), bytes).await;
        let outcomes = join_all((0..300).map(write)).await;
        let accepted = outcomes.into_iter().filter(|was_written| *was_written).count();
        assert_eq!((accepted, cloud.used().await), (expected_writes, used), "objects of {bytes} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn over_quota_bucket_accepts_writes_after_deletes() {
    let cloud = Cloud::new(2).await;
    for number in 0..10 {
        assert!(cloud.write(0, &number.to_string(), 100).await);
    }
    cloud.set(500).await;
    // While the bucket is over quota, even the deleting process cannot reuse the space.
    for number in 0..5 {
        assert!(!cloud.write(0, "more", 1).await && !cloud.write(1, "more", 1).await, "{number} deleted");
        assert!(cloud.write(1, &number.to_string(), -100).await);
    }
    assert!(!cloud.write(0, "more", 1).await);
    assert!(cloud.write(0, "5", -1).await && cloud.write(1, "more", 1).await);
    assert!(!cloud.write(1, "more", 1).await);
    cloud.set(2_000).await;
    assert!(cloud.write(0, "much", 1_500).await && !cloud.write(1, "more", 1).await);
    let unchanged = Compare { key: keys::bucket("tests"), version: Version::ABSENT };
    set(&cloud.store, BUCKET, unchanged, None).await.unwrap();
    assert!(cloud.write(1, "more", 1_000_000).await && cloud.write(0, "more", 1_000_000).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_quota_applies_to_running_writers() {
    let cloud = &Cloud::new(2).await;
    let write = async |writer: usize| {
        let mut number = 0;
        while cloud.write(writer, &format!("{writer}/{number}"), 10).await {
            number += 1;
        }
    };
    let set = async {
        while cloud.used().await < 500 {
            tokio::task::yield_now().await;
        }
        cloud.set(20_000).await;
        cloud.used().await
    };
    let (used, _writers) = join(set, join_all((0..16).map(write))).await;
    // If the writers passed the quota before it was set, usage stops growing there.
    assert_eq!(cloud.used().await, used.max(20_000));
}

/// In a group commit, only the changes that do not fit are rejected.
#[tokio::test(flavor = "multi_thread")]
async fn oversized_write_does_not_fail_its_group() {
    let cloud = &Cloud::new(1).await;
    cloud.set(100).await;
    let write = async |number: usize| {
        let bytes = if number == 7 { 101 } else { 1 };
        cloud.write(0, &number.to_string(), bytes).await
    };
    let outcomes = join_all((0..50).map(write)).await;
    assert!(outcomes.iter().enumerate().all(|(number, was_written)| *was_written == (number != 7)));
}
