//! Tests of commits with an unknown outcome, against two scripted clusters.

use super::*;
use crate::{Conflict, Write};

/// Returns these results for successive commits, and rejects other operations.
struct ScriptedStore(Mutex<VecDeque<Result<Version, StoreError>>>);

#[async_trait]
impl MetadataStore for ScriptedStore {
    async fn get(&self, _key: &str, _at_least: Version) -> Result<Option<Record>, StoreError> {
        Err(StoreError::unavailable("only commits are scripted"))
    }

    async fn page(&self, _scan: &Scan, _token: Option<&Token>) -> Result<Page, StoreError> {
        Err(StoreError::unavailable("only commits are scripted"))
    }

    async fn commit(&self, _commit: Commit) -> Result<Version, StoreError> {
        self.0.lock().pop_front().unwrap()
    }

    async fn watch(&self, _prefix: &str, _from: Version) -> Result<Watch, StoreError> {
        Err(StoreError::unavailable("only commits are scripted"))
    }
}

fn scripted_cluster(
    backend: Backend,
    results: impl IntoIterator<Item = Result<Version, StoreError>>,
) -> Arc<ClusterStore> {
    let results = Mutex::new(results.into_iter().collect());
    Arc::new(ClusterStore {
        location: Location { backend, endpoints: Vec::new() },
        store: Arc::new(ScriptedStore(results)),
        credentials: Credentials::default(),
    })
}

/// Creates a store that knows both clusters and starts on `first`.
async fn redirecting_store(first: Arc<ClusterStore>, second: Arc<ClusterStore>) -> RedirectingStore {
    let location = first.location.clone();
    let timeout = Duration::from_secs(5);
    let namespace = crate::SERVICES[0];
    let first =
        ClusterStore { location, store: Arc::clone(&first.store), credentials: Credentials::default() };
    let store = RedirectingStore::new(first, namespace, timeout, Credentials::default());
    store.0.clusters.lock().await.push(second);
    store
}

fn commit() -> Commit {
    let write = Write::Delete { key: "/fiberlb/a".to_owned() };
    Commit { writes: vec![write], idempotency_id: Some(IdempotencyId::random()), ..Commit::default() }
}

fn indeterminate() -> StoreError {
    StoreError::Indeterminate { id: None, source: "the response was lost".into() }
}

fn moved(backend: Backend) -> StoreError {
    StoreError::Moved { service: "fiberlb".to_owned(), to: Location { backend, endpoints: Vec::new() } }
}

fn conflict() -> StoreError {
    StoreError::Conflict(Conflict { found: Vec::new() })
}

#[tokio::test]
async fn in_doubt_commit_is_retried_on_original_cluster() {
    let unavailable = StoreError::unavailable("temporary outage");
    let chainfire =
        scripted_cluster(Backend::Chainfire, [Err(indeterminate()), Err(unavailable), Ok(Version(7))]);
    let flaredb = scripted_cluster(Backend::Flaredb, [Err(conflict())]);
    let store = redirecting_store(chainfire, Arc::clone(&flaredb)).await;
    let commit = commit();
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    // Simulate another operation that followed the redirect.
    store.0.current.store(flaredb);
    assert!(store.commit(commit.clone()).await.unwrap_err().is_transient());
    assert_eq!(store.commit(commit).await.unwrap(), Version(7));
    assert!(store.0.in_doubt.lock().is_empty());
}

#[tokio::test]
async fn commit_in_doubt_on_both_clusters_is_retried_on_both() {
    let chainfire = scripted_cluster(
        Backend::Chainfire,
        [Err(indeterminate()), Err(moved(Backend::Flaredb)), Err(conflict())],
    );
    let flaredb = scripted_cluster(Backend::Flaredb, [Err(indeterminate()), Ok(Version(9))]);
    let store = redirecting_store(chainfire, Arc::clone(&flaredb)).await;
    let commit = commit();
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    store.0.current.store(flaredb);
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    assert_eq!(store.commit(commit).await.unwrap(), Version(9));
}

#[tokio::test]
async fn delayed_commit_does_not_conflict_with_itself_after_rollback() {
    let to_chainfire = moved(Backend::Chainfire);
    let flaredb =
        scripted_cluster(Backend::Flaredb, [Err(indeterminate()), Err(to_chainfire), Ok(Version(9))]);
    let chainfire = scripted_cluster(Backend::Chainfire, [Err(conflict())]);
    let store = redirecting_store(flaredb, Arc::clone(&chainfire)).await;
    let commit = commit();
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    store.0.current.store(chainfire);
    assert_eq!(store.commit(commit).await.unwrap(), Version(9));
}
