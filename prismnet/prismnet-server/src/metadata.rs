//! PrismNET's part of the metadata store: its namespace, keys and records.
//!
//! The rest of the crate reads and writes through [`ServiceStore`], regardless of the backend.

pub(crate) mod backends;
pub(crate) mod isolation;
pub(crate) mod keys;
pub(crate) mod owners;
pub(crate) mod records;

use metadata_store::{LazyStore, Namespace};

/// PrismNET's entry in the namespace table that all services share.
pub(crate) const NAMESPACE: Namespace = prismnet_records::layout::NAMESPACE;

/// A backend-independent handle to PrismNET's metadata store. It can exist before the backend is opened.
pub(crate) type ServiceStore = LazyStore;
