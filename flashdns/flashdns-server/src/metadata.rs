//! FlashDNS's part of the metadata store: its namespace, its keys and records, and the backend behind them.
//!
//! [`ServiceStore`] is what the rest of the crate reads and writes through. Which backend stands behind it is
//! `[metadata] backend`; nothing else in the crate can tell the difference. While none is there, the data plane goes on with
//! what it has.

pub(crate) mod backends;
pub mod keys;
pub(crate) mod projects;
pub mod records;
pub(crate) mod settings;
pub(crate) mod unknown_fields;

use bytes::Bytes;
use metadata_store::{Entity, LazyStore, Namespace, Record, StoreError};

/// The namespace, by the table that all services share: Strong, named after the service.
pub const NAMESPACE: Namespace = Namespace { name: "flashdns", prefix: PREFIX };

/// Every key of FlashDNS is under it.
pub const PREFIX: &str = keys::PREFIX;

/// FlashDNS's metadata store, whatever the backend, and before there is one.
pub type ServiceStore = LazyStore;

/// The former name of [`ServiceStore`].
#[deprecated(note = "use `ServiceStore` for any backend, or `flashdns_server::FlareDbMetadataStore`")]
pub type FlareDbMetadataStore = ServiceStore;

/// The value of a record.
///
/// # Errors
/// [`StoreError::Invalid`], which no record of ours should cause.
pub fn encode<E: Entity>(record: &E) -> Result<Bytes, StoreError> {
    metadata_store::encode(record)
}

/// What is in a record.
///
/// # Errors
/// [`StoreError::Corrupt`] when it is none of this kind.
pub fn decode<E: Entity>(record: &Record) -> Result<E, StoreError> {
    record.decode()
}

/// What is in the value of `key`.
///
/// # Errors
/// As [`decode`].
pub fn decode_value<E: Entity>(key: &str, value: &[u8]) -> Result<E, StoreError> {
    metadata_store::decode(key, value)
}
