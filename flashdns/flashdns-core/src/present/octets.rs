//! Text encodings of octets: escapes (RFC 1035 §5.1), hexadecimal, Base32 and Base64 (RFC 4648).

use std::fmt::Write as _;

/// The Base64 alphabet.
const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// The base32hex alphabet, which preserves sort order (RFC 4648 §7).
const BASE32: &[u8; 32] = b"0123456789ABCDEFGHIJKLMNOPQRSTUV";

/// Decodes the escapes in `text` and appends the result. Non-ASCII octets are copied unchanged.
pub(super) fn unescape(text: &[u8], out: &mut Vec<u8>) -> Result<(), &'static str> {
    let mut rest = text;
    while let Some(offset) = rest.iter().position(|&octet| octet == b'\\') {
        let (plain, escape) = rest.split_at(offset);
        out.extend_from_slice(plain);
        let (octet, after) = decode_escape(&escape[1..])?;
        out.push(octet);
        rest = after;
    }
    out.extend_from_slice(rest);
    Ok(())
}

/// Decodes the escape that follows a backslash. Returns the octet and the remaining text.
fn decode_escape(text: &[u8]) -> Result<(u8, &[u8]), &'static str> {
    const INVALID: &str = "a backslash must be followed by a character, or by three digits up to 255";
    match text {
        [a @ b'0'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', rest @ ..] => {
            let number = [a, b, c].iter().fold(0, |sum, digit| sum * 10 + u16::from(**digit - b'0'));
            u8::try_from(number).map(|octet| (octet, rest)).map_err(|_large| INVALID)
        }
        [] => Err("ends with a backslash; write \\\\ for one"),
        [b'0'..=b'9', ..] => Err(INVALID),
        [octet, rest @ ..] => Ok((*octet, rest)),
    }
}

/// Yields the offset and value of each octet that is not escaped by a backslash.
pub(super) fn unescaped(text: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let mut escaped = false;
    text.iter().copied().enumerate().filter(move |(_, octet)| {
        let is_unescaped = !escaped;
        escaped = is_unescaped && *octet == b'\\';
        is_unescaped
    })
}

/// Appends `octets` in quotes.
pub(super) fn quote(octets: &[u8], out: &mut String) {
    out.push('"');
    for &octet in octets {
        match octet {
            b'"' | b'\\' => out.extend(['\\', char::from(octet)]),
            0x20..=0x7e => out.push(char::from(octet)),
            _ => {
                // Writing to a string cannot fail.
                let _infallible = write!(out, "\\{octet:03}");
            }
        }
    }
    out.push('"');
}

/// Appends `octets` in hexadecimal.
pub(super) fn hex(octets: &[u8], digits: &[u8; 16], out: &mut String) {
    for &octet in octets {
        out.extend([octet >> 4, octet & 0xf].map(|digit| char::from(digits[usize::from(digit)])));
    }
}

/// Decodes hexadecimal digits that may span several tokens.
pub(super) fn decode_hex<'a>(tokens: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    pack_digits(tokens.flatten().map(|&octet| char::from(octet).to_digit(16)), 4)
}

/// Decodes base32hex.
pub(super) fn decode_base32(text: &[u8]) -> Option<Vec<u8>> {
    let digit = |&octet: &u8| char::from(octet).to_digit(32);
    pack_digits(text.iter().map(digit), 5)
}

/// Decodes Base64 that may span several tokens.
pub(super) fn decode_base64<'a>(tokens: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let joined: Vec<u8> = tokens.flatten().copied().collect();
    let padding = joined.iter().rev().take_while(|&&octet| octet == b'=').count();
    let (text, _) = joined.split_at(joined.len() - padding);
    if !joined.len().is_multiple_of(4) || padding > 2 {
        return None;
    }
    let digit = |octet: &u8| {
        Some(u32::from(match octet {
            b'A'..=b'Z' => octet - b'A',
            b'a'..=b'z' => octet - b'a' + 26,
            b'0'..=b'9' => octet - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        }))
    };
    pack_digits(text.iter().map(digit), 6)
}

/// Packs digits of `bits` bits each into octets. Leftover bits must be zero and fewer than one digit.
fn pack_digits(digits: impl Iterator<Item = Option<u32>>, bits: u32) -> Option<Vec<u8>> {
    let mut octets = Vec::new();
    let mut accumulator = 0;
    let mut pending_bits = 0;
    for digit in digits {
        accumulator = accumulator << bits | digit?;
        pending_bits += bits;
        if pending_bits >= 8 {
            pending_bits -= 8;
            octets.push(u8::try_from(accumulator >> pending_bits).ok()?);
            accumulator &= (1 << pending_bits) - 1;
        }
    }
    (pending_bits < bits && accumulator == 0).then_some(octets)
}

/// Appends `octets` in Base 64.
pub(super) fn base64(octets: &[u8], out: &mut String) {
    for chunk in octets.chunks(3) {
        let digits = split_into_digits(chunk, 3, 6);
        let used = chunk.len() + 1;
        out.extend(digits.take(used).map(|digit| char::from(BASE64[digit])));
        out.extend(std::iter::repeat_n('=', 4 - used));
    }
}

/// Appends `octets` in base32hex, without padding.
pub(super) fn base32(octets: &[u8], out: &mut String) {
    for chunk in octets.chunks(5) {
        let used = (chunk.len() * 8).div_ceil(5);
        out.extend(split_into_digits(chunk, 5, 5).take(used).map(|digit| char::from(BASE32[digit])));
    }
}

/// Pads `chunk` with zeros to `size` octets and splits it into digits of `bits` bits each.
fn split_into_digits(chunk: &[u8], size: usize, bits: usize) -> impl Iterator<Item = usize> {
    let padded = chunk.iter().copied().chain(std::iter::repeat(0)).take(size);
    let number = padded.fold(0_u64, |number, octet| number << 8 | u64::from(octet));
    let count = size * 8 / bits;
    let mask = (1_u64 << bits) - 1;
    (0..count).rev().map(move |index| usize::try_from(number >> (index * bits) & mask).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn encodings_match_rfc_4648() {
        let text = |write: fn(&[u8], &mut String), octets: &[u8]| {
            let mut text = String::new();
            write(octets, &mut text);
            text
        };
        assert_eq!(
            ["f", "fo", "foo", "foob"].map(|t| text(base64, t.as_bytes())),
            ["Zg==", "Zm8=", "Zm9v", "Zm9vYg=="]
        );
        assert_eq!(["f", "fo", "foobar"].map(|t| text(base32, t.as_bytes())), ["CO", "CPNG", "CPNMUOJ1E8"]);
        assert_eq!(decode_base64([&b"Zm9v"[..], b"Yg=="].into_iter()), Some(b"foob".to_vec()));
        for invalid in ["Z", "Zg", "Zg=", "Zh==", "Zg=a", "Z===", "Zg==Zg=="] {
            assert_eq!(decode_base64([invalid.as_bytes()].into_iter()), None, "{invalid}");
        }
        assert_eq!(decode_hex([&b"0aF"[..], b"f"].into_iter()), Some(vec![10, 255]));
        assert_eq!(decode_hex([&b"0aF"[..]].into_iter()), None);
    }

    proptest! {
        #[test]
        fn encodings_round_trip(octets: Vec<u8>) {
            let mut texts = [const { String::new() }; 4];
            base64(&octets, &mut texts[0]);
            base32(&octets, &mut texts[1]);
            hex(&octets, b"0123456789ABCDEF", &mut texts[2]);
            quote(&octets, &mut texts[3]);
            prop_assert_eq!(decode_base64([texts[0].as_bytes()].into_iter()), Some(octets.clone()));
            prop_assert_eq!(decode_base32(texts[1].as_bytes()), Some(octets.clone()));
            prop_assert_eq!(decode_hex([texts[2].as_bytes()].into_iter()), Some(octets.clone()));
            let mut decoded = Vec::new();
            unescape(&texts[3].as_bytes()[1..texts[3].len() - 1], &mut decoded).unwrap();
            prop_assert_eq!(decoded, octets);
        }
    }
}
