//! LightningSTOR's stored records, which the server and `photon backup` and `restore` both link.
//!
//! [`layout`] declares every key, with what a restore does to it. `keys` builds them. `head` is the binary record
//! of an object version, and `records`, `replication` and `resource_counts` have the JSON records. `rules` and
//! `encryption` have the settings that are stored in both. Nothing here does I/O.
//!
//! The stored encodings are stable, but the Rust types gain fields with the service. Their modules are
//! therefore hidden, which keeps them out of the released API.

#[doc(hidden)]
pub mod encryption;
#[doc(hidden)]
pub mod head;
#[doc(hidden)]
pub mod keys;
pub mod layout;
#[doc(hidden)]
pub mod records;
#[doc(hidden)]
pub mod replication;
#[doc(hidden)]
pub mod resource_counts;
#[doc(hidden)]
pub mod rules;
