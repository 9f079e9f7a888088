//! The page layout of bbolt. All numbers are little-endian.
//!
//! | structure | fields |
//! | --- | --- |
//! | header | page number u64, kind u16, element count u16, overflow pages u32 |
//! | leaf element | flags u32, key offset u32, key length u32, value length u32 |
//! | branch element | key offset u32, key length u32, child page u64 |
//! | meta | magic u32, version u32, page size u32, flags u32, root u64, sequence u64, freelist u64, page count u64, transaction u64, checksum u64 |
//! | bucket | root u64, sequence u64; if the root is 0, an inline page follows |
//!
//! A key offset is relative to the start of its element. The value directly follows the key.

/// Matches etcd's page size on most hosts.
pub(super) const PAGE_BYTES: usize = 4_096;
pub(super) const HEADER_BYTES: usize = 16;
/// Size of a leaf or branch element.
pub(super) const ELEMENT_BYTES: usize = 16;
pub(super) const META_BYTES: usize = 64;
/// Size of a bucket header, excluding any inline page.
pub(super) const BUCKET_BYTES: usize = 16;

pub(super) const BRANCH: u16 = 1;
pub(super) const LEAF: u16 = 2;
pub(super) const META: u16 = 4;
/// Flag of a leaf element whose value is a bucket.
pub(super) const IS_BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The freelist page number that means "not stored". bbolt then rebuilds the list by scanning.
const NO_FREELIST: u64 = u64::MAX;

/// The header at the start of every page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) number: u64,
    pub(super) kind: u16,
    pub(super) elements: u16,
    /// Number of additional contiguous pages that belong to this one.
    pub(super) overflow: u32,
}

impl Header {
    pub(super) fn encode(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&self.number.to_le_bytes());
        bytes[8..10].copy_from_slice(&self.kind.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.elements.to_le_bytes());
        bytes[12..].copy_from_slice(&self.overflow.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            number: u64_at(bytes, 0)?,
            kind: u16_at(bytes, 8)?,
            elements: u16_at(bytes, 10)?,
            overflow: u32_at(bytes, 12)?,
        })
    }
}

/// The contents of each of the first two pages. The one with the higher transaction ID is current.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) page_bytes: u32,
    /// The root page of the bucket tree.
    pub(super) root: u64,
    /// Total number of pages.
    pub(super) pages: u64,
    pub(super) transaction: u64,
}

impl Meta {
    pub(super) fn encode(self) -> [u8; META_BYTES] {
        let mut bytes = [0; META_BYTES];
        let mut put =
            |offset: usize, field: &[u8]| bytes[offset..offset + field.len()].copy_from_slice(field);
        put(0, &MAGIC.to_le_bytes());
        put(4, &VERSION.to_le_bytes());
        put(8, &self.page_bytes.to_le_bytes());
        put(16, &self.root.to_le_bytes());
        put(32, &NO_FREELIST.to_le_bytes());
        put(40, &self.pages.to_le_bytes());
        put(48, &self.transaction.to_le_bytes());
        let checksum = fnv1a(&bytes[..56]);
        bytes[56..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Returns `None` if the magic number, version or checksum is wrong.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let is_valid = u32_at(bytes, 0)? == MAGIC
            && u32_at(bytes, 4)? == VERSION
            && u64_at(bytes, 56)? == fnv1a(bytes.get(..56)?);
        is_valid.then_some(Self {
            page_bytes: u32_at(bytes, 8)?,
            root: u64_at(bytes, 16)?,
            pages: u64_at(bytes, 40)?,
            transaction: u64_at(bytes, 48)?,
        })
    }
}

/// The meta page checksum (64-bit FNV-1a).
fn fnv1a(bytes: &[u8]) -> u64 {
    let start = 0xcbf2_9ce4_8422_2325;
    bytes.iter().fold(start, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

pub(super) fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

pub(super) fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

pub(super) fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}
