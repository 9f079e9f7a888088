//! Seals and opens TSIG secrets and DNSSEC private keys, so that the store, backups and checkpoints hold only
//! ciphertext.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flashdns_core::{CookieSecret, Name, tsig};
use photon_runtime::{ConfigError, SealingError, SealingKeys};
use ring::hkdf::HKDF_SHA256;

use crate::metadata::{records::Id, settings::TsigKey};

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("TSIG and DNSSEC require `sealing_keys_file` in the FlashDNS configuration")]
    NotConfigured,
    #[error("could not seal or unseal a key")]
    Sealing(#[from] SealingError),
    #[error("a stored key is malformed")]
    Malformed,
}

/// The cloud's sealing keys, if this node has them.
#[derive(Debug, Clone)]
pub(crate) struct Secrets(Option<SealingKeys>);

impl Secrets {
    pub(crate) fn read(file: Option<&Path>) -> Result<Secrets, ConfigError> {
        let keys = file.map(|file| SealingKeys::read("sealing_keys_file", file)).transpose()?;
        Ok(Secrets(keys))
    }

    pub(crate) fn keys(&self) -> Result<&SealingKeys, SecretError> {
        self.0.as_ref().ok_or(SecretError::NotConfigured)
    }

    pub(crate) fn seal(&self, key: Id, secret: &[u8]) -> Result<String, SecretError> {
        Ok(self.keys()?.seal(&purpose(key), &STANDARD.encode(secret))?)
    }

    pub(crate) fn open(&self, key: Id, sealed: &str) -> Result<Vec<u8>, SecretError> {
        let encoded = self.keys()?.open(&purpose(key), sealed)?;
        STANDARD.decode(encoded.expose()).or(Err(SecretError::Malformed))
    }

    pub(crate) fn open_tsig(&self, key: &TsigKey) -> Result<tsig::Key, SecretError> {
        let secret = self.open(key.id, &key.sealed_secret)?;
        let name = Name::parse(&key.name).or(Err(SecretError::Malformed))?;
        tsig::Key::new(name, &key.algorithm, &secret).ok_or(SecretError::Malformed)
    }

    /// Derives the cookie secret from the sealing keys, so that all nodes share it. Without sealing keys it
    /// is random.
    pub(crate) fn cookie_secret(&self) -> CookieSecret {
        let derived = self.0.as_ref().and_then(|keys| {
            let mut bytes = [0; 32];
            keys.derive("flashdns cookies").expand(&[], HKDF_SHA256).ok()?.fill(&mut bytes).ok()?;
            bytes.first_chunk().copied()
        });
        CookieSecret(derived.unwrap_or_else(rand::random))
    }
}

fn purpose(key: Id) -> String {
    format!("flashdns key {key}")
}
