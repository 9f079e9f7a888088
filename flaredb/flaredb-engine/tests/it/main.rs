//! Tests the engine on real RocksDB databases, with an example of each guarantee and model-based property
//! tests.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod cache_only;
mod compaction;
mod deleted_records;
mod expiry;
mod formats;
mod full_disk;
mod guarantees;
mod idempotency;
mod memory;
mod model;
mod moves;
mod prefetch;
mod restart;
mod restores;
mod store;
mod subscriptions;
mod transactions;
