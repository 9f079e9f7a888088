//! Looks up buckets and access keys in a watched local cache.
//!
//! The cache may lag briefly, so misses go to the store, and writers compare the bucket version that they
//! read. A full cache stops updating and is bypassed; otherwise a deleted key would keep its access
//! indefinitely.
//!
//! Each version of a record is decoded only once.

mod access_key;
mod decode_cache;
mod session;

use std::{sync::Arc, time::Duration};

use lightningstor_policy::Policy;
use metadata_store::{Cache, CacheLimits, MetadataStore, Record, StoreError, Version};
use photon_records::declarations::dry_run;
use photon_runtime::{SealingError, SealingKeys};
use ring::digest::{SHA256, digest};

use self::decode_cache::DecodeCache;
pub(crate) use self::{access_key::AccessKey, session::SessionClaims};
use crate::{
    commits::Change,
    metadata::{
        ServiceStore, keys,
        records::{AccessKeyRecord, BucketRecord, KeyScope, Owner},
    },
    objects::Actor,
};

/// Changes arrive within milliseconds unless the store is unavailable.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The catalog of buckets and access keys. Clones share the cache.
#[derive(Debug, Clone)]
pub(crate) struct Catalog(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    store: ServiceStore,
    buckets: Cache,
    access_keys: Cache,
    sealing: SealingKeys,
    decoded_buckets: DecodeCache<Bucket>,
    decoded_keys: DecodeCache<Arc<AccessKey>>,
}

/// A decoded bucket record and its version.
#[derive(Debug, Clone)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    pub(crate) record: Arc<BucketRecord>,
    pub(crate) version: Version,
    /// The record's policy, parsed.
    pub(crate) policy: Option<Arc<Policy>>,
    /// The caller that was authorized to use the bucket through this handle.
    pub(crate) actor: Actor,
}

/// An error while looking up an access key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("could not decrypt the secret of access key {id}")]
    Decryption {
        id: String,
        #[source]
        source: SealingError,
    },
}

impl Catalog {
    pub(crate) fn new(store: ServiceStore, sealing: SealingKeys) -> Self {
        Self::with_limits(store, sealing, CacheLimits::default())
    }

    fn with_limits(store: ServiceStore, sealing: SealingKeys, limits: CacheLimits) -> Self {
        let start_cache = |prefix| {
            let store: Arc<dyn MetadataStore> = Arc::new(store.clone());
            Cache::start(store, prefix, limits)
        };
        let buckets = start_cache(keys::BUCKETS);
        let access_keys = start_cache(keys::ACCESS_KEYS);
        let decoded_buckets = DecodeCache::default();
        let decoded_keys = DecodeCache::default();
        Self(Arc::new(Inner { store, buckets, access_keys, sealing, decoded_buckets, decoded_keys }))
    }

    /// Looks up a bucket in the cache, falling back to the store.
    pub(crate) async fn bucket(&self, name: &str) -> Result<Option<Bucket>, StoreError> {
        let key = keys::bucket(name);
        match self.0.buckets.snapshot().get(&key) {
            Some(entry) if self.is_bucket_cache_current() && !self.0.store.is_intercepted() => {
                self.decode_bucket(name, entry).map(Some)
            }
            _ => self.fetch_bucket(name).await,
        }
    }

    /// Whether the bucket cache is still being updated.
    pub(crate) fn is_bucket_cache_current(&self) -> bool {
        !self.0.buckets.is_full()
    }

    /// Looks up a bucket in the cache only, so that unauthenticated callers cause no store reads.
    pub(crate) fn cached_bucket(&self, name: &str) -> Option<Bucket> {
        self.0
            .buckets
            .snapshot()
            .get(&keys::bucket(name))
            .and_then(|entry| self.decode_bucket(name, entry).ok())
    }

    /// Reads a bucket from the store, bypassing the cache.
    pub(crate) async fn fetch_bucket(&self, name: &str) -> Result<Option<Bucket>, StoreError> {
        let entry = self.0.store.get(&keys::bucket(name), Version::ABSENT).await?;
        entry.map(|entry| self.decode_bucket(name, &entry)).transpose()
    }

    pub(crate) fn decode_bucket(&self, name: &str, entry: &Record) -> Result<Bucket, StoreError> {
        self.0.decoded_buckets.get_or_decode(entry, || {
            let record: BucketRecord = entry.decode()?;
            let policy = record.policy.as_deref().map(|text| Policy::parse(text, name)).transpose();
            let policy = policy.map_err(|error| StoreError::corrupt(&entry.key, error))?;
            let record = Arc::new(record);
            let policy = policy.map(Arc::new);
            Ok(Bucket {
                name: name.to_owned(),
                record,
                version: entry.version,
                policy,
                actor: Actor::default(),
            })
        })
    }

    /// Waits briefly for the bucket cache to reach `version`, so that clients of this process read their own
    /// writes.
    pub(crate) async fn wait_for_bucket_version(&self, version: Version) {
        if !dry_run::is_active() {
            self.0.buckets.wait_for(version, CATCH_UP_TIMEOUT).await;
        }
    }

    /// Like [`Self::wait_for_bucket_version`], for a change of buckets, access keys or both.
    pub(crate) async fn wait_for_change(&self, change: &Change, version: Version) {
        for (prefix, cache) in [(keys::BUCKETS, &self.0.buckets), (keys::ACCESS_KEYS, &self.0.access_keys)] {
            if change.writes.iter().any(|write| write.key().starts_with(prefix)) {
                cache.wait_for(version, CATCH_UP_TIMEOUT).await;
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
            self.0.sealing.open(&sealing_purpose(id, record.scope.as_ref()), &record.sealed_secret)?;
        let hash = |text: &str| digest(&SHA256, text.as_bytes());
        Ok(hash(stored.expose()).as_ref() == hash(secret).as_ref())
    }

    /// Looks up an access key in the cache, falling back to the store.
    pub(crate) async fn access_key(&self, id: &str) -> Result<Option<Arc<AccessKey>>, KeyError> {
        let key = keys::access_key(id);
        let cache = &self.0.access_keys;
        if let Some(entry) = cache.snapshot().get(&key).filter(|_| !cache.is_full()) {
            return self.decode_access_key(id, entry).map(Some);
        }
        let entry = self.0.store.get(&key, Version::ABSENT).await?;
        if entry.is_none() {
            self.0.decoded_keys.forget(&key);
        }
        entry.map(|entry| self.decode_access_key(id, &entry)).transpose()
    }

    fn decode_access_key(&self, id: &str, entry: &Record) -> Result<Arc<AccessKey>, KeyError> {
        self.0.decoded_keys.get_or_decode(entry, || {
            let record: AccessKeyRecord = entry.decode()?;
            let secret =
                self.0.sealing.open(&sealing_purpose(id, record.scope.as_ref()), &record.sealed_secret);
            let secret = secret.map_err(|source| KeyError::Decryption { id: id.to_owned(), source })?;
            let owner = Owner { project: record.project, account: record.account };
            let mut key = AccessKey::new(owner, record.reader.is_some(), record.scope, secret);
            key.ownership = record.ownership;
            Ok(Arc::new(key))
        })
    }

    /// The keys that encrypt stored secrets.
    pub(crate) fn sealing(&self) -> &SealingKeys {
        &self.0.sealing
    }

    /// Seals the secret of an access key.
    pub(crate) fn seal(
        &self,
        id: &str,
        scope: Option<&KeyScope>,
        secret: &str,
    ) -> Result<String, SealingError> {
        self.0.sealing.seal(&sealing_purpose(id, scope), secret)
    }
}

/// Earlier releases ignore the restrictions that they do not know. They cannot decrypt a secret that is sealed
/// for another purpose, and so reject the key instead of giving it more access.
fn sealing_purpose(id: &str, scope: Option<&KeyScope>) -> String {
    let suffix = match scope {
        None => "",
        Some(scope) if scope.has_bucket_list() => " (bucket list)",
        Some(scope) if scope.is_append_only => " (append-only)",
        Some(_) => " (scoped)",
    };
    keys::access_key(id) + suffix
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

    async fn open(dir: &TempDir, limits: CacheLimits) -> Catalog {
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let sealing = add_sealing_key("", "tests").unwrap().parse().unwrap();
        Catalog::with_limits(ServiceStore::over(Arc::new(store)), sealing, limits)
    }

    /// Writes an access key if its record is at `expected_version`.
    async fn write(catalog: &Catalog, id: &str, secret: &str, expected_version: Version) -> Version {
        let record = AccessKeyRecord {
            project: photon_projects::DEFAULT_PROJECT.to_owned(),
            account: Account::default(),
            sealed_secret: catalog.seal(id, None, secret).unwrap(),
            comment: String::new(),
            created_unix_ms: 0,
            reader: None,
            is_viewers: false,
            scope: None,
            ownership: None,
        };
        let value = metadata_store::encode(&record).unwrap();
        catalog.0.store.compare_and_set(&keys::access_key(id), expected_version, value).await.unwrap()
    }

    /// Whether a request that is signed with this secret authenticates as PK1.
    async fn authenticates(catalog: &Catalog, secret_key: &str) -> bool {
        let endpoint = Endpoint::s3("us-east-1");
        let now = OffsetDateTime::now_utc();
        let signer = Signer { access_key: "PK1", secret_key, session_token: None, endpoint: &endpoint, now };
        let request = Request { method: "GET", path: "/", query: "", headers: &[("host", b"s3.example")] };
        let query = signer.sign_query(&request, 60).unwrap();
        let signed_request = Request { query: &query, ..request };
        let Caller::Signed(claim) = authenticate(&signed_request, &endpoint, now).unwrap() else {
            return false;
        };
        let access_key = catalog.access_key(claim.access_key()).await.unwrap();
        access_key.is_some_and(|key| claim.verify(&key.signing_key(claim.scope())).is_ok())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_current_secret_authenticates() {
        let dir = TempDir::new().unwrap();
        let catalog = open(&dir, CacheLimits::default()).await;
        let mut version = Version::ABSENT;
        for secret in ["first", "second"] {
            version = write(&catalog, "PK1", secret, version).await;
            assert!(catalog.0.access_keys.wait_for(version, TIMEOUT).await);
            for candidate in ["first", "second", "first", "second"] {
                assert_eq!(
                    authenticates(&catalog, candidate).await,
                    candidate == secret,
                    "{candidate}, {secret}"
                );
            }
        }
        let deletion_version =
            catalog.0.store.compare_and_delete(&keys::access_key("PK1"), version).await.unwrap();
        assert!(catalog.0.access_keys.wait_for(deletion_version, TIMEOUT).await);
        assert!(!authenticates(&catalog, "second").await);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_without_scopes_cannot_decrypt_the_secret_of_a_scoped_key() {
        let dir = TempDir::new().unwrap();
        let catalog = open(&dir, CacheLimits::default()).await;
        for is_scoped in [false, true] {
            let sealed = catalog.seal("PK1", is_scoped.then(KeyScope::default).as_ref(), "secret").unwrap();
            assert_eq!(catalog.sealing().open("/lightningstor/access-keys/PK1", &sealed).is_err(), is_scoped);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_without_append_only_keys_cannot_decrypt_their_secrets() {
        let dir = TempDir::new().unwrap();
        let catalog = open(&dir, CacheLimits::default()).await;
        for is_append_only in [false, true] {
            let scope = KeyScope { is_append_only, ..KeyScope::default() };
            let sealed = catalog.seal("PK1", Some(&scope), "secret").unwrap();
            let result = catalog.sealing().open("/lightningstor/access-keys/PK1 (scoped)", &sealed);
            assert_eq!(result.is_err(), is_append_only);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_without_bucket_lists_cannot_decrypt_their_secrets() {
        let dir = TempDir::new().unwrap();
        let catalog = open(&dir, CacheLimits::default()).await;
        for (is_append_only, suffix) in [(false, "scoped"), (true, "append-only")] {
            for (bucket, is_refused) in [("photos", false), ("photos,logs", true), ("logs-*", true)] {
                let scope =
                    KeyScope { bucket: Some(bucket.to_owned()), is_append_only, ..KeyScope::default() };
                let sealed = catalog.seal("PK1", Some(&scope), "secret").unwrap();
                let result =
                    catalog.sealing().open(&format!("/lightningstor/access-keys/PK1 ({suffix})"), &sealed);
                assert_eq!(result.is_err(), is_refused, "{bucket}");
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deleted_key_is_rejected_when_cache_is_full() {
        let dir = TempDir::new().unwrap();
        let catalog = open(&dir, CacheLimits { records_max: 2, ..CacheLimits::default() }).await;
        let first = write(&catalog, "PK1", "secret", Version::ABSENT).await;
        assert!(catalog.0.access_keys.wait_for(first, TIMEOUT).await);
        assert!(authenticates(&catalog, "secret").await);
        for id in ["PK2", "PK3", "PK4"] {
            write(&catalog, id, "secret", Version::ABSENT).await;
        }
        wait_for("a full cache", || catalog.0.access_keys.is_full()).await;
        catalog.0.store.compare_and_delete(&keys::access_key("PK1"), first).await.unwrap();
        assert!(!authenticates(&catalog, "secret").await);
        assert!(catalog.access_key("PK4").await.unwrap().is_some());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn session_of_a_retired_sealing_key_is_refused() {
        let dir = TempDir::new().unwrap();
        let store = open(&dir, CacheLimits::default()).await.0.store.clone();
        let catalog = |keys: &str| Catalog::new(store.clone(), keys.parse().unwrap());
        let old = add_sealing_key("", "first").unwrap();
        let both = add_sealing_key(&old, "key-2").unwrap();
        let claims = SessionClaims {
            project: "shop".to_owned(),
            account: Default::default(),
            secret: "secret".to_owned(),
            is_read_only: false,
            is_operator: true,
            expires_unix_ms: u64::MAX,
            user_session: None,
        };

        let token = catalog(&old).seal_session("PS1", &claims).unwrap();

        assert!(catalog(&both).open_session("PS1", &token).is_some());
        assert!(catalog(&format!("{both}# retired: first\n")).open_session("PS1", &token).is_none());
    }
}
