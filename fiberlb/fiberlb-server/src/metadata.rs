//! FiberLB's part of the metadata store: its namespace, its keys and records.
//!
//! [`ServiceStore`] is what the rest of the crate reads and writes through, whatever backend stands behind it.

pub(crate) mod acme;
pub(crate) mod addresses;
pub(crate) mod backends;
pub(crate) mod handling;
pub(crate) mod keys;
pub(crate) mod networks;
pub(crate) mod notes;
mod protocols;
pub(crate) mod records;
pub(crate) mod sharing;
pub(crate) mod tls;

use metadata_store::{LazyStore, Namespace};

/// The namespace, by the table that all services share.
pub(crate) const NAMESPACE: Namespace = Namespace { name: "fiberlb", prefix: keys::PREFIX };

/// FiberLB's metadata store, whatever the backend, and before there is one.
pub(crate) type ServiceStore = LazyStore;
