//! The declarations of FiberLB's records, which the server and `photon restore` both link.
//!
//! A restore reads none of these records, so their types are in the server's `metadata` module.

pub mod layout;
