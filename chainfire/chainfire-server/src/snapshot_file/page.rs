//! The page layout of bbolt. All numbers are little-endian.
//!
//! | what | bytes |
//! | --- | --- |
//! | header | page's number u64, kind u16, elements u16, further pages that it takes u32 |
//! | element of a leaf | kind u32, where its key is u32, bytes of the key u32, of the value u32 |
//! | element of a branch | where its key is u32, bytes of the key u32, number of the page below u64 |
//! | meta | magic u32, version u32, bytes of a page u32, flags u32, root u64, its sequence u64, free pages u64, pages u64, transaction u64, checksum u64 |
//! | bucket | root u64, sequence u64; without a root, its one page is behind them |
//!
//! Where a key is, is said from the element's own beginning; a value is right behind its key.

/// As etcd's on most machines.
pub(super) const PAGE_BYTES: usize = 4_096;
pub(super) const HEADER_BYTES: usize = 16;
/// Of leaves and branches.
pub(super) const ELEMENT_BYTES: usize = 16;
pub(super) const META_BYTES: usize = 64;
/// Of a bucket, without a page of its own.
pub(super) const BUCKET_BYTES: usize = 16;

pub(super) const BRANCH: u16 = 1;
pub(super) const LEAF: u16 = 2;
pub(super) const META: u16 = 4;
/// An element of a leaf that is a bucket.
pub(super) const IS_BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Instead of the page that lists free ones: whoever wants to know them looks which are not used.
const NO_LIST: u64 = u64::MAX;

/// Begins every page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) number: u64,
    pub(super) kind: u16,
    pub(super) elements: u16,
    /// Pages behind this one that belong to it.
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

/// What the first two pages say; of both, that of the later transaction counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) page_bytes: u32,
    /// The page of the tree of buckets.
    pub(super) root: u64,
    /// Pages of the database.
    pub(super) pages: u64,
    pub(super) transaction: u64,
}

impl Meta {
    pub(super) fn encode(self) -> [u8; META_BYTES] {
        let mut bytes = [0; META_BYTES];
        let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
        put(0, &MAGIC.to_le_bytes());
        put(4, &VERSION.to_le_bytes());
        put(8, &self.page_bytes.to_le_bytes());
        put(16, &self.root.to_le_bytes());
        put(32, &NO_LIST.to_le_bytes());
        put(40, &self.pages.to_le_bytes());
        put(48, &self.transaction.to_le_bytes());
        let checksum = fnv1a(&bytes[..56]);
        bytes[56..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// `None`: it is no meta, or damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let is_good = u32_at(bytes, 0)? == MAGIC
            && u32_at(bytes, 4)? == VERSION
            && u64_at(bytes, 56)? == fnv1a(bytes.get(..56)?);
        is_good.then_some(Self {
            page_bytes: u32_at(bytes, 8)?,
            root: u64_at(bytes, 16)?,
            pages: u64_at(bytes, 40)?,
            transaction: u64_at(bytes, 48)?,
        })
    }
}

/// The checksum of metas (FNV-1a with 64 bits).
fn fnv1a(bytes: &[u8]) -> u64 {
    let start = 0xcbf2_9ce4_8422_2325;
    bytes.iter().fold(start, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

pub(super) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}
