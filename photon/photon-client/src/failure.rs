//! Errors that decide a command's exit code.

pub use photon_runtime::operator::Misuse;

/// A change was stored but is not in effect on every node. The exit code is 5.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotApplied(pub String);
