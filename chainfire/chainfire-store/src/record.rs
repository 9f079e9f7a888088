//! Record encoding: three varints (create revision, write count, lease), then the value. The last write's
//! revision is the engine's version.

use bytes::{BufMut as _, Bytes, BytesMut};
use chainfire_proto::mvccpb::KeyValue;
use flaredb_engine::{Current, EngineError, RecordView, Versioned};
use prost::encoding::{decode_varint, encode_varint};

use crate::number::{signed, unsigned};

const DAMAGED: EngineError = EngineError::Corrupt { what: "record" };
/// Maximum size of three varints.
const HEADER_BYTES_MAX: usize = 30;

/// A record's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) create_revision: u64,
    pub(crate) version: u64,
    /// The lease ID, or 0 for none.
    pub(crate) lease: i64,
}

impl Header {
    /// Encodes the header and `value` as a row.
    pub(crate) fn encode(self, value: &[u8]) -> Bytes {
        let mut row = BytesMut::with_capacity(HEADER_BYTES_MAX + value.len());
        encode_varint(self.create_revision, &mut row);
        encode_varint(self.version, &mut row);
        encode_varint(unsigned(self.lease), &mut row);
        row.put_slice(value);
        row.freeze()
    }

    /// Splits a row into its header and value.
    pub(crate) fn decode(mut row: &[u8]) -> Result<(Self, &[u8]), EngineError> {
        let mut field = || decode_varint(&mut row).map_err(|_damaged| DAMAGED);
        let create_revision = field()?;
        let version = field()?;
        let lease = signed(field()?);
        Ok((Self { create_revision, version, lease }, row))
    }

    fn record(self, key: Bytes, value: Bytes, mod_revision: u64) -> KeyValue {
        KeyValue {
            key,
            value,
            create_revision: signed(self.create_revision),
            mod_revision: signed(mod_revision),
            version: signed(self.version),
            lease: self.lease,
        }
    }
}

/// Decodes a borrowed record, copying its key and value.
pub(crate) fn from_view(record: RecordView<'_>) -> Result<KeyValue, EngineError> {
    let (header, value) = Header::decode(record.value)?;
    Ok(header.record(Bytes::copy_from_slice(record.key), Bytes::copy_from_slice(value), record.version))
}

/// Decodes a row without copying its value.
pub(crate) fn from_row(key: Bytes, row: &Bytes, version: u64) -> Result<KeyValue, EngineError> {
    let (header, value) = Header::decode(row)?;
    Ok(header.record(key, row.slice_ref(value), version))
}

/// The record that a write replaces.
#[derive(Debug)]
pub(crate) struct ExistingRecord {
    pub(crate) header: Header,
    pub(crate) current: Current,
    /// The full record, if it was loaded.
    pub(crate) kv: Option<KeyValue>,
}

impl ExistingRecord {
    pub(crate) fn decode(key: Bytes, stored: &Versioned) -> Result<Self, EngineError> {
        let current = Current::new(stored.version, &stored.value);
        let (header, value) = Header::decode(&stored.value)?;
        let kv = header.record(key, stored.value.slice_ref(value), stored.version);
        Ok(Self { header, current, kv: Some(kv) })
    }
}
