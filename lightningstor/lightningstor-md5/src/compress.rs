//! The MD5 compression function (RFC 1321 §3.4). It is generic over [`Word`]: a `u32` for one stream, or a
//! SIMD vector for many.

use crate::BLOCK_BYTES;

/// `2^32 * |sin(step + 1)|`
const SINES: [[u32; 16]; 4] = [
    [
        0xd76a_a478,
        0xe8c7_b756,
        0x2420_70db,
        0xc1bd_ceee,
        0xf57c_0faf,
        0x4787_c62a,
        0xa830_4613,
        0xfd46_9501,
        0x6980_98d8,
        0x8b44_f7af,
        0xffff_5bb1,
        0x895c_d7be,
        0x6b90_1122,
        0xfd98_7193,
        0xa679_438e,
        0x49b4_0821,
    ],
    [
        0xf61e_2562,
        0xc040_b340,
        0x265e_5a51,
        0xe9b6_c7aa,
        0xd62f_105d,
        0x0244_1453,
        0xd8a1_e681,
        0xe7d3_fbc8,
        0x21e1_cde6,
        0xc337_07d6,
        0xf4d5_0d87,
        0x455a_14ed,
        0xa9e3_e905,
        0xfcef_a3f8,
        0x676f_02d9,
        0x8d2a_4c8a,
    ],
    [
        0xfffa_3942,
        0x8771_f681,
        0x6d9d_6122,
        0xfde5_380c,
        0xa4be_ea44,
        0x4bde_cfa9,
        0xf6bb_4b60,
        0xbebf_bc70,
        0x289b_7ec6,
        0xeaa1_27fa,
        0xd4ef_3085,
        0x0488_1d05,
        0xd9d4_d039,
        0xe6db_99e5,
        0x1fa2_7cf8,
        0xc4ac_5665,
    ],
    [
        0xf429_2244,
        0x432a_ff97,
        0xab94_23a7,
        0xfc93_a039,
        0x655b_59c3,
        0x8f0c_cc92,
        0xffef_f47d,
        0x8584_5dd1,
        0x6fa8_7e4f,
        0xfe2c_e6e0,
        0xa301_4314,
        0x4e08_11a1,
        0xf753_7e82,
        0xbd3a_f235,
        0x2ad7_d2bb,
        0xeb86_d391,
    ],
];

/// The rotation amounts of each round, which repeat every four steps.
const ROTATIONS: [[u32; 4]; 4] = [[7, 12, 17, 22], [5, 9, 14, 20], [4, 11, 16, 23], [6, 10, 15, 21]];

/// `(stride, offset)` for each round: a step reads word `(stride * step + offset) % 16`.
const WORD_ORDER: [(usize, usize); 4] = [(1, 0), (5, 1), (3, 5), (7, 0)];

/// 32 bits of each stream.
pub(crate) trait Word: Copy {
    fn splat(value: u32) -> Self;
    fn plus(self, other: Self) -> Self;
    fn and(self, other: Self) -> Self;
    fn or(self, other: Self) -> Self;
    fn xor(self, other: Self) -> Self;
    fn rotl(self, bits: u32) -> Self;

    /// An optimization barrier. Without it, compilers add constants last, which lengthens the dependency
    /// chain between steps.
    fn barrier(self) -> Self;
}

impl Word for u32 {
    fn splat(value: u32) -> Self {
        value
    }

    fn plus(self, other: Self) -> Self {
        self.wrapping_add(other)
    }

    fn and(self, other: Self) -> Self {
        self & other
    }

    fn or(self, other: Self) -> Self {
        self | other
    }

    fn xor(self, other: Self) -> Self {
        self ^ other
    }

    fn rotl(self, bits: u32) -> Self {
        self.rotate_left(bits)
    }

    fn barrier(self) -> Self {
        #[cfg(target_arch = "x86_64")]
        return crate::x86::barrier_scalar(self);
        #[cfg(not(target_arch = "x86_64"))]
        self
    }
}

/// Hashes a block of one stream.
pub(crate) fn scalar(state: &mut [u32; 4], block: &[u8; BLOCK_BYTES]) {
    let mut words = [0; 16];
    for (word, bytes) in words.iter_mut().zip(block.as_chunks::<4>().0) {
        *word = u32::from_le_bytes(*bytes);
    }
    compress(state, &words);
}

/// Hashes one block of each stream. Always inlined, so that it is compiled with the caller's target features.
#[inline(always)]
pub(crate) fn compress<W: Word>(state: &mut [W; 4], words: &[W; 16]) {
    let initial = *state;
    round::<W, 0>(state, words);
    round::<W, 1>(state, words);
    round::<W, 2>(state, words);
    round::<W, 3>(state, words);
    for (word, initial) in state.iter_mut().zip(initial) {
        *word = word.plus(initial);
    }
}

#[inline(always)]
fn round<W: Word, const ROUND: usize>(state: &mut [W; 4], words: &[W; 16]) {
    let (stride, offset) = WORD_ORDER[ROUND];
    for first_step in (0..16).step_by(4) {
        for (index, bits) in ROTATIONS[ROUND].into_iter().enumerate() {
            let step = first_step + index;
            let [a, b, c, d] = *state;
            let sum = a.plus(words[(stride * step + offset) % 16]).plus(W::splat(SINES[ROUND][step]));
            *state = [d, b.plus(add_round_function::<W, ROUND>(sum, b, c, d).rotl(bits)), b, c];
        }
    }
}

/// Adds the RFC's F, G, H or I to `sum`. `b` is the previous step's result, so terms that do not depend on it
/// are computed first.
#[inline(always)]
fn add_round_function<W: Word, const ROUND: usize>(sum: W, b: W, c: W, d: W) -> W {
    let not_d = d.xor(W::splat(u32::MAX));
    match ROUND {
        0 => sum.barrier().plus(d.xor(b.and(c.xor(d)))),
        // The two halves of G have no bit in common.
        1 => sum.plus(c.and(not_d)).barrier().plus(b.and(d)),
        2 => sum.barrier().plus(b.xor(c.xor(d).barrier())),
        _ => sum.barrier().plus(c.xor(b.or(not_d))),
    }
}
