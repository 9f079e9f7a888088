//! Record sets and changes as input to a zone: owned, uncompressed and unordered.

use crate::{Name, rtype};

/// All records with the same owner and type (RFC 2181 §5), in class IN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RrSet {
    /// Owner.
    pub owner: Name,
    /// Type number.
    pub rtype: u16,
    /// Time to live in seconds, one for the whole set (RFC 2181 §5.2).
    pub ttl: u32,
    /// Record data in wire form without compression, one for each record.
    pub data: Vec<Box<[u8]>>,
}

/// One change of a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds the set, replacing any set with the same owner and type.
    Put(RrSet),
    /// Deletes the set with this owner and type, if it exists.
    Delete {
        /// Owner.
        owner: Name,
        /// Type number.
        rtype: u16,
    },
}

impl Change {
    /// The owner of the changed set.
    pub fn owner(&self) -> &Name {
        match self {
            Change::Put(set) => &set.owner,
            Change::Delete { owner, .. } => owner,
        }
    }

    /// The type of the changed set.
    pub fn rtype(&self) -> u16 {
        match self {
            Change::Put(set) => set.rtype,
            Change::Delete { rtype, .. } => *rtype,
        }
    }
}

impl RrSet {
    /// The serial, if this is an SOA set (RFC 1035 §3.3.13).
    pub fn serial(&self) -> Option<u32> {
        let data = self.data.first().filter(|_| self.rtype == rtype::SOA)?;
        let numbers = data.last_chunk::<20>()?;
        Some(u32::from_be_bytes(*numbers.first_chunk()?))
    }
}
