//! FiberLB's part of the metadata store: its namespace, keys and records.
//!
//! The rest of the crate reads and writes through [`ServiceStore`], regardless of the backend.

pub(crate) mod access;
pub(crate) mod acme;
pub(crate) mod addresses;
pub(crate) mod backends;
pub(crate) mod cleanups;
pub(crate) mod handling;
pub(crate) mod instances;
pub(crate) mod keys;
pub(crate) mod networks;
mod protocols;
pub(crate) mod records;
pub(crate) mod sharing;
pub(crate) mod sites;
pub(crate) mod tls;

use metadata_store::{LazyStore, Namespace};

/// FiberLB's entry in the namespace table that all services share.
pub(crate) const NAMESPACE: Namespace = fiberlb_records::layout::NAMESPACE;

/// A backend-independent handle to FiberLB's metadata store. It can be created before the backend is open.
pub(crate) type ServiceStore = LazyStore;
