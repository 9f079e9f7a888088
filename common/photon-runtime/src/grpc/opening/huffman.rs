//! The Huffman code of HTTP/2's headers (RFC 7541, Appendix B), for text: what its printable ASCII has.
//!
//! The code is canonical: codes of one length follow each other in the order of their symbols, and the first one of a
//! length follows from how many shorter ones there are. So the table needs no codes.

/// Symbols by the bits of their code.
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
/// The shortest code's bits.
const BITS_MIN: usize = 5;
/// Symbols that a host's name may have, by how many more bits their code has than the shortest one.
const FILLING: [(usize, u8); 7] =
    [(8, b'$'), (6, b'+'), (5, b'!'), (3, b'X'), (2, b'B'), (1, b'-'), (0, b'0')];

/// The text; `None` if it has other symbols or is not well-formed.
pub(super) fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    let (mut text, mut code, mut bits) = (Vec::new(), 0_u32, 0);
    for bit in encoded.iter().flat_map(|byte| (0..8).rev().map(move |place| byte >> place & 1)) {
        (code, bits) = (code << 1 | u32::from(bit), bits + 1);
        if bits > 15 {
            return None;
        }
        if let Some(symbol) = symbol(code, bits) {
            text.push(symbol);
            (code, bits) = (0, 0);
        }
    }
    // The last byte is filled with ones.
    (bits < 8 && code == (1 << bits) - 1).then_some(text)
}

/// Some host's name of so many letters that takes exactly so many bytes; `None` if there is none.
pub(super) fn filling(letters: usize, bytes: usize) -> Option<Vec<u8>> {
    let mut more = (bytes * 8).checked_sub(letters * BITS_MIN)?;
    let (mut encoded, mut open, mut open_bits) = (Vec::with_capacity(bytes), 0_u32, 0);
    for _letter in 0..letters {
        let (taken, symbol) = FILLING.into_iter().find(|(bits, _)| *bits <= more)?;
        more -= taken;
        let (code, bits) = code(symbol)?;
        (open, open_bits) = (open << bits | code, open_bits + bits);
        while open_bits >= 8 {
            open_bits -= 8;
            encoded.extend(u8::try_from(open >> open_bits & 0xff));
        }
    }
    if more >= 8 {
        return None;
    }
    if open_bits > 0 {
        let ones = (1 << (8 - open_bits)) - 1;
        encoded.extend(u8::try_from((open << (8 - open_bits) | ones) & 0xff));
    }
    Some(encoded)
}

fn symbol(code: u32, bits: u32) -> Option<u8> {
    let (first, symbols) = of_length(bits)?;
    symbols.get(usize::try_from(code.checked_sub(first)?).ok()?).copied()
}

fn code(symbol: u8) -> Option<(u32, u32)> {
    SYMBOLS.iter().find_map(|&(bits, symbols)| {
        let place = symbols.iter().position(|other| *other == symbol)?;
        Some((of_length(bits)?.0 + u32::try_from(place).ok()?, bits))
    })
}

/// The first code of a length, and the symbols that have one of it.
fn of_length(wanted: u32) -> Option<(u32, &'static [u8])> {
    let (mut next, mut length) = (0_u32, 0);
    for (bits, symbols) in SYMBOLS {
        next <<= bits - length;
        if bits == wanted {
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
    fn text_is_decoded_as_the_rfc_has_it() {
        // RFC 7541, C.4.1 and C.6.1.
        let host = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(decode(&host).unwrap(), b"www.example.com");
        let place = [
            0x9d, 0x29, 0xad, 0x17, 0x18, 0x63, 0xc7, 0x8f, 0x0b, 0x97, 0xc8, 0xe9, 0xae, 0x82, 0xae, 0x43,
            0xd3,
        ];
        assert_eq!(decode(&place).unwrap(), b"https://www.example.com");
        assert_eq!(decode(&[0x00]), None);
    }

    proptest! {
        #[test]
        fn filling_has_the_letters_and_the_bytes_of_any_text(text in "[ -\\[\\]-~]{1,80}") {
            let bits: u32 = text.bytes().map(|letter| code(letter).unwrap().1).sum();
            let bytes = usize::try_from(bits.div_ceil(8)).unwrap();
            if let Some(filling) = filling(text.len(), bytes) {
                prop_assert_eq!(filling.len(), bytes);
                let name = decode(&filling).unwrap();
                prop_assert_eq!(name.len(), text.len());
                prop_assert!(http::uri::Authority::try_from(&name[..]).is_ok());
            } else {
                prop_assert!(text.contains(['^', '}', '<', '`', '{', '#', '>', '[', ']', '@', '~', '$']), "{text}");
            }
        }

        #[test]
        fn any_bytes_are_decoded_or_refused(bytes: Vec<u8>) {
            decode(&bytes);
        }
    }
}
