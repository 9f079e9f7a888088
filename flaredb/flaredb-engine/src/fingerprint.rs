//! Fixed-size names for records in memory.
//!
//! A table of fingerprints is smaller than one of keys, and a lookup follows no pointer. The hash
//! has 128 bits and a secret key, so clients cannot construct a collision. Fingerprints are never stored.

use std::{
    hash::{BuildHasher as _, Hasher as _, RandomState},
    sync::LazyLock,
};

use siphasher::sip128::{Hasher128 as _, SipHasher13};

use crate::NamespaceId;

static HASHER: LazyLock<SipHasher13> = LazyLock::new(|| {
    let random = RandomState::new();
    SipHasher13::new_with_keys(random.hash_one(0), random.hash_one(1))
});

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint(u64, u64);

impl Fingerprint {
    pub(crate) fn new(namespace: NamespaceId, key: &[u8]) -> Self {
        let mut hasher = *HASHER;
        hasher.write_u64(namespace.0.into());
        hasher.write(key);
        let hash = hasher.finish128();
        Self(hash.h1, hash.h2)
    }

    pub(crate) fn shard(self, shards: usize) -> usize {
        usize::from(self.0.to_le_bytes()[0]) % shards
    }
}
