//! Reed–Solomon coding between blocks and shards.
//!
//! A block is split into `k` equal data shards, followed by parity shards. Any `k` shards reconstruct it.
//! Coding works on independent 64-byte columns, so a range can be reconstructed from the same range of other
//! shards (`reed-solomon-simd`, `algorithm.md`).

use std::{collections::BTreeMap, ops::Range};

use bytes::{Bytes, BytesMut};

/// The alignment at which shard ranges can be decoded independently.
const COLUMN_BYTES: usize = 64;
/// The number of replicas, given enough disks.
const COPIES: usize = 3;

/// A block's redundancy scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ErasureCode {
    /// Up to three replicas.
    Copies,
    /// Two data shards and one parity shard. Tolerates one loss at 50% overhead.
    TwoAndOne,
    /// Four data shards and two parity shards. Tolerates two losses at 50% overhead.
    FourAndTwo,
    /// `TwoAndOne` of a converted block, padded as for `FourAndTwo`. Only the head has a block's exact length,
    /// so a conversion cannot tell where `TwoAndOne` would split it.
    PaddedTwoAndOne,
}

/// A Reed–Solomon encoding or decoding error.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("could not reconstruct the block from these shards")]
pub(crate) struct CodeError(#[from] reed_solomon_simd::Error);

impl ErasureCode {
    pub(crate) const ALL: [Self; 4] =
        [Self::Copies, Self::TwoAndOne, Self::FourAndTwo, Self::PaddedTwoAndOne];

    /// The name of the code's scheme, as in `disks.redundancy`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Copies => "copies",
            Self::TwoAndOne | Self::PaddedTwoAndOne => "2+1",
            Self::FourAndTwo => "4+2",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.name().eq_ignore_ascii_case(name.trim()))
    }

    /// The code of blocks that are converted to this code's scheme.
    pub(crate) fn for_conversion(self) -> Self {
        if self == Self::TwoAndOne { Self::PaddedTwoAndOne } else { self }
    }

    /// The number of shards or replicas that a block can lose.
    pub(crate) fn parity_shards(self) -> usize {
        self.slots() - self.data_shards()
    }

    /// The indexes of a block's distinct shards.
    pub(crate) fn shards(self) -> impl Iterator<Item = u8> {
        (0..).take(if self == Self::Copies { 1 } else { self.slots() })
    }

    /// The number of shards needed to reconstruct a block.
    pub(crate) fn data_shards(self) -> usize {
        match self {
            Self::Copies => 1,
            Self::TwoAndOne | Self::PaddedTwoAndOne => 2,
            Self::FourAndTwo => 4,
        }
    }

    /// The total number of shards or replicas of a block, given enough disks.
    pub(crate) fn slots(self) -> usize {
        match self {
            Self::Copies => COPIES,
            Self::TwoAndOne | Self::PaddedTwoAndOne => 3,
            Self::FourAndTwo => 6,
        }
    }

    /// The index of the shard stored in a slot, or `None` if the code does not use the slot.
    pub(crate) fn shard_of(self, slot: usize) -> Option<u8> {
        let shard = if self == Self::Copies { 0 } else { slot };
        u8::try_from(shard).ok().filter(|_| slot < self.slots())
    }

    /// Size of each shard of a block.
    pub(crate) fn shard_bytes(self, block_bytes: usize) -> usize {
        match self {
            Self::Copies => block_bytes,
            Self::PaddedTwoAndOne => 2 * Self::FourAndTwo.shard_bytes(block_bytes),
            _ => block_bytes.div_ceil(self.data_shards()).next_multiple_of(COLUMN_BYTES),
        }
    }

    /// Encodes a block into shards; replication yields one. Fails only for an empty block.
    pub(crate) fn encode(self, block: &Bytes) -> Result<Vec<Bytes>, CodeError> {
        if self == Self::Copies {
            return Ok(vec![block.clone()]);
        }
        let bytes = self.shard_bytes(block.len());
        let mut shards: Vec<_> =
            (0..self.data_shards()).map(|part| padded(block, part * bytes, bytes)).collect();
        let parity = reed_solomon_simd::encode(self.data_shards(), self.parity_shards(), &shards)?;
        shards.extend(parity.into_iter().map(Bytes::from));
        Ok(shards)
    }

    /// Reconstructs a shard, or a range of it, from other shards. Fails if they are too few or differ in
    /// length.
    pub(crate) fn reconstruct(self, others: &BTreeMap<u8, Bytes>, target: u8) -> Result<Bytes, CodeError> {
        if let Some(shard) = others.get(&target) {
            return Ok(shard.clone());
        }
        let data_count = self.data_shards();
        let parity_count = self.parity_shards();
        let numbered = || others.iter().map(|(shard, data)| (usize::from(*shard), data));
        let data_shards = numbered().filter(|(shard, _)| *shard < data_count);
        let parity_shards = numbered()
            .filter(|(shard, _)| *shard >= data_count)
            .map(|(shard, data)| (shard - data_count, data));
        let mut restored =
            reed_solomon_simd::decode(data_count, parity_count, data_shards.clone(), parity_shards)?;
        let target = usize::from(target);
        if target < data_count {
            return Ok(restored.remove(&target).unwrap_or_default().into());
        }
        let mut all_data: BTreeMap<usize, Bytes> =
            data_shards.map(|(shard, data)| (shard, data.clone())).collect();
        all_data.extend(restored.into_iter().map(|(shard, data)| (shard, data.into())));
        let mut parity_shards = reed_solomon_simd::encode(data_count, parity_count, all_data.into_values())?;
        Ok(parity_shards.swap_remove(target - data_count).into())
    }

    /// Maps a block range to ranges of its data shards, in order.
    pub(crate) fn shard_ranges(
        self,
        block_bytes: usize,
        range: Range<usize>,
    ) -> impl Iterator<Item = (u8, Range<usize>)> {
        let bytes = self.shard_bytes(block_bytes);
        (0_u8..).take(self.data_shards()).filter_map(move |shard| {
            let start = usize::from(shard) * bytes;
            let overlap = range.start.max(start)..range.end.min(start + bytes);
            (!overlap.is_empty()).then(|| (shard, overlap.start - start..overlap.end - start))
        })
    }

    /// Expands a shard range to column boundaries, so that it can be reconstructed alone.
    pub(crate) fn columns(range: &Range<usize>) -> Range<usize> {
        range.start / COLUMN_BYTES * COLUMN_BYTES..range.end.next_multiple_of(COLUMN_BYTES)
    }
}

/// Returns `bytes` bytes starting at `from`, padded with zeros past the end of the block.
fn padded(block: &Bytes, from: usize, bytes: usize) -> Bytes {
    let overlap = block.slice(from.min(block.len())..(from + bytes).min(block.len()));
    if overlap.len() == bytes {
        return overlap;
    }
    let mut padded = BytesMut::with_capacity(bytes);
    padded.extend_from_slice(&overlap);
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
    fn lost_shards_are_reconstructed() {
        for code in [ErasureCode::TwoAndOne, ErasureCode::FourAndTwo] {
            let shards = code.encode(&block(100_001)).unwrap();
            assert_eq!(shards.len(), code.slots());
            for (one, two) in (0..shards.len()).flat_map(|one| (0..shards.len()).map(move |two| (one, two))) {
                let survives =
                    |shard: usize| shard != one && (shard != two || code == ErasureCode::TwoAndOne);
                let survivors = (0..).zip(&shards).filter(|(shard, _)| survives(usize::from(*shard)));
                let survivors: BTreeMap<u8, Bytes> =
                    survivors.map(|(shard, data)| (shard, data.clone())).collect();
                for lost in [one, two] {
                    let restored = code.reconstruct(&survivors, u8::try_from(lost).unwrap()).unwrap();
                    assert_eq!(restored, shards[lost], "{code:?}: {lost} of {survivors:?}");
                }
            }
        }
    }

    #[test]
    fn reconstruction_fails_with_too_few_shards() {
        let shards = ErasureCode::FourAndTwo.encode(&block(1_000)).unwrap();
        let three = (0..).zip(shards).skip(1).take(3).collect();
        ErasureCode::FourAndTwo.reconstruct(&three, 0).unwrap_err();
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn any_range_is_readable_with_one_lost_shard(
            bytes in 1_usize..20_000, from: prop::sample::Index, to: prop::sample::Index, which in 0_usize..4, lost in 0_u8..6,
        ) {
            let code = ErasureCode::ALL[which];
            let block = block(bytes);
            let from = from.index(bytes + 1);
            let to = to.index(bytes + 1);
            let shards = code.encode(&block).unwrap();
            let mut read = BytesMut::new();
            for (shard, part) in code.shard_ranges(bytes, from..to.max(from)) {
                if shard != lost || code == ErasureCode::Copies {
                    read.extend_from_slice(&shards[usize::from(shard)][part]);
                    continue;
                }
                let columns = ErasureCode::columns(&part);
                let others = (0..).zip(&shards).filter(|(other, _)| *other != lost);
                let others = others.map(|(other, data)| (other, data.slice(columns.clone()))).collect();
                let restored = code.reconstruct(&others, lost).unwrap();
                read.extend_from_slice(&restored[part.start - columns.start..part.end - columns.start]);
            }
            prop_assert_eq!(read, block.slice(from..to.max(from)));
        }
    }
}
