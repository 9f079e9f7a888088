//! Encryption of objects' data, in pieces that are opened each by itself, so that a part of an object is read without the rest.
//!
//! AES-256-GCM. Each object has a key: one that is kept with it, sealed under the cloud's keys, or one that whoever uses the object
//! brings along. The keys that seal data are derived from it, one for each piece of data on disks, and another one for what is in the
//! head. So no key ever seals two different things under the same number.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::{Bytes, BytesMut};
use lightningstor_extents::BLOCK_BYTES_MAX;
use prost::Message;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use serde::{Deserialize, Serialize};

/// A piece as it is stored, with its tag.
const SEALED_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
/// Data of a piece.
pub(crate) const PIECE_BYTES: usize = SEALED_BYTES - TAG_BYTES;
/// Data of the largest block.
pub(crate) const BLOCK_BYTES: usize = data_bytes(BLOCK_BYTES_MAX);

/// How the data of an object is sealed. All of it is text, because records of uploads are JSON.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub(crate) struct Sealed {
    /// The object's key, sealed itself; empty: the client brings it with each request.
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    /// Tells whether a key that a client brings is the right one.
    #[prost(string, tag = "2")]
    pub(crate) proof: String,
    /// What the key for data in the head is derived from. Each time that data arrives, it is another one.
    #[prost(string, tag = "3")]
    pub(crate) salt: String,
}

/// The key of an object.
#[derive(Clone)]
pub(crate) struct ObjectKey(hmac::Key);

/// The key that seals new data, and the record of how.
#[derive(Debug, Clone)]
pub(crate) struct Sealer {
    pub(crate) key: ObjectKey,
    pub(crate) sealed: Sealed,
}

/// The key of some data.
pub(crate) struct DataKey(LessSafeKey);

/// Sealed data that was changed, or has another key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the data cannot be decrypted: it is corrupt, or the key is wrong")]
pub(crate) struct Unopened;

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectKey")
    }
}

impl ObjectKey {
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// The key for what is named so.
    pub(crate) fn of(&self, name: &[u8]) -> Result<DataKey, Unopened> {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.0, name).as_ref());
        key.map(|key| DataKey(LessSafeKey::new(key))).map_err(|_unspecified| Unopened)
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

impl Sealed {
    /// Whether data that is sealed as `one` can be used unchanged where `other` is wanted.
    pub(crate) fn is_alike(one: &Option<Self>, other: &Option<Self>) -> bool {
        match (one, other) {
            (None, None) => true,
            (Some(one), Some(other)) => {
                one.key.is_empty() == other.key.is_empty() && one.proof == other.proof
            }
            _ => false,
        }
    }
}

impl Sealer {
    pub(crate) fn new(key: ObjectKey, sealed: &Sealed) -> Self {
        let salt = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>());
        Self { key, sealed: Sealed { salt, ..sealed.clone() } }
    }

    /// Seals the data in a head.
    pub(crate) fn inline(&self, data: &[u8]) -> Result<Bytes, Unopened> {
        self.key.of(self.sealed.salt.as_bytes())?.seal(0, data)
    }
}

/// Length of sealed data.
pub(crate) fn sealed_bytes(data_bytes: usize) -> usize {
    data_bytes + data_bytes.div_ceil(PIECE_BYTES) * TAG_BYTES
}

/// How much data a block of such a size has, if it is sealed.
pub(crate) const fn data_bytes(block_bytes: usize) -> usize {
    block_bytes / SEALED_BYTES * PIECE_BYTES
}

/// The number of a block's first piece.
pub(crate) fn first_of_block(number: u32) -> u64 {
    u64::from(number) * (BLOCK_BYTES / PIECE_BYTES) as u64
}

/// Where the pieces are that have a part of a block's data: their numbers there, and their bytes.
pub(crate) fn pieces(part: &std::ops::Range<usize>, data_bytes: usize) -> (usize, std::ops::Range<usize>) {
    let (first, end) = (part.start / PIECE_BYTES, part.end.div_ceil(PIECE_BYTES));
    (first, first * SEALED_BYTES..(end * SEALED_BYTES).min(sealed_bytes(data_bytes)))
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl DataKey {
    /// Seals data whose first piece has this number.
    pub(crate) fn seal(&self, first: u64, data: &[u8]) -> Result<Bytes, Unopened> {
        let mut sealed = BytesMut::with_capacity(sealed_bytes(data.len()));
        for (number, piece) in (first..).zip(data.chunks(PIECE_BYTES)) {
            let start = sealed.len();
            sealed.extend_from_slice(piece);
            let tag = self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), &mut sealed[start..]);
            sealed.extend_from_slice(tag.map_err(|_unspecified| Unopened)?.as_ref());
        }
        Ok(sealed.freeze())
    }

    /// Opens pieces, the first of which has this number.
    pub(crate) fn open(&self, first: u64, sealed: &[u8]) -> Result<Bytes, Unopened> {
        let mut data = BytesMut::with_capacity(sealed.len());
        for (number, piece) in (first..).zip(sealed.chunks(SEALED_BYTES)) {
            let start = data.len();
            data.extend_from_slice(piece);
            let opened = self.0.open_in_place(nonce(number), Aad::empty(), &mut data[start..]);
            let bytes = opened.map_err(|_unspecified| Unopened)?.len();
            data.truncate(start + bytes);
        }
        Ok(data.freeze())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(secret: u8) -> DataKey {
        ObjectKey::new(&[secret; 32]).of(b"data").unwrap()
    }

    #[test]
    fn sealed_data_is_opened_by_its_own_key_at_its_own_place() {
        let sealed = key(1).seal(7, b"secret").unwrap();
        assert_eq!(&*key(1).open(7, &sealed).unwrap(), b"secret");
        assert_eq!(key(1).open(8, &sealed), Err(Unopened));
        assert_eq!(key(2).open(7, &sealed), Err(Unopened));
        assert!(!sealed.windows(6).any(|part| part == b"secret"));
        let mut changed = sealed.to_vec();
        changed[0] ^= 1;
        assert_eq!(key(1).open(7, &changed), Err(Unopened));
    }

    #[test]
    fn block_of_sealed_data_fits_a_block() {
        assert_eq!(sealed_bytes(BLOCK_BYTES), BLOCK_BYTES_MAX);
        assert_eq!(first_of_block(3), 192);
    }

    proptest! {
        #[test]
        fn any_part_is_opened_without_the_rest(bytes in 1_usize..300_000, from in any::<prop::sample::Index>(), to in any::<prop::sample::Index>()) {
            let data: Vec<u8> = (0..251).cycle().take(bytes).collect();
            let sealed = key(1).seal(64, &data).unwrap();
            prop_assert_eq!(sealed.len(), sealed_bytes(bytes));
            let (one, two) = (from.index(bytes), to.index(bytes));
            let part = one.min(two)..one.max(two) + 1;
            let (first, stored) = pieces(&part, bytes);
            let opened = key(1).open(64 + first as u64, &sealed[stored]).unwrap();
            let start = first * PIECE_BYTES;
            prop_assert_eq!(&opened[part.start - start..part.end - start], &data[part]);
        }
    }
}
