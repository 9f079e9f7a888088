//! Operator access to a service's records in ChainFire or an embedded store, for backup and restore.
//!
//! A restore takes many commits, and a service must never act on a partial one. So the store is *fenced*
//! first: the service's requests fail as unavailable, also after a crash of either side. Lifting the fence
//! compacts the history, which makes the service list its records again instead of replaying the restore.

mod chainfire;
mod client;
mod protocol;
#[cfg(feature = "embedded")]
mod server;
#[cfg(test)]
#[cfg(feature = "embedded")]
mod tests;

use async_trait::async_trait;
use bytes::Bytes;

pub(crate) use self::chainfire::fence_value;
#[cfg(feature = "embedded")]
pub(crate) use self::server::{FENCE_FILE, serve};
pub use self::{
    chainfire::{ChainFireAdmin, GateState},
    client::EmbeddedAdmin,
};
use crate::{Record, StoreError, Write};

/// A store whose records can be replaced while its service runs. Every operation may be repeated.
#[async_trait]
pub trait RestoreTarget: Send + Sync {
    /// Makes the store unavailable to its service.
    async fn fence(&self) -> Result<(), StoreError>;

    /// Reads a batch of records in key order, starting at `from`. An empty batch marks the end.
    async fn read(&self, from: Bytes) -> Result<Vec<Record>, StoreError>;

    /// Commits writes while the store is fenced.
    async fn write(&self, writes: Vec<Write>) -> Result<(), StoreError>;

    /// Compacts the history and lifts the fence.
    async fn release(&self) -> Result<(), StoreError>;
}
