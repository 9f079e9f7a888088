//! MD5-crypt and SHA-crypt, the formats `$1$`, `$apr1$`, `$5$` and `$6$` of crypt(5). Pure.
//!
//! The `sha-crypt` crate computes the SHA digests. They are encoded here, like those of MD5.

use md5::{Digest as _, Md5};
use sha_crypt::{Params, sha256_crypt, sha512_crypt};

const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const MD5_ROUNDS: u32 = 1_000;

/// The order in which each format encodes the bytes of its digest, in groups of three.
const MD5_ORDER: [usize; 16] = [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11];
const SHA256_ORDER: [usize; 32] = [
    0, 10, 20, 21, 1, 11, 12, 22, 2, 3, 13, 23, 24, 4, 14, 15, 25, 5, 6, 16, 26, 27, 7, 17, 18, 28, 8, 9, 19,
    29, 31, 30,
];
const SHA512_ORDER: [usize; 64] = [
    0, 21, 42, 22, 43, 1, 44, 2, 23, 3, 24, 45, 25, 46, 4, 47, 5, 26, 6, 27, 48, 28, 49, 7, 50, 8, 29, 9, 30,
    51, 31, 52, 10, 53, 11, 32, 12, 33, 54, 34, 55, 13, 56, 14, 35, 15, 36, 57, 37, 58, 16, 59, 17, 38, 18,
    39, 60, 40, 61, 19, 62, 20, 41, 63,
];

#[derive(Debug, Clone, Copy)]
pub(super) enum ShaVariant {
    Sha256,
    Sha512,
}

pub(super) fn is_checksum(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| ALPHABET.contains(&byte))
}

/// Returns the encoded checksum. `magic` is the format's prefix, such as `$apr1$`.
pub(super) fn md5(password: &[u8], magic: &[u8], salt: &[u8]) -> Vec<u8> {
    let alternate = Md5::digest([password, salt, password].concat());
    let mut input = [password, magic, salt].concat();
    input.extend(alternate.iter().cycle().take(password.len()));
    input.extend(bits(password.len()).map(|is_set| if is_set { 0 } else { password[0] }));
    let mut state = Md5::digest(&input);
    for round in 0..MD5_ROUNDS {
        let (first, last) = if round % 2 == 1 { (password, &state[..]) } else { (&state[..], password) };
        let unless_multiple = |divisor, part| if round.is_multiple_of(divisor) { &[][..] } else { part };
        let input = [first, unless_multiple(3, salt), unless_multiple(7, password), last].concat();
        state = Md5::digest(&input);
    }
    encode(&state, &MD5_ORDER)
}

/// Returns the encoded checksum.
pub(super) fn sha(variant: ShaVariant, password: &[u8], salt: &[u8], rounds: Params) -> Vec<u8> {
    match variant {
        ShaVariant::Sha256 => encode(&sha256_crypt(password, salt, rounds), &SHA256_ORDER),
        ShaVariant::Sha512 => encode(&sha512_crypt(password, salt, rounds), &SHA512_ORDER),
    }
}

/// The bits of a number, from the lowest to the highest one that is set.
fn bits(number: usize) -> impl Iterator<Item = bool> {
    (0..usize::BITS - number.leading_zeros()).map(move |index| (number >> index) & 1 == 1)
}

fn encode(state: &[u8], order: &[usize]) -> Vec<u8> {
    let mut text = Vec::new();
    for group in order.chunks(3) {
        let value = group.iter().fold(0, |value, index| (value << 8) | usize::from(state[*index]));
        text.extend((0..=group.len()).map(|digit| ALPHABET[(value >> (6 * digit)) & 63]));
    }
    text
}
