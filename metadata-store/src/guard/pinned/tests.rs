//! Tests of a database that is replaced under a running process.

use arc_swap::ArcSwap;
use tempfile::TempDir;

use super::*;
use crate::{EmbeddedStore, SERVICES, identity_key, mark_restored};

const NAMESPACE: Namespace = SERVICES[0];
const KEY: &str = "/fiberlb/pools/a";

/// An address behind which the database can be exchanged.
struct Endpoint(ArcSwap<EmbeddedStore>);

#[async_trait]
impl MetadataStore for Endpoint {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        self.0.load_full().get(key, at_least).await
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        self.0.load_full().page(scan, token).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        self.0.load_full().commit(commit).await
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        self.0.load_full().watch(prefix, from).await
    }
}

struct Fixture {
    store: PinnedStore,
    endpoint: Arc<Endpoint>,
    original: Arc<EmbeddedStore>,
    other: Arc<EmbeddedStore>,
    _dir: TempDir,
}

impl Fixture {
    /// A process that has written [`KEY`] to the original database.
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let open = async |name| {
            let store = EmbeddedStore::open(&dir.path().join(name), NAMESPACE, Duration::from_secs(60)).await;
            Arc::new(store.unwrap())
        };
        let original = open("original").await;
        let other = open("other").await;
        let identity = Identity::random().assign(original.as_ref(), NAMESPACE).await.unwrap();
        let endpoint = Arc::new(Endpoint(ArcSwap::new(Arc::clone(&original))));
        let pin = Pin {
            namespace: NAMESPACE,
            backend: Backend::Chainfire,
            subject: Subject { service: NAMESPACE.name, store: "the store".to_owned(), accept_file: None },
            identity: watch::Sender::new(identity),
            refusal: watch::Sender::default(),
            is_owner: true,
        };
        let store = PinnedStore::new(Arc::clone(&endpoint) as Arc<dyn MetadataStore>, pin);
        store.create(KEY, "{}".into()).await.unwrap();
        Self { store, endpoint, original, other, _dir: dir }
    }

    fn replace_database(&self) {
        self.endpoint.0.store(Arc::clone(&self.other));
    }

    /// Lets the other database overtake the original's revision.
    async fn fill_other(&self) {
        for node in 0..5 {
            self.other.create(&format!("/fiberlb/machines/{node}"), "{}".into()).await.unwrap();
        }
    }

    fn expire_confirmation(&self) {
        self.store.shared.trust.lock().confirmed_at = Instant::now().checked_sub(CONFIRMATION_LIFETIME);
    }

    #[track_caller]
    fn assert_refused<T: std::fmt::Debug>(&self, result: Result<T, StoreError>, cause: &str) {
        assert!(matches!(result, Err(StoreError::Unavailable { .. })), "{result:?}");
        let refusal = self.store.shared.pin.refusal.borrow().clone().unwrap();
        assert!(refusal.problem.contains(cause), "{refusal}");
    }
}

#[tokio::test]
async fn lower_revision_reveals_an_empty_database_at_once() {
    let fixture = Fixture::new().await;
    fixture.replace_database();
    fixture.assert_refused(fixture.store.get(KEY, Version::ABSENT).await, "empty database");

    let fixture = Fixture::new().await;
    fixture.replace_database();
    fixture.assert_refused(fixture.store.scan(NAMESPACE.prefix, 0, None).await, "empty database");
}

#[tokio::test]
async fn write_to_a_replacement_is_never_acknowledged() {
    let fixture = Fixture::new().await;
    fixture.replace_database();

    let in_flight = fixture.store.create("/fiberlb/machines/a", "{}".into()).await;
    let later = fixture.store.create(KEY, "{}".into()).await;

    assert!(in_flight.is_err());
    fixture.assert_refused(later, "empty database");
    assert_eq!(fixture.other.get(KEY, Version::ABSENT).await.unwrap(), None);
}

#[tokio::test]
async fn watch_delivers_nothing_from_another_database() {
    let fixture = Fixture::new().await;
    fixture.fill_other().await;
    Identity::random().assign(fixture.other.as_ref(), NAMESPACE).await.unwrap();
    fixture.replace_database();
    fixture.expire_confirmation();

    let mut watch = fixture.store.watch(NAMESPACE.prefix, Version(3)).await.unwrap();

    fixture.assert_refused(watch.next().await.unwrap(), "another database");
    assert!(watch.next().await.is_none());
}

#[tokio::test]
async fn refusal_ends_without_requests_when_the_database_returns() {
    let fixture = Fixture::new().await;
    fixture.replace_database();
    fixture.store.fetch(KEY).await.unwrap_err();

    fixture.endpoint.0.store(Arc::clone(&fixture.original));

    fixture.store.shared.pin.refusal.subscribe().wait_for(Option::is_none).await.unwrap();
    fixture.store.fetch(KEY).await.unwrap();
}

#[tokio::test]
async fn snapshot_without_identity_gets_the_remembered_one() {
    let fixture = Fixture::new().await;
    fixture.other.create(KEY, "1".into()).await.unwrap();
    fixture.replace_database();

    assert_eq!(fixture.store.fetch(KEY).await.unwrap().value, "1");

    let key = identity_key(NAMESPACE);
    let expected = fixture.original.fetch(&key).await.unwrap().value;
    assert_eq!(fixture.other.fetch(&key).await.unwrap().value, expected);
}

#[tokio::test]
async fn restore_replaces_the_remembered_identity() {
    let fixture = Fixture::new().await;
    // The restore must be later than the creation of the identity, which has a resolution of 1 ms.
    sleep(Duration::from_millis(2)).await;
    mark_restored(fixture.other.as_ref(), NAMESPACE).await.unwrap();
    fixture.replace_database();

    assert_eq!(fixture.store.get(KEY, Version::ABSENT).await.unwrap(), None);

    let restored = Identity::read(fixture.other.as_ref(), NAMESPACE).await.unwrap();
    assert_eq!(*fixture.store.shared.pin.identity.borrow(), restored);
}
