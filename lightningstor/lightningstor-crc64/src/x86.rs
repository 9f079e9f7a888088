//! CRC folding with AVX2 and VPCLMULQDQ, 32 bytes at a time.
//!
//! The CRC is the remainder of the data as a polynomial. A carry-less multiplication folds each block onto
//! the next one without changing that remainder. `crc-fast` reduces the final block.

use std::arch::x86_64::*;

/// A block fills four registers. With fewer, multiplications would stall on each other.
type Block = [u8; BLOCK_BYTES];
const BLOCK_BYTES: usize = 128;

/// The CRC-64/NVME generator polynomial, from x^63 down. The x^64 term is implicit.
const POLYNOMIAL: u64 = 0xad93_d235_94c9_3659;

/// Multipliers for the first and last 8 bytes of each 16-byte lane, which shift the lane by one block. Each
/// exponent is one less than the distance, because the product of bit-reflected values is one degree higher.
const FOLD_CONSTANTS: [i64; 2] = [x_pow_mod(8 * BLOCK_BYTES + 64 - 1), x_pow_mod(8 * BLOCK_BYTES - 1)];

/// Returns x^exponent modulo the polynomial, bit-reflected like the data.
const fn x_pow_mod(exponent: usize) -> i64 {
    let mut remainder: u64 = 1;
    let mut degree = 0;
    while degree < exponent {
        remainder = (remainder << 1) ^ ((remainder >> 63) * POLYNOMIAL);
        degree += 1;
    }
    remainder.reverse_bits().cast_signed()
}

/// Folds the remainder of earlier data and all whole blocks into one block. Returns that block and the
/// trailing bytes, or `None` if the data is shorter than a block or `crc-fast` suits this CPU better.
pub(crate) fn fold(remainder: u64, data: &[u8]) -> Option<(Block, &[u8])> {
    let (blocks, rest) = data.as_chunks();
    let (first, others) = blocks.split_first()?;
    let is_faster = has_instructions() && !is_x86_feature_detected!("avx512vl");
    // SAFETY: the CPU supports AVX2 and VPCLMULQDQ.
    is_faster.then(|| (unsafe { fold_blocks(remainder, first, others) }, rest))
}

fn has_instructions() -> bool {
    is_x86_feature_detected!("avx2") && is_x86_feature_detected!("vpclmulqdq")
}

#[target_feature(enable = "avx2,vpclmulqdq")]
fn fold_blocks(remainder: u64, first: &Block, others: &[Block]) -> Block {
    let constants =
        _mm256_setr_epi64x(FOLD_CONSTANTS[0], FOLD_CONSTANTS[1], FOLD_CONSTANTS[0], FOLD_CONSTANTS[1]);
    let mut sums = load_registers(first);
    sums[0] = _mm256_xor_si256(sums[0], _mm256_setr_epi64x(remainder.cast_signed(), 0, 0, 0));
    for block in others {
        for (sum, next) in sums.iter_mut().zip(load_registers(block)) {
            let low = _mm256_clmulepi64_epi128::<0x00>(*sum, constants);
            let high = _mm256_clmulepi64_epi128::<0x11>(*sum, constants);
            *sum = _mm256_xor_si256(_mm256_xor_si256(low, high), next);
        }
    }
    // SAFETY: both types are 128 bytes, and every bit pattern is a valid `Block`.
    unsafe { std::mem::transmute::<[__m256i; 4], Block>(sums) }
}

#[inline]
#[target_feature(enable = "avx2")]
fn load_registers(block: &Block) -> [__m256i; 4] {
    // SAFETY: both types are 128 bytes, and every bit pattern is a valid `__m256i`. The block is copied, so
    // it need not be aligned.
    unsafe { std::mem::transmute::<Block, [__m256i; 4]>(*block) }
}

#[cfg(test)]
mod tests {
    use std::array::from_fn;

    use super::*;
    use crate::Crc64;

    fn update_remainder(remainder: u64, data: &[u8]) -> u64 {
        let mut crc = Crc64 { remainder };
        crc.divide(data);
        crc.remainder
    }

    /// On CPUs with AVX-512, this is the only test that covers the folding.
    #[test]
    fn folding_preserves_remainder() {
        if !has_instructions() {
            return;
        }
        let blocks: [Block; 20] =
            from_fn(|block| from_fn(|offset| (block * 89 + offset * offset * 7).to_le_bytes()[0]));
        for count in 1..=blocks.len() {
            let remainder = update_remainder(u64::MAX, &blocks[count - 1]);
            // SAFETY: the CPU supports AVX2 and VPCLMULQDQ.
            let sum = unsafe { fold_blocks(remainder, &blocks[0], &blocks[1..count]) };
            assert_eq!(
                update_remainder(0, &sum),
                update_remainder(remainder, blocks[..count].as_flattened()),
                "{count} blocks"
            );
        }
    }
}
