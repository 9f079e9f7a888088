//! Decides how much data may be stored inline in a head.
//!
//! Inline data is the fastest to write and read, but it takes space in the metadata store, which all services
//! share and every voter holds in full. Once the service's records are large, small objects go to the disks
//! too. The size is queried after a certain amount of small uploads, so an idle process sends no request.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use metadata_store::MetadataStore as _;
use photon_runtime::errors::chain;

use super::INLINE_BYTES_MAX;
use crate::metadata::ServiceStore;

/// The inline limit while the records are large. A head has about this size anyway.
pub(super) const REDUCED_INLINE_BYTES_MAX: usize = 256;
/// A sixth of FlareDB's default namespace limit, and less than a project's default metadata budget.
const LARGE_BYTES: u64 = 8 << 30;
/// The amount of small uploads between two queries.
const QUERY_INTERVAL_BYTES: u64 = 16 << 20;

/// The inline limit of a process. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct InlineLimit(Arc<State>);

#[derive(Debug)]
struct State {
    store: ServiceStore,
    large_bytes: u64,
    is_large: AtomicBool,
    uploaded_bytes: AtomicU64,
}

impl InlineLimit {
    pub(crate) fn new(store: ServiceStore) -> Self {
        Self::with_threshold(store, LARGE_BYTES)
    }

    pub(crate) fn with_threshold(store: ServiceStore, large_bytes: u64) -> Self {
        let is_large = AtomicBool::new(false);
        Self(Arc::new(State { store, large_bytes, is_large, uploaded_bytes: AtomicU64::new(0) }))
    }

    /// Returns the limit for an upload of `declared_bytes`.
    pub(super) async fn bytes_max(&self, declared_bytes: Option<u64>) -> usize {
        let bytes = declared_bytes.unwrap_or(INLINE_BYTES_MAX as u64);
        if bytes > REDUCED_INLINE_BYTES_MAX as u64 && bytes <= INLINE_BYTES_MAX as u64 {
            let before = self.0.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
            if before.next_multiple_of(QUERY_INTERVAL_BYTES) < before + bytes {
                Box::pin(self.refresh()).await;
            }
        }
        if self.0.is_large.load(Ordering::Relaxed) { REDUCED_INLINE_BYTES_MAX } else { INLINE_BYTES_MAX }
    }

    async fn refresh(&self) {
        match self.0.store.size_bytes().await {
            Ok(bytes) => {
                let is_large = bytes.is_some_and(|bytes| bytes >= self.0.large_bytes);
                self.0.is_large.store(is_large, Ordering::Relaxed);
            }
            Err(error) => tracing::warn!(error = %chain(&error), "could not read the size of the metadata"),
        }
    }
}
