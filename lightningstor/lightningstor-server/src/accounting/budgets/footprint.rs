//! The space that records take in the metadata store.
//!
//! A record stores its own charge, and its deletion refunds exactly that. Records of earlier releases have
//! none.

use std::ops::{Add, AddAssign, Neg};

use serde::{Deserialize, Serialize};

use crate::metadata::head::Head;
pub(crate) use crate::metadata::head::charge_for;

/// An amount of metadata, or a change of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Footprint {
    pub(crate) records: i64,
    pub(crate) bytes: i64,
}

impl Footprint {
    pub(crate) fn of(head: &Head) -> Self {
        Self::from_charge(head.details.charged_bytes)
    }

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
