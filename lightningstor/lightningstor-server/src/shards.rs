//! On-disk shard identifiers.
//!
//! A disk knows blocks of some data by their numbers. The number says which block of the data it is, how that is kept, and which
//! shard this is, so that a disk can be filled again without a look at any object:
//!
//! ```text
//! code (4 bits) · shard (4 bits) · number of the block (24 bits)
//! ```

use crate::placement::{ErasureCode, group_of};
use lightningstor_extents::{BlockId, DataId};

/// Blocks of one piece of data.
const NUMBER_BITS: u32 = 24;

/// A shard of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShardId {
    pub(crate) data: DataId,
    /// Which block of the data.
    pub(crate) number: u32,
    pub(crate) code: ErasureCode,
    pub(crate) shard: u8,
}

/// The group of the block that something on a disk is a shard of.
pub(crate) fn group(on_disk: BlockId) -> usize {
    group_of(&on_disk.data.0, number(on_disk))
}

fn number(on_disk: BlockId) -> u32 {
    on_disk.index & ((1 << NUMBER_BITS) - 1)
}

impl ShardId {
    /// What it is on a disk.
    pub(crate) fn on_disk(self) -> BlockId {
        let code = match self.code {
            ErasureCode::Copies => 0,
            ErasureCode::TwoAndOne => 1,
            ErasureCode::FourAndTwo => 2,
        };
        let index = code << 28 | u32::from(self.shard) << NUMBER_BITS | self.number;
        BlockId { data: self.data, index }
    }

    /// What something on a disk is; `None`: a later version has written it.
    pub(crate) fn of(on_disk: BlockId) -> Option<Self> {
        let code = match on_disk.index >> 28 {
            0 => ErasureCode::Copies,
            1 => ErasureCode::TwoAndOne,
            2 => ErasureCode::FourAndTwo,
            _ => return None,
        };
        let shard = u8::try_from(on_disk.index >> NUMBER_BITS & 0xf).unwrap_or_default();
        Some(Self { data: on_disk.data, number: number(on_disk), code, shard })
    }

    /// The whole block, as it is called where it is kept in copies.
    pub(crate) fn as_copy(self) -> Self {
        Self { code: ErasureCode::Copies, shard: 0, ..self }
    }

    pub(crate) fn group(self) -> usize {
        group_of(&self.data.0, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_is_known_by_its_name_on_the_disk() {
        for code in ErasureCode::ALL {
            for (number, shard) in [(0, 0), (1_279, 5), ((1 << 24) - 1, 15)] {
                let id = ShardId { data: DataId([7; 16]), number, code, shard };
                assert_eq!(ShardId::of(id.on_disk()), Some(id));
                assert_eq!(group(id.on_disk()), id.group());
            }
        }
        assert_eq!(ShardId::of(BlockId { data: DataId([7; 16]), index: u32::MAX }), None);
    }
}
