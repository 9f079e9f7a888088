//! Clients of a cloud's services, with failover and progress, and the [`operations`] that span several services.
//!
//! The CLI, the backup engine and the control plane share them. This crate is internal, and its API may change
//! in any release.

pub mod connect;
pub mod context;
pub mod dns;
pub mod duration;
pub mod failure;
pub mod images_key;
pub mod interruptions;
pub mod operations;
pub mod outcome;
pub mod pages;
pub mod reporter;
pub mod session;
pub mod size;
pub mod storage;
pub mod syntax;
pub mod timestamp;
pub mod translation;
pub mod vm;
