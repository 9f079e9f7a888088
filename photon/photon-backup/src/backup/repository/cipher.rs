//! The encryption of restic's files, for those that `rustic_core` has no interface to read or write.

use aes256ctr_poly1305aes::{
    Aes256CtrPoly1305Aes,
    aead::{Aead as _, Nonce},
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};
use rustic_core::repofile::MasterKey;
use serde::{Serialize, de::DeserializeOwned};

const NONCE_BYTES: usize = 16;
/// The first byte of compressed JSON.
const COMPRESSED: u8 = 2;

/// A repository's master key, ready for use.
#[derive(Clone)]
pub(super) struct Cipher {
    key: [u8; 64],
    /// False in repositories of version 1.
    compresses: bool,
}

impl Cipher {
    pub(super) fn new(key: [u8; 64], compresses: bool) -> Self {
        Self { key, compresses }
    }

    pub(super) fn from_master_key(key: &MasterKey, repository_version: u32) -> Result<Self> {
        let bytes = [key.encrypt.as_slice(), &key.mac.k, &key.mac.r].concat();
        let bytes = bytes.try_into().ok().context("the master key has the wrong length")?;
        Ok(Self::new(bytes, repository_version >= 2))
    }

    fn aead(&self) -> Aes256CtrPoly1305Aes {
        Aes256CtrPoly1305Aes::new(&self.key.into())
    }

    pub(super) fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>> {
        let mut nonce = [0; NONCE_BYTES];
        SystemRandom::new().fill(&mut nonce).ok().context("the random number generator failed")?;
        let ciphertext = self.aead().encrypt(&nonce.into(), plaintext).ok().context("encryption failed")?;
        Ok([nonce.as_slice(), &ciphertext].concat())
    }

    pub(super) fn decrypt(&self, data: &[u8]) -> Result<Vec<u8>> {
        let (nonce, ciphertext) = data.split_first_chunk::<NONCE_BYTES>().context("it is truncated")?;
        let nonce = Nonce::<Aes256CtrPoly1305Aes>::from(*nonce);
        self.aead().decrypt(&nonce, ciphertext).ok().context("it fails authentication")
    }

    /// Encodes an index or lock file.
    pub(super) fn encrypt_json(&self, value: &impl Serialize) -> Result<Bytes> {
        let mut plaintext = serde_json::to_vec(value)?;
        if self.compresses {
            plaintext = zstd::encode_all(plaintext.as_slice(), 0)?;
            plaintext.insert(0, COMPRESSED);
        }
        Ok(self.encrypt(&plaintext)?.into())
    }

    pub(super) fn decrypt_json<T: DeserializeOwned>(&self, data: &[u8]) -> Result<T> {
        let mut plaintext = self.decrypt(data)?;
        ensure!(!plaintext.is_empty(), "it is empty");
        if plaintext[0] == COMPRESSED {
            plaintext = zstd::decode_all(&plaintext[1..])?;
        }
        Ok(serde_json::from_slice(&plaintext)?)
    }
}
