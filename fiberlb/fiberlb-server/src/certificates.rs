//! Parses, validates and stores the certificates that users upload.
//!
//! `file` extracts certificates and keys from any supported file format. `pair` matches a key with its chain,
//! `part` handles pieces that are uploaded separately, and [`Vault`] seals the private key for storage.
//! `generate` creates self-signed certificates and signing requests. `trust` parses the CAs and CRLs used to
//! verify peers. Everything is pure, except for loading the vault's keys and generating new keys.
//!
//! # Invariants
//! A private key never appears unencrypted in responses, records, messages or debug output, and its bytes are
//! zeroized on drop. The TLS library manages its own parsed copy.

mod ec;
mod file;
mod generate;
mod pair;
mod part;
mod pkcs12;
mod trust;
mod vault;

use std::{fmt, sync::Arc};

use rustls::{Error, crypto::ring::sign::any_supported_type, pki_types::PrivateKeyDer, sign::SigningKey};
use zeroize::Zeroizing;

pub(crate) use self::{
    file::decode_base64,
    generate::DIGEST_BYTES,
    pair::{CertificateInfo, Files, Pair, read_chain},
    part::Part,
    trust::updated_trust_record,
    vault::{Vault, VaultError},
};

/// A private key: PKCS#8, PKCS#1 or SEC1, in DER.
#[derive(Clone)]
pub(crate) struct Key(Zeroizing<Vec<u8>>);

impl Key {
    /// Returns the raw key, for signing outside TLS.
    pub(crate) fn der(&self) -> &[u8] {
        &self.0
    }

    /// Returns the rustls signing key. Fails if the key is malformed or of an unsupported type.
    pub(crate) fn signing_key(&self) -> Result<Arc<dyn SigningKey>, Error> {
        let key =
            PrivateKeyDer::try_from(&self.0[..]).map_err(|problem| Error::General(problem.to_owned()))?;
        any_supported_type(&key)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

#[cfg(test)]
pub(crate) mod examples;
