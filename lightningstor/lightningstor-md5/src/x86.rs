//! Sixteen streams in one register, or eight: AVX-512 and AVX2.
//!
//! Invariant: a value of [`Sixteen`] or [`Eight`] exists only inside the functions that [`fastest`] gives, which it does where
//! the processor has these instructions.

use std::arch::{asm, x86_64::*};

use crate::{
    BLOCK_BYTES,
    compress::{Word, compress},
    lanes::{Blocks, LANES},
};

/// Hashes as many blocks of each stream as there are; the state has each word of all streams side by side. Only so many of the
/// first lanes need be hashed.
type Hash = fn(&mut [[u32; LANES]; 4], &[Blocks<'_>; LANES], usize);

#[derive(Clone, Copy)]
struct Sixteen(__m512i);

#[derive(Clone, Copy)]
struct Eight(__m256i);

/// What this processor does best; `None`: hash one stream after the other.
pub(crate) fn fastest() -> Option<Hash> {
    if has_avx512() {
        // SAFETY: the processor has AVX-512.
        return Some(|state, blocks, needed| unsafe { by_sixteen(state, blocks, needed) });
    }
    // SAFETY: the processor has AVX2.
    is_x86_feature_detected!("avx2")
        .then_some(|state, blocks, needed| unsafe { by_eight(state, blocks, needed) })
}

fn has_avx512() -> bool {
    is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512vl")
}

/// Half a register is faster where it is enough.
#[target_feature(enable = "avx512f,avx512vl")]
fn by_sixteen(state: &mut [[u32; LANES]; 4], blocks: &[Blocks<'_>; LANES], needed: usize) {
    if needed <= LANES / 2 {
        in_halves(state, blocks, needed);
    } else {
        hash::<Sixteen, LANES>(state.each_mut(), blocks);
    }
}

#[target_feature(enable = "avx2")]
fn by_eight(state: &mut [[u32; LANES]; 4], blocks: &[Blocks<'_>; LANES], needed: usize) {
    in_halves(state, blocks, needed);
}

#[inline(always)]
fn in_halves(state: &mut [[u32; LANES]; 4], blocks: &[Blocks<'_>; LANES], needed: usize) {
    let halves = blocks.as_chunks::<{ LANES / 2 }>().0.iter().enumerate();
    for (half, blocks) in halves.take(needed.div_ceil(LANES / 2)) {
        hash::<Eight, { LANES / 2 }>(state.each_mut().map(|word| &mut word.as_chunks_mut().0[half]), blocks);
    }
}

/// `L` streams in a register.
trait Register<const L: usize>: Word {
    fn load(word: &[u32; L]) -> Self;
    fn store(self, word: &mut [u32; L]);

    /// Joins what `part` gives for each group of four streams.
    fn joined(part: impl Fn(usize) -> __m128i) -> Self;

    /// Within each group of four, two numbers of `self` beside two of `other`: the first two (32 or 64 bits each), or the last.
    fn first_32(self, other: Self) -> Self;
    fn last_32(self, other: Self) -> Self;
    fn first_64(self, other: Self) -> Self;
    fn last_64(self, other: Self) -> Self;
}

#[inline(always)]
fn hash<R: Register<L>, const L: usize>(state: [&mut [u32; L]; 4], blocks: &[Blocks<'_>; L]) {
    let mut turned = [R::load(state[0]), R::load(state[1]), R::load(state[2]), R::load(state[3])];
    for at in 0..blocks[0].len() {
        compress(&mut turned, &words::<R, L>(blocks, at));
    }
    for (word, turned) in state.into_iter().zip(turned) {
        turned.store(word);
    }
}

/// Puts the same word of all streams side by side, four words of four streams at a time.
#[inline(always)]
fn words<R: Register<L>, const L: usize>(blocks: &[Blocks<'_>; L], at: usize) -> [R; 16] {
    let (blocks, mut words) = (blocks.map(|blocks| &blocks[at]), [R::all(0); 16]);
    for (quarter, words) in words.as_chunks_mut::<4>().0.iter_mut().enumerate() {
        let (first, second) = (row::<R, L>(&blocks, 0, quarter), row::<R, L>(&blocks, 1, quarter));
        let (third, fourth) = (row::<R, L>(&blocks, 2, quarter), row::<R, L>(&blocks, 3, quarter));
        let (low, high) = (first.first_32(second), third.first_32(fourth));
        (words[0], words[1]) = (low.first_64(high), low.last_64(high));
        let (low, high) = (first.last_32(second), third.last_32(fourth));
        (words[2], words[3]) = (low.first_64(high), low.last_64(high));
    }
    words
}

/// Four words of one stream of each group. As a closure, it would be compiled for processors without these registers, and be called.
#[inline(always)]
fn row<R: Register<L>, const L: usize>(blocks: &[&[u8; BLOCK_BYTES]; L], stream: usize, quarter: usize) -> R {
    R::joined(|group| load(blocks[4 * group + stream], quarter))
}

/// Four words of a block.
#[inline(always)]
fn load(block: &[u8; BLOCK_BYTES], quarter: usize) -> __m128i {
    let bytes = &block.as_chunks::<16>().0[quarter];
    // SAFETY: there are 16 bytes, and every x86-64 processor has SSE2.
    unsafe { _mm_loadu_si128(bytes.as_ptr().cast()) }
}

/// Runs an instruction on values that exist only where the processor has it, and on arrays that are as long as they.
macro_rules! run {
    ($instruction:expr) => {{
        // SAFETY: by the invariant of this module.
        unsafe { $instruction }
    }};
}

/// Makes a register's type of its instructions. Each of those in brackets has a method that joins two registers by it.
macro_rules! register {
    ($register:ident of $lanes:literal, $load:ident, $store:ident, $all:ident, $turned:ident, $joined:ident, $ready:ident,
     [$($of_word:ident: $by:ident),*], [$($of_groups:ident: $beside:ident),*]) => {
        impl Word for $register {
            #[inline(always)]
            fn all(value: u32) -> Self {
                Self(run!($all(value.cast_signed())))
            }

            #[inline(always)]
            fn turned_left(self, bits: u32) -> Self {
                $turned(self, bits)
            }

            #[inline(always)]
            fn ready(self) -> Self {
                Self(run!($ready(self.0)))
            }

            $(#[inline(always)]
            fn $of_word(self, other: Self) -> Self {
                Self(run!($by(self.0, other.0)))
            })*
        }

        impl Register<$lanes> for $register {
            #[inline(always)]
            fn load(word: &[u32; $lanes]) -> Self {
                Self(run!($load(word.as_ptr().cast())))
            }

            #[inline(always)]
            fn store(self, word: &mut [u32; $lanes]) {
                run!($store(word.as_mut_ptr().cast(), self.0));
            }

            #[inline(always)]
            fn joined(part: impl Fn(usize) -> __m128i) -> Self {
                $joined(part)
            }

            $(#[inline(always)]
            fn $of_groups(self, other: Self) -> Self {
                Self(run!($beside(self.0, other.0)))
            })*
        }
    };
}

register!(
    Sixteen of 16, _mm512_loadu_si512, _mm512_storeu_si512, _mm512_set1_epi32, turned_sixteen, joined_sixteen, ready_sixteen,
    [plus: _mm512_add_epi32, and: _mm512_and_si512, or: _mm512_or_si512, xor: _mm512_xor_si512],
    [first_32: _mm512_unpacklo_epi32, last_32: _mm512_unpackhi_epi32, first_64: _mm512_unpacklo_epi64, last_64: _mm512_unpackhi_epi64]
);

register!(
    Eight of 8, _mm256_loadu_si256, _mm256_storeu_si256, _mm256_set1_epi32, turned_eight, joined_eight, ready_eight,
    [plus: _mm256_add_epi32, and: _mm256_and_si256, or: _mm256_or_si256, xor: _mm256_xor_si256],
    [first_32: _mm256_unpacklo_epi32, last_32: _mm256_unpackhi_epi32, first_64: _mm256_unpacklo_epi64, last_64: _mm256_unpackhi_epi64]
);

#[inline]
#[target_feature(enable = "avx512f")]
fn ready_sixteen(mut word: __m512i) -> __m512i {
    // SAFETY: there is no instruction.
    unsafe { asm!("/* {} */", inout(zmm_reg) word, options(pure, nomem, nostack, preserves_flags)) };
    word
}

#[inline]
#[target_feature(enable = "avx2")]
fn ready_eight(mut word: __m256i) -> __m256i {
    // SAFETY: there is no instruction.
    unsafe { asm!("/* {} */", inout(ymm_reg) word, options(pure, nomem, nostack, preserves_flags)) };
    word
}

#[inline]
pub(crate) fn ready_one(mut word: u32) -> u32 {
    // SAFETY: there is no instruction.
    unsafe { asm!("/* {:e} */", inout(reg) word, options(pure, nomem, nostack, preserves_flags)) };
    word
}

#[inline(always)]
fn turned_sixteen(word: Sixteen, bits: u32) -> Sixteen {
    Sixteen(run!(_mm512_rolv_epi32(word.0, Sixteen::all(bits).0)))
}

#[inline(always)]
fn turned_eight(word: Eight, bits: u32) -> Eight {
    let left = Eight(run!(_mm256_sllv_epi32(word.0, Eight::all(bits).0)));
    left.or(Eight(run!(_mm256_srlv_epi32(word.0, Eight::all(32 - bits).0))))
}

#[inline(always)]
fn joined_sixteen(part: impl Fn(usize) -> __m128i) -> Sixteen {
    let two = run!(_mm512_inserti32x4::<1>(_mm512_castsi128_si512(part(0)), part(1)));
    let three = run!(_mm512_inserti32x4::<2>(two, part(2)));
    Sixteen(run!(_mm512_inserti32x4::<3>(three, part(3))))
}

#[inline(always)]
fn joined_eight(part: impl Fn(usize) -> __m128i) -> Eight {
    Eight(run!(_mm256_inserti128_si256::<1>(_mm256_castsi128_si256(part(0)), part(1))))
}

#[cfg(test)]
mod tests {
    use std::array::from_fn;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::compress::one;

    #[test]
    fn both_widths_hash_as_one_stream_is_hashed() {
        let dice = &mut StdRng::seed_from_u64(5);
        let data: [Vec<[u8; BLOCK_BYTES]>; LANES] = from_fn(|_| (0..5).map(|_| dice.random()).collect());
        let begun: [[u32; LANES]; 4] = from_fn(|_| from_fn(|_| dice.random()));
        let blocks = data.each_ref().map(Vec::as_slice);
        let expected: [[u32; 4]; LANES] = from_fn(|lane| {
            let mut state = begun.map(|word| word[lane]);
            data[lane].iter().for_each(|block| one(&mut state, block));
            state
        });
        let check = |hash: Hash| {
            for needed in [LANES / 2, LANES] {
                let mut state = begun;
                hash(&mut state, &blocks, needed);
                let found: [_; LANES] = from_fn(|lane| state.map(|word| word[lane]));
                assert_eq!(found[..needed], expected[..needed]);
            }
        };
        if has_avx512() {
            // SAFETY: the processor has AVX-512.
            check(|state, blocks, needed| unsafe { by_sixteen(state, blocks, needed) });
        }
        if is_x86_feature_detected!("avx2") {
            // SAFETY: the processor has AVX2.
            check(|state, blocks, needed| unsafe { by_eight(state, blocks, needed) });
        }
    }
}
