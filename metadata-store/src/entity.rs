//! Typed records: JSON tagged with a kind and a schema version, so that newer releases can read older
//! records.
//!
//! ```json
//! {"kind": "Zone", "schema": 1, "record": {"name": "example.org.", …}}
//! ```
//! A release reads every schema up to its own with [`Entity::upgrade`], and rejects newer schemas instead of
//! dropping their fields.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{Cause, StoreError};

/// A record type of a service.
pub trait Entity: Serialize + DeserializeOwned {
    /// The type's name in the store. It must never change.
    const KIND: &'static str;
    /// The schema version that this release writes, starting at 1. Increment it if an older release would
    /// misread the record.
    const SCHEMA: u32;

    /// Upgrades a record from schema `from` to `from + 1`. Called repeatedly until it reaches
    /// [`Self::SCHEMA`].
    ///
    /// # Errors
    /// If the record cannot be upgraded. The default implementation always fails.
    fn upgrade(from: u32, record: Value) -> Result<Value, UpgradeError> {
        drop(record);
        Err(UpgradeError(format!("no migration from schema {from} of {}", Self::KIND)))
    }
}

/// Why a record of an earlier schema cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UpgradeError(pub String);

#[derive(Serialize)]
struct Envelope<'a, E> {
    kind: &'static str,
    schema: u32,
    record: &'a E,
}

/// A value's kind and schema. Parsed first, because the record's layout depends on them.
#[derive(Deserialize)]
struct Head<'a> {
    #[serde(borrow)]
    kind: Cow<'a, str>,
    schema: u32,
}

#[derive(Deserialize)]
struct Body<T> {
    record: T,
}

/// A mismatch between a stored record and the requested type.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error("it is a {found}, not a {expected}")]
    Kind { found: String, expected: &'static str },
    #[error("it has schema {found}, this program knows up to {known}; use a newer one")]
    NewerSchema { found: u32, known: u32 },
}

/// Serializes a record with its kind and schema.
///
/// # Errors
/// [`StoreError::Invalid`] if the record cannot be represented in JSON.
pub fn encode<E: Entity>(record: &E) -> Result<Bytes, StoreError> {
    let envelope = Envelope { kind: E::KIND, schema: E::SCHEMA, record };
    serde_json::to_vec(&envelope).map(Bytes::from).map_err(encode_error)
}

fn encode_error(error: serde_json::Error) -> StoreError {
    StoreError::invalid("value", error.to_string(), "a value that JSON can represent")
}

/// Deserializes the value of `key`, upgrading it if necessary.
///
/// # Errors
/// [`StoreError::Corrupt`] if the value is malformed, or has another kind or an unknown schema.
pub fn decode<E: Entity>(key: &str, value: &[u8]) -> Result<E, StoreError> {
    read(value).map_err(|source| StoreError::corrupt(key, source))
}

fn read<E: Entity>(value: &[u8]) -> Result<E, Cause> {
    let current = in_current_schema(value, E::KIND, E::SCHEMA, E::upgrade)?;
    Ok(serde_json::from_slice::<Body<E>>(&current)?.record)
}

/// Checks a value's kind and upgrades it if necessary. Returns text, so that each record type needs only one
/// deserializer.
fn in_current_schema<'a>(
    value: &'a [u8],
    expected_kind: &'static str,
    current_schema: u32,
    upgrade: fn(u32, Value) -> Result<Value, UpgradeError>,
) -> Result<Cow<'a, [u8]>, Cause> {
    let Head { kind, schema } = serde_json::from_slice(value)?;
    if kind != expected_kind {
        return Err(DecodeError::Kind { found: kind.into_owned(), expected: expected_kind }.into());
    }
    if schema > current_schema {
        return Err(DecodeError::NewerSchema { found: schema, known: current_schema }.into());
    }
    if schema == current_schema {
        return Ok(Cow::Borrowed(value));
    }
    let Body { record } = serde_json::from_slice::<Body<Value>>(value)?;
    let record = (schema..current_schema).try_fold(record, |record, from| upgrade(from, record))?;
    let upgraded = Envelope { kind: expected_kind, schema: current_schema, record: &record };
    Ok(Cow::Owned(serde_json::to_vec(&upgraded)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Pool {
        name: String,
        members: Vec<String>,
    }

    impl Entity for Pool {
        const KIND: &'static str = "Pool";
        const SCHEMA: u32 = 3;

        fn upgrade(from: u32, mut record: Value) -> Result<Value, UpgradeError> {
            match from {
                1 => record["member"] = "a".into(),
                2 => record["members"] = vec![record["member"].take()].into(),
                _ => return Err(UpgradeError(format!("no schema {from}"))),
            }
            Ok(record)
        }
    }

    fn message(value: &str) -> String {
        let error = decode::<Pool>("/x/1", value.as_bytes()).unwrap_err();
        let source = std::error::Error::source(&error).unwrap();
        format!("{error}: {source}")
    }

    #[test]
    fn record_round_trips_with_kind_and_schema() {
        let pool = Pool { name: "web".to_owned(), members: vec!["a".to_owned()] };
        let value = encode(&pool).unwrap();
        assert_eq!(&value[..], br#"{"kind":"Pool","schema":3,"record":{"name":"web","members":["a"]}}"#);
        assert_eq!(decode::<Pool>("/x/1", &value).unwrap(), pool);
    }

    #[test]
    fn older_schema_is_upgraded_stepwise() {
        let old = br#"{"kind":"Pool","schema":1,"record":{"name":"web"}}"#;
        assert_eq!(decode::<Pool>("/x/1", old).unwrap().members, ["a"]);
    }

    #[test]
    fn newer_schema_or_wrong_kind_is_rejected() {
        let newer = message(r#"{"kind":"Pool","schema":4,"record":{}}"#);
        assert_eq!(
            newer,
            "/x/1: the stored record cannot be read: it has schema 4, this program knows up to 3; use a newer one"
        );
        assert!(message(r#"{"kind":"Zone","schema":1,"record":{}}"#).ends_with("it is a Zone, not a Pool"));
        assert!(message(r#"{"kind":"Pool","schema":0,"record":{}}"#).ends_with("no schema 0"));
        assert!(message("[]").contains("cannot be read"));
    }
}
