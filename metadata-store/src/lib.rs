//! The metadata store: the one trait behind which services keep their records, and what stands behind it.
//!
//! Start at [`MetadataStore`]; [`open()`] makes one from a service's `[metadata]` section. A service names its
//! [`Namespace`], writes typed records ([`Entity`]) by atomic [`Commit`]s, and follows them by a [`Cache`], or by
//! [`Follow`] into a copy of its own. It holds a [`LazyStore`], so that it starts without its database.
//!
//! # The contract
//! - Keys are paths inside the namespace's prefix; a key outside it is refused before it leaves the process.
//! - Values are of at most 1 MiB: UTF-8 JSON, or bytes behind a format byte from 1 to 8, with which no JSON begins.
//! - A [`Version`] is the revision that wrote a record. It rises with every commit and never repeats, not even after
//!   a record was deleted and created again; 0 is "absent".
//! - Pages of one scan are of one revision. A watch delivers whole revisions, once, in order.
//! - A [`StoreError`] tells "it did not happen" from "it may have happened".
//!
//! A service's records may be moved from ChainFire to FlareDB while it works: [`migrate`]. What [`open()`] returns follows them.
//! [`migrate::offline`] copies between any two backends, and [`StoreGuard`] refuses a store that lacks the records.
//!
//! Every backend passes the suite in [`conformance`], and the suite fails every backend of `tests/it/broken` that
//! breaks one promise.
//!
//! # What it refuses to do
//! It retries no write of unknown outcome by itself, and it has no store that forgets at the end of the process.

mod bound;
mod cache;
mod chainfire;
mod check;
mod commit;
mod config;
pub mod conformance;
mod discovery;
#[cfg(feature = "embedded")]
mod embedded;
mod entity;
mod error;
mod flaredb;
mod fold;
mod follow;
mod guard;
mod lazy;
mod location;
pub mod maintenance;
pub mod migrate;
mod moving;
mod namespace;
mod open;
mod planted;
mod record;
mod rewrite;
mod scan;
mod store;
mod token;
mod wire;

pub use bound::{BoundStore, ChainFireBackend, ClusterBackend, FlareDbBackend, NamespaceOwner};
pub use cache::{Cache, CacheLimits, Snapshot, Staleness};
pub use chainfire::ChainFireStore;
pub use flaredb_proto::prefix_end;

pub use commit::{Commit, Compare, IdempotencyId, Write};
pub use config::{Backend, ClusterTls, ClusterUser, ConfigIssue, MetadataConfig};
#[cfg(feature = "embedded")]
pub use embedded::EmbeddedStore;
pub use entity::{Entity, UpgradeError, decode, encode};
pub use error::{Cause, Conflict, Found, OpenError, StoreError};
pub use flaredb::FlareDbStore;
pub use follow::{Follow, Lost, Update};
pub use guard::{ACCEPT_EMPTY_FILE, StoreGuard};
pub use lazy::LazyStore;
pub use location::Location;
pub use namespace::{Namespace, SERVICES};
pub use open::{Credentials, open, open_shared};
pub use record::{Event, Page, Record, Revision, Version};
pub use rewrite::rewrite;
pub use scan::Scan;
pub use store::{MetadataStore, Watch};
pub use token::{MalformedToken, Token};

// Released names.
#[doc(hidden)]
pub use self::{LazyStore as LateStore, Location as Place};
