//! Fetches daily signing keys from LightningSTOR, which owns the access keys and never reveals their secrets.
//!
//! A cached key is revalidated by the first request after [`REFRESH_INTERVAL`], which bounds how long a
//! deleted key keeps working. While LightningSTOR is unavailable, cached keys remain valid for up to a day.

use std::{
    collections::HashMap,
    error::Error as _,
    sync::Arc,
    time::{Duration, Instant},
};

use lightningstor_proto::v1::{
    GetSigningKeyRequest, GetSigningKeyResponse, access_keys_client::AccessKeysClient,
};
use lightningstor_sigv4::{Scope, SigningKey};
use parking_lot::Mutex;
use photon_runtime::{
    ClientTls, ConfigError, Context, MemberRole, Principal, client::ClientError, errors::chain,
};
use tonic::{Code, Status, transport::Channel};

use super::fault::{self, Fault};
use crate::config::Ec2Config;

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Each entry takes a few hundred bytes.
const CACHE_ENTRIES_MAX: usize = 10_000;

/// Resolves access keys to signing keys and principals. Clones share the cache.
#[derive(Clone)]
pub(super) struct SigningKeys(Arc<Inner>);

struct Inner {
    storage: AccessKeysClient<Channel>,
    /// The URL of LightningSTOR's control API.
    api: String,
    tls: ClientTls,
    cache: Mutex<HashMap<CacheKey, CacheEntry>>,
    refresh_interval: Duration,
}

/// An access key ID and a credential scope.
type CacheKey = (String, Scope);

/// A signing key and the principal that owns it.
#[derive(Clone)]
pub(super) struct SigningIdentity {
    pub(super) key: SigningKey,
    pub(super) principal: Arc<Principal>,
}

#[derive(Clone)]
struct CacheEntry {
    identity: SigningIdentity,
    /// When LightningSTOR last confirmed the key.
    confirmed_at: Instant,
    /// When the last lookup was attempted.
    checked_at: Instant,
}

impl SigningKeys {
    /// Creates a client that connects lazily. Requires a tokio runtime.
    pub(super) fn new(config: &Ec2Config, context: &Context) -> Result<Self, ConfigError> {
        let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
        Self::with_refresh_interval(&config.storage_api, tls, REFRESH_INTERVAL)
    }

    fn with_refresh_interval(
        api: &str,
        tls: ClientTls,
        refresh_interval: Duration,
    ) -> Result<Self, ConfigError> {
        let invalid_url = |error: ClientError| {
            let found = format!("{api:?} ({})", chain(&error));
            ConfigError::invalid("ec2.storage_api", found, "the URL of LightningSTOR's control API")
        };
        let endpoint = tls.endpoint(api).map_err(invalid_url)?;
        let storage = AccessKeysClient::new(endpoint.timeout(REQUEST_TIMEOUT).connect_lazy());
        Ok(Self(Arc::new(Inner {
            storage,
            api: api.to_owned(),
            tls,
            cache: Mutex::default(),
            refresh_interval,
        })))
    }

    /// Returns the access key's owner and the key that verifies its signatures.
    pub(super) async fn find(&self, access_key: &str, scope: &Scope) -> Result<SigningIdentity, Fault> {
        let cache_key = (access_key.to_owned(), scope.clone());
        let entry = self.0.cache.lock().get(&cache_key).cloned();
        if let Some(entry) =
            entry.as_ref().filter(|entry| entry.checked_at.elapsed() < self.0.refresh_interval)
        {
            return Ok(entry.identity.clone());
        }
        let now = Instant::now();
        let response = self.fetch(&cache_key).await;
        match (response, entry) {
            (Ok(identity), _) => {
                self.insert(
                    cache_key,
                    CacheEntry { identity: identity.clone(), confirmed_at: now, checked_at: now },
                );
                Ok(identity)
            }
            (Err(status), _) if status.code() == Code::NotFound => {
                self.0.cache.lock().remove(&cache_key);
                let message =
                    format!("There is no access key {access_key}; see all: photon storage key list");
                Err(Fault::new(fault::Code::AuthFailure, message))
            }
            (Err(status), Some(entry)) if entry.confirmed_at.elapsed() < DAY => {
                tracing::warn!(why = self.describe_failure(&status), "using cached access keys");
                let identity = entry.identity.clone();
                self.insert(cache_key, CacheEntry { checked_at: now, ..entry });
                Ok(identity)
            }
            (Err(status), _) => {
                let reason = self.describe_failure(&status);
                tracing::warn!(why = reason, "could not look up the owner of an access key");
                let message = format!("LightningSTOR could not look up the access key: {reason}");
                Err(Fault::new(fault::Code::Unavailable, message))
            }
        }
    }

    async fn fetch(&self, (access_key, scope): &CacheKey) -> Result<SigningIdentity, Status> {
        let Scope { date, region, service } = scope.clone();
        let request = GetSigningKeyRequest { id: access_key.clone(), date, region, service };
        let response = self.0.storage.clone().get_signing_key(request).await?.into_inner();
        let GetSigningKeyResponse { signing_key, project, is_read_only } = response;
        let key: &[u8; 32] =
            signing_key[..].try_into().map_err(|_error| Status::internal("its key is invalid"))?;
        let role = if is_read_only { MemberRole::Viewer } else { MemberRole::Editor };
        let principal = Principal::Member { name: access_key.clone(), project, role };
        Ok(SigningIdentity { key: SigningKey::from_bytes(key), principal: Arc::new(principal) })
    }

    fn insert(&self, cache_key: CacheKey, entry: CacheEntry) {
        let mut cache = self.0.cache.lock();
        if cache.len() >= CACHE_ENTRIES_MAX {
            cache.retain(|_, entry| entry.confirmed_at.elapsed() < DAY);
        }
        if cache.len() >= CACHE_ENTRIES_MAX {
            cache.clear();
        }
        cache.insert(cache_key, entry);
    }

    /// Describes a failed call to LightningSTOR.
    fn describe_failure(&self, status: &Status) -> String {
        match status.source() {
            // A status with a source is a transport error, not a reply from the server.
            Some(_) => format!("{} ({})", self.0.tls.explain(status), self.0.api),
            None => status.message().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ec2::fake_storage::FakeStorage;

    fn scope() -> Scope {
        Scope { date: "20130524".to_owned(), region: "us-east-1".to_owned(), service: "ec2".to_owned() }
    }

    fn signing_keys(storage: &FakeStorage, refresh_interval: Duration) -> SigningKeys {
        SigningKeys::with_refresh_interval(&storage.api, ClientTls::default(), refresh_interval).unwrap()
    }

    #[tokio::test]
    async fn deleted_key_is_rejected_after_refresh() {
        let storage = FakeStorage::start().await;
        let lazy = signing_keys(&storage, DAY);
        let eager = signing_keys(&storage, Duration::ZERO);
        for keys in [&lazy, &eager] {
            for _ in 0..2 {
                let identity = keys.find("PKeve", &scope()).await.unwrap();
                assert_eq!(identity.principal.project(), Some("default"));
            }
        }
        assert_eq!(storage.lookup_count(), 3);
        storage.delete("PKeve");
        assert!(lazy.find("PKeve", &scope()).await.is_ok());
        for _ in 0..2 {
            let fault = eager.find("PKeve", &scope()).await.err().unwrap();
            assert_eq!(fault.code, fault::Code::AuthFailure);
        }
    }

    #[tokio::test]
    async fn cached_keys_stay_valid_during_outage() {
        let storage = FakeStorage::start().await;
        let keys = signing_keys(&storage, Duration::ZERO);
        keys.find("PKeve", &scope()).await.unwrap();
        storage.set_unavailable(true);
        assert!(keys.find("PKeve", &scope()).await.is_ok());
        let unknown = keys.find("PKvic", &scope()).await.err().unwrap();
        assert_eq!(unknown.code, fault::Code::Unavailable);
        storage.set_unavailable(false);
        assert!(keys.find("PKvic", &scope()).await.is_ok());
    }
}
