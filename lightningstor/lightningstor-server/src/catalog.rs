//! Buckets and access keys, as every request needs them: from a local copy that follows the store.
//!
//! The copy may be behind for a moment. So what it does not have is asked of the store, and whoever changes something in a
//! bucket compares the version of the bucket that they know. Where there is more than the copy takes, it is behind for good, and the
//! store is asked for everything: a key that was deleted would open its buckets for ever.
//!
//! What a record says is read once, and again when its version is another one.

mod access_key;
mod decode_cache;
mod session;

use std::{sync::Arc, time::Duration};

use lightningstor_policy::Policy;
use metadata_store::{Cache, CacheLimits, MetadataStore, Record, StoreError, Version};
use photon_runtime::{SealingError, SealingKeys};
use ring::digest::{SHA256, digest};

use self::decode_cache::DecodeCache;
pub(crate) use self::{access_key::AccessKey, session::SessionClaims};
use crate::{
    commits::Change,
    metadata::{
        ServiceStore, keys,
        records::{AccessKeyRecord, BucketRecord, Owner},
    },
};

/// Changes come within milliseconds, or the store is away.
const CAUGHT_UP_AT_MOST: Duration = Duration::from_secs(1);

/// What is known of buckets and access keys. Clones share the copy.
#[derive(Debug, Clone)]
pub(crate) struct Catalog(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    store: ServiceStore,
    buckets: Cache,
    access_keys: Cache,
    sealing: SealingKeys,
    /// What the records of both say.
    known_buckets: DecodeCache<Bucket>,
    known_keys: DecodeCache<Arc<AccessKey>>,
}

/// A bucket as it is known.
#[derive(Debug, Clone)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    pub(crate) record: Arc<BucketRecord>,
    pub(crate) version: Version,
    /// The one that the record has, as it was read.
    pub(crate) policy: Option<Arc<Policy>>,
}

/// Why an access key identifies nobody.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("could not decrypt the secret of access key {id}")]
    Sealed {
        id: String,
        #[source]
        source: SealingError,
    },
}

impl Catalog {
    pub(crate) fn new(store: ServiceStore, sealing: SealingKeys) -> Self {
        Self::limited(store, sealing, CacheLimits::default())
    }

    fn limited(store: ServiceStore, sealing: SealingKeys, limits: CacheLimits) -> Self {
        let follow = |prefix| {
            let store: Arc<dyn MetadataStore> = Arc::new(store.clone());
            Cache::start(store, prefix, limits)
        };
        let (buckets, access_keys) = (follow(keys::BUCKETS), follow(keys::ACCESS_KEYS));
        let (known_buckets, known_keys) = (DecodeCache::default(), DecodeCache::default());
        Self(Arc::new(Inner { store, buckets, access_keys, sealing, known_buckets, known_keys }))
    }

    /// The bucket of a name, if there is one.
    pub(crate) async fn bucket(&self, name: &str) -> Result<Option<Bucket>, StoreError> {
        let key = keys::bucket(name);
        match self.0.buckets.snapshot().get(&key) {
            Some(known) if self.knows_buckets() => self.read_bucket(name, known).map(Some),
            _ => self.bucket_now(name).await,
        }
    }

    /// Whether the copy has the buckets as they are.
    pub(crate) fn knows_buckets(&self) -> bool {
        !self.0.buckets.is_full()
    }

    /// The bucket of a name, if the copy has it. The store is not asked, because the caller is unknown.
    pub(crate) fn known_bucket(&self, name: &str) -> Option<Bucket> {
        self.0
            .buckets
            .snapshot()
            .get(&keys::bucket(name))
            .and_then(|known| self.read_bucket(name, known).ok())
    }

    /// The bucket of a name as the store has it.
    pub(crate) async fn bucket_now(&self, name: &str) -> Result<Option<Bucket>, StoreError> {
        let found = self.0.store.get(&keys::bucket(name), Version::ABSENT).await?;
        found.map(|found| self.read_bucket(name, &found)).transpose()
    }

    /// The bucket of a record.
    pub(crate) fn read_bucket(&self, name: &str, found: &Record) -> Result<Bucket, StoreError> {
        self.0.known_buckets.of(found, || {
            let record: BucketRecord = found.decode()?;
            let policy = record.policy.as_deref().map(|text| Policy::parse(text, name)).transpose();
            let policy = policy.map_err(|error| StoreError::corrupt(&found.key, error))?;
            let (record, policy) = (Arc::new(record), policy.map(Arc::new));
            Ok(Bucket { name: name.to_owned(), record, version: found.version, policy })
        })
    }

    /// Waits a moment until the copy has a change, so that a client that made it through this process finds it here.
    pub(crate) async fn caught_up(&self, version: Version) {
        self.0.buckets.wait_for(version, CAUGHT_UP_AT_MOST).await;
    }

    /// Like [`Self::caught_up`], for a change of buckets, access keys or both.
    pub(crate) async fn wait_for_change(&self, change: &Change, version: Version) {
        for (prefix, cache) in [(keys::BUCKETS, &self.0.buckets), (keys::ACCESS_KEYS, &self.0.access_keys)] {
            if change.writes.iter().any(|write| write.key().starts_with(prefix)) {
                cache.wait_for(version, CAUGHT_UP_AT_MOST).await;
            }
        }
    }

    /// Whether a key has this secret. Comparing digests leaks nothing through timing.
    pub(crate) fn has_secret(
        &self,
        id: &str,
        record: &AccessKeyRecord,
        secret: &str,
    ) -> Result<bool, SealingError> {
        let stored =
            self.0.sealing.open(&sealing_purpose(id, record.scope.is_some()), &record.sealed_secret)?;
        let hash = |text: &str| digest(&SHA256, text.as_bytes());
        Ok(hash(stored.expose()).as_ref() == hash(secret).as_ref())
    }

    /// The access key of an id, if there is one.
    pub(crate) async fn access_key(&self, id: &str) -> Result<Option<Arc<AccessKey>>, KeyError> {
        let key = keys::access_key(id);
        let copy = &self.0.access_keys;
        if let Some(known) = copy.snapshot().get(&key).filter(|_| !copy.is_full()) {
            return self.read_access_key(id, known).map(Some);
        }
        let found = self.0.store.get(&key, Version::ABSENT).await?;
        if found.is_none() {
            self.0.known_keys.forget(&key);
        }
        found.map(|found| self.read_access_key(id, &found)).transpose()
    }

    fn read_access_key(&self, id: &str, found: &Record) -> Result<Arc<AccessKey>, KeyError> {
        self.0.known_keys.of(found, || {
            let record: AccessKeyRecord = found.decode()?;
            let secret =
                self.0.sealing.open(&sealing_purpose(id, record.scope.is_some()), &record.sealed_secret);
            let secret = secret.map_err(|source| KeyError::Sealed { id: id.to_owned(), source })?;
            let owner = Owner { project: record.project, account: record.account };
            Ok(Arc::new(AccessKey::new(owner, record.reader.is_some(), record.scope, secret)))
        })
    }

    /// What secrets are sealed under.
    pub(crate) fn sealing(&self) -> &SealingKeys {
        &self.0.sealing
    }

    /// Seals the secret of an access key.
    pub(crate) fn seal(&self, id: &str, is_scoped: bool, secret: &str) -> Result<String, SealingError> {
        self.0.sealing.seal(&sealing_purpose(id, is_scoped), secret)
    }
}

/// Releases without scoped keys ignore the scope in a record. They cannot decrypt a secret that is sealed for another purpose, and so
/// reject the key instead of giving it full access.
fn sealing_purpose(id: &str, is_scoped: bool) -> String {
    keys::access_key(id) + if is_scoped { " (scoped)" } else { "" }
}

#[cfg(test)]
mod tests {
    use lightningstor_sigv4::{Caller, Endpoint, Request, Signer, authenticate};
    use metadata_store::EmbeddedStore;
    use photon_runtime::add_sealing_key;
    use tempfile::TempDir;
    use time::OffsetDateTime;

    use super::*;
    use crate::{
        metadata::{NAMESPACE, records::Account},
        test_cluster::wait_for,
    };

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn open(folder: &TempDir, limits: CacheLimits) -> Catalog {
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let sealing = add_sealing_key("", "tests").unwrap().parse().unwrap();
        Catalog::limited(ServiceStore::over(Arc::new(store)), sealing, limits)
    }

    /// Writes an access key whose record has this version.
    async fn write(catalog: &Catalog, id: &str, secret: &str, before: Version) -> Version {
        let record = AccessKeyRecord {
            project: photon_projects::DEFAULT_PROJECT.to_owned(),
            account: Account::default(),
            sealed_secret: catalog.seal(id, false, secret).unwrap(),
            comment: String::new(),
            created_unix_ms: 0,
            reader: None,
            is_viewers: false,
            scope: None,
        };
        let value = metadata_store::encode(&record).unwrap();
        catalog.0.store.compare_and_set(&keys::access_key(id), before, value).await.unwrap()
    }

    /// Whether a request that is signed with this secret is taken for one of PK1.
    async fn is_taken(catalog: &Catalog, secret_key: &str) -> bool {
        let (endpoint, now) = (Endpoint::s3("us-east-1"), OffsetDateTime::now_utc());
        let signer = Signer { access_key: "PK1", secret_key, session_token: None, endpoint: &endpoint, now };
        let request = Request { method: "GET", path: "/", query: "", headers: &[("host", b"s3.example")] };
        let query = signer.sign_query(&request, 60).unwrap();
        let arrived = Request { query: &query, ..request };
        let Caller::Signed(claim) = authenticate(&arrived, &endpoint, now).unwrap() else { return false };
        let known = catalog.access_key(claim.access_key()).await.unwrap();
        known.is_some_and(|key| claim.verify(&key.signing_key(claim.scope())).is_ok())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn access_key_signs_with_the_secret_that_it_has_now() {
        let folder = TempDir::new().unwrap();
        let catalog = open(&folder, CacheLimits::default()).await;
        let mut version = Version::ABSENT;
        for secret in ["first", "second"] {
            version = write(&catalog, "PK1", secret, version).await;
            assert!(catalog.0.access_keys.wait_for(version, TIMEOUT).await);
            for signed in ["first", "second", "first", "second"] {
                assert_eq!(is_taken(&catalog, signed).await, signed == secret, "{signed}, {secret}");
            }
        }
        let deleted = catalog.0.store.compare_and_delete(&keys::access_key("PK1"), version).await.unwrap();
        assert!(catalog.0.access_keys.wait_for(deleted, TIMEOUT).await);
        assert!(!is_taken(&catalog, "second").await);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_without_scopes_cannot_decrypt_the_secret_of_a_scoped_key() {
        let folder = TempDir::new().unwrap();
        let catalog = open(&folder, CacheLimits::default()).await;
        for is_scoped in [false, true] {
            let sealed = catalog.seal("PK1", is_scoped, "secret").unwrap();
            assert_eq!(catalog.sealing().open("/lightningstor/access-keys/PK1", &sealed).is_err(), is_scoped);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deleted_access_key_is_refused_although_there_are_more_than_the_copy_takes() {
        let folder = TempDir::new().unwrap();
        let catalog = open(&folder, CacheLimits { records_max: 2, ..CacheLimits::default() }).await;
        let first = write(&catalog, "PK1", "secret", Version::ABSENT).await;
        assert!(catalog.0.access_keys.wait_for(first, TIMEOUT).await);
        assert!(is_taken(&catalog, "secret").await);
        for id in ["PK2", "PK3", "PK4"] {
            write(&catalog, id, "secret", Version::ABSENT).await;
        }
        wait_for("a full copy", || catalog.0.access_keys.is_full()).await;
        catalog.0.store.compare_and_delete(&keys::access_key("PK1"), first).await.unwrap();
        assert!(!is_taken(&catalog, "secret").await);
        assert!(catalog.access_key("PK4").await.unwrap().is_some());
    }
}
