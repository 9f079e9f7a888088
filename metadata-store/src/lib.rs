//! The metadata store: the trait through which services store their records, and its backends.
//!
//! Start at [`MetadataStore`]; [`open()`] creates one from a service's `[metadata]` section. A service
//! declares its [`Namespace`], writes typed records ([`Entity`]) with atomic [`Commit`]s, and mirrors them in
//! a [`Cache`] or, with [`Follow`], in its own data structure. It holds a [`LazyStore`], so that it can start
//! while its database is down. Its [`layout`] lists its keys, with what a restore does to them.
//!
//! # The contract
//! - Keys are paths under the namespace's prefix. Other keys are rejected before a request is sent.
//! - A value is at most 1 MiB: either UTF-8 JSON, or a format byte from 1 to 8 (which cannot start JSON)
//!   followed by binary data.
//! - A [`Version`] is the revision that wrote a record. It increases with every commit and never repeats,
//!   even if a record is deleted and recreated. 0 means absent.
//! - All pages of a scan are read at one revision. A watch delivers whole revisions, exactly once and in
//!   order.
//! - A [`StoreError`] distinguishes a definite failure from an unknown outcome.
//!
//! [`migrate`] moves a running service's records from ChainFire to FlareDB, and the store returned by
//! [`open()`] follows the migration. [`migrate::offline`] copies between any two backends, and [`StoreGuard`]
//! rejects a store that lacks the records or is another database.
//!
//! Every backend passes the [`conformance`] suite. The suite fails every backend in `tests/it/broken`, each
//! of which violates one guarantee.
//!
//! # Non-goals
//! The crate does not automatically retry a write whose outcome is unknown, and it has no in-memory store.

mod bound;
mod cache;
mod chainfire;
mod check;
mod commit;
mod config;
pub mod conformance;
mod delimiter;
mod deprecated;
mod discovery;
mod dry_run;
#[cfg(feature = "embedded")]
mod embedded;
mod entity;
mod error;
mod flaredb;
mod follow;
mod guard;
pub mod layout;
mod lazy;
mod location;
pub mod maintenance;
pub mod migrate;
mod namespace;
mod open;
mod overlay;
mod planted;
mod record;
mod record_stream;
mod redirecting;
mod rewrite;
mod scan;
mod state_file;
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
pub use guard::{
    ACCEPT_EMPTY_FILE, StoreGuard, WrongDatabase, identity_key, mark_restored, remembers_identity,
};
pub use lazy::LazyStore;
pub use location::Location;
pub use namespace::{Namespace, SERVICES};
pub use open::{Credentials, open, open_shared};
pub use overlay::Overlay;
pub use record::{Event, Page, Record, Revision, Version};
pub use record_stream::RecordStream;
pub use rewrite::rewrite;
pub use scan::Scan;
pub use store::{MetadataStore, Watch};
pub use token::{MalformedToken, Token};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::{LateStore, Place};
