//! Signing key derivation.

use ring::hmac::{self, HMAC_SHA256};

use crate::{Digest, Scope};

/// A key derived from a secret key for one date, region and service.
///
/// Derivation costs four HMACs, as much as the rest of a verification. The result can be cached by access key
/// and [`Scope`] for as long as the access key exists. It is only valid within its scope.
#[derive(Clone, Debug)]
pub struct SigningKey(hmac::Key);

impl SigningKey {
    /// Derives the key ("Calculate signature" in AWS's guide to Signature Version 4).
    pub fn derive(secret_key: &str, scope: &Scope) -> Self {
        Self::from_bytes(&Self::derive_bytes(secret_key, scope))
    }

    /// Derives the raw key, for a service that verifies signatures in this scope but must not know the
    /// secret.
    pub fn derive_bytes(secret_key: &str, scope: &Scope) -> [u8; 32] {
        let sign = |key: &[u8], step: &str| {
            let key = hmac::Key::new(HMAC_SHA256, key);
            Digest::from_slice(hmac::sign(&key, step.as_bytes()).as_ref()).0
        };
        let [day, rest @ ..] = scope.components();
        let first = sign(format!("AWS4{secret_key}").as_bytes(), day);
        rest.into_iter().fold(first, |key, step| sign(&key, step))
    }

    /// Builds a key from the output of [`SigningKey::derive_bytes`].
    pub fn from_bytes(bytes: &[u8; 32]) -> Self {
        Self(hmac::Key::new(HMAC_SHA256, bytes))
    }

    pub(crate) fn sign(&self, text: &str) -> Digest {
        Digest::from_slice(hmac::sign(&self.0, text.as_bytes()).as_ref())
    }

    /// Verifies a signature in constant time.
    pub(crate) fn verify(&self, text: &str, signature: &Digest) -> bool {
        hmac::verify(&self.0, text.as_bytes(), &signature.0).is_ok()
    }
}
