//! PlasmaVMC's part of the metadata store: its namespace, keys and records.
//!
//! The rest of the crate reads and writes through [`ServiceStore`], independently of the backend.

pub(crate) mod backends;
pub(crate) mod cleanups;
pub(crate) mod keys;
pub(crate) mod leases;

use metadata_store::{LazyStore, Namespace};
pub(crate) use plasmavmc_records::{backups, records};

/// PlasmaVMC's entry in the namespace table that all services share.
pub(crate) const NAMESPACE: Namespace = plasmavmc_records::layout::NAMESPACE;

/// A backend-independent handle to PlasmaVMC's metadata store. It exists before the backend is opened.
pub(crate) type ServiceStore = LazyStore;
