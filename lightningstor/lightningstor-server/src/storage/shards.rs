//! On-disk shard identifiers.
//!
//! A disk identifies a block by a data ID and an index. The index encodes the erasure code, the shard and the
//! block's number within the data, so that a disk can be rebuilt without reading any object metadata:
//!
//! ```text
//! code (4 bits) · shard (4 bits) · number of the block (24 bits)
//! ```

use crate::storage::placement::{ErasureCode, Piece, group_of};
use lightningstor_extents::{BlockId, DataId};

/// The width of the block number.
const NUMBER_BITS: u32 = 24;
/// The highest block number, which object data never reaches.
pub(crate) const MANIFEST_BLOCK_NUMBER: u32 = (1 << NUMBER_BITS) - 1;

/// A shard of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShardId {
    pub(crate) data: DataId,
    /// The block's position within the data.
    pub(crate) number: u32,
    pub(crate) code: ErasureCode,
    pub(crate) shard: u8,
}

/// The placement group of an on-disk shard.
pub(crate) fn group(on_disk: BlockId) -> usize {
    group_of(&on_disk.data.0, block_number(on_disk))
}

fn block_number(on_disk: BlockId) -> u32 {
    on_disk.index & ((1 << NUMBER_BITS) - 1)
}

impl ShardId {
    /// Encodes the shard as an on-disk block ID.
    pub(crate) fn on_disk(self) -> BlockId {
        let code = match self.code {
            ErasureCode::Copies => 0,
            ErasureCode::TwoAndOne => 1,
            ErasureCode::FourAndTwo => 2,
            ErasureCode::PaddedTwoAndOne => 3,
        };
        let index = code << 28 | u32::from(self.shard) << NUMBER_BITS | self.number;
        BlockId { data: self.data, index }
    }

    /// Decodes an on-disk block ID. Returns `None` for an unknown erasure code, which a later release must
    /// have written.
    pub(crate) fn from_block_id(on_disk: BlockId) -> Option<Self> {
        let code = match on_disk.index >> 28 {
            0 => ErasureCode::Copies,
            1 => ErasureCode::TwoAndOne,
            2 => ErasureCode::FourAndTwo,
            3 => ErasureCode::PaddedTwoAndOne,
            _ => return None,
        };
        let shard = u8::try_from(on_disk.index >> NUMBER_BITS & 0xf).unwrap_or_default();
        Some(Self { data: on_disk.data, number: block_number(on_disk), code, shard })
    }

    /// The on-disk ID of a piece of the same block.
    pub(crate) fn of_piece(self, piece: Piece) -> BlockId {
        Self { code: piece.code, shard: piece.shard, ..self }.on_disk()
    }

    /// This shard as a piece on the disk with this index.
    pub(crate) fn piece(self, disk: usize) -> Piece {
        Piece { disk, code: self.code, shard: self.shard }
    }

    pub(crate) fn is_manifest(self) -> bool {
        self.number == MANIFEST_BLOCK_NUMBER
    }

    pub(crate) fn group(self) -> usize {
        group_of(&self.data.0, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_id_round_trips_through_block_id() {
        for code in ErasureCode::ALL {
            for (number, shard) in [(0, 0), (1_279, 5), ((1 << 24) - 1, 15)] {
                let id = ShardId { data: DataId([7; 16]), number, code, shard };
                assert_eq!(ShardId::from_block_id(id.on_disk()), Some(id));
                assert_eq!(group(id.on_disk()), id.group());
            }
        }
        assert_eq!(ShardId::from_block_id(BlockId { data: DataId([7; 16]), index: u32::MAX }), None);
    }
}
