//! Commits of unknown outcome, between two clusters that answer what they are told to.

use super::*;
use crate::{Conflict, Write};

/// Answers commits with these, in their order, and nothing else.
struct Scripted(Mutex<VecDeque<Result<Version, StoreError>>>);

#[async_trait]
impl MetadataStore for Scripted {
    async fn get(&self, _key: &str, _at_least: Version) -> Result<Option<Record>, StoreError> {
        Err(StoreError::unavailable("commits alone"))
    }

    async fn page(&self, _scan: &Scan, _token: Option<&Token>) -> Result<Page, StoreError> {
        Err(StoreError::unavailable("commits alone"))
    }

    async fn commit(&self, _commit: Commit) -> Result<Version, StoreError> {
        lock(&self.0).pop_front().unwrap()
    }

    async fn watch(&self, _prefix: &str, _from: Version) -> Result<Watch, StoreError> {
        Err(StoreError::unavailable("commits alone"))
    }
}

fn home(backend: Backend, answers: impl IntoIterator<Item = Result<Version, StoreError>>) -> Arc<Home> {
    let answers = Mutex::new(answers.into_iter().collect());
    Arc::new(Home {
        place: Location { backend, endpoints: Vec::new() },
        store: Arc::new(Scripted(answers)),
        credentials: Credentials::default(),
    })
}

/// A store that begins at the first of two clusters.
async fn between(first: Arc<Home>, second: Arc<Home>) -> MovingStore {
    let (place, timeout) = (first.place.clone(), Duration::from_secs(5));
    let namespace = crate::SERVICES[0];
    let first = Home { place, store: Arc::clone(&first.store), credentials: Credentials::default() };
    let store = MovingStore::new(first, namespace, timeout, Credentials::default());
    store.0.known.lock().await.push(second);
    store
}

fn commit() -> Commit {
    let write = Write::Delete { key: "/fiberlb/a".to_owned() };
    Commit { writes: vec![write], idempotency_id: Some(IdempotencyId::random()), ..Commit::default() }
}

fn unknown() -> StoreError {
    StoreError::Indeterminate { id: None, source: "the answer was lost".into() }
}

fn moved(backend: Backend) -> StoreError {
    StoreError::Moved { service: "fiberlb".to_owned(), to: Location { backend, endpoints: Vec::new() } }
}

fn conflict() -> StoreError {
    StoreError::Conflict(Conflict { found: Vec::new() })
}

#[tokio::test]
async fn commit_of_unknown_outcome_is_asked_for_where_it_was_sent_until_that_answers() {
    let away = StoreError::unavailable("away for a moment");
    let chainfire = home(Backend::Chainfire, [Err(unknown()), Err(away), Ok(Version(7))]);
    let flaredb = home(Backend::Flaredb, [Err(conflict())]);
    let store = between(chainfire, Arc::clone(&flaredb)).await;
    let commit = commit();
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    // Another operation has followed the records.
    store.0.home.store(flaredb);
    assert!(store.commit(commit.clone()).await.unwrap_err().is_passing());
    assert_eq!(store.commit(commit).await.unwrap(), Version(7));
    assert!(lock(&store.0.doubts).is_empty());
}

#[tokio::test]
async fn commit_that_was_sent_to_both_is_asked_for_in_both() {
    let chainfire = home(Backend::Chainfire, [Err(unknown()), Err(moved(Backend::Flaredb)), Err(conflict())]);
    let flaredb = home(Backend::Flaredb, [Err(unknown()), Ok(Version(9))]);
    let store = between(chainfire, Arc::clone(&flaredb)).await;
    let commit = commit();
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    store.0.home.store(flaredb);
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    assert_eq!(store.commit(commit).await.unwrap(), Version(9));
}

#[tokio::test]
async fn commit_that_arrived_late_and_came_back_with_the_records_is_no_conflict() {
    let to_chainfire = moved(Backend::Chainfire);
    let flaredb = home(Backend::Flaredb, [Err(unknown()), Err(to_chainfire), Ok(Version(9))]);
    let chainfire = home(Backend::Chainfire, [Err(conflict())]);
    let store = between(flaredb, Arc::clone(&chainfire)).await;
    let commit = commit();
    assert!(store.commit(commit.clone()).await.unwrap_err().may_have_happened());
    store.0.home.store(chainfire);
    assert_eq!(store.commit(commit).await.unwrap(), Version(9));
}
