//! The *head* of an object: its metadata record, with the data inline if it is small.
//!
//! ```text
//! format byte 1 · summary length (1 byte) · summary · details length (4 bytes) · details · inline data
//! ```
//! A listing fetches [`SUMMARY_BYTES_MAX`] bytes of each head and decodes only the summary. The summary and
//! the details are protobuf messages, so later releases can add fields and still read older heads.

use std::{fmt, ops::Range, str::FromStr};

use bytes::{BufMut as _, Bytes, BytesMut};
use lightningstor_client::copy::{SOURCE_MODIFIED, SOURCE_VERSION};
use lightningstor_extents::DataId;
use lightningstor_sigv4::hex;
use metadata_store::StoreError;
use prost::Message;
use ring::digest::{SHA256, digest};

use crate::{
    rules::{
        acl::Acl,
        locks::Lock,
        tags::{self, Tags},
    },
    storage::encryption::{CryptoError, EncryptionInfo, ObjectKey},
};

const FORMAT: u8 = 1;

/// The request header that carries an object's tags. They are stored under the same name.
pub(crate) const TAGS: &str = "x-amz-tagging";

/// Stored with the headers of an object whose class is not `STANDARD`.
pub(crate) const STORAGE_CLASS: &str = "x-amz-storage-class";
/// Stored with the headers of an object, and not inherited by its copies.
pub(crate) const WEBSITE_REDIRECT: &str = "x-amz-website-redirect-location";
/// A prefix of this length always contains a head's summary.
pub(crate) const SUMMARY_BYTES_MAX: usize = 128;

/// The metadata of an object version or upload part.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Head {
    pub(crate) summary: HeadSummary,
    pub(crate) details: Details,
    /// Data stored in the record itself: a small object, or the small last part of a multipart object.
    pub(crate) inline: Bytes,
}

/// The fields of a head that listings need.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct HeadSummary {
    #[prost(uint64, tag = "1")]
    pub(crate) modified_unix_ms: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) md5: Bytes,
    /// The part count of a multipart object, which ends its ETag. 0 for other objects.
    #[prost(uint32, tag = "4")]
    pub(crate) parts: u32,
    #[prost(enumeration = "ChecksumKind", tag = "5")]
    pub(crate) checksum: i32,
    /// Whether the checksum is computed over the parts' checksums instead of the data.
    #[prost(bool, tag = "6")]
    pub(crate) is_composite: bool,
    /// Orders the versions of a key. 0 in a bucket that has never been versioned.
    #[prost(uint64, tag = "7")]
    pub(crate) sequence: u64,
    /// Distinguishes versions that reuse a sequence number. 0 for the `null` version.
    #[prost(fixed64, tag = "8")]
    pub(crate) nonce: u64,
    /// Whether this is a delete marker.
    #[prost(bool, tag = "9")]
    pub(crate) is_marker: bool,
    /// Whether the storage class is `REDUCED_REDUNDANCY`. That is only a label: the object is stored like any
    /// other.
    #[prost(bool, tag = "10")]
    pub(crate) is_reduced_redundancy: bool,
}

/// An S3 version ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum VersionId {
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
    pub(crate) fn from_request(text: &str) -> Self {
        text.parse().unwrap_or_else(|HeadDecodeError| {
            let hash = digest(&SHA256, text.as_bytes());
            Self::Imported(hash.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).max(1))
        })
    }

    pub(crate) fn nonce(self) -> u64 {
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
pub(crate) struct Details {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) checksum: Bytes,
    /// The headers stored and returned with the object, in lower case: `content-type`, `x-amz-meta-…`.
    #[prost(message, repeated, tag = "2")]
    pub(crate) headers: Vec<HeaderField>,
    /// The data on disks.
    #[prost(message, repeated, tag = "3")]
    pub(crate) stored: Vec<StoredData>,
    /// The retention and legal hold.
    #[prost(message, optional, tag = "4")]
    pub(crate) lock: Option<Lock>,
    /// Set if the data is encrypted.
    #[prost(message, optional, tag = "5")]
    pub(crate) encryption: Option<EncryptionInfo>,
    /// Whether other objects may reference the same data.
    #[prost(bool, tag = "6")]
    pub(crate) is_shared: bool,
    /// For a part, the ID of the bucket whose usage includes it. Empty for parts of earlier releases.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) counted_in: Bytes,
    /// `None`: private, and owned by the bucket's project.
    #[prost(message, optional, tag = "8")]
    pub(crate) acl: Option<Acl>,
    /// The checksums of all parts, concatenated. Empty for objects of earlier releases.
    #[prost(bytes = "bytes", tag = "9")]
    pub(crate) part_checksums: Bytes,
    /// The record's charge to the project's metadata budget. 0 for objects of earlier releases.
    #[prost(uint32, tag = "10")]
    pub(crate) charged_bytes: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HeaderField {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}

/// Object data on disks under one data ID. All blocks but the last have the same size, and their locations
/// derive from the ID and block number.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StoredData {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) block_bytes: u32,
    #[prost(enumeration = "StoredCode", tag = "4")]
    pub(crate) code: i32,
    /// The original data ID of encrypted data that was copied as stored, or empty.
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) key_id: Bytes,
}

/// The stored form of [`crate::storage::placement::ErasureCode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum StoredCode {
    Copies = 0,
    TwoAndOne = 1,
    FourAndTwo = 2,
}

/// The algorithm of the checksum stored in addition to the MD5.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum ChecksumKind {
    None = 0,
    Crc32 = 1,
    Crc32c = 2,
    Crc64Nvme = 3,
    Sha1 = 4,
    Sha256 = 5,
}

impl ChecksumKind {
    /// The algorithm's name in S3.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];
        all.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }
}

/// A head or version ID cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown object metadata format; upgrade this node")]
pub(crate) struct HeadDecodeError;

impl Head {
    /// Creates the head of a new object, filling in the summary fields that come from upload headers.
    pub(crate) fn new(mut summary: HeadSummary, mut details: Details, inline: Bytes) -> Self {
        let mut take = |name: &str| {
            let index = details.headers.iter().position(|field| field.name == name)?;
            details.headers.remove(index).value.parse().ok()
        };
        summary.modified_unix_ms = take(SOURCE_MODIFIED).unwrap_or(summary.modified_unix_ms);
        summary.nonce = take(SOURCE_VERSION).unwrap_or_default();
        summary.is_reduced_redundancy = details.headers.iter().any(|field| field.name == STORAGE_CLASS);
        Self { summary, details, inline }
    }

    /// The checksum of a part, counted from 1.
    pub(crate) fn part_checksum(&self, number: i32) -> Option<&[u8]> {
        let index = usize::try_from(number).ok()?.checked_sub(1)?;
        let checksum_bytes = self.details.checksum.len().max(1);
        self.details.part_checksums.chunks(checksum_bytes).nth(index)
    }

    pub(crate) fn encode(&self) -> Bytes {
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

    pub(crate) fn decode(value: &Bytes) -> Result<Self, HeadDecodeError> {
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
    pub(crate) fn without_data(&self) -> Self {
        Self { summary: self.summary.clone(), details: self.details.clone(), inline: Bytes::new() }
    }

    /// Returns the inline data, decrypted with `key` if the object is encrypted.
    pub(crate) fn open_inline(&self, key: Option<&ObjectKey>) -> Result<Bytes, CryptoError> {
        match (key, &self.details.encryption) {
            (Some(key), Some(encryption)) => {
                key.derive_key(encryption.salt.as_bytes())?.open(0, &self.inline)
            }
            _ => Ok(self.inline.clone()),
        }
    }

    /// The byte range of each part. An object uploaded in one request has one part.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Range<u64>> {
        let stored: u64 = self.details.stored.iter().map(|stored| stored.bytes).sum();
        let rest = self.summary.bytes.saturating_sub(stored);
        let inline = (rest > 0 || self.details.stored.is_empty()).then_some(rest);
        let mut start = 0;
        self.details.stored.iter().map(|stored| stored.bytes).chain(inline).map(move |bytes| {
            start += bytes;
            start - bytes..start
        })
    }

    /// The tags of the object.
    pub(crate) fn tags(&self) -> Tags {
        self.details.tags()
    }

    /// Parts on disks, with their ids.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (DataId, &StoredData)> {
        self.details.stored.iter().filter_map(|stored| Some((data_id(stored)?, stored)))
    }
}

impl Details {
    pub(crate) fn tags(&self) -> Tags {
        let tags = self.headers.iter().find(|field| field.name == TAGS);
        // The tags were validated before they were stored.
        tags.and_then(|field| tags::parse(&field.value).ok()).unwrap_or_default()
    }
}

fn data_id(stored: &StoredData) -> Option<DataId> {
    stored.data_id[..].try_into().ok().map(DataId)
}

impl HeadSummary {
    pub(crate) fn storage_class(&self) -> &'static str {
        if self.is_reduced_redundancy { "REDUCED_REDUNDANCY" } else { "STANDARD" }
    }

    /// Whether the object's ETag is in a comma-separated list (RFC 9110 §13.1.1). Quotes are optional.
    pub(crate) fn has_etag(&self, list: &str) -> bool {
        let actual = self.etag();
        list.split(',').any(|etag| etag.trim().trim_start_matches("W/").trim_matches('"') == actual)
    }

    /// Decodes the summary from a prefix of an encoded head.
    pub(crate) fn decode_from(prefix: &[u8]) -> Result<Self, HeadDecodeError> {
        decode_summary(prefix).map(|(summary, _)| summary)
    }

    /// The version ID.
    pub(crate) fn version(&self) -> VersionId {
        match self.nonce {
            0 => VersionId::Null,
            nonce => VersionId::Numbered { sequence: self.sequence, nonce },
        }
    }

    /// The ETag, without quotes.
    pub(crate) fn etag(&self) -> String {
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
