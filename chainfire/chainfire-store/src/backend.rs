//! etcd's on-disk schema (buckets and row encodings), used to save ([`Export`]) and restore ([`Import`])
//! snapshots.
//!
//! Cluster-specific state is omitted in both directions: members, alarms and token signing keys.

mod export;
mod import;
mod sorted;

use bytes::Bytes;

pub use export::{Export, ExportError};
pub use import::{Import, ImportError, RevisionBump};
pub use sorted::Scratch;

pub use crate::deprecated::GoOn;
use crate::number::{signed, unsigned};

/// A bucket of etcd's database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bucket {
    /// Active alarms.
    Alarm,
    /// The auth-enabled flag and the auth revision.
    Auth,
    /// Roles.
    AuthRoles,
    /// Users.
    AuthUsers,
    /// The cluster version.
    Cluster,
    /// The key history, ordered by revision.
    Key,
    /// Leases.
    Lease,
    /// Members.
    Members,
    /// Members that were removed.
    MembersRemoved,
    /// The applied index, term and compaction revision.
    Meta,
}

impl Bucket {
    /// All buckets, sorted by name.
    pub const ALL: [Self; 10] = [
        Self::Alarm,
        Self::Auth,
        Self::AuthRoles,
        Self::AuthUsers,
        Self::Cluster,
        Self::Key,
        Self::Lease,
        Self::Members,
        Self::MembersRemoved,
        Self::Meta,
    ];

    /// The bucket's name in the database.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::AuthRoles => "authRoles",
            Self::AuthUsers => "authUsers",
            Self::Cluster => "cluster",
            Self::Key => "key",
            Self::Lease => "lease",
            Self::Members => "members",
            Self::MembersRemoved => "members_removed",
            Self::Meta => "meta",
        }
    }

    /// The store revision that a row of this bucket records, or 0 if it records none.
    pub fn revision(self, key: &[u8], value: &[u8]) -> u64 {
        let revision_key = match self {
            Self::Key => RevisionKey::decode(key),
            Self::Meta if [FINISHED, SCHEDULED].contains(&key) => RevisionKey::decode(value),
            _ => None,
        };
        revision_key.map_or(0, |revision_key| revision_key.revision)
    }
}

const ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";
const APPLIED: &[u8] = b"consistent_index";
const TERM: &[u8] = b"term";
/// Key of the revision of the last requested compaction.
const SCHEDULED: &[u8] = b"scheduledCompactRev";
/// Key of the revision of the last completed compaction.
const FINISHED: &[u8] = b"finishedCompactRev";

/// The key of a row in [`Bucket::Key`]: `revision u64 | '_' | position u64`, followed by `'t'` for a
/// tombstone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RevisionKey {
    revision: u64,
    position: u64,
    is_tombstone: bool,
}

impl RevisionKey {
    fn encode(self) -> Vec<u8> {
        let mut key = [&self.revision.to_be_bytes()[..], b"_", &self.position.to_be_bytes()].concat();
        if self.is_tombstone {
            key.push(b't');
        }
        key
    }

    /// Returns `None` if the key is malformed or its revision exceeds [`REVISION_MAX`].
    fn decode(key: &[u8]) -> Option<Self> {
        let (revision, rest) = key.split_first_chunk()?;
        let (position, end) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let revision = u64::from_be_bytes(*revision);
        let position = u64::from_be_bytes(*position);
        let is_tombstone = end == b"t";
        (revision <= REVISION_MAX && (is_tombstone || end.is_empty())).then_some(Self {
            revision,
            position,
            is_tombstone,
        })
    }
}

/// The highest accepted revision. It leaves headroom before `i64` overflows.
const REVISION_MAX: u64 = 1 << 62;

fn decode_u64(value: &Bytes) -> Option<u64> {
    value[..].try_into().ok().map(u64::from_be_bytes)
}

/// A lease's row key is its big-endian ID.
fn lease_row_key(id: i64) -> [u8; 8] {
    unsigned(id).to_be_bytes()
}

fn lease_id_from_key(name: &Bytes) -> Option<i64> {
    decode_u64(name).map(signed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn buckets_are_sorted_by_name() {
        assert!(Bucket::ALL.is_sorted_by_key(|bucket| bucket.name()));
        assert!(Bucket::ALL.is_sorted());
    }

    proptest! {
        #[test]
        fn revision_keys_round_trip_and_sort(revision in 0..=REVISION_MAX, position: u64, is_tombstone: bool, junk: Vec<u8>) {
            let revision_key = RevisionKey { revision, position, is_tombstone };
            prop_assert_eq!(RevisionKey::decode(&revision_key.encode()), Some(revision_key));
            let next = RevisionKey { position: position.saturating_add(1), ..revision_key };
            prop_assert!(position == u64::MAX || revision_key.encode() < next.encode());
            if let Some(decoded) = RevisionKey::decode(&junk) {
                prop_assert_eq!(decoded.encode(), junk);
            }
        }
    }
}
