//! The PKCS#12 key derivation that preceded PBES2 (RFC 7292, appendix B.2). Pure.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};

/// How much SHA-1 takes at once.
const BLOCK_BYTES: usize = 64;

/// What the bytes are for (appendix B.3).
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    Key = 1,
    Start = 2,
}

/// Fills `derived`. The passphrase is in UTF-16 and ends with a zero, if there is one at all.
pub(super) fn derive(purpose: Purpose, passphrase: &[u8], salt: &[u8], rounds: u32, derived: &mut [u8]) {
    let purpose = [purpose as u8; BLOCK_BYTES];
    let mut input = [repeated(salt), repeated(passphrase)].concat();
    for part in derived.chunks_mut(SHA1_OUTPUT_LEN) {
        let mut hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&purpose[..], &input].concat());
        for _ in 1..rounds {
            hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, hash.as_ref());
        }
        part.copy_from_slice(&hash.as_ref()[..part.len()]);
        input.chunks_mut(BLOCK_BYTES).for_each(|block| add(block, hash.as_ref()));
    }
}

/// A text again and again, until it fills its last block.
fn repeated(text: &[u8]) -> Vec<u8> {
    text.iter().copied().cycle().take(text.len().next_multiple_of(BLOCK_BYTES)).collect()
}

/// Adds 1 and the hash, which is repeated as well, to the number that a block is.
fn add(block: &mut [u8], hash: &[u8]) {
    let mut carry = 1_u8;
    for (index, byte) in block.iter_mut().enumerate().rev() {
        let sum = u16::from(*byte) + u16::from(hash[index % hash.len()]) + u16::from(carry);
        [carry, *byte] = sum.to_be_bytes();
    }
}
