//! SIMD backends: 16 lanes with AVX-512, or 8 with AVX2.
//!
//! Invariant: values of [`U32x16`] and [`U32x8`] exist only inside the functions that [`fastest`] returns
//! after checking the CPU's features.

use std::arch::{asm, x86_64::*};

use crate::{
    BLOCK_BYTES,
    compress::{Word, compress},
    lanes::{Blocks, LANES},
};

/// Hashes all given blocks of each stream. The state is indexed by word, then by lane. The last argument is
/// the number of lanes in use.
type HashFn = fn(&mut [[u32; LANES]; 4], &[Blocks<'_>; LANES], usize);

#[derive(Clone, Copy)]
struct U32x16(__m512i);

#[derive(Clone, Copy)]
struct U32x8(__m256i);

/// Returns the fastest backend for this CPU, or `None` if streams must be hashed one at a time.
pub(crate) fn fastest() -> Option<HashFn> {
    if has_avx512() {
        // SAFETY: the processor has AVX-512.
        return Some(|state, blocks, lane_count| unsafe { hash_avx512(state, blocks, lane_count) });
    }
    // SAFETY: the processor has AVX2.
    is_x86_feature_detected!("avx2")
        .then_some(|state, blocks, lane_count| unsafe { hash_avx2(state, blocks, lane_count) })
}

fn has_avx512() -> bool {
    is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512vl")
}

/// Uses 256-bit registers when they suffice, because they are faster.
#[target_feature(enable = "avx512f,avx512vl")]
fn hash_avx512(state: &mut [[u32; LANES]; 4], blocks: &[Blocks<'_>; LANES], lane_count: usize) {
    if lane_count <= LANES / 2 {
        hash_in_halves(state, blocks, lane_count);
    } else {
        hash::<U32x16, LANES>(state.each_mut(), blocks);
    }
}

#[target_feature(enable = "avx2")]
fn hash_avx2(state: &mut [[u32; LANES]; 4], blocks: &[Blocks<'_>; LANES], lane_count: usize) {
    hash_in_halves(state, blocks, lane_count);
}

#[inline(always)]
fn hash_in_halves(state: &mut [[u32; LANES]; 4], blocks: &[Blocks<'_>; LANES], lane_count: usize) {
    let halves = blocks.as_chunks::<{ LANES / 2 }>().0.iter().enumerate();
    for (half, blocks) in halves.take(lane_count.div_ceil(LANES / 2)) {
        hash::<U32x8, { LANES / 2 }>(state.each_mut().map(|word| &mut word.as_chunks_mut().0[half]), blocks);
    }
}

/// `L` streams in a register.
trait Register<const L: usize>: Word {
    fn load(word: &[u32; L]) -> Self;
    fn store(self, word: &mut [u32; L]);

    /// Joins what `part` gives for each group of four streams.
    fn from_groups(part: impl Fn(usize) -> __m128i) -> Self;

    /// These methods interleave the low (`first`) or high (`last`) halves of each 128-bit group, in 32-bit or
    /// 64-bit units.
    fn first_32(self, other: Self) -> Self;
    fn last_32(self, other: Self) -> Self;
    fn first_64(self, other: Self) -> Self;
    fn last_64(self, other: Self) -> Self;
}

#[inline(always)]
fn hash<R: Register<L>, const L: usize>(state: [&mut [u32; L]; 4], blocks: &[Blocks<'_>; L]) {
    let mut registers = [R::load(state[0]), R::load(state[1]), R::load(state[2]), R::load(state[3])];
    for index in 0..blocks[0].len() {
        compress(&mut registers, &transpose::<R, L>(blocks, index));
    }
    for (word, register) in state.into_iter().zip(registers) {
        register.store(word);
    }
}

/// Transposes the blocks in 4×4 tiles, so that each register holds the same word of every stream.
#[inline(always)]
fn transpose<R: Register<L>, const L: usize>(blocks: &[Blocks<'_>; L], index: usize) -> [R; 16] {
    let blocks = blocks.map(|blocks| &blocks[index]);
    let mut words = [R::splat(0); 16];
    for (quarter, words) in words.as_chunks_mut::<4>().0.iter_mut().enumerate() {
        let first = row::<R, L>(&blocks, 0, quarter);
        let second = row::<R, L>(&blocks, 1, quarter);
        let third = row::<R, L>(&blocks, 2, quarter);
        let fourth = row::<R, L>(&blocks, 3, quarter);
        let low = first.first_32(second);
        let high = third.first_32(fourth);
        words[0] = low.first_64(high);
        words[1] = low.last_64(high);
        let low = first.last_32(second);
        let high = third.last_32(fourth);
        words[2] = low.first_64(high);
        words[3] = low.last_64(high);
    }
    words
}

/// Loads four words from one stream of each group. A closure would be compiled without the target features,
/// and not be inlined.
#[inline(always)]
fn row<R: Register<L>, const L: usize>(blocks: &[&[u8; BLOCK_BYTES]; L], stream: usize, quarter: usize) -> R {
    R::from_groups(|group| load(blocks[4 * group + stream], quarter))
}

/// Four words of a block.
#[inline(always)]
fn load(block: &[u8; BLOCK_BYTES], quarter: usize) -> __m128i {
    let bytes = &block.as_chunks::<16>().0[quarter];
    // SAFETY: `bytes` is 16 bytes long, and every x86-64 processor has SSE2.
    unsafe { _mm_loadu_si128(bytes.as_ptr().cast()) }
}

/// Calls an intrinsic. Its vector operands exist only if the CPU supports it, and its array operands are as
/// long as a register.
macro_rules! run {
    ($instruction:expr) => {{
        // SAFETY: by the invariant of this module.
        unsafe { $instruction }
    }};
}

/// Implements `Word` and `Register` from intrinsics. The bracketed lists map binary methods to their
/// intrinsics.
macro_rules! register {
    ($register:ident of $lanes:literal, $load:ident, $store:ident, $splat:ident, $rotl:ident, $join:ident, $barrier:ident,
     [$($word_method:ident: $word_op:ident),*], [$($unpack_method:ident: $unpack_op:ident),*]) => {
        impl Word for $register {
            #[inline(always)]
            fn splat(value: u32) -> Self {
                Self(run!($splat(value.cast_signed())))
            }

            #[inline(always)]
            fn rotl(self, bits: u32) -> Self {
                $rotl(self, bits)
            }

            #[inline(always)]
            fn barrier(self) -> Self {
                Self(run!($barrier(self.0)))
            }

            $(#[inline(always)]
            fn $word_method(self, other: Self) -> Self {
                Self(run!($word_op(self.0, other.0)))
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
            fn from_groups(part: impl Fn(usize) -> __m128i) -> Self {
                $join(part)
            }

            $(#[inline(always)]
            fn $unpack_method(self, other: Self) -> Self {
                Self(run!($unpack_op(self.0, other.0)))
            })*
        }
    };
}

register!(
    U32x16 of 16, _mm512_loadu_si512, _mm512_storeu_si512, _mm512_set1_epi32, rotl_x16, from_groups_x16, barrier_x16,
    [plus: _mm512_add_epi32, and: _mm512_and_si512, or: _mm512_or_si512, xor: _mm512_xor_si512],
    [first_32: _mm512_unpacklo_epi32, last_32: _mm512_unpackhi_epi32, first_64: _mm512_unpacklo_epi64, last_64: _mm512_unpackhi_epi64]
);

register!(
    U32x8 of 8, _mm256_loadu_si256, _mm256_storeu_si256, _mm256_set1_epi32, rotl_x8, from_groups_x8, barrier_x8,
    [plus: _mm256_add_epi32, and: _mm256_and_si256, or: _mm256_or_si256, xor: _mm256_xor_si256],
    [first_32: _mm256_unpacklo_epi32, last_32: _mm256_unpackhi_epi32, first_64: _mm256_unpacklo_epi64, last_64: _mm256_unpackhi_epi64]
);

#[inline]
#[target_feature(enable = "avx512f")]
fn barrier_x16(mut word: __m512i) -> __m512i {
    // SAFETY: the assembly is empty.
    unsafe { asm!("/* {} */", inout(zmm_reg) word, options(pure, nomem, nostack, preserves_flags)) };
    word
}

#[inline]
#[target_feature(enable = "avx2")]
fn barrier_x8(mut word: __m256i) -> __m256i {
    // SAFETY: the assembly is empty.
    unsafe { asm!("/* {} */", inout(ymm_reg) word, options(pure, nomem, nostack, preserves_flags)) };
    word
}

#[inline]
pub(crate) fn barrier_scalar(mut word: u32) -> u32 {
    // SAFETY: the assembly is empty.
    unsafe { asm!("/* {:e} */", inout(reg) word, options(pure, nomem, nostack, preserves_flags)) };
    word
}

#[inline(always)]
fn rotl_x16(word: U32x16, bits: u32) -> U32x16 {
    U32x16(run!(_mm512_rolv_epi32(word.0, U32x16::splat(bits).0)))
}

#[inline(always)]
fn rotl_x8(word: U32x8, bits: u32) -> U32x8 {
    let left = U32x8(run!(_mm256_sllv_epi32(word.0, U32x8::splat(bits).0)));
    left.or(U32x8(run!(_mm256_srlv_epi32(word.0, U32x8::splat(32 - bits).0))))
}

#[inline(always)]
fn from_groups_x16(part: impl Fn(usize) -> __m128i) -> U32x16 {
    let two = run!(_mm512_inserti32x4::<1>(_mm512_castsi128_si512(part(0)), part(1)));
    let three = run!(_mm512_inserti32x4::<2>(two, part(2)));
    U32x16(run!(_mm512_inserti32x4::<3>(three, part(3))))
}

#[inline(always)]
fn from_groups_x8(part: impl Fn(usize) -> __m128i) -> U32x8 {
    U32x8(run!(_mm256_inserti128_si256::<1>(_mm256_castsi128_si256(part(0)), part(1))))
}

#[cfg(test)]
mod tests {
    use std::array::from_fn;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::compress::scalar;

    #[test]
    fn simd_backends_match_scalar() {
        let rng = &mut StdRng::seed_from_u64(5);
        let data: [Vec<[u8; BLOCK_BYTES]>; LANES] = from_fn(|_| (0..5).map(|_| rng.random()).collect());
        let initial: [[u32; LANES]; 4] = from_fn(|_| from_fn(|_| rng.random()));
        let blocks = data.each_ref().map(Vec::as_slice);
        let expected: [[u32; 4]; LANES] = from_fn(|lane| {
            let mut state = initial.map(|word| word[lane]);
            data[lane].iter().for_each(|block| scalar(&mut state, block));
            state
        });
        let check = |hash: HashFn| {
            for lane_count in [LANES / 2, LANES] {
                let mut state = initial;
                hash(&mut state, &blocks, lane_count);
                let actual: [_; LANES] = from_fn(|lane| state.map(|word| word[lane]));
                assert_eq!(actual[..lane_count], expected[..lane_count]);
            }
        };
        if has_avx512() {
            // SAFETY: the processor has AVX-512.
            check(|state, blocks, lane_count| unsafe { hash_avx512(state, blocks, lane_count) });
        }
        if is_x86_feature_detected!("avx2") {
            // SAFETY: the processor has AVX2.
            check(|state, blocks, lane_count| unsafe { hash_avx2(state, blocks, lane_count) });
        }
    }
}
