//! LightningSTOR's part of the metadata store: its namespace, its keys and records.
//!
//! [`ServiceStore`] is what the rest of the crate reads and writes through, whatever backend stands behind it.

pub(crate) mod backends;
pub(crate) mod head;
pub(crate) mod keys;
pub(crate) mod records;

use bytes::Bytes;
use metadata_store::{Entity, LazyStore, MetadataStore as _, Namespace, StoreError, Version};

/// The namespace, by the table that all services share.
pub(crate) const NAMESPACE: Namespace = Namespace { name: "lightningstor", prefix: keys::PREFIX };

/// LightningSTOR's metadata store, whatever the backend, and before there is one.
pub(crate) type ServiceStore = LazyStore;

/// The value of a record that replaces the stored one, with the fields that a newer process has put there.
pub(crate) async fn replacing<E: Entity + Sync>(
    store: &LazyStore,
    key: &str,
    record: &E,
) -> Result<Bytes, StoreError> {
    match store.get(key, Version::ABSENT).await? {
        Some(before) => metadata_store::rewrite(key, record, &before.value),
        None => metadata_store::encode(record),
    }
}
