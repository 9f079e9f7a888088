//! An access key, as requests are checked with it.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use lightningstor_sigv4::{Scope, SigningKey};
use photon_runtime::Secret;

use crate::metadata::records::{KeyScope, Owner};

/// Days for which signing keys are kept. Links live for seven.
const DAYS_MAX: usize = 8;

/// Whose an access key is, what it may do, and what it signs with.
#[derive(Debug)]
pub(crate) struct AccessKey {
    pub(crate) owner: Arc<Owner>,
    pub(crate) is_read_only: bool,
    pub(crate) scope: Option<Arc<KeyScope>>,
    /// It belongs to an operator's session.
    pub(crate) is_operator: bool,
    secret: Secret,
    /// What was derived from the secret, each for one day.
    signing: Mutex<HashMap<Scope, SigningKey>>,
}

impl AccessKey {
    pub(super) fn new(owner: Owner, is_read_only: bool, scope: Option<KeyScope>, secret: Secret) -> Self {
        Self {
            owner: Arc::new(owner),
            is_read_only,
            is_operator: false,
            secret,
            scope: scope.map(Arc::new),
            signing: Mutex::default(),
        }
    }

    /// What signs requests of a scope.
    pub(crate) fn signing_key(&self, scope: &Scope) -> SigningKey {
        let mut known = self.signing.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = known.get(scope) {
            return key.clone();
        }
        if known.len() >= DAYS_MAX {
            known.clear();
        }
        let key = SigningKey::derive(self.secret.expose(), scope);
        known.insert(scope.clone(), key.clone());
        key
    }

    /// The same as bytes, for another service that checks signatures.
    pub(crate) fn signing_bytes(&self, scope: &Scope) -> [u8; 32] {
        SigningKey::derive_bytes(self.secret.expose(), scope)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signing_keys_are_kept_for_some_days_and_never_shown() {
        let key = AccessKey::new("default".into(), false, None, Secret::new("hunter2"));
        for day in 10..30 {
            let (region, service) = ("us-east-1".to_owned(), "s3".to_owned());
            key.signing_key(&Scope { date: format!("201305{day}"), region, service });
            assert!(key.signing.lock().unwrap().len() <= DAYS_MAX, "{day}");
        }
        assert!(!format!("{key:?}").contains("hunter2"), "{key:?}");
    }
}
