//! Erasure coding between blocks and shards.
//!
//! The first shards are the block, cut into equal parts; the others are computed of them (Reed–Solomon). As many shards as there
//! are parts make the block again, whichever they are. They need not be whole: what is at the same place in each goes together,
//! in steps of 64 bytes (`reed-solomon-simd`, `algorithm.md`).

use std::{collections::BTreeMap, ops::Range};

use bytes::{Bytes, BytesMut};

/// Shards can be cut at multiples of this.
const COLUMN_BYTES: usize = 64;
/// Copies of a block, where there are disks for as many.
const COPIES: usize = 3;

/// How blocks are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ErasureCode {
    /// Whole, on up to three disks.
    Copies,
    /// In two parts and a third shard: one may be lost, for half as much room again.
    TwoAndOne,
    /// In four parts and two more shards: two may be lost, for half as much room again.
    FourAndTwo,
}

/// Shards that do not make a block.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("could not reconstruct the block from these shards")]
pub(crate) struct CodeError(#[from] reed_solomon_simd::Error);

impl ErasureCode {
    /// All there are.
    #[cfg(test)]
    pub(crate) const ALL: [Self; 3] = [Self::Copies, Self::TwoAndOne, Self::FourAndTwo];

    /// How many shards make a block.
    pub(crate) fn parts(self) -> usize {
        match self {
            Self::Copies => 1,
            Self::TwoAndOne => 2,
            Self::FourAndTwo => 4,
        }
    }

    /// How many slots of a group have a shard of each block, where there are disks for all of them.
    pub(crate) fn slots(self) -> usize {
        match self {
            Self::Copies => COPIES,
            Self::TwoAndOne => 3,
            Self::FourAndTwo => 6,
        }
    }

    /// The shard that a slot has.
    pub(crate) fn shard_of(self, slot: usize) -> Option<u8> {
        let shard = if self == Self::Copies { 0 } else { slot };
        u8::try_from(shard).ok().filter(|_| slot < self.slots())
    }

    /// Size of each shard of a block.
    pub(crate) fn shard_bytes(self, block_bytes: usize) -> usize {
        match self {
            Self::Copies => block_bytes,
            _ => block_bytes.div_ceil(self.parts()).next_multiple_of(COLUMN_BYTES),
        }
    }

    /// Makes the shards of a block. Of copies there is one.
    ///
    /// # Errors
    /// Never, for a block that is not empty.
    pub(crate) fn cut(self, block: &Bytes) -> Result<Vec<Bytes>, CodeError> {
        if self == Self::Copies {
            return Ok(vec![block.clone()]);
        }
        let bytes = self.shard_bytes(block.len());
        let mut shards: Vec<_> = (0..self.parts()).map(|part| padded(block, part * bytes, bytes)).collect();
        let more = reed_solomon_simd::encode(self.parts(), self.slots() - self.parts(), &shards)?;
        shards.extend(more.into_iter().map(Bytes::from));
        Ok(shards)
    }

    /// Makes a shard, or the same part of it, of others.
    ///
    /// # Errors
    /// When there are too few, or they are not of the same size.
    pub(crate) fn restore(self, others: &BTreeMap<u8, Bytes>, wanted: u8) -> Result<Bytes, CodeError> {
        if let Some(there) = others.get(&wanted) {
            return Ok(there.clone());
        }
        let (parts, more) = (self.parts(), self.slots() - self.parts());
        let numbered = || others.iter().map(|(shard, data)| (usize::from(*shard), data));
        let own = numbered().filter(|(shard, _)| *shard < parts);
        let computed =
            numbered().filter(|(shard, _)| *shard >= parts).map(|(shard, data)| (shard - parts, data));
        let mut restored = reed_solomon_simd::decode(parts, more, own.clone(), computed)?;
        let wanted = usize::from(wanted);
        if wanted < parts {
            return Ok(restored.remove(&wanted).unwrap_or_default().into());
        }
        let mut whole: BTreeMap<usize, Bytes> = own.map(|(shard, data)| (shard, data.clone())).collect();
        whole.extend(restored.into_iter().map(|(shard, data)| (shard, data.into())));
        let mut computed = reed_solomon_simd::encode(parts, more, whole.into_values())?;
        Ok(computed.swap_remove(wanted - parts).into())
    }

    /// Which parts of which shards a part of a block is, in order.
    pub(crate) fn pieces(
        self,
        block_bytes: usize,
        range: Range<usize>,
    ) -> impl Iterator<Item = (u8, Range<usize>)> {
        let bytes = self.shard_bytes(block_bytes);
        (0_u8..).take(self.parts()).filter_map(move |shard| {
            let start = usize::from(shard) * bytes;
            let own = range.start.max(start)..range.end.min(start + bytes);
            (!own.is_empty()).then(|| (shard, own.start - start..own.end - start))
        })
    }

    /// The smallest part of shards that has this part and can be restored alone.
    pub(crate) fn columns(range: &Range<usize>) -> Range<usize> {
        range.start / COLUMN_BYTES * COLUMN_BYTES..range.end.next_multiple_of(COLUMN_BYTES)
    }
}

/// So many bytes from a place on, with zeros behind the end.
fn padded(block: &Bytes, from: usize, bytes: usize) -> Bytes {
    let own = block.slice(from.min(block.len())..(from + bytes).min(block.len()));
    if own.len() == bytes {
        return own;
    }
    let mut padded = BytesMut::with_capacity(bytes);
    padded.extend_from_slice(&own);
    padded.resize(bytes, 0);
    padded.freeze()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn block(bytes: usize) -> Bytes {
        (0_u8..251).cycle().take(bytes).collect()
    }

    #[test]
    fn block_survives_the_loss_of_as_many_shards_as_its_code_says() {
        for code in [ErasureCode::TwoAndOne, ErasureCode::FourAndTwo] {
            let shards = code.cut(&block(100_001)).unwrap();
            assert_eq!(shards.len(), code.slots());
            for (one, two) in (0..shards.len()).flat_map(|one| (0..shards.len()).map(move |two| (one, two))) {
                let is_left = |shard: usize| shard != one && (shard != two || code == ErasureCode::TwoAndOne);
                let left = (0..).zip(&shards).filter(|(shard, _)| is_left(usize::from(*shard)));
                let left: BTreeMap<u8, Bytes> = left.map(|(shard, data)| (shard, data.clone())).collect();
                for lost in [one, two] {
                    let restored = code.restore(&left, u8::try_from(lost).unwrap()).unwrap();
                    assert_eq!(restored, shards[lost], "{code:?}: {lost} of {left:?}");
                }
            }
        }
    }

    #[test]
    fn too_few_shards_are_refused() {
        let shards = ErasureCode::FourAndTwo.cut(&block(1_000)).unwrap();
        let three = (0..).zip(shards).skip(1).take(3).collect();
        ErasureCode::FourAndTwo.restore(&three, 0).unwrap_err();
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn any_part_is_read_from_its_shards_or_from_the_same_part_of_others(
            bytes in 1_usize..20_000, from: prop::sample::Index, to: prop::sample::Index, which in 0_usize..3, lost in 0_u8..6,
        ) {
            let (code, block) = (ErasureCode::ALL[which], block(bytes));
            let (from, to) = (from.index(bytes + 1), to.index(bytes + 1));
            let shards = code.cut(&block).unwrap();
            let mut read = BytesMut::new();
            for (shard, part) in code.pieces(bytes, from..to.max(from)) {
                if shard != lost || code == ErasureCode::Copies {
                    read.extend_from_slice(&shards[usize::from(shard)][part]);
                    continue;
                }
                let columns = ErasureCode::columns(&part);
                let others = (0..).zip(&shards).filter(|(other, _)| *other != lost);
                let others = others.map(|(other, data)| (other, data.slice(columns.clone()))).collect();
                let restored = code.restore(&others, lost).unwrap();
                read.extend_from_slice(&restored[part.start - columns.start..part.end - columns.start]);
            }
            prop_assert_eq!(read, block.slice(from..to.max(from)));
        }
    }
}
