//! PrismNET's part of the metadata store: its namespace, its keys and records.
//!
//! [`ServiceStore`] is what the rest of the crate reads and writes through, whatever backend stands behind it.

pub(crate) mod backends;
pub(crate) mod isolation;
pub(crate) mod keys;
pub(crate) mod owners;
pub(crate) mod records;

use metadata_store::{LazyStore, Namespace};

/// The namespace, by the table that all services share.
pub(crate) const NAMESPACE: Namespace = Namespace { name: "prismnet", prefix: keys::PREFIX };

/// PrismNET's metadata store, whatever the backend, and before there is one.
pub(crate) type ServiceStore = LazyStore;
