//! The space that records take in the metadata store.
//!
//! A record stores its own charge, and its deletion refunds exactly that. Records of earlier releases have
//! none.

use std::ops::{Add, AddAssign, Neg};

use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::metadata::head::Head;

/// Covers the key's prefix, the fields for listings, and a lock.
const OVERHEAD_BYTES: usize = 160;

/// An amount of metadata, or a change of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Footprint {
    pub(crate) records: i64,
    pub(crate) bytes: i64,
}

/// The charge of a record whose object key and value have this size together.
pub(crate) fn charge_for(bytes: usize) -> u32 {
    u32::try_from(OVERHEAD_BYTES + bytes).unwrap_or(u32::MAX)
}

impl Footprint {
    /// The footprint of one record.
    pub(crate) fn from_charge(charged_bytes: u32) -> Self {
        Self { records: i64::from(charged_bytes > 0), bytes: i64::from(charged_bytes) }
    }

    pub(crate) fn is_zero(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn non_negative(self) -> Self {
        Self { records: self.records.max(0), bytes: self.bytes.max(0) }
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { records: self.records + other.records, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Footprint {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Neg for Footprint {
    type Output = Self;

    fn neg(self) -> Self {
        Self { records: -self.records, bytes: -self.bytes }
    }
}

impl Head {
    /// Sets the charge for storing this head under `key`. Locking an object does not change it.
    pub(crate) fn with_charge(mut self, key: &str) -> Self {
        let lock = self.details.lock.take();
        self.details.charged_bytes = 0;
        self.details.charged_bytes = charge_for(key.len() + self.details.encoded_len() + self.inline.len());
        self.details.lock = lock;
        self
    }

    pub(crate) fn footprint(&self) -> Footprint {
        Footprint::from_charge(self.details.charged_bytes)
    }
}
