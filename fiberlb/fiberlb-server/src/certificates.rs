//! Certificates as people bring them, and as they are kept.
//!
//! `file` finds certificates and keys in whatever file somebody has, `pair` puts together what belongs together, `part` is for who brings
//! one after the other, and [`Vault`] seals the private key before it is stored. `made` has those that we sign ourselves, and requests to
//! CAs. `trust` is what others are verified by. All but the vault's keys and new ones is pure.
//!
//! # What it refuses
//! A private key never leaves in the clear: neither in answers nor in records, messages or debug output. Its bytes are wiped when nobody
//! needs them any more. What the TLS library makes of them, it keeps for itself.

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
    file::decode,
    generate::DIGEST_BYTES,
    pair::{Facts, Files, Pair, read_chain},
    part::Part,
    trust::trusted,
    vault::{Unsealed, Vault},
};

/// A private key: PKCS#8, PKCS#1 or SEC1, in DER.
#[derive(Clone)]
pub(crate) struct Key(Zeroizing<Vec<u8>>);

impl Key {
    /// The key itself, for who signs with it elsewhere than in TLS.
    pub(crate) fn der(&self) -> &[u8] {
        &self.0
    }

    /// What signs with it.
    ///
    /// # Errors
    /// If it is no key, or of a kind that nobody here can use.
    pub(crate) fn signing(&self) -> Result<Arc<dyn SigningKey>, Error> {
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
