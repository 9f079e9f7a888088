//! The extent format: consecutive records, each aligned to 4 KiB. Pure.
//!
//! ```text
//!  0  magic "LSR2"
//!  4  the extent's nonce        ┐ so that user data or a misplaced
//! 12  offset, in 4 KiB pages    ┘ copy cannot pass for a record
//! 16  kind, and three zeros
//! 20  id of the block
//! 40  length of the body
//! 44  CRC-32 of the preceding fields and the hashes
//! 48  a hash for each 64 KiB of the body, 8 bytes: its CRC-64/NVME
//!  …  the body
//! ```
//! Numbers are big-endian. The hashes detect bit rot, not tampering: an attacker who can write to the disk
//! can rewrite them too.

use crate::{BLOCK_BYTES_MAX, BlockId};

/// Records begin at multiples of this.
pub(crate) const ALIGN: u64 = PAGE_BYTES as u64;
/// The page size, which is also the alignment in memory.
pub(crate) const PAGE_BYTES: usize = 4 << 10;
/// The length of body data that one hash covers.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// The length of the fixed header, without the hashes.
pub(crate) const HEADER_BYTES: usize = 48;
/// The maximum length of a header, including its hashes.
pub(crate) const HEAD_BYTES_MAX: usize = head_bytes(BLOCK_BYTES_MAX);

const MAGIC: [u8; 4] = *b"LSR2";
const HASH_BYTES: usize = 8;

pub(crate) type Hash = [u8; HASH_BYTES];

/// The type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The body is a block.
    Block,
    /// A tombstone record. The body lists the IDs of deleted blocks.
    Deletion,
}

/// A record without its body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) kind: Kind,
    /// A placeholder in tombstone records.
    pub(crate) id: BlockId,
    /// The length of the body.
    pub(crate) bytes: usize,
    pub(crate) hashes: Vec<Hash>,
}

/// The extent and offset that a record is bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordPosition {
    pub(crate) nonce: u64,
    /// In units of [`ALIGN`].
    pub(crate) page: u32,
}

/// The hash of a chunk.
pub(crate) fn hash(chunk: &[u8]) -> Hash {
    lightningstor_crc64::checksum(chunk).to_be_bytes()
}

/// The length of a record's header, including its hashes.
pub(crate) const fn head_bytes(body_bytes: usize) -> usize {
    HEADER_BYTES + body_bytes.div_ceil(CHUNK_BYTES) * HASH_BYTES
}

/// The number of pages that a record occupies.
pub(crate) fn record_pages(body_bytes: usize) -> u32 {
    let bytes = (head_bytes(body_bytes) + body_bytes) as u64;
    u32::try_from(bytes.div_ceil(ALIGN)).unwrap_or(u32::MAX)
}

impl Header {
    pub(crate) fn new(kind: Kind, id: BlockId, body: &[u8]) -> Self {
        Self { kind, id, bytes: body.len(), hashes: body.chunks(CHUNK_BYTES).map(hash).collect() }
    }

    /// Encodes the header and hashes of a record at `position`.
    pub(crate) fn encode(&self, position: RecordPosition) -> Vec<u8> {
        let kind = match self.kind {
            Kind::Block => 1,
            Kind::Deletion => 2,
        };
        let mut out = Vec::with_capacity(head_bytes(self.bytes));
        out.extend(MAGIC);
        out.extend(position.nonce.to_be_bytes());
        out.extend(position.page.to_be_bytes());
        out.extend([kind, 0, 0, 0]);
        out.extend(self.id.encode());
        out.extend(u32::try_from(self.bytes).unwrap_or(u32::MAX).to_be_bytes());
        let hashes = self.hashes.concat();
        out.extend(header_crc(&out, &hashes).to_be_bytes());
        out.extend(hashes);
        out
    }

    /// Returns the body length if these bytes look like a record header at `position`. Does not verify the
    /// CRC.
    pub(crate) fn peek_body_bytes(head: &[u8; HEADER_BYTES], position: RecordPosition) -> Option<usize> {
        let prefix = [&MAGIC[..], &position.nonce.to_be_bytes(), &position.page.to_be_bytes()].concat();
        let bytes = usize::try_from(read_u32(head, 40)).ok()?;
        (head.starts_with(&prefix) && (1..=BLOCK_BYTES_MAX).contains(&bytes)).then_some(bytes)
    }

    /// Reads the nonce field without validating the header.
    pub(crate) fn nonce(head: &[u8; HEADER_BYTES]) -> u64 {
        let mut nonce = [0; 8];
        nonce.copy_from_slice(&head[4..12]);
        u64::from_be_bytes(nonce)
    }

    /// Decodes the header at the start of `record`. Returns `None` if it is damaged.
    pub(crate) fn decode(record: &[u8], position: RecordPosition) -> Option<Self> {
        let head = record.first_chunk()?;
        let bytes = Self::peek_body_bytes(head, position)?;
        let hashes = record.get(HEADER_BYTES..head_bytes(bytes))?;
        let kind = match head[16] {
            1 => Kind::Block,
            2 => Kind::Deletion,
            _ => return None,
        };
        if header_crc(&head[..44], hashes) != read_u32(head, 44) {
            return None;
        }
        let mut id = [0; BlockId::BYTES];
        id.copy_from_slice(&head[20..40]);
        let hashes = hashes.as_chunks().0.to_vec();
        Some(Self { kind, id: BlockId::decode(id), bytes, hashes })
    }

    /// Returns the index of the first chunk that fails its checksum. `chunks` starts at index `first`.
    pub(crate) fn first_damaged(&self, first: usize, chunks: &[u8]) -> Option<usize> {
        let hashes = self.hashes.get(first..).unwrap_or_default();
        let mut pairs = chunks.chunks(CHUNK_BYTES).zip(hashes);
        pairs.position(|(chunk, expected)| hash(chunk) != *expected).map(|position| first + position)
    }
}

fn header_crc(head: &[u8], hashes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(head);
    hasher.update(hashes);
    hasher.finalize()
}

fn read_u32(head: &[u8; HEADER_BYTES], offset: usize) -> u32 {
    let mut bytes = [0; 4];
    bytes.copy_from_slice(&head[offset..offset + 4]);
    u32::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::DataId;

    const POSITION: RecordPosition = RecordPosition { nonce: 7, page: 3 };

    fn encoded(body: &[u8]) -> (Header, Vec<u8>) {
        let id = BlockId { data: DataId([9; 16]), index: 5 };
        let header = Header::new(Kind::Block, id, body);
        let record = [&header.encode(POSITION)[..], body].concat();
        (header, record)
    }

    #[test]
    fn record_is_valid_only_at_its_position() {
        let (header, record) = encoded(&[1; 200_000]);
        assert_eq!(Header::decode(&record, POSITION), Some(header));
        for wrong_position in
            [RecordPosition { page: 4, ..POSITION }, RecordPosition { nonce: 8, ..POSITION }]
        {
            assert_eq!(Header::decode(&record, wrong_position), None);
        }
    }

    proptest! {
        #[test]
        fn header_bit_flip_is_detected(at in 0..HEADER_BYTES + 4 * HASH_BYTES, bit in 0..8) {
            let (_, mut record) = encoded(&[1; 200_000]);
            record[at] ^= 1_u8 << bit;
            prop_assert_eq!(Header::decode(&record, POSITION), None);
        }

        #[test]
        fn damaged_chunk_is_located(length in 1_usize..300_000, at: prop::sample::Index) {
            let mut body = vec![3; length];
            let (header, _) = encoded(&body);
            prop_assert_eq!(header.first_damaged(0, &body), None);
            let at = at.index(length);
            body[at] ^= 1;
            let chunk = at / CHUNK_BYTES;
            prop_assert_eq!(header.first_damaged(0, &body), Some(chunk));
            prop_assert_eq!(header.first_damaged(chunk, &body[chunk * CHUNK_BYTES..]), Some(chunk));
        }
    }
}
