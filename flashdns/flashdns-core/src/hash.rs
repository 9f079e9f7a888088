//! Seeded hashing of names. Labels are hashed from the right, so one pass over a name also yields the hashes
//! of all its ancestors.
//!
//! The seed is random per process and shared by all zones. A query is therefore hashed only once, and an
//! attacker cannot choose colliding names.

use std::{
    hash::{BuildHasher as _, Hasher as _},
    sync::LazyLock,
};

use foldhash::quality::RandomState;

static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::default);

/// Hash of the root, and the initial value for all other names.
pub(crate) const ROOT: u32 = 0;

/// A handle on the process's seed, fetched once for a pass over a name.
#[derive(Clone, Copy)]
pub(crate) struct Seed(&'static RandomState);

impl Seed {
    pub(crate) fn get() -> Seed {
        Seed(&SEED)
    }

    /// Returns the hash of a child name, given its parent's hash and its lowercase first label.
    pub(crate) fn extend(self, parent: u32, label: &[u8]) -> u32 {
        let mut hasher = self.0.build_hasher();
        hasher.write_u32(parent);
        hasher.write(label);
        fold(hasher.finish())
    }

    /// Hashes a whole name in lowercase wire format.
    pub(crate) fn hash_name(self, wire: &[u8]) -> u32 {
        match crate::name::split_first(wire) {
            Some((label, parent)) => self.extend(self.hash_name(parent), label),
            None => ROOT,
        }
    }
}

fn fold(hash: u64) -> u32 {
    let [a, b, c, d, e, f, g, h] = hash.to_le_bytes();
    u32::from_le_bytes([a, b, c, d]) ^ u32::from_le_bytes([e, f, g, h])
}
