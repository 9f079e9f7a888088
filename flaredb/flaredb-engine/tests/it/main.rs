//! The engine against real RocksDB folders: examples of each promise, and random commands against a model.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod forgetting;
mod formats;
mod full_disk;
mod idempotency;
mod memory;
mod model;
mod moves;
mod promises;
mod restart;
mod restores;
mod store;
mod transactions;
