//! The cost of each kind of request, and the limits on a member's batch.

use flaredb_proto::v1::CommitRequest;
use prost::Message as _;

use crate::status::RequestError;

const BYTES_PER_UNIT: usize = 4 << 10;
const RECORDS_PER_UNIT: usize = 16;
const WRITE_BYTES_PER_SLOT: usize = 8 << 10;
const OPERATIONS_PER_SLOT: usize = 4;
/// A read takes at least this many slots for each thread that it may occupy.
const SLOTS_PER_THREAD: usize = 2;
const KEYS_PER_THREAD: usize = 8;
/// Deleting a namespace empties a cache that all namespaces share.
const NAMESPACE_CHANGE_UNITS: usize = 200;

// One thread applies all commands, so these bound how long a member's batch delays a service's.
const BATCH_OPS_MAX: usize = 128;
const BATCH_BYTES_MAX: usize = 2 << 20;
const PREFIX_COMPARES_MAX: usize = 4;

/// The demand of one request, as far as it is known before the request runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Work {
    pub(super) is_write: bool,
    pub(super) is_watch: bool,
    pub(super) slots: usize,
    pub(super) units: usize,
    /// The memory that the request holds while it waits.
    pub(super) bytes: usize,
    /// False for the calls with which a project without a budget inspects and deletes its namespaces.
    pub(super) needs_grant: bool,
}

impl Work {
    pub(crate) fn write(operations: usize, bytes: usize) -> Self {
        let slots = 1 + operations / OPERATIONS_PER_SLOT + bytes / WRITE_BYTES_PER_SLOT;
        let units = operations.max(1) + bytes / BYTES_PER_UNIT;
        Self { is_write: true, is_watch: false, slots, units, bytes, needs_grant: true }
    }

    /// A compare and a write count as one operation, as they do in `CompareAndSwap`.
    pub(crate) fn batch(batch: &CommitRequest) -> Self {
        let work = Self::write(batch.compares.len().max(batch.writes.len()), batch.encoded_len());
        Self { units: work.units + prefix_compares(batch) * Self::scan().units, ..work }
    }

    /// Each put also pays for the deletion at its expiry.
    pub(crate) fn expiring_batch(batch: &CommitRequest) -> Self {
        let work = Self::batch(batch);
        Self { units: work.units + batch.writes.len(), ..work }
    }

    pub(crate) fn get(keys: usize) -> Self {
        Self::read(keys.div_ceil(KEYS_PER_THREAD) * SLOTS_PER_THREAD, keys)
    }

    pub(crate) fn scan() -> Self {
        Self::read(16, 4)
    }

    pub(crate) fn events() -> Self {
        Self { is_watch: true, ..Self::read(8, 1) }
    }

    pub(crate) fn inspection() -> Self {
        Self { needs_grant: false, ..Self::scan() }
    }

    pub(crate) fn namespace_change() -> Self {
        Self { units: NAMESPACE_CHANGE_UNITS, needs_grant: false, ..Self::write(1, 0) }
    }

    fn read(slots: usize, units: usize) -> Self {
        Self { is_write: false, is_watch: false, slots, units, bytes: 0, needs_grant: true }
    }
}

pub(super) fn response_units(records: usize, bytes: usize) -> usize {
    records / RECORDS_PER_UNIT + bytes / BYTES_PER_UNIT
}

/// Checks a member's batch against the limits for projects.
pub(crate) fn check_batch(batch: &CommitRequest) -> Result<(), RequestError> {
    let limits = [
        ("writes", "operations", batch.compares.len() + batch.writes.len(), BATCH_OPS_MAX),
        ("writes", "bytes", batch.encoded_len(), BATCH_BYTES_MAX),
        ("compares", "prefixes", prefix_compares(batch), PREFIX_COMPARES_MAX),
    ];
    for (field, unit, found, limit) in limits {
        if found > limit {
            let accepted = format!("at most {limit} with a project's token");
            return Err(RequestError::invalid(field, format!("{found} {unit}"), accepted));
        }
    }
    Ok(())
}

fn prefix_compares(batch: &CommitRequest) -> usize {
    batch.compares.iter().filter(|compare| !compare.nothing_under.is_empty()).count()
}
