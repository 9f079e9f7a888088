//! Private keys in records: sealed under the cloud's keys, each as that of its certificate and as nothing else.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use photon_runtime::{ConfigError, SealingError, SealingKeys};
use ring::hkdf::Prk;
use uuid::Uuid;
use zeroize::Zeroizing;

use super::Key;

/// What the configuration calls the file of the keys.
const SETTING: &str = "sealing_keys_file";

/// What private keys are sealed under, if the process has it.
#[derive(Debug, Default)]
pub(crate) struct Vault(pub(super) Option<SealingKeys>);

/// Why a private key cannot be sealed or opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unsealed {
    #[error("no sealing keys are configured; set `sealing_keys_file`")]
    NoKeys,
    #[error("could not encrypt or decrypt a private key")]
    Refused(#[from] SealingError),
}

impl Vault {
    /// Reads the file of keys, if one is configured.
    pub(crate) fn read(file: Option<&Path>) -> Result<Self, ConfigError> {
        file.map(|file| SealingKeys::read(SETTING, file)).transpose().map(Self)
    }

    pub(crate) fn seal(&self, certificate: Uuid, key: &Key) -> Result<String, Unsealed> {
        self.seal_for(&purpose(certificate), key)
    }

    pub(crate) fn open(&self, certificate: Uuid, sealed: &str) -> Result<Key, Unsealed> {
        self.open_for(&purpose(certificate), sealed)
    }

    /// The same for the key by which a CA knows a project.
    pub(crate) fn seal_account(&self, project: &str, directory: &str, key: &Key) -> Result<String, Unsealed> {
        self.seal_for(&purpose_of_account(project, directory), key)
    }

    pub(crate) fn open_account(&self, project: &str, directory: &str, sealed: &str) -> Result<Key, Unsealed> {
        self.open_for(&purpose_of_account(project, directory), sealed)
    }

    fn seal_for(&self, purpose: &str, key: &Key) -> Result<String, Unsealed> {
        let text = Zeroizing::new(STANDARD.encode(&key.0[..]));
        Ok(self.0.as_ref().ok_or(Unsealed::NoKeys)?.seal(purpose, &text)?)
    }

    fn open_for(&self, purpose: &str, sealed: &str) -> Result<Key, Unsealed> {
        let text = self.0.as_ref().ok_or(Unsealed::NoKeys)?.open(purpose, sealed)?;
        let mut der = Zeroizing::new(Vec::<u8>::with_capacity(text.expose().len()));
        STANDARD.decode_vec(text.expose(), &mut der).map_err(|_malformed| SealingError::Changed)?;
        Ok(Key(der))
    }

    /// A key for something that is not stored, to which all machines come by themselves.
    pub(crate) fn derive(&self, purpose: &str) -> Option<Prk> {
        self.0.as_ref().map(|keys| keys.derive(purpose))
    }
}

fn purpose(certificate: Uuid) -> String {
    format!("private key of certificate {certificate}")
}

fn purpose_of_account(project: &str, directory: &str) -> String {
    format!("key of the account of project {project} at {directory}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::examples;

    #[test]
    fn key_is_opened_for_its_certificate_alone() {
        let (vault, id, key) = (examples::vault(), Uuid::now_v7(), Key(Zeroizing::new(b"secret".to_vec())));
        let sealed = vault.seal(id, &key).unwrap();
        assert_eq!(vault.open(id, &sealed).unwrap().0, key.0);
        assert_eq!(vault.open(Uuid::now_v7(), &sealed).unwrap_err(), SealingError::Changed.into());
        assert_eq!(Vault::default().seal(id, &key).unwrap_err(), Unsealed::NoKeys);
        let sealed = vault.seal_account("shop", "https://a.example/", &key).unwrap();
        assert_eq!(vault.open_account("shop", "https://a.example/", &sealed).unwrap().0, key.0);
        assert!(vault.open_account("shop", "https://b.example/", &sealed).is_err());
        assert!(vault.open_account("blog", "https://a.example/", &sealed).is_err());
    }
}
