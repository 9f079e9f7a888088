//! The *head* of an object: its metadata record, with the data inline if it is small.
//!
//! ```text
//! format byte 1 · summary length (1 byte) · summary · details length (4 bytes) · details · inline data
//! ```
//! A listing fetches [`SUMMARY_BYTES_MAX`] bytes of each head and decodes only the summary. The summary and
//! the details are protobuf messages, so later releases can add fields and still read older heads.

use std::{fmt, ops::Range, str::FromStr};

use bytes::{BufMut as _, Bytes, BytesMut};
use lightningstor_extents::DataId;
use lightningstor_sigv4::hex;
use metadata_store::StoreError;
use prost::Message;
use ring::digest::{SHA256, digest};

use crate::{
    encryption::{EncryptionInfo, sealed_bytes},
    rules::{
        acl::Acl,
        locks::Lock,
        tags::{self, Tags},
    },
};

const FORMAT: u8 = 1;
/// Covers the key's prefix, the fields for listings, and a lock.
const OVERHEAD_BYTES: usize = 160;

/// The request header that carries an object's tags. They are stored under the same name.
pub const TAGS: &str = "x-amz-tagging";

/// Stored with the headers of an object whose class is not `STANDARD`.
pub const STORAGE_CLASS: &str = "x-amz-storage-class";
/// Stored with the headers of an object, and not inherited by its copies.
pub const WEBSITE_REDIRECT: &str = "x-amz-website-redirect-location";
/// A prefix of this length always contains a head's summary.
pub const SUMMARY_BYTES_MAX: usize = 128;

/// The metadata of an object version or upload part.
#[derive(Debug, Clone, PartialEq)]
pub struct Head {
    pub summary: HeadSummary,
    pub details: Details,
    /// Data stored in the record itself: a small object, or the small last part of a multipart object.
    pub inline: Bytes,
}

/// The fields of a head that listings need.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HeadSummary {
    #[prost(uint64, tag = "1")]
    pub modified_unix_ms: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub md5: Bytes,
    /// The part count of a multipart object, which ends its ETag. 0 for other objects.
    #[prost(uint32, tag = "4")]
    pub parts: u32,
    #[prost(enumeration = "ChecksumKind", tag = "5")]
    pub checksum: i32,
    /// Whether the checksum is computed over the parts' checksums instead of the data.
    #[prost(bool, tag = "6")]
    pub is_composite: bool,
    /// Orders the versions of a key. 0 in a bucket that has never been versioned.
    #[prost(uint64, tag = "7")]
    pub sequence: u64,
    /// Distinguishes versions that reuse a sequence number. 0 for the `null` version.
    #[prost(fixed64, tag = "8")]
    pub nonce: u64,
    /// Whether this is a delete marker.
    #[prost(bool, tag = "9")]
    pub is_marker: bool,
    /// Whether the storage class is `REDUCED_REDUNDANCY`. That is only a label: the object is stored like any
    /// other.
    #[prost(bool, tag = "10")]
    pub is_reduced_redundancy: bool,
}

/// An S3 version ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum VersionId {
    /// The version written while versioning was off or suspended. A key has at most one.
    Null,
    Numbered {
        sequence: u64,
        nonce: u64,
    },
    /// The version's ID at the service that it was imported from, hashed to a nonce.
    Imported(u64),
}

impl VersionId {
    /// Parses the version ID of a request. An ID in another format refers to an imported version.
    pub fn from_request(text: &str) -> Self {
        text.parse().unwrap_or_else(|HeadDecodeError| {
            let hash = digest(&SHA256, text.as_bytes());
            Self::Imported(hash.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).max(1))
        })
    }

    pub fn nonce(self) -> u64 {
        match self {
            Self::Null => 0,
            Self::Numbered { nonce, .. } | Self::Imported(nonce) => nonce,
        }
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Imported(nonce) => write!(f, "{nonce:032x}"),
            Self::Numbered { sequence, nonce } => write!(f, "{sequence:016x}{nonce:016x}"),
        }
    }
}

impl FromStr for VersionId {
    type Err = HeadDecodeError;

    fn from_str(text: &str) -> Result<Self, HeadDecodeError> {
        if text == "null" {
            return Ok(Self::Null);
        }
        let number = |part: Option<&str>| u64::from_str_radix(part?, 16).ok();
        let sequence = number(text.get(..16));
        let nonce = number(text.get(16..).filter(|nonce| nonce.len() == 16));
        let (sequence, nonce) = sequence.zip(nonce).ok_or(HeadDecodeError)?;
        Ok(Self::Numbered { sequence, nonce })
    }
}

/// The fields of a head that listings do not need.
#[derive(Clone, PartialEq, Message)]
pub struct Details {
    #[prost(bytes = "bytes", tag = "1")]
    pub checksum: Bytes,
    /// The headers stored and returned with the object, in lower case: `content-type`, `x-amz-meta-…`.
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<HeaderField>,
    /// The data on disks.
    #[prost(message, repeated, tag = "3")]
    pub stored: Vec<StoredData>,
    /// The retention and legal hold.
    #[prost(message, optional, tag = "4")]
    pub lock: Option<Lock>,
    /// Set if the data is encrypted.
    #[prost(message, optional, tag = "5")]
    pub encryption: Option<EncryptionInfo>,
    /// Whether other objects may reference the same data.
    #[prost(bool, tag = "6")]
    pub is_shared: bool,
    /// For a part, the ID of the bucket whose usage includes it. Empty for parts of earlier releases.
    #[prost(bytes = "bytes", tag = "7")]
    pub counted_in: Bytes,
    /// `None`: private, and owned by the bucket's project.
    #[prost(message, optional, tag = "8")]
    pub acl: Option<Acl>,
    /// The checksums of all parts, concatenated. Empty for objects of earlier releases.
    #[prost(bytes = "bytes", tag = "9")]
    pub part_checksums: Bytes,
    /// The record's charge to the project's metadata budget. 0 for objects of earlier releases.
    #[prost(uint32, tag = "10")]
    pub charged_bytes: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct HeaderField {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// Object data on disks under one data ID. All blocks but the last have the same size, and their locations
/// derive from the ID and block number.
#[derive(Clone, PartialEq, Message)]
pub struct StoredData {
    #[prost(bytes = "bytes", tag = "1")]
    pub data_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint32, tag = "3")]
    pub block_bytes: u32,
    #[prost(enumeration = "StoredCode", tag = "4")]
    pub code: i32,
    /// The original data ID of encrypted data that was copied as stored, or empty.
    #[prost(bytes = "bytes", tag = "5")]
    pub key_id: Bytes,
}

impl StoredData {
    /// The ID from which the encryption key is derived.
    pub fn key_context(&self) -> &Bytes {
        if self.key_id.is_empty() { &self.data_id } else { &self.key_id }
    }
}

/// One block of an object's data, as it is on the disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredBlock {
    pub data: DataId,
    pub number: u32,
    /// A [`StoredCode`], which may be of a later release.
    pub code: i32,
    /// The size, including the tags of encrypted data.
    pub bytes: usize,
}

/// The stored form of the server's `ErasureCode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum StoredCode {
    Copies = 0,
    TwoAndOne = 1,
    FourAndTwo = 2,
}

/// The algorithm of the checksum stored in addition to the MD5.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ChecksumKind {
    None = 0,
    Crc32 = 1,
    Crc32c = 2,
    Crc64Nvme = 3,
    Sha1 = 4,
    Sha256 = 5,
}

impl ChecksumKind {
    /// The algorithm's name in S3.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];
        all.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }
}

/// A head or version ID cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown object metadata format; upgrade this node")]
pub struct HeadDecodeError;

impl Head {
    /// The checksum of a part, counted from 1.
    pub fn part_checksum(&self, number: i32) -> Option<&[u8]> {
        let index = usize::try_from(number).ok()?.checked_sub(1)?;
        let checksum_bytes = self.details.checksum.len().max(1);
        self.details.part_checksums.chunks(checksum_bytes).nth(index)
    }

    pub fn encode(&self) -> Bytes {
        let summary_len = self.summary.encoded_len();
        let details_len = self.details.encoded_len();
        let mut out = BytesMut::with_capacity(6 + summary_len + details_len + self.inline.len());
        out.put_u8(FORMAT);
        out.put_u8(u8::try_from(summary_len).unwrap_or(u8::MAX));
        out.put_slice(&self.summary.encode_to_vec());
        out.put_u32(u32::try_from(details_len).unwrap_or(u32::MAX));
        out.put_slice(&self.details.encode_to_vec());
        out.put_slice(&self.inline);
        out.freeze()
    }

    pub fn decode(value: &Bytes) -> Result<Self, HeadDecodeError> {
        let (summary, rest) = decode_summary(value)?;
        let (length, _) =
            value.get(rest..).and_then(<[u8]>::split_first_chunk::<4>).ok_or(HeadDecodeError)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_large| HeadDecodeError)?;
        let start = rest + 4;
        let end = rest + 4 + length;
        let details =
            value.get(start..end).and_then(|part| Details::decode(part).ok()).ok_or(HeadDecodeError)?;
        Ok(Self { summary, details, inline: value.slice(end..) })
    }

    /// Returns a copy without the inline data.
    pub fn without_data(&self) -> Self {
        Self { summary: self.summary.clone(), details: self.details.clone(), inline: Bytes::new() }
    }

    /// The byte range of each part. An object uploaded in one request has one part.
    pub fn parts(&self) -> impl Iterator<Item = Range<u64>> {
        let stored: u64 = self.details.stored.iter().map(|stored| stored.bytes).sum();
        let rest = self.summary.bytes.saturating_sub(stored);
        let inline = (rest > 0 || self.details.stored.is_empty()).then_some(rest);
        let mut start = 0;
        self.details.stored.iter().map(|stored| stored.bytes).chain(inline).map(move |bytes| {
            start += bytes;
            start - bytes..start
        })
    }

    /// Sets the charge for storing this head under `key`. Locking an object does not change it.
    pub fn with_charge(mut self, key: &str) -> Self {
        let lock = self.details.lock.take();
        self.details.charged_bytes = 0;
        self.details.charged_bytes = charge_for(key.len() + self.details.encoded_len() + self.inline.len());
        self.details.lock = lock;
        self
    }

    /// All blocks on disks, in order.
    pub fn blocks(&self) -> impl Iterator<Item = StoredBlock> + Send + use<> {
        let is_encrypted = self.details.encryption.is_some();
        let parts: Vec<_> = self.stored().map(|(data, stored)| (data, stored.clone())).collect();
        parts.into_iter().flat_map(move |(data, stored)| {
            let block_bytes = stored.block_bytes.max(1) as usize;
            let starts = (0..stored.bytes).step_by(block_bytes);
            (0..).zip(starts).map(move |(number, start)| {
                let bytes = usize::try_from(stored.bytes - start).unwrap_or(usize::MAX).min(block_bytes);
                let bytes = if is_encrypted { sealed_bytes(bytes) } else { bytes };
                StoredBlock { data, number, code: stored.code, bytes }
            })
        })
    }

    /// Whether the blocks of two heads of the same version have the same content.
    pub fn has_same_blocks(&self, other: &Self) -> bool {
        let is_encrypted = self.details.encryption.is_some();
        let layout = |stored: &StoredData| {
            (stored.bytes, stored.block_bytes, is_encrypted.then(|| stored.key_context().clone()))
        };
        self.details.encryption == other.details.encryption
            && self.details.stored.iter().map(layout).eq(other.details.stored.iter().map(layout))
    }

    /// The tags of the object.
    pub fn tags(&self) -> Tags {
        self.details.tags()
    }

    /// Parts on disks, with their ids.
    pub fn stored(&self) -> impl Iterator<Item = (DataId, &StoredData)> {
        self.details.stored.iter().filter_map(|stored| Some((data_id(stored)?, stored)))
    }
}

impl Details {
    pub fn tags(&self) -> Tags {
        let tags = self.headers.iter().find(|field| field.name == TAGS);
        // The tags were validated before they were stored.
        tags.and_then(|field| tags::parse(&field.value).ok()).unwrap_or_default()
    }
}

/// The charge of a record whose object key and value have this size together.
pub fn charge_for(bytes: usize) -> u32 {
    u32::try_from(OVERHEAD_BYTES + bytes).unwrap_or(u32::MAX)
}

fn data_id(stored: &StoredData) -> Option<DataId> {
    stored.data_id[..].try_into().ok().map(DataId)
}

impl HeadSummary {
    /// Whether both describe the same upload or deletion.
    pub fn is_same_write(&self, other: &Self) -> bool {
        self.modified_unix_ms == other.modified_unix_ms
            && self.md5 == other.md5
            && self.is_marker == other.is_marker
    }

    pub fn storage_class(&self) -> &'static str {
        if self.is_reduced_redundancy { "REDUCED_REDUNDANCY" } else { "STANDARD" }
    }

    /// Whether the object's ETag is in a comma-separated list (RFC 9110 §13.1.1). Quotes are optional.
    pub fn has_etag(&self, list: &str) -> bool {
        let actual = self.etag();
        list.split(',').any(|etag| etag.trim().trim_start_matches("W/").trim_matches('"') == actual)
    }

    /// Decodes the summary from a prefix of an encoded head.
    pub fn decode_from(prefix: &[u8]) -> Result<Self, HeadDecodeError> {
        decode_summary(prefix).map(|(summary, _)| summary)
    }

    /// The version ID.
    pub fn version(&self) -> VersionId {
        match self.nonce {
            0 => VersionId::Null,
            nonce => VersionId::Numbered { sequence: self.sequence, nonce },
        }
    }

    /// The ETag, without quotes.
    pub fn etag(&self) -> String {
        let hash = hex(&self.md5);
        if self.parts > 0 { format!("{hash}-{}", self.parts) } else { hash }
    }
}

/// Decodes the summary, and returns it with the offset of the next field.
fn decode_summary(value: &[u8]) -> Result<(HeadSummary, usize), HeadDecodeError> {
    let [FORMAT, length, rest @ ..] = value else { return Err(HeadDecodeError) };
    let summary = rest.get(..usize::from(*length)).and_then(|part| HeadSummary::decode(part).ok());
    Ok((summary.ok_or(HeadDecodeError)?, 2 + usize::from(*length)))
}

impl From<HeadDecodeError> for StoreError {
    fn from(error: HeadDecodeError) -> Self {
        Self::corrupt("object metadata", error)
    }
}

#[cfg(test)]
mod tests;
