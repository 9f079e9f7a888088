//! The PKCS#12 key derivation that preceded PBES2 (RFC 7292, appendix B.2). Pure.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};

/// The block size of SHA-1.
const BLOCK_BYTES: usize = 64;

/// The kind of material to derive: the ID byte of appendix B.3.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    Key = 1,
    Iv = 2,
}

/// Fills `derived` with key material. `passphrase` is NUL-terminated UTF-16, or empty.
pub(super) fn derive(purpose: Purpose, passphrase: &[u8], salt: &[u8], rounds: u32, derived: &mut [u8]) {
    let purpose = [purpose as u8; BLOCK_BYTES];
    let mut input = [repeat_to_block_size(salt), repeat_to_block_size(passphrase)].concat();
    for part in derived.chunks_mut(SHA1_OUTPUT_LEN) {
        let mut hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&purpose[..], &input].concat());
        for _ in 1..rounds {
            hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, hash.as_ref());
        }
        part.copy_from_slice(&hash.as_ref()[..part.len()]);
        input.chunks_mut(BLOCK_BYTES).for_each(|block| add(block, hash.as_ref()));
    }
}

/// Repeats `bytes` up to the next multiple of the block size.
fn repeat_to_block_size(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().copied().cycle().take(bytes.len().next_multiple_of(BLOCK_BYTES)).collect()
}

/// Treats `block` as a big-endian integer, and adds 1 and `hash` repeated to the block's length.
fn add(block: &mut [u8], hash: &[u8]) {
    let mut carry = 1_u8;
    for (index, byte) in block.iter_mut().enumerate().rev() {
        let sum = u16::from(*byte) + u16::from(hash[index % hash.len()]) + u16::from(carry);
        [carry, *byte] = sum.to_be_bytes();
    }
}
