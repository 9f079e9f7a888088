//! FlashDNS's part of the metadata store: its namespace, keys, records and backends.
//!
//! The rest of the crate uses [`ServiceStore`], which hides the backend that `[metadata] backend` selects.
//! While the backend is unavailable, the data plane keeps serving its current zones.

pub(crate) mod backends;
pub(crate) mod delegations;
pub mod keys;
pub(crate) mod projects;
pub mod records;
pub(crate) mod settings;
pub(crate) mod unknown_fields;

use bytes::Bytes;
use metadata_store::{Entity, LazyStore, Namespace, Record, StoreError};

/// FlashDNS's namespace. As for all services, it uses Strong consistency and is named after the service.
pub const NAMESPACE: Namespace = flashdns_records::layout::NAMESPACE;

/// The prefix of all FlashDNS keys.
pub const PREFIX: &str = keys::PREFIX;

/// A backend-independent handle to the metadata store. It can be created before the backend is open.
pub type ServiceStore = LazyStore;

/// The former name of [`ServiceStore`].
#[deprecated(note = "use `ServiceStore` for any backend, or `flashdns_server::FlareDbMetadataStore`")]
pub type FlareDbMetadataStore = ServiceStore;

/// Encodes a record as a store value.
///
/// # Errors
/// [`StoreError::Invalid`] if serialization fails, which should not happen for this crate's records.
pub fn encode<E: Entity>(record: &E) -> Result<Bytes, StoreError> {
    metadata_store::encode(record)
}

/// Decodes a stored record.
///
/// # Errors
/// [`StoreError::Corrupt`] if the record is not a valid `E`.
pub fn decode<E: Entity>(record: &Record) -> Result<E, StoreError> {
    record.decode()
}

/// Decodes the value stored at `key`.
///
/// # Errors
/// Same as [`decode`].
pub fn decode_value<E: Entity>(key: &str, value: &[u8]) -> Result<E, StoreError> {
    metadata_store::decode(key, value)
}
