//! PlasmaVMC's stored records, which the server and `photon backup` and `restore` both link.
//!
//! [`layout`] declares every key, with what a restore does to it. `records` has the record types, and the other
//! modules have the types of their fields. Nothing here does I/O.
//!
//! The stored encodings are stable, but the Rust types gain fields with the service. Their modules are
//! therefore hidden, which keeps them out of the released API.

#[doc(hidden)]
pub mod backups;
#[doc(hidden)]
pub mod catalog;
#[doc(hidden)]
pub mod hardware;
#[doc(hidden)]
pub mod io_limits;
pub mod layout;
#[doc(hidden)]
pub mod lifecycle;
#[doc(hidden)]
pub mod platform;
#[doc(hidden)]
pub mod records;
