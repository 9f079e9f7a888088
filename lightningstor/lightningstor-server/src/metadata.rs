//! LightningSTOR's namespace, keys and records in the metadata store.
//!
//! The rest of the crate uses [`ServiceStore`], regardless of the backend.

pub(crate) mod backends;
pub(crate) mod records;
pub(crate) mod webhooks;

use bytes::Bytes;
pub(crate) use lightningstor_records::{head, keys};
use metadata_store::{Entity, LazyStore, MetadataStore as _, Namespace, StoreError, Version};

/// LightningSTOR's entry in the namespace table that all services share.
pub(crate) const NAMESPACE: Namespace = lightningstor_records::layout::NAMESPACE;

/// LightningSTOR's metadata store on any backend. The handle exists before the backend is open.
pub(crate) type ServiceStore = LazyStore;

/// Encodes a record that replaces the stored one, preserving unknown fields written by a newer release.
pub(crate) async fn encode_replacement<E: Entity + Sync>(
    store: &LazyStore,
    key: &str,
    record: &E,
) -> Result<Bytes, StoreError> {
    match store.get(key, Version::ABSENT).await? {
        Some(previous) => metadata_store::rewrite(key, record, &previous.value),
        None => metadata_store::encode(record),
    }
}
