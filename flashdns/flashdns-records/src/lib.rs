//! FlashDNS's stored records, which the server and `photon restore` both link.
//!
//! [`layout`] declares every key, with what a restore does to it, and [`zones`] has the records of zones.
//!
//! The encoding of a zone's `settings` is stable, but their Rust types gain fields with the service. The
//! module is therefore hidden, which keeps it out of the released API.

pub mod layout;
pub mod owners;
#[doc(hidden)]
pub mod settings;
pub mod zones;
