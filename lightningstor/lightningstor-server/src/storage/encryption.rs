//! Encrypts object data with AES-256-GCM in independent pieces, so that a range can be read without the rest.
//!
//! Each object has a key, which is either stored with it under the cloud's sealing keys (SSE-S3) or supplied
//! by the client (SSE-C). A separate data key is derived for each data ID and for inline data, so a key never
//! reuses a nonce.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::{Bytes, BytesMut};
use lightningstor_extents::BLOCK_BYTES_MAX;
pub(crate) use lightningstor_records::encryption::{EncryptionInfo, PIECE_BYTES, sealed_bytes};
use lightningstor_records::{encryption::SEALED_BYTES, head::Head};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};

/// The plaintext size of the largest block.
pub(crate) const BLOCK_BYTES: usize = data_bytes(BLOCK_BYTES_MAX);

/// The key of an object.
#[derive(Clone)]
pub(crate) struct ObjectKey(hmac::Key);

/// The key and metadata for encrypting new data.
#[derive(Debug, Clone)]
pub(crate) struct Sealer {
    pub(crate) key: ObjectKey,
    pub(crate) info: EncryptionInfo,
}

/// A derived key for one data ID or for inline data.
pub(crate) struct DataKey(LessSafeKey);

/// Decryption failed because the data was modified or the key is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the data cannot be decrypted: it is corrupt, or the key is wrong")]
pub(crate) struct CryptoError;

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectKey")
    }
}

impl ObjectKey {
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// Derives the data key for a data ID or salt.
    pub(crate) fn derive_key(&self, context: &[u8]) -> Result<DataKey, CryptoError> {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.0, context).as_ref());
        key.map(|key| DataKey(LessSafeKey::new(key))).map_err(|_unspecified| CryptoError)
    }

    /// Proves possession of this key, and reveals nothing about it.
    pub(crate) fn proof(&self) -> String {
        URL_SAFE_NO_PAD.encode(&hmac::sign(&self.0, b"proof").as_ref()[..16])
    }

    /// A hash that reveals nothing about the data without the key.
    pub(crate) fn blind(&self, hash: &[u8]) -> Bytes {
        Bytes::copy_from_slice(&hmac::sign(&self.0, &[b"hash", hash].concat()).as_ref()[..16])
    }
}

impl Sealer {
    pub(crate) fn new(key: ObjectKey, info: &EncryptionInfo) -> Self {
        let salt = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>());
        Self { key, info: EncryptionInfo { salt, ..info.clone() } }
    }

    pub(crate) fn seal_inline(&self, data: &[u8]) -> Result<Bytes, CryptoError> {
        self.key.derive_key(self.info.salt.as_bytes())?.seal(0, data)
    }
}

/// The plaintext capacity of an encrypted block of this size.
pub(crate) const fn data_bytes(block_bytes: usize) -> usize {
    block_bytes / SEALED_BYTES * PIECE_BYTES
}

/// The number of a block's first piece.
pub(crate) fn first_piece_of_block(number: u32) -> u64 {
    u64::from(number) * (BLOCK_BYTES / PIECE_BYTES) as u64
}

/// Maps a plaintext range of a block to the index of its first piece and the ciphertext range to read.
pub(crate) fn ciphertext_range(
    part: &std::ops::Range<usize>,
    data_bytes: usize,
) -> (usize, std::ops::Range<usize>) {
    let first = part.start / PIECE_BYTES;
    let end = part.end.div_ceil(PIECE_BYTES);
    (first, first * SEALED_BYTES..(end * SEALED_BYTES).min(sealed_bytes(data_bytes)))
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl DataKey {
    /// Encrypts data. `first` is the number of its first piece.
    pub(crate) fn seal(&self, first: u64, data: &[u8]) -> Result<Bytes, CryptoError> {
        let mut sealed = BytesMut::with_capacity(sealed_bytes(data.len()));
        for (number, piece) in (first..).zip(data.chunks(PIECE_BYTES)) {
            let start = sealed.len();
            sealed.extend_from_slice(piece);
            let tag = self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), &mut sealed[start..]);
            sealed.extend_from_slice(tag.map_err(|_unspecified| CryptoError)?.as_ref());
        }
        Ok(sealed.freeze())
    }

    /// Decrypts whole pieces. `first` is the number of the first one.
    pub(crate) fn open(&self, first: u64, sealed: &[u8]) -> Result<Bytes, CryptoError> {
        let mut data = BytesMut::with_capacity(sealed.len());
        for (number, piece) in (first..).zip(sealed.chunks(SEALED_BYTES)) {
            let start = data.len();
            data.extend_from_slice(piece);
            let plaintext = self.0.open_in_place(nonce(number), Aad::empty(), &mut data[start..]);
            let bytes = plaintext.map_err(|_unspecified| CryptoError)?.len();
            data.truncate(start + bytes);
        }
        Ok(data.freeze())
    }
}

/// Returns a head's inline data, decrypted with `key` if the object is encrypted.
pub(crate) fn open_inline(head: &Head, key: Option<&ObjectKey>) -> Result<Bytes, CryptoError> {
    match (key, &head.details.encryption) {
        (Some(key), Some(encryption)) => key.derive_key(encryption.salt.as_bytes())?.open(0, &head.inline),
        _ => Ok(head.inline.clone()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(secret: u8) -> DataKey {
        ObjectKey::new(&[secret; 32]).derive_key(b"data").unwrap()
    }

    #[test]
    fn decryption_requires_matching_key_and_position() {
        let sealed = key(1).seal(7, b"secret").unwrap();
        assert_eq!(&*key(1).open(7, &sealed).unwrap(), b"secret");
        assert_eq!(key(1).open(8, &sealed), Err(CryptoError));
        assert_eq!(key(2).open(7, &sealed), Err(CryptoError));
        assert!(!sealed.windows(6).any(|part| part == b"secret"));
        let mut tampered = sealed.to_vec();
        tampered[0] ^= 1;
        assert_eq!(key(1).open(7, &tampered), Err(CryptoError));
    }

    #[test]
    fn largest_encrypted_block_fits_block_limit() {
        assert_eq!(sealed_bytes(BLOCK_BYTES), BLOCK_BYTES_MAX);
        assert_eq!(first_piece_of_block(3), 192);
    }

    proptest! {
        #[test]
        fn any_range_decrypts_independently(bytes in 1_usize..300_000, from in any::<prop::sample::Index>(), to in any::<prop::sample::Index>()) {
            let data: Vec<u8> = (0..251).cycle().take(bytes).collect();
            let sealed = key(1).seal(64, &data).unwrap();
            prop_assert_eq!(sealed.len(), sealed_bytes(bytes));
            let one = from.index(bytes);
            let two = to.index(bytes);
            let part = one.min(two)..one.max(two) + 1;
            let (first, stored) = ciphertext_range(&part, bytes);
            let plaintext = key(1).open(64 + first as u64, &sealed[stored]).unwrap();
            let start = first * PIECE_BYTES;
            prop_assert_eq!(&plaintext[part.start - start..part.end - start], &data[part]);
        }
    }
}
