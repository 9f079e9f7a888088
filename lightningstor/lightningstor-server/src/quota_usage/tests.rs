//! What projects have, while many processes change it at once, over a store in a folder.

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
    _running: JoinSet<()>,
    _folder: TempDir,
}

/// An access key of the shop's.
fn key(is_viewers: bool) -> Bytes {
    let key = AccessKeyRecord {
        project: "shop".to_owned(),
        account: Account::default(),
        sealed_secret: String::new(),
        comment: String::new(),
        created_unix_ms: 0,
        reader: is_viewers.then(|| "vic".to_owned()),
        scope: None,
        is_viewers,
    };
    metadata_store::encode(&key).unwrap()
}

fn bucket(project: &str) -> Bytes {
    metadata_store::encode(&BucketRecord { project: project.to_owned(), ..BucketRecord::default() }).unwrap()
}

impl Cloud {
    async fn new(processes: usize) -> Self {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let (mut all, mut running) = (Vec::new(), JoinSet::new());
        for number in 0..processes {
            let (commits, committer) = Commits::new(store.clone(), &format!("process-{number}"));
            running.spawn(committer.run(CancellationToken::new()));
            all.push(QuotaUsage::new(store.clone(), commits));
        }
        Self { store, processes: all, _running: running, _folder: folder }
    }

    /// Has one of the processes make a bucket, whose name is a number.
    async fn create(&self, project: &str, number: usize) -> Result<Version, Refused> {
        let key = keys::bucket(&number.to_string());
        let change = Change {
            compares: vec![Compare { key: key.clone(), version: Version::ABSENT }],
            writes: vec![Write::Put { key, value: bucket(project) }],
            ..Change::default()
        };
        self.processes[number % self.processes.len()].gain(project, Kind::Bucket, &change).await
    }

    /// Has one of the processes make an access key for the shop.
    async fn create_key(&self, kind: Kind, number: usize) -> Result<Version, Refused> {
        let value = key(kind == Kind::ViewersKey);
        let writes = vec![Write::Put { key: keys::access_key(&format!("PK{number}")), value }];
        let change = Change { writes, ..Change::default() };
        self.processes[number % self.processes.len()].gain("shop", kind, &change).await
    }

    async fn delete(&self, project: &str, number: usize) {
        let writes = vec![Write::Delete { key: keys::bucket(&number.to_string()) }];
        let change = Change { writes, ..Change::default() };
        self.processes[0].lose(project, Kind::Bucket, &change).await.unwrap();
    }

    async fn buckets(&self) -> usize {
        self.store.scan(keys::BUCKETS, 0, None).await.unwrap().records.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_is_reached_and_not_exceeded_by_many_at_once() {
    let cloud = &Cloud::new(3).await;
    cloud.processes[0].limit("shop", Some(20), None).await.unwrap();
    let outcomes = join_all((0..60).map(|number| cloud.create("shop", number))).await;
    let (made, refused): (Vec<_>, Vec<_>) = (0..).zip(outcomes).partition(|(_, outcome)| outcome.is_ok());
    assert_eq!((made.len(), cloud.buckets().await), (20, 20));
    let wanted = QuotaError::TooMany { kind: Kind::Bucket, limit: 20, count: 20 };
    for (number, outcome) in refused {
        assert!(matches!(&outcome, Err(Refused::Withheld(why)) if *why == wanted), "{number}: {outcome:?}");
    }
    cloud.delete("shop", made[0].0).await;
    assert!(cloud.create("shop", 60).await.is_ok() && cloud.create("shop", 61).await.is_err());
    assert!(cloud.create("lab", 61).await.is_ok(), "another project has a limit of its own");
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_use_up_a_part_of_the_keys_and_leave_the_rest() {
    let cloud = &Cloud::new(3).await;
    // The record of the project is from before such keys were counted.
    let (older, limited) =
        (r#"{"buckets":{"count":0},"access_keys":{"count":1,"limit":30}}"#, keys::project("shop"));
    let older = format!(r#"{{"kind":"Project","schema":1,"record":{older}}}"#);
    cloud.store.create(&limited, older.into()).await.unwrap();
    cloud.store.create(&keys::access_key("PK"), key(true)).await.unwrap();
    let outcomes = join_all((0..20).map(|number| cloud.create_key(Kind::ViewersKey, number))).await;
    let refused: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
    let wanted = QuotaError::TooManyForViewers { limit: 3, count: 3 };
    assert_eq!(refused.len(), 18);
    for refused in refused {
        assert!(matches!(&refused, Refused::Withheld(why) if *why == wanted), "{refused:?}");
    }
    let outcomes = join_all((20..50).map(|number| cloud.create_key(Kind::AccessKey, number))).await;
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 27, "editors have the rest");
}

#[tokio::test(flavor = "multi_thread")]
async fn project_is_closed_or_gets_a_bucket_but_never_both() {
    let cloud = &Cloud::new(3).await;
    for project in (0..20).map(|round| format!("project-{round}")) {
        let create = join_all((0..2).map(|number| cloud.create(&project, number)));
        let (closed, made) = join(cloud.processes[2].close(&project), create).await;
        let made: Vec<_> = (0..2).filter(|number| made[*number].is_ok()).collect();
        assert_eq!((closed.is_ok(), cloud.buckets().await), (made.is_empty(), made.len()), "{closed:?}");
        for number in made {
            cloud.delete(&project, number).await;
        }
        cloud.processes[0].close(&project).await.unwrap();
        let late = cloud.create(&project, 0).await;
        assert!(matches!(late, Err(Refused::Withheld(QuotaError::Closed))), "{late:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_older_than_the_record_of_its_project_counts() {
    let cloud = Cloud::new(1).await;
    for (key, value) in [
        (keys::bucket("0"), bucket("shop")),
        (keys::bucket("1"), bucket("shop")),
        (keys::bucket("2"), bucket("lab")),
        (keys::access_key("PK1"), key(false)),
    ] {
        cloud.store.create(&key, value).await.unwrap();
    }
    let refused = cloud.processes[0].close("shop").await.unwrap_err().to_string();
    assert!(refused.starts_with("2 buckets and 1 access key must be deleted first"), "{refused}");
    cloud.delete("shop", 0).await;
    cloud.create("shop", 3).await.unwrap();
    cloud.create("shop", 4).await.unwrap();
    let held = cloud.processes[0].of("shop").await.unwrap();
    assert_eq!((held.buckets.count, held.access_keys.count, held.is_closed), (3, 1, false));
}

#[test]
fn record_says_only_what_is_unusual() {
    let mut held = ProjectUsage::default();
    held.gain(Kind::Bucket).unwrap();
    let written =
        r#"{"kind":"Project","schema":1,"record":{"buckets":{"count":1},"access_keys":{"count":0}}}"#;
    assert_eq!(metadata_store::encode(&held).unwrap(), written);
    assert_eq!(metadata_store::decode::<ProjectUsage>("", written.as_bytes()).unwrap(), held);
}
