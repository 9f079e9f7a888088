//! The extent format: consecutive records, each aligned to 4 KiB. Pure.
//!
//! ```text
//!  0  magic "LSR2"
//!  4  the extent's nonce        ┐ so that no data, and nothing
//! 12  place, in units of 4 KiB  ┘ of elsewhere, looks like a record
//! 16  kind, and three zeros
//! 20  id of the block
//! 40  length of the body
//! 44  CRC-32 of all before it and of the hashes
//! 48  a hash for each 64 KiB of the body, 8 bytes: its CRC-64/NVME
//!  …  the body
//! ```
//! Numbers are big-endian. The hashes are there to find rot, not forgery: whoever can write to the disk can write them as well.

use crate::{BLOCK_BYTES_MAX, BlockId};

/// Records begin at multiples of this.
pub(crate) const ALIGN: u64 = PAGE_BYTES as u64;
/// The same, in memory.
pub(crate) const PAGE_BYTES: usize = 4 << 10;
/// So much of a body has one hash.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// Bytes of a record before its hashes.
pub(crate) const HEADER_BYTES: usize = 48;
/// Bytes of the largest record before its body.
pub(crate) const HEAD_BYTES_MAX: usize = head_bytes(BLOCK_BYTES_MAX);

const MAGIC: [u8; 4] = *b"LSR2";
const HASH_BYTES: usize = 8;

pub(crate) type Hash = [u8; HASH_BYTES];

/// What a record says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The body is a block.
    Block,
    /// The body is a list of ids: those blocks were deleted.
    Deletion,
}

/// A record without its body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) kind: Kind,
    /// Of a deletion: nobody's.
    pub(crate) id: BlockId,
    /// Of the body.
    pub(crate) bytes: usize,
    pub(crate) hashes: Vec<Hash>,
}

/// Where a record stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Spot {
    pub(crate) nonce: u64,
    /// In units of [`ALIGN`].
    pub(crate) at: u32,
}

/// The hash of a chunk.
pub(crate) fn hash(chunk: &[u8]) -> Hash {
    lightningstor_crc64::checksum(chunk).to_be_bytes()
}

/// Bytes of a record before its body.
pub(crate) const fn head_bytes(body_bytes: usize) -> usize {
    HEADER_BYTES + body_bytes.div_ceil(CHUNK_BYTES) * HASH_BYTES
}

/// What a record takes up, in units of [`ALIGN`].
pub(crate) fn room(body_bytes: usize) -> u32 {
    let bytes = (head_bytes(body_bytes) + body_bytes) as u64;
    u32::try_from(bytes.div_ceil(ALIGN)).unwrap_or(u32::MAX)
}

impl Header {
    pub(crate) fn new(kind: Kind, id: BlockId, body: &[u8]) -> Self {
        Self { kind, id, bytes: body.len(), hashes: body.chunks(CHUNK_BYTES).map(hash).collect() }
    }

    /// Everything before the body, at its spot.
    pub(crate) fn encode(&self, spot: Spot) -> Vec<u8> {
        let kind = match self.kind {
            Kind::Block => 1,
            Kind::Deletion => 2,
        };
        let mut out = Vec::with_capacity(head_bytes(self.bytes));
        out.extend(MAGIC);
        out.extend(spot.nonce.to_be_bytes());
        out.extend(spot.at.to_be_bytes());
        out.extend([kind, 0, 0, 0]);
        out.extend(self.id.encode());
        out.extend(u32::try_from(self.bytes).unwrap_or(u32::MAX).to_be_bytes());
        let hashes = self.hashes.concat();
        out.extend(check_sum(&out, &hashes).to_be_bytes());
        out.extend(hashes);
        out
    }

    /// How long the body of the record is that these bytes may begin; `None`: they begin none at this spot.
    pub(crate) fn promises(head: &[u8; HEADER_BYTES], spot: Spot) -> Option<usize> {
        let stands = [&MAGIC[..], &spot.nonce.to_be_bytes(), &spot.at.to_be_bytes()].concat();
        let bytes = usize::try_from(number(head, 40)).ok()?;
        (head.starts_with(&stands) && (1..=BLOCK_BYTES_MAX).contains(&bytes)).then_some(bytes)
    }

    /// The nonce that a record repeats, if these bytes begin one.
    pub(crate) fn nonce(head: &[u8; HEADER_BYTES]) -> u64 {
        let mut nonce = [0; 8];
        nonce.copy_from_slice(&head[4..12]);
        u64::from_be_bytes(nonce)
    }

    /// Reads everything before the body of a record that begins so; `None`: it is damaged.
    pub(crate) fn decode(record: &[u8], spot: Spot) -> Option<Self> {
        let head = record.first_chunk()?;
        let bytes = Self::promises(head, spot)?;
        let hashes = record.get(HEADER_BYTES..head_bytes(bytes))?;
        let kind = match head[16] {
            1 => Kind::Block,
            2 => Kind::Deletion,
            _ => return None,
        };
        if check_sum(&head[..44], hashes) != number(head, 44) {
            return None;
        }
        let mut id = [0; BlockId::BYTES];
        id.copy_from_slice(&head[20..40]);
        let hashes = hashes.as_chunks().0.to_vec();
        Some(Self { kind, id: BlockId::decode(id), bytes, hashes })
    }

    /// The first chunk of these that is not as it was written. They begin with chunk `first`.
    pub(crate) fn first_damaged(&self, first: usize, chunks: &[u8]) -> Option<usize> {
        let hashes = self.hashes.get(first..).unwrap_or_default();
        let mut read = chunks.chunks(CHUNK_BYTES).zip(hashes);
        read.position(|(chunk, wanted)| hash(chunk) != *wanted).map(|position| first + position)
    }
}

fn check_sum(head: &[u8], hashes: &[u8]) -> u32 {
    let mut sum = crc32fast::Hasher::new();
    sum.update(head);
    sum.update(hashes);
    sum.finalize()
}

fn number(head: &[u8; HEADER_BYTES], at: usize) -> u32 {
    let mut bytes = [0; 4];
    bytes.copy_from_slice(&head[at..at + 4]);
    u32::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::DataId;

    const SPOT: Spot = Spot { nonce: 7, at: 3 };

    fn encoded(body: &[u8]) -> (Header, Vec<u8>) {
        let id = BlockId { data: DataId([9; 16]), index: 5 };
        let header = Header::new(Kind::Block, id, body);
        let record = [&header.encode(SPOT)[..], body].concat();
        (header, record)
    }

    #[test]
    fn record_is_one_only_where_it_was_written() {
        let (header, record) = encoded(&[1; 200_000]);
        assert_eq!(Header::decode(&record, SPOT), Some(header));
        for elsewhere in [Spot { at: 4, ..SPOT }, Spot { nonce: 8, ..SPOT }] {
            assert_eq!(Header::decode(&record, elsewhere), None);
        }
    }

    proptest! {
        #[test]
        fn one_changed_bit_is_noticed(at in 0..HEADER_BYTES + 4 * HASH_BYTES, bit in 0..8) {
            let (_, mut record) = encoded(&[1; 200_000]);
            record[at] ^= 1_u8 << bit;
            prop_assert_eq!(Header::decode(&record, SPOT), None);
        }

        #[test]
        fn damaged_chunk_is_named(length in 1_usize..300_000, at: prop::sample::Index) {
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
