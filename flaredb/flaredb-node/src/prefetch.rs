//! Decides when a replica prefetches for `apply`. That decodes every command twice, so it is done only while
//! batches wait for the disk or read many records from tables.

use std::{cell::Cell, time::Duration};

use flaredb_engine::{DiskTimer, Entry, Region};

/// A batch is slow if it takes this long, plus [`NANOS_PER_BYTE`] for each byte of its commands.
const BATCH_TIME: Duration = Duration::from_millis(5);
const NANOS_PER_BYTE: u64 = 100;
/// A single sleep may be a wait for a lock, and a single read gains nothing from threads.
const SLEEPS_MIN: u32 = 2;
/// A batch that reads this many records from tables is slow too, even if the kernel has cached them.
const COLD_RECORDS_MIN: u64 = 48;
/// How many batches are prefetched after a slow one, and after the start.
const PREFETCHED_BATCHES: u32 = 8;

thread_local! {
    /// Each region applies its entries on a thread of its own.
    static BATCHES_LEFT: Cell<u32> = const { Cell::new(PREFETCHED_BATCHES) };
}

/// Runs `apply`, after `prefetch` if a recent batch was slow.
pub(crate) fn with_prefetch<T>(
    state: &Region,
    entries: &[Entry<'_>],
    prefetch: impl FnOnce(),
    apply: impl FnOnce() -> T,
) -> T {
    let timer = DiskTimer::start();
    let bytes: usize = entries.iter().filter_map(|entry| entry.command).map(|command| command.len()).sum();
    if bytes > 0 && BATCHES_LEFT.get() > 0 {
        BATCHES_LEFT.set(BATCHES_LEFT.get() - 1);
        prefetch();
    }
    let result = apply();
    let time_max = BATCH_TIME + Duration::from_nanos(NANOS_PER_BYTE * bytes as u64);
    if state.cold_records() >= COLD_RECORDS_MIN || timer.has_waited(time_max, SLEEPS_MIN) {
        BATCHES_LEFT.set(PREFETCHED_BATCHES);
    }
    result
}
