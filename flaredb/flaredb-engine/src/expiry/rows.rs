//! The aux rows of expiring records.
//!
//! | row | key | value |
//! | --- | --- | --- |
//! | lifetime | `ff 6c`, the record's key | version, time to live, deadline |
//! | queue | `ff 71`, deadline, version, the record's key | time to live |
//!
//! A deadline is a value of the namespace's expiry clock, or [`WAITING`].

use bytes::Bytes;
use flaredb_proto::v1::{ExpiryState, ExpiryTick};

use crate::{EngineError, codec::take_u64};

/// ChainFire's aux rows, by which its data is recognized, all sort before these.
pub(crate) const LIFETIME_PREFIX: [u8; 2] = [0xff, b'l'];
pub(crate) const QUEUE_PREFIX: [u8; 2] = [0xff, b'q'];

/// The deadline of a record whose countdown has not started.
pub(crate) const WAITING: u64 = 0;

/// Covers the rounding of the clock, and the way of the write's response to its client.
const GRACE_MS: u64 = 100;

/// The countdowns that one command starts, and the records that it deletes. Their keys fit in a watch response.
const ROWS_PER_COMMAND_MAX: usize = 512;

const ROW_KIND: &str = "expiry row";

/// The expiry of one version of a record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lifetime {
    pub(crate) version: u64,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline_ms: u64,
}

impl Lifetime {
    pub(crate) fn decode(row: &[u8]) -> Result<Self, EngineError> {
        let (version, rest) = take_u64(row, ROW_KIND)?;
        let (ttl_ms, rest) = take_u64(rest, ROW_KIND)?;
        let (deadline_ms, _) = take_u64(rest, ROW_KIND)?;
        Ok(Self { version, ttl_ms, deadline_ms })
    }

    /// Decodes a queue row. Also returns the record's key.
    pub(crate) fn from_queue(row_key: &Bytes, row: &[u8]) -> Result<(Self, Bytes), EngineError> {
        let (deadline_ms, rest) = take_u64(row_key.get(QUEUE_PREFIX.len()..).unwrap_or_default(), ROW_KIND)?;
        let (version, key) = take_u64(rest, ROW_KIND)?;
        let (ttl_ms, _) = take_u64(row, ROW_KIND)?;
        Ok((Self { version, ttl_ms, deadline_ms }, row_key.slice_ref(key)))
    }

    /// Returns the keys and values of the record's two rows.
    pub(crate) fn rows(self, key: &[u8]) -> [(Vec<u8>, Vec<u8>); 2] {
        let lifetime = [self.version, self.ttl_ms, self.deadline_ms].map(u64::to_be_bytes).concat();
        [(lifetime_key(key), lifetime), (self.queue_key(key), self.ttl_ms.to_be_bytes().to_vec())]
    }

    pub(crate) fn queue_key(self, key: &[u8]) -> Vec<u8> {
        let mut row_key = queue_position(self.deadline_ms, self.version);
        row_key.extend_from_slice(key);
        row_key
    }

    /// Starts the countdown.
    pub(crate) fn started_at(self, clock_ms: u64) -> Self {
        Self { deadline_ms: clock_ms.saturating_add(self.ttl_ms).saturating_add(GRACE_MS), ..self }
    }

    /// At least 1, because 0 stands for a permanent record.
    pub(crate) fn left_ms(self, clock_ms: u64) -> u64 {
        if self.deadline_ms == WAITING {
            return self.ttl_ms;
        }
        self.deadline_ms.saturating_sub(clock_ms).saturating_sub(GRACE_MS).min(self.ttl_ms).max(1)
    }
}

pub(crate) fn lifetime_key(key: &[u8]) -> Vec<u8> {
    [&LIFETIME_PREFIX, key].concat()
}

pub(crate) fn queue_position(deadline_ms: u64, version: u64) -> Vec<u8> {
    [&QUEUE_PREFIX[..], &deadline_ms.to_be_bytes(), &version.to_be_bytes()].concat()
}

/// Returns the bounds of the queue rows that are due at `clock_ms`, if there can be any. The range starts after
/// the rows that earlier ticks deleted, because RocksDB would step over each of their tombstones.
pub(crate) fn due_range(state: &ExpiryState, clock_ms: u64) -> Option<(Vec<u8>, Vec<u8>)> {
    let deadline_ms = state.next_deadline_ms.max(WAITING + 1);
    let start = queue_position(deadline_ms, state.next_version);
    (deadline_ms <= clock_ms).then(|| (start, queue_position(clock_ms.saturating_add(1), 0)))
}

/// Divides a command's work evenly, so that no namespace delays the expiry of another.
pub(crate) fn rows_per_tick(ticks: &[ExpiryTick]) -> usize {
    ROWS_PER_COMMAND_MAX.div_ceil(ticks.len().max(1))
}
