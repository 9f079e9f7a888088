//! The HPACK Huffman code (RFC 7541, Appendix B), limited to printable ASCII.
//!
//! The code is canonical: codes of the same length are consecutive in symbol order, and the first code of
//! each length follows from the number of shorter codes. The table therefore stores only lengths.

/// Symbols grouped by code length in bits.
const SYMBOLS: [(u32, &[u8]); 10] = [
    (5, b"012aceiost"),
    (6, b" %-./3456789=A_bdfghlmnpru"),
    (7, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, b"&*,;XZ"),
    (10, b"!\"()?"),
    (11, b"'+|"),
    (12, b"#>"),
    (13, b"\0$@[]~"),
    (14, b"^}"),
    (15, b"<`{"),
];
/// The length of the shortest code.
const BITS_MIN: usize = 5;
/// Symbols that are valid in a host name, each with the number of bits by which its code exceeds `BITS_MIN`.
const PLACEHOLDER_SYMBOLS: [(usize, u8); 7] =
    [(8, b'$'), (6, b'+'), (5, b'!'), (3, b'X'), (2, b'B'), (1, b'-'), (0, b'0')];

/// Decodes a string. Returns `None` if it is malformed or has a symbol that is not in `SYMBOLS`.
pub(super) fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let mut code = 0_u32;
    let mut bits = 0;
    for bit in encoded.iter().flat_map(|byte| (0..8).rev().map(move |shift| byte >> shift & 1)) {
        code = code << 1 | u32::from(bit);
        bits += 1;
        if bits > 15 {
            return None;
        }
        if let Some(symbol) = symbol(code, bits) {
            text.push(symbol);
            code = 0;
            bits = 0;
        }
    }
    // The last byte is padded with ones.
    (bits < 8 && code == (1 << bits) - 1).then_some(text)
}

/// Encodes a valid host name of `decoded_len` characters in exactly `encoded_len` bytes. Returns `None` if no
/// name is found.
pub(super) fn encode_placeholder(decoded_len: usize, encoded_len: usize) -> Option<Vec<u8>> {
    let mut spare_bits = (encoded_len * 8).checked_sub(decoded_len * BITS_MIN)?;
    let mut encoded = Vec::with_capacity(encoded_len);
    let mut pending = 0_u32;
    let mut pending_bits = 0;
    for _letter in 0..decoded_len {
        let (extra_bits, symbol) = PLACEHOLDER_SYMBOLS.into_iter().find(|(bits, _)| *bits <= spare_bits)?;
        spare_bits -= extra_bits;
        let (code, bits) = code(symbol)?;
        pending = pending << bits | code;
        pending_bits += bits;
        while pending_bits >= 8 {
            pending_bits -= 8;
            encoded.extend(u8::try_from(pending >> pending_bits & 0xff));
        }
    }
    if spare_bits >= 8 {
        return None;
    }
    if pending_bits > 0 {
        let ones = (1 << (8 - pending_bits)) - 1;
        encoded.extend(u8::try_from((pending << (8 - pending_bits) | ones) & 0xff));
    }
    Some(encoded)
}

fn symbol(code: u32, bits: u32) -> Option<u8> {
    let (first, symbols) = codes_of_length(bits)?;
    let index = usize::try_from(code.checked_sub(first)?).ok()?;
    symbols.get(index).copied()
}

fn code(symbol: u8) -> Option<(u32, u32)> {
    SYMBOLS.iter().find_map(|&(bits, symbols)| {
        let index = symbols.iter().position(|other| *other == symbol)?;
        let (first, _) = codes_of_length(bits)?;
        Some((first + u32::try_from(index).ok()?, bits))
    })
}

/// Returns the first code of the given length, and the symbols whose codes have that length.
fn codes_of_length(code_length: u32) -> Option<(u32, &'static [u8])> {
    let mut next = 0_u32;
    let mut length = 0;
    for (bits, symbols) in SYMBOLS {
        next <<= bits - length;
        if bits == code_length {
            return Some((next, symbols));
        }
        next += u32::try_from(symbols.len()).ok()?;
        length = bits;
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decodes_rfc_examples() {
        // RFC 7541, C.4.1 and C.6.1.
        let host = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(decode(&host).unwrap(), b"www.example.com");
        let url = [
            0x9d, 0x29, 0xad, 0x17, 0x18, 0x63, 0xc7, 0x8f, 0x0b, 0x97, 0xc8, 0xe9, 0xae, 0x82, 0xae, 0x43,
            0xd3,
        ];
        assert_eq!(decode(&url).unwrap(), b"https://www.example.com");
        assert_eq!(decode(&[0x00]), None);
    }

    proptest! {
        #[test]
        fn placeholder_matches_encoded_and_decoded_length(text in "[ -\\[\\]-~]{1,80}") {
            let bits: u32 = text.bytes().map(|letter| code(letter).unwrap().1).sum();
            let bytes = usize::try_from(bits.div_ceil(8)).unwrap();
            if let Some(placeholder) = encode_placeholder(text.len(), bytes) {
                prop_assert_eq!(placeholder.len(), bytes);
                let name = decode(&placeholder).unwrap();
                prop_assert_eq!(name.len(), text.len());
                prop_assert!(http::uri::Authority::try_from(&name[..]).is_ok());
            } else {
                prop_assert!(text.contains(['^', '}', '<', '`', '{', '#', '>', '[', ']', '@', '~', '$']), "{text}");
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            decode(&bytes);
        }
    }
}
