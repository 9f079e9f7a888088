//! A decrypted access key for verifying requests.

use std::{collections::HashMap, sync::Arc};

use lightningstor_sigv4::{Scope, SigningKey, v2};
use parking_lot::Mutex;
use photon_projects::{
    Projects,
    ownership::{OwnerState, Ownership},
};
use photon_runtime::Secret;

use crate::metadata::records::{KeyScope, Owner};

/// The number of daily signing keys to cache. Presigned URLs last up to seven days.
const DAYS_MAX: usize = 8;

/// An access key's owner, permissions and secret.
#[derive(Debug)]
pub(crate) struct AccessKey {
    pub(crate) owner: Arc<Owner>,
    pub(crate) is_read_only: bool,
    pub(crate) scope: Option<Arc<KeyScope>>,
    /// Whether the key belongs to an operator's session.
    pub(crate) is_operator: bool,
    pub(super) ownership: Option<Ownership>,
    secret: Secret,
    /// Cached keys derived from the secret, one per credential scope.
    signing_keys: Mutex<HashMap<Scope, SigningKey>>,
}

impl AccessKey {
    pub(super) fn new(owner: Owner, is_read_only: bool, scope: Option<KeyScope>, secret: Secret) -> Self {
        Self {
            owner: Arc::new(owner),
            is_read_only,
            is_operator: false,
            ownership: None,
            secret,
            scope: scope.map(Arc::new),
            signing_keys: Mutex::default(),
        }
    }

    /// A key that no user has created is always active.
    pub(crate) fn owner_state(&self, projects: &Projects) -> OwnerState {
        self.ownership.as_ref().map_or(OwnerState::Active, |ownership| projects.owner_state(ownership))
    }

    /// Returns the signing key for a credential scope.
    pub(crate) fn signing_key(&self, scope: &Scope) -> SigningKey {
        let mut cache = self.signing_keys.lock();
        if let Some(key) = cache.get(scope) {
            return key.clone();
        }
        if cache.len() >= DAYS_MAX {
            cache.clear();
        }
        let key = SigningKey::derive(self.secret.expose(), scope);
        cache.insert(scope.clone(), key.clone());
        key
    }

    /// Returns the key for Signature Version 2.
    pub(crate) fn v2_key(&self) -> v2::Key {
        v2::Key::new(self.secret.expose())
    }

    /// Returns the signing key as bytes, for another service that verifies signatures.
    pub(crate) fn signing_bytes(&self, scope: &Scope) -> [u8; 32] {
        SigningKey::derive_bytes(self.secret.expose(), scope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signing_key_cache_is_bounded_and_debug_hides_secret() {
        let key = AccessKey::new("default".into(), false, None, Secret::new("hunter2"));
        for day in 10..30 {
            let region = "us-east-1".to_owned();
            let service = "s3".to_owned();
            key.signing_key(&Scope { date: format!("201305{day}"), region, service });
            assert!(key.signing_keys.lock().len() <= DAYS_MAX, "{day}");
        }
        assert!(!format!("{key:?}").contains("hunter2"), "{key:?}");
    }
}
