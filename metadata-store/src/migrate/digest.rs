//! A hash tree over records: keys, versions and values. Two sets of records are the same if their roots are.

use std::fmt;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

/// Number of branches below the root. The hash of a record's key selects its branch.
const BRANCHES: usize = 256;

/// A record in a form common to both clusters.
#[derive(Debug, Clone)]
pub(super) struct Leaf {
    pub(super) key: Bytes,
    pub(super) version: u64,
    pub(super) value: Bytes,
    /// True if the record is attached to a lease. Leases are not migrated.
    pub(super) leased: bool,
}

impl Leaf {
    /// Compares key, version and value, ignoring the lease.
    pub(super) fn matches(&self, other: &Leaf) -> bool {
        (&self.key, self.version, &self.value) == (&other.key, other.version, &other.value)
    }
}

/// The hash tree of a set of records, which are added in key order.
#[derive(Clone)]
pub struct Digest {
    branches: Vec<Sha256>,
    records: u64,
    bytes: u64,
}

impl Default for Digest {
    fn default() -> Digest {
        Digest { branches: vec![Sha256::new(); BRANCHES], records: 0, bytes: 0 }
    }
}

impl Digest {
    /// Adds the next record in key order.
    pub(super) fn add(&mut self, leaf: &Leaf) {
        let branch = usize::from(Sha256::digest(&leaf.key)[0]);
        let key_bytes = leaf.key.len() as u64;
        let value_bytes = leaf.value.len() as u64;
        let mut hash = Sha256::new();
        hash.update(key_bytes.to_be_bytes());
        hash.update(&leaf.key);
        hash.update(leaf.version.to_be_bytes());
        hash.update(&leaf.value);
        if let Some(branch) = self.branches.get_mut(branch) {
            branch.update(hash.finalize());
        }
        self.records += 1;
        self.bytes += key_bytes + value_bytes;
    }

    /// The number of records.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// The total size of keys and values.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The root hash.
    pub fn root(&self) -> [u8; 32] {
        let branches = self.branches.iter().map(|branch| branch.clone().finalize());
        branches.fold(Sha256::new(), |root, branch| root.chain_update(branch)).finalize().into()
    }
}

/// The root, in hexadecimal digits.
impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root().iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({self}, {} records)", self.records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root(records: &[(&'static str, u64, &'static str)]) -> [u8; 32] {
        let mut digest = Digest::default();
        for &(key, version, value) in records {
            digest.add(&Leaf { key: key.into(), version, value: value.into(), leased: false });
        }
        digest.root()
    }

    #[test]
    fn root_depends_on_key_version_and_value() {
        let baseline = root(&[("a", 1, "x"), ("b", 2, "y")]);
        assert_eq!(root(&[("a", 1, "x"), ("b", 2, "y")]), baseline);
        for other in [
            &[("a", 1, "x")][..],
            &[("a", 1, "x"), ("b", 3, "y")],
            &[("a", 1, "x"), ("b", 2, "z")],
            &[("a", 1, "xb"), ("", 2, "y")],
        ] {
            assert_ne!(root(other), baseline, "{other:?}");
        }
    }
}
