//! Encrypts private keys for storage with the cloud's sealing keys. Each ciphertext is bound to its
//! certificate and cannot be opened for any other purpose.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use photon_runtime::{ConfigError, SealingError, SealingKeys};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::Key;

/// The configuration key that names the sealing keys file.
const SETTING: &str = "sealing_keys_file";

/// The sealing keys, if any are configured.
#[derive(Debug, Default)]
pub(crate) struct Vault(pub(super) Option<SealingKeys>);

/// Why a private key cannot be sealed or opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VaultError {
    #[error("no sealing keys are configured; set `sealing_keys_file`")]
    NoKeys,
    #[error("could not encrypt or decrypt a private key")]
    Sealing(#[from] SealingError),
}

impl Vault {
    /// Reads the sealing keys file, if one is configured.
    pub(crate) fn read(file: Option<&Path>) -> Result<Self, ConfigError> {
        file.map(|file| SealingKeys::read(SETTING, file)).transpose().map(Self)
    }

    pub(crate) fn seal(&self, certificate: Uuid, key: &Key) -> Result<String, VaultError> {
        self.seal_for(&certificate_purpose(certificate), key)
    }

    pub(crate) fn open(&self, certificate: Uuid, sealed: &str) -> Result<Key, VaultError> {
        self.open_for(&certificate_purpose(certificate), sealed)
    }

    /// Seals a project's ACME account key for the CA at `directory`.
    pub(crate) fn seal_account(
        &self,
        project: &str,
        directory: &str,
        key: &Key,
    ) -> Result<String, VaultError> {
        self.seal_for(&account_purpose(project, directory), key)
    }

    pub(crate) fn open_account(
        &self,
        project: &str,
        directory: &str,
        sealed: &str,
    ) -> Result<Key, VaultError> {
        self.open_for(&account_purpose(project, directory), sealed)
    }

    fn seal_for(&self, purpose: &str, key: &Key) -> Result<String, VaultError> {
        let text = Zeroizing::new(STANDARD.encode(&key.0[..]));
        let keys = self.0.as_ref().ok_or(VaultError::NoKeys)?;
        Ok(keys.seal(purpose, &text)?)
    }

    fn open_for(&self, purpose: &str, sealed: &str) -> Result<Key, VaultError> {
        let keys = self.0.as_ref().ok_or(VaultError::NoKeys)?;
        let text = keys.open(purpose, sealed)?;
        let mut der = Zeroizing::new(Vec::<u8>::with_capacity(text.expose().len()));
        STANDARD.decode_vec(text.expose(), &mut der).map_err(|_malformed| SealingError::Changed)?;
        Ok(Key(der))
    }

    pub(crate) fn keys(&self) -> Option<SealingKeys> {
        self.0.clone()
    }
}

fn certificate_purpose(certificate: Uuid) -> String {
    format!("private key of certificate {certificate}")
}

fn account_purpose(project: &str, directory: &str) -> String {
    format!("key of the account of project {project} at {directory}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::examples;

    #[test]
    fn sealed_key_opens_only_for_its_owner() {
        let vault = examples::vault();
        let id = Uuid::now_v7();
        let key = Key(Zeroizing::new(b"secret".to_vec()));
        let sealed = vault.seal(id, &key).unwrap();
        assert_eq!(vault.open(id, &sealed).unwrap().0, key.0);
        assert_eq!(vault.open(Uuid::now_v7(), &sealed).unwrap_err(), SealingError::Changed.into());
        assert_eq!(Vault::default().seal(id, &key).unwrap_err(), VaultError::NoKeys);
        let sealed = vault.seal_account("shop", "https://a.example/", &key).unwrap();
        assert_eq!(vault.open_account("shop", "https://a.example/", &sealed).unwrap().0, key.0);
        assert!(vault.open_account("shop", "https://b.example/", &sealed).is_err());
        assert!(vault.open_account("blog", "https://a.example/", &sealed).is_err());
    }
}
