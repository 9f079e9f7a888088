//! FlareDB's state machine on RocksDB: the storage layout of a region, and the commands that modify it.
//!
//! Call [`Engine::open`], get a [`Region`], and apply log entries with [`Region::apply`], or custom commands
//! with [`Region::apply_with`]. Reads ([`Region::get`], [`Region::scan`], [`Region::events`],
//! [`Region::raw_get`]) access RocksDB directly and run concurrently with `apply`.
//!
//! # Invariants
//! - `apply` is deterministic: it uses no clock, randomness or hash iteration order. It performs one atomic
//!   write that includes the applied index, so a crash never leaves an entry partially applied.
//! - A record's version is the namespace revision that wrote it. Only committed writes advance the revision,
//!   and it never repeats.
//! - Readers never see a partial revision.
//! - Where releases differ in how they apply a command, the state's [`mod@format`] selects the behaviour.
//!
//! # Scope
//! This crate does not deal with consensus or networking, and reads no clock. It is the only crate that links RocksDB.
//!
//! # Storage layout
//! | column family | key | value |
//! | --- | --- | --- |
//! | `meta` | region, kind | the applied index; the namespaces; the state's format |
//! | `cas` | namespace, escaped key, version, put or delete | a Strong record's value, for its newest version and those visible at retained revisions |
//! | `hist` | namespace, revision, position | the events of each revision, for watches |
//! | `ids` | namespace, idempotency id | the revision that the request wrote, and from format 3 on a digest of the request |
//! | `raw` | namespace, key | the winning value or tombstone in an Eventual namespace; aux rows in other namespaces, such as those of expiring records |

mod apply;
mod aux_rows;
mod batch;
mod cache_only;
mod codec;
mod compaction;
mod counters;
mod cursor;
mod deprecated;
mod disk_timer;
mod engine;
mod error;
mod events;
mod expiry;
mod files;
mod fingerprint;
pub mod format;
mod gaps;
mod growth;
mod install;
mod integrity;
mod keys;
mod memory;
mod namespace;
mod pending;
pub mod planted;
mod prefetch;
mod raw;
mod read;
mod recent;
mod region;
pub mod revision_skip;
pub mod salvage;
mod scan;
mod snapshot;
mod subscriptions;
mod transaction;
mod versions;
mod visit;

pub use apply::REUSED_IDEMPOTENCY_ID;
pub use cache_only::cache_only;
pub use disk_timer::DiskTimer;
pub use engine::{Durability, Engine, Options, RegionId};
pub use error::{EngineError, OpenError, ReadError};
pub use events::{EventBatch, EventLimits, EventRecord, RevisionEvents};
pub use expiry::ExpiryTimer;
pub use files::{PinnedFiles, VerifiedFiles};
pub use install::Install;
pub use integrity::{VerifyCursor, is_read_error, is_resource_error};
pub use memory::Memory;
pub use namespace::{NamespaceId, NamespaceInfo};
pub use raw::{RawPage, RawRecord, TombstonePage};
pub use read::Versioned;
pub use recent::Current;
pub use region::{Applied, Entry, Region};
pub use scan::{Fold, ScanPage, ScanRange, ScanRecord};
pub use snapshot::{Chunk, Renewal, Snapshot};
pub use subscriptions::PrefixSubscription;
pub use transaction::{Revision, Transaction};
pub use visit::{RecordView, Span};
