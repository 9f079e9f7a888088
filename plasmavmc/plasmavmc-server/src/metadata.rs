//! PlasmaVMC's part of the metadata store: its namespace, keys and records.
//!
//! The rest of the crate reads and writes through [`ServiceStore`], independently of the backend.

pub(crate) mod backends;
pub(crate) mod backups;
pub(crate) mod keys;
mod leases;
pub(crate) mod records;

use metadata_store::{LazyStore, Namespace};

/// PlasmaVMC's entry in the namespace table that all services share.
pub(crate) const NAMESPACE: Namespace = Namespace { name: "plasmavmc", prefix: keys::PREFIX };

/// A backend-independent handle to PlasmaVMC's metadata store. It exists before the backend is opened.
pub(crate) type ServiceStore = LazyStore;
