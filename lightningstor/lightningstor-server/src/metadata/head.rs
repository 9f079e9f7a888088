//! Heads: what is known of an object, and the data itself where that is small.
//!
//! ```text
//! format byte 1 · length of the first part (1 byte) · what listings need · length of the second part (4 bytes) · the rest · data
//! ```
//! A listing asks for [`LISTED_BYTES_MAX`] bytes of each head and reads the first part alone. Both parts are protobuf messages:
//! a later version adds fields and reads all that earlier ones have written.

use std::{fmt, ops::Range, str::FromStr};

use bytes::{BufMut as _, Bytes, BytesMut};
use lightningstor_client::copy::{SOURCE_MODIFIED, SOURCE_VERSION};
use lightningstor_extents::DataId;
use lightningstor_sigv4::hex;
use metadata_store::StoreError;
use prost::Message;
use ring::digest::{SHA256, digest};

use crate::{
    acl::Acl,
    encryption::{ObjectKey, Sealed, Unopened},
    locks::Lock,
    tags::{self, Tags},
};

const FORMAT: u8 = 1;

/// The header by which tags are given with an object, and under which they are kept.
pub(crate) const TAGS: &str = "x-amz-tagging";

/// Stored with the headers of an object whose class is not `STANDARD`.
pub(crate) const STORAGE_CLASS: &str = "x-amz-storage-class";
/// Enough of a head for a listing.
pub(crate) const LISTED_BYTES_MAX: usize = 128;

/// An object.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Head {
    pub(crate) listed: Listed,
    pub(crate) details: Details,
    /// Data that is on no disk: all of it where it is small, and else the end of the last part.
    pub(crate) inline: Bytes,
}

/// What a listing tells of an object.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Listed {
    #[prost(uint64, tag = "1")]
    pub(crate) modified_unix_ms: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) md5: Bytes,
    /// An object of several parts has an ETag of the parts' hashes, which says how many they are.
    #[prost(uint32, tag = "4")]
    pub(crate) parts: u32,
    #[prost(enumeration = "ChecksumKind", tag = "5")]
    pub(crate) checksum: i32,
    /// The checksum is one of the parts' checksums, and not of the data.
    #[prost(bool, tag = "6")]
    pub(crate) is_composite: bool,
    /// Versions of a key are numbered in their order. 0 in a bucket that has never had versions.
    #[prost(uint64, tag = "7")]
    pub(crate) turn: u64,
    /// Tells the version from any other that has ever had this turn; 0: it has no id and is called `null`.
    #[prost(fixed64, tag = "8")]
    pub(crate) nonce: u64,
    /// It is a delete marker.
    #[prost(bool, tag = "9")]
    pub(crate) is_marker: bool,
    /// Its storage class is `REDUCED_REDUNDANCY`. That is only a label: it is stored like any other object.
    #[prost(bool, tag = "10")]
    pub(crate) is_reduced_redundancy: bool,
}

/// What clients call a version of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum VersionId {
    /// The one that was written while the bucket had no versions. There is one at most.
    Null,
    Numbered {
        turn: u64,
        nonce: u64,
    },
    /// The ID that a version had before it was imported, as the nonce that it was given.
    Imported(u64),
}

impl VersionId {
    /// The version that a request names, by its own ID or by that of another S3 service.
    pub(crate) fn requested(text: &str) -> Self {
        text.parse().unwrap_or_else(|Unreadable| {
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
            Self::Numbered { turn, nonce } => write!(f, "{turn:016x}{nonce:016x}"),
        }
    }
}

impl FromStr for VersionId {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        if text == "null" {
            return Ok(Self::Null);
        }
        let number = |part: Option<&str>| u64::from_str_radix(part?, 16).ok();
        let (turn, nonce) =
            (number(text.get(..16)), number(text.get(16..).filter(|nonce| nonce.len() == 16)));
        let (turn, nonce) = turn.zip(nonce).ok_or(Unreadable)?;
        Ok(Self::Numbered { turn, nonce })
    }
}

/// What else is known of an object.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Details {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) checksum: Bytes,
    /// Headers that were given with the object and come back with it, in lower case: `content-type`, `x-amz-meta-…`.
    #[prost(message, repeated, tag = "2")]
    pub(crate) headers: Vec<HeaderField>,
    /// The data on disks.
    #[prost(message, repeated, tag = "3")]
    pub(crate) stored: Vec<Stored>,
    /// What keeps it from being deleted.
    #[prost(message, optional, tag = "4")]
    pub(crate) lock: Option<Lock>,
    /// How the data is encrypted, if it is.
    #[prost(message, optional, tag = "5")]
    pub(crate) sealed: Option<Sealed>,
    /// Other objects may have the same data.
    #[prost(bool, tag = "6")]
    pub(crate) is_shared: bool,
    /// Of a part: the id of the bucket in whose usage it is counted. Empty for parts of earlier releases.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) counted_in: Bytes,
    /// `None`: private, and owned by the bucket's project.
    #[prost(message, optional, tag = "8")]
    pub(crate) acl: Option<Acl>,
    /// The checksums of all parts, concatenated. Empty for objects of earlier releases.
    #[prost(bytes = "bytes", tag = "9")]
    pub(crate) part_checksums: Bytes,
    /// Its charge to the project's metadata budget. 0 for objects of earlier releases.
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

/// A part of an object's data, in blocks of one size but for the last. Where a block is follows from this and its number.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Stored {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) block_bytes: u32,
    #[prost(enumeration = "KeptAs", tag = "4")]
    pub(crate) code: i32,
}

/// How the blocks are kept: see [`crate::placement::ErasureCode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum KeptAs {
    Copies = 0,
    TwoAndOne = 1,
    FourAndTwo = 2,
}

/// Which checksum is kept beside the MD5.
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
    /// What S3 calls it.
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

    pub(crate) fn named(name: &str) -> Option<Self> {
        let all = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];
        all.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }
}

/// A head cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown object metadata format; upgrade this node")]
pub(crate) struct Unreadable;

impl Head {
    /// The head of a new object. What its upload's headers say for listings moves there.
    pub(crate) fn new(mut listed: Listed, mut details: Details, inline: Bytes) -> Self {
        let mut take = |name: &str| {
            let at = details.headers.iter().position(|field| field.name == name)?;
            details.headers.remove(at).value.parse().ok()
        };
        listed.modified_unix_ms = take(SOURCE_MODIFIED).unwrap_or(listed.modified_unix_ms);
        listed.nonce = take(SOURCE_VERSION).unwrap_or_default();
        listed.is_reduced_redundancy = details.headers.iter().any(|field| field.name == STORAGE_CLASS);
        Self { listed, details, inline }
    }

    /// The checksum of a part, counted from 1.
    pub(crate) fn part_checksum(&self, number: i32) -> Option<&[u8]> {
        self.details
            .part_checksums
            .chunks(self.details.checksum.len().max(1))
            .nth(usize::try_from(number).ok()?.checked_sub(1)?)
    }

    pub(crate) fn encode(&self) -> Bytes {
        let (listed, details) = (self.listed.encoded_len(), self.details.encoded_len());
        let mut out = BytesMut::with_capacity(6 + listed + details + self.inline.len());
        out.put_u8(FORMAT);
        out.put_u8(u8::try_from(listed).unwrap_or(u8::MAX));
        out.put_slice(&self.listed.encode_to_vec());
        out.put_u32(u32::try_from(details).unwrap_or(u32::MAX));
        out.put_slice(&self.details.encode_to_vec());
        out.put_slice(&self.inline);
        out.freeze()
    }

    pub(crate) fn decode(value: &Bytes) -> Result<Self, Unreadable> {
        let (listed, rest) = split(value)?;
        let (length, _) = value.get(rest..).and_then(<[u8]>::split_first_chunk::<4>).ok_or(Unreadable)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_large| Unreadable)?;
        let (start, end) = (rest + 4, rest + 4 + length);
        let details = value.get(start..end).and_then(|part| Details::decode(part).ok()).ok_or(Unreadable)?;
        Ok(Self { listed, details, inline: value.slice(end..) })
    }

    /// The same, but for data that is here.
    pub(crate) fn without_data(&self) -> Self {
        Self { listed: self.listed.clone(), details: self.details.clone(), inline: Bytes::new() }
    }

    /// The data in the head. An encrypted object's key opens it.
    pub(crate) fn open_inline(&self, key: Option<&ObjectKey>) -> Result<Bytes, Unopened> {
        match (key, &self.details.sealed) {
            (Some(key), Some(sealed)) => key.of(sealed.salt.as_bytes())?.open(0, &self.inline),
            _ => Ok(self.inline.clone()),
        }
    }

    /// Where each part is in the object; one that came in one piece is one.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Range<u64>> {
        let stored: u64 = self.details.stored.iter().map(|stored| stored.bytes).sum();
        let rest = self.listed.bytes.saturating_sub(stored);
        let inline = (rest > 0 || self.details.stored.is_empty()).then_some(rest);
        let mut start = 0;
        self.details.stored.iter().map(|stored| stored.bytes).chain(inline).map(move |bytes| {
            start += bytes;
            start - bytes..start
        })
    }

    /// The tags of the object.
    pub(crate) fn tags(&self) -> Tags {
        let tags = self.details.headers.iter().find(|field| field.name == TAGS);
        // They were read once before they were stored.
        tags.and_then(|field| tags::parse(&field.value).ok()).unwrap_or_default()
    }

    /// Parts on disks, with their ids.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (DataId, &Stored)> {
        self.details.stored.iter().filter_map(|stored| Some((data_id(stored)?, stored)))
    }
}

fn data_id(stored: &Stored) -> Option<DataId> {
    stored.data_id[..].try_into().ok().map(DataId)
}

impl Listed {
    pub(crate) fn storage_class(&self) -> &'static str {
        if self.is_reduced_redundancy { "REDUCED_REDUNDANCY" } else { "STANDARD" }
    }

    /// Whether the object's ETag is in a comma-separated list (RFC 9110 §13.1.1). Quotes are optional.
    pub(crate) fn has_etag(&self, list: &str) -> bool {
        let own = self.etag();
        list.split(',').any(|etag| etag.trim().trim_start_matches("W/").trim_matches('"') == own)
    }

    /// Reads the first part of a head, of which this is the beginning.
    pub(crate) fn decode_from(beginning: &[u8]) -> Result<Self, Unreadable> {
        split(beginning).map(|(listed, _)| listed)
    }

    /// Which version of its object this is.
    pub(crate) fn version(&self) -> VersionId {
        match self.nonce {
            0 => VersionId::Null,
            nonce => VersionId::Numbered { turn: self.turn, nonce },
        }
    }

    /// What S3 calls the object's ETag, without quotes.
    pub(crate) fn etag(&self) -> String {
        let hash = hex(&self.md5);
        if self.parts > 0 { format!("{hash}-{}", self.parts) } else { hash }
    }
}

/// The first part, and where the next one begins.
fn split(value: &[u8]) -> Result<(Listed, usize), Unreadable> {
    let [FORMAT, length, rest @ ..] = value else { return Err(Unreadable) };
    let listed = rest.get(..usize::from(*length)).and_then(|part| Listed::decode(part).ok());
    Ok((listed.ok_or(Unreadable)?, 2 + usize::from(*length)))
}

impl From<Unreadable> for StoreError {
    fn from(error: Unreadable) -> Self {
        Self::corrupt("object metadata", error)
    }
}

#[cfg(test)]
mod tests;
