//! Content-derived identifiers, which are the same on every node and across restarts.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::rows::SetNumber;

/// Derives a 64-bit identifier with SHA-256, which makes accidental collisions negligible.
pub(crate) struct IdHasher(Sha256);

/// Returns the number of a port's set of security groups. `None` (port security off) gives 0. The empty set
/// has a non-zero number, and allows nothing.
pub fn set_number(groups: Option<&BTreeSet<Uuid>>) -> SetNumber {
    let Some(groups) = groups else { return 0 };
    let mut hasher = IdHasher::new(b"set ");
    groups.iter().for_each(|group| hasher.update(group.as_bytes()));
    hasher.finish()
}

impl IdHasher {
    /// `kind` provides domain separation. Inputs are not delimited, so each kind must use fixed-length
    /// fields.
    pub(crate) fn new(kind: &[u8; 4]) -> Self {
        Self(Sha256::new_with_prefix(kind))
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Never returns 0, which is reserved for "none".
    pub(crate) fn finish(self) -> u64 {
        let digest: [u8; 32] = self.0.finalize().into();
        let [a, b, c, d, e, f, g, h, ..] = digest;
        u64::from_be_bytes([a, b, c, d, e, f, g, h]).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_numbers_are_distinct_and_stable() {
        let first = Uuid::from_u128(1);
        let second = Uuid::from_u128(2);
        let sets = [
            BTreeSet::new(),
            BTreeSet::from([first]),
            BTreeSet::from([second]),
            BTreeSet::from([first, second]),
        ];
        let numbers: BTreeSet<_> = sets.iter().map(|set| set_number(Some(set))).collect();
        assert_eq!(numbers.len(), sets.len());
        assert!(!numbers.contains(&set_number(None)));
        // The number must be the same in all versions, or one node would deny traffic that another allows.
        assert_eq!(set_number(Some(&sets[3])), 0x62a2_b7a9_b800_8d93);
    }
}
