//! Tests project limits with concurrent processes on an embedded store.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use metadata_store::EmbeddedStore;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::metadata::{NAMESPACE, records::Account};

/// Processes that share a store.
struct Cloud {
    store: ServiceStore,
    processes: Vec<QuotaUsage>,
    _tasks: JoinSet<()>,
    _dir: TempDir,
}

/// An encoded access key of the project `shop`.
fn key(is_viewers: bool) -> Bytes {
    let key = AccessKeyRecord {
        project: "shop".to_owned(),
        account: Account::default(),
        sealed_secret: String::new(),
        comment: String::new(),
        created_unix_ms: 0,
        reader: is_viewers.then(|| "vic".to_owned()),
        scope: None,
        ownership: None,
        is_viewers,
    };
    metadata_store::encode(&key).unwrap()
}

fn bucket(project: &str) -> Bytes {
    metadata_store::encode(&BucketRecord { project: project.to_owned(), ..BucketRecord::default() }).unwrap()
}

impl Cloud {
    async fn new(processes: usize) -> Self {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let mut handles = Vec::new();
        let mut tasks = JoinSet::new();
        for number in 0..processes {
            let (commits, committer) = Commits::new(store.clone(), &format!("process-{number}"));
            tasks.spawn(committer.run(CancellationToken::new()));
            handles.push(QuotaUsage::new(store.clone(), commits));
        }
        Self { store, processes: handles, _tasks: tasks, _dir: dir }
    }

    /// Creates a bucket named after `number`, through one of the processes.
    async fn create(&self, project: &str, number: usize) -> Result<Version, CommitError> {
        let key = keys::bucket(&number.to_string());
        let change = Change {
            compares: vec![Compare { key: key.clone(), version: Version::ABSENT }],
            writes: vec![Write::Put { key, value: bucket(project) }],
            ..Change::default()
        };
        self.processes[number % self.processes.len()].commit_create(project, Kind::Bucket, &change).await
    }

    /// Creates an access key for `shop`, through one of the processes.
    async fn create_key(&self, kind: Kind, number: usize) -> Result<Version, CommitError> {
        let value = key(kind == Kind::ViewersKey);
        let writes = vec![Write::Put { key: keys::access_key(&format!("PK{number}")), value }];
        let change = Change { writes, ..Change::default() };
        self.processes[number % self.processes.len()].commit_create("shop", kind, &change).await
    }

    async fn delete(&self, project: &str, number: usize) {
        let writes = vec![Write::Delete { key: keys::bucket(&number.to_string()) }];
        let change = Change { writes, ..Change::default() };
        self.processes[0].commit_delete(project, Kind::Bucket, &change).await.unwrap();
    }

    async fn buckets(&self) -> usize {
        self.store.scan(keys::BUCKETS, 0, None).await.unwrap().records.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creates_reach_limit_exactly() {
    let cloud = &Cloud::new(3).await;
    cloud.processes[0].set_limits("shop", Some(20), None).await.unwrap();
    let outcomes = join_all((0..60).map(|number| cloud.create("shop", number))).await;
    let (successes, failures): (Vec<_>, Vec<_>) =
        (0..).zip(outcomes).partition(|(_, outcome)| outcome.is_ok());
    assert_eq!((successes.len(), cloud.buckets().await), (20, 20));
    let expected = QuotaError::TooMany { kind: Kind::Bucket, limit: 20, count: 20 };
    for (number, outcome) in failures {
        assert!(
            matches!(&outcome, Err(CommitError::ProjectLimit(error)) if *error == expected),
            "{number}: {outcome:?}"
        );
    }
    cloud.delete("shop", successes[0].0).await;
    assert!(cloud.create("shop", 60).await.is_ok() && cloud.create("shop", 61).await.is_err());
    assert!(cloud.create("lab", 61).await.is_ok(), "another project has a limit of its own");
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_are_limited_to_their_share_of_keys() {
    let cloud = &Cloud::new(3).await;
    // The project's record predates the count of viewer keys.
    let legacy_record = r#"{"buckets":{"count":0},"access_keys":{"count":1,"limit":30}}"#;
    let project_key = keys::project("shop");
    let legacy_record = format!(r#"{{"kind":"Project","schema":1,"record":{legacy_record}}}"#);
    cloud.store.create(&project_key, legacy_record.into()).await.unwrap();
    cloud.store.create(&keys::access_key("PK"), key(true)).await.unwrap();
    let outcomes = join_all((0..20).map(|number| cloud.create_key(Kind::ViewersKey, number))).await;
    let failures: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
    let expected = QuotaError::TooManyForViewers { limit: 3, count: 3 };
    assert_eq!(failures.len(), 18);
    for failure in failures {
        assert!(matches!(&failure, CommitError::ProjectLimit(error) if *error == expected), "{failure:?}");
    }
    let outcomes = join_all((20..50).map(|number| cloud.create_key(Kind::AccessKey, number))).await;
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 27, "editors have the rest");
}

#[tokio::test(flavor = "multi_thread")]
async fn close_and_create_are_mutually_exclusive() {
    let cloud = &Cloud::new(3).await;
    for project in (0..20).map(|round| format!("project-{round}")) {
        let create = join_all((0..2).map(|number| cloud.create(&project, number)));
        let (close_result, create_results) = join(cloud.processes[2].close(&project), create).await;
        let successes: Vec<_> = (0..2).filter(|number| create_results[*number].is_ok()).collect();
        assert_eq!(
            (close_result.is_ok(), cloud.buckets().await),
            (successes.is_empty(), successes.len()),
            "{close_result:?}"
        );
        for number in successes {
            cloud.delete(&project, number).await;
        }
        cloud.processes[0].close(&project).await.unwrap();
        let late_create = cloud.create(&project, 0).await;
        assert!(matches!(late_create, Err(CommitError::ProjectLimit(QuotaError::Closed))), "{late_create:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_older_than_project_record_are_counted() {
    let cloud = Cloud::new(1).await;
    for (key, value) in [
        (keys::bucket("0"), bucket("shop")),
        (keys::bucket("1"), bucket("shop")),
        (keys::bucket("2"), bucket("lab")),
        (keys::access_key("PK1"), key(false)),
    ] {
        cloud.store.create(&key, value).await.unwrap();
    }
    let message = cloud.processes[0].close("shop").await.unwrap_err().to_string();
    assert!(message.starts_with("2 buckets and 1 access key must be deleted first"), "{message}");
    cloud.delete("shop", 0).await;
    cloud.create("shop", 3).await.unwrap();
    cloud.create("shop", 4).await.unwrap();
    let usage = cloud.processes[0].project_usage("shop").await.unwrap();
    assert_eq!((usage.buckets.count, usage.access_keys.count, usage.is_closed), (3, 1, false));
}

#[test]
fn record_omits_default_fields() {
    let mut usage = ProjectUsage::default();
    usage.increment(Kind::Bucket).unwrap();
    let expected =
        r#"{"kind":"Project","schema":1,"record":{"buckets":{"count":1},"access_keys":{"count":0}}}"#;
    assert_eq!(metadata_store::encode(&usage).unwrap(), expected);
    assert_eq!(metadata_store::decode::<ProjectUsage>("", expected.as_bytes()).unwrap(), usage);
}
