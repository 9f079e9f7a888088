//! Clients of a cloud's services, with failover, progress and result messages.
//!
//! The CLI and the backup engine share them. This crate is internal, and its API may change in any release.

pub mod connect;
pub mod context;
pub mod dns;
pub mod duration;
pub mod failure;
pub mod outcome;
pub mod session;
pub mod storage;
pub mod timestamp;
pub mod translation;
pub mod vm;
