//! Tests concurrent changes against an embedded store.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use metadata_store::EmbeddedStore;
use tokio::task::JoinSet;

use super::*;
use crate::metadata::NAMESPACE;

async fn store(dir: &std::path::Path) -> ServiceStore {
    let store = EmbeddedStore::open(dir, NAMESPACE, Duration::from_secs(20)).await.unwrap();
    ServiceStore::over(Arc::new(store))
}

fn put(key: &str, expected: Version, value: u64) -> Change {
    let key = format!("/lightningstor/{key}");
    let value = Bytes::from(value.to_string());
    Change {
        compares: vec![Compare { key: key.clone(), version: expected }],
        writes: vec![Write::Put { key, value }],
        ..Change::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_fails_only_the_conflicting_change() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let (commits, committer) = Commits::new(store.clone(), "tests");
    let stop = CancellationToken::new();
    let mut tasks = JoinSet::new();
    tasks.spawn(committer.run(stop.clone()));
    commits.commit(put("taken", Version::ABSENT, 0)).await.unwrap();
    let changes = (0..200).map(|number| {
        let key = if number % 10 == 3 { "taken".to_owned() } else { format!("new/{number}") };
        commits.commit(put(&key, Version::ABSENT, number))
    });
    for (number, outcome) in join_all(changes).await.into_iter().enumerate() {
        match outcome {
            Err(CommitError::Conflict(conflict)) => {
                assert_eq!((number % 10, conflict.found.len()), (3, 1), "{conflict}");
                assert_eq!(conflict.found[0].key, "/lightningstor/taken");
            }
            outcome => assert!(outcome.is_ok() && number % 10 != 3, "{number}: {outcome:?}"),
        }
    }
    assert_eq!(store.scan("/lightningstor/new/", 0, None).await.unwrap().records.len(), 180);
    stop.cancel();
    tasks.join_next().await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_change_does_not_fail_its_group() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let (commits, committer) = Commits::new(store.clone(), "tests");
    let mut tasks = JoinSet::new();
    tasks.spawn(committer.run(CancellationToken::new()));
    let changes = (0..60).map(|number| {
        let mut change = put(&format!("new/{number}"), Version::ABSENT, number);
        let key = change.writes[0].key().to_owned();
        match number {
            20 => change.writes[0] = Write::Put { key, value: format!("{:?}", "a".repeat(2 << 20)).into() },
            40 => change.writes.push(Write::Delete { key }),
            _ => {}
        }
        commits.commit(change)
    });
    let outcomes = join_all(changes).await.into_iter().enumerate();
    let rejected: Vec<_> =
        outcomes.filter(|(_, outcome)| outcome.is_err()).map(|(number, _)| number).collect();
    assert_eq!(rejected, [20, 40]);
    assert_eq!(store.scan("/lightningstor/new/", 0, None).await.unwrap().records.len(), 58);
    drop(commits);
    tasks.join_next().await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_increments_are_not_lost() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let (commits, committer) = Commits::new(store.clone(), "tests");
    let mut tasks = JoinSet::new();
    tasks.spawn(committer.run(CancellationToken::new()));
    let increment = |_writer: u32| async {
        for _ in 0..20 {
            let mut expected = Version::ABSENT;
            let mut value = 0;
            while let Err(error) = commits.commit(put("counter", expected, value + 1)).await {
                let CommitError::Conflict(conflict) = error else { panic!("{error}") };
                let record = conflict.found[0].actual.clone().unwrap();
                expected = record.version;
                value = std::str::from_utf8(&record.value).unwrap().parse().unwrap();
            }
        }
    };
    join_all((0..8).map(increment)).await;
    assert_eq!(store.fetch("/lightningstor/counter").await.unwrap().value, "160");
    drop(commits);
    tasks.join_next().await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn task_of_a_dry_run_cannot_use_the_committer() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path()).await;
    let (commits, committer) = Commits::new(store.clone(), "tests");
    let mut tasks = JoinSet::new();
    tasks.spawn(committer.run(CancellationToken::new()));
    let dry_run_commits = commits.clone();

    let task = photon_grpc::dry_run::start_runtime(&[]).unwrap().spawn(async move {
        dry_run_commits.commit_in_background(put("new/queued", Version::ABSENT, 0));
        dry_run_commits.commit(put("new/awaited", Version::ABSENT, 0)).await
    });

    assert!(matches!(task.await.unwrap(), Err(CommitError::Store(_))));
    commits.commit(put("new/real", Version::ABSENT, 0)).await.unwrap();
    assert_eq!(store.scan("/lightningstor/new/", 0, None).await.unwrap().records.len(), 1);
}
