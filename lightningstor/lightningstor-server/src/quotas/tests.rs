//! Quotas beside processes that write at the same time, over a store in a folder.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{join, join_all};
use metadata_store::EmbeddedStore;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    commits::{Change, Commits, Refused},
    metadata::NAMESPACE,
};

const BUCKET: Uuid = Uuid::from_u128(1);

/// Processes that share a store.
struct Cloud {
    store: ServiceStore,
    processes: Vec<Commits>,
    _running: JoinSet<()>,
    _folder: TempDir,
}

impl Cloud {
    async fn new(processes: usize) -> Self {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let (mut commits, mut running) = (Vec::new(), JoinSet::new());
        for number in 0..processes {
            let (process, committer) = Commits::new(store.clone(), &format!("process-{number}"));
            running.spawn(committer.run(CancellationToken::new()));
            commits.push(process);
        }
        Self { store, processes: commits, _running: running, _folder: folder }
    }

    async fn set(&self, bytes: u64) {
        let unchanged = Compare { key: keys::bucket("tests"), version: Version::ABSENT };
        let quota = Quota { bytes: Some(bytes), objects: None };
        set(&self.store, BUCKET, unchanged, Some(quota)).await.unwrap();
    }

    async fn used(&self) -> i64 {
        Books::read(&self.store, BUCKET).await.unwrap().used().bytes
    }

    /// Has a process write an object of so many bytes, or delete one of so many; whether there was room for it.
    async fn write(&self, process: usize, key: &str, bytes: i64) -> bool {
        let write =
            Write::Put { key: format!("/lightningstor/tests/{key}"), value: Bytes::from_static(b"1") };
        let usage = vec![(BUCKET, Usage { objects: bytes.signum(), bytes })];
        let change = Change { writes: vec![write], usage, ..Change::default() };
        match self.processes[process % self.processes.len()].commit(change).await {
            Ok(_) => true,
            Err(Refused::Full(_)) => false,
            Err(refused) => panic!("{refused:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_is_used_to_its_last_byte_and_never_exceeded() {
    let cloud = &Cloud::new(3).await;
    cloud.set(1_000).await;
    for (bytes, written, used) in [(7, 142, 994), (1, 6, 1_000), (1, 0, 1_000)] {
        let write = async |number: usize| cloud.write(number, &format!("{bytes}/{number}"), bytes).await;
        let outcomes = join_all((0..300).map(write)).await;
        let found = outcomes.into_iter().filter(|was_written| *was_written).count();
        assert_eq!((found, cloud.used().await), (written, used), "objects of {bytes} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_beyond_its_quota_grows_again_when_enough_was_deleted() {
    let cloud = Cloud::new(2).await;
    for number in 0..10 {
        assert!(cloud.write(0, &number.to_string(), 100).await);
    }
    cloud.set(500).await;
    // Who deletes does not get what is free either, as long as it is too little.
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
async fn quota_that_is_set_while_all_write_holds_from_then_on() {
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
    let (used, _ended) = join(set, join_all((0..16).map(write))).await;
    // If they were faster than the quota, they end where they were.
    assert_eq!(cloud.used().await, used.max(20_000));
}

/// Of changes that share a commit, only those that need too much are refused.
#[tokio::test(flavor = "multi_thread")]
async fn small_objects_are_written_beside_one_that_is_too_large() {
    let cloud = &Cloud::new(1).await;
    cloud.set(100).await;
    let write = async |number: usize| {
        let bytes = if number == 7 { 101 } else { 1 };
        cloud.write(0, &number.to_string(), bytes).await
    };
    let outcomes = join_all((0..50).map(write)).await;
    assert!(outcomes.iter().enumerate().all(|(number, was_written)| *was_written == (number != 7)));
}
