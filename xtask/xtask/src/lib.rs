//! Code that `cargo xtask` shares with `photon-e2e`: the test runner, container images, packages, external
//! programs and the cache.
//!
//! The commands themselves are the binary's modules. This crate is internal, and its API may change in any
//! release.

pub mod cache;
pub mod image;
pub mod markdown;
pub mod needs;
pub mod package;
pub mod peer_stores;
pub mod process;
pub mod runner;
pub mod selection;
pub mod summary;
pub mod web;
