//! Octets as text and back: escapes (RFC 1035 §5.1), hexadecimal, and the alphabets of RFC 4648.

use std::fmt::Write as _;

/// The digits of Base 64.
const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// The digits of Base 32 that keep their order (RFC 4648 §7).
const BASE32: &[u8; 32] = b"0123456789ABCDEFGHIJKLMNOPQRSTUV";

/// Appends what `text` stands for; octets beyond ASCII stand for themselves.
pub(super) fn unescape(text: &[u8], into: &mut Vec<u8>) -> Result<(), &'static str> {
    let mut rest = text;
    while let Some(at) = rest.iter().position(|&octet| octet == b'\\') {
        let (plain, escape) = rest.split_at(at);
        into.extend_from_slice(plain);
        let (octet, after) = escaped(&escape[1..])?;
        into.push(octet);
        rest = after;
    }
    into.extend_from_slice(rest);
    Ok(())
}

/// The octet that the characters after a backslash stand for, and what follows.
fn escaped(text: &[u8]) -> Result<(u8, &[u8]), &'static str> {
    const WRONG: &str = "a backslash must be followed by a character, or by three digits up to 255";
    match text {
        [a @ b'0'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', rest @ ..] => {
            let number = [a, b, c].iter().fold(0, |sum, digit| sum * 10 + u16::from(**digit - b'0'));
            u8::try_from(number).map(|octet| (octet, rest)).map_err(|_large| WRONG)
        }
        [] => Err("ends with a backslash; write \\\\ for one"),
        [b'0'..=b'9', ..] => Err(WRONG),
        [octet, rest @ ..] => Ok((*octet, rest)),
    }
}

/// Octets that stand for themselves, and where.
pub(super) fn unescaped(text: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let mut escaped = false;
    text.iter().copied().enumerate().filter(move |(_, octet)| {
        let counts = !escaped;
        escaped = counts && *octet == b'\\';
        counts
    })
}

/// Appends `octets` in quotes.
pub(super) fn quote(octets: &[u8], into: &mut String) {
    into.push('"');
    for &octet in octets {
        match octet {
            b'"' | b'\\' => into.extend(['\\', char::from(octet)]),
            0x20..=0x7e => into.push(char::from(octet)),
            _ => {
                // Writing to a string cannot fail.
                let _always = write!(into, "\\{octet:03}");
            }
        }
    }
    into.push('"');
}

/// Appends `octets` in hexadecimal.
pub(super) fn hex(octets: &[u8], digits: &[u8; 16], into: &mut String) {
    for &octet in octets {
        into.extend([octet >> 4, octet & 0xf].map(|digit| char::from(digits[usize::from(digit)])));
    }
}

/// Reads hexadecimal digits, which may go on from one word to the next.
pub(super) fn unhex<'a>(words: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    digits(words.flatten().map(|&octet| char::from(octet).to_digit(16)), 4)
}

/// Reads the digits of Base 32 with their order kept.
pub(super) fn unbase32(word: &[u8]) -> Option<Vec<u8>> {
    let digit = |&octet: &u8| char::from(octet).to_digit(32);
    digits(word.iter().map(digit), 5)
}

/// Reads Base 64, which may go on from one word to the next.
pub(super) fn unbase64<'a>(words: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let all: Vec<u8> = words.flatten().copied().collect();
    let padding = all.iter().rev().take_while(|&&octet| octet == b'=').count();
    let (word, _) = all.split_at(all.len() - padding);
    if !all.len().is_multiple_of(4) || padding > 2 {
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
    digits(word.iter().map(digit), 6)
}

/// Octets of digits that stand for `bits` bits each. Bits that are left over have to be 0, and less than a digit.
fn digits(digits: impl Iterator<Item = Option<u32>>, bits: u32) -> Option<Vec<u8>> {
    let (mut octets, mut held, mut count) = (Vec::new(), 0, 0);
    for digit in digits {
        held = held << bits | digit?;
        count += bits;
        if count >= 8 {
            count -= 8;
            octets.push(u8::try_from(held >> count).ok()?);
            held &= (1 << count) - 1;
        }
    }
    (count < bits && held == 0).then_some(octets)
}

/// Appends `octets` in Base 64.
pub(super) fn base64(octets: &[u8], into: &mut String) {
    for chunk in octets.chunks(3) {
        let digits = encoded(chunk, 3, 6);
        let used = chunk.len() + 1;
        into.extend(digits.take(used).map(|digit| char::from(BASE64[digit])));
        into.extend(std::iter::repeat_n('=', 4 - used));
    }
}

/// Appends `octets` in Base 32 with the order kept, without padding.
pub(super) fn base32(octets: &[u8], into: &mut String) {
    for chunk in octets.chunks(5) {
        let used = (chunk.len() * 8).div_ceil(5);
        into.extend(encoded(chunk, 5, 5).take(used).map(|digit| char::from(BASE32[digit])));
    }
}

/// The digits of `bits` bits each that `chunk`, filled up to `size` octets, is made of.
fn encoded(chunk: &[u8], size: usize, bits: usize) -> impl Iterator<Item = usize> {
    let filled = chunk.iter().copied().chain(std::iter::repeat(0)).take(size);
    let number = filled.fold(0_u64, |number, octet| number << 8 | u64::from(octet));
    let count = size * 8 / bits;
    let mask = (1_u64 << bits) - 1;
    (0..count).rev().map(move |place| usize::try_from(number >> (place * bits) & mask).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn alphabets_are_those_of_rfc_4648() {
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
        assert_eq!(unbase64([&b"Zm9v"[..], b"Yg=="].into_iter()), Some(b"foob".to_vec()));
        for wrong in ["Z", "Zg", "Zg=", "Zh==", "Zg=a", "Z===", "Zg==Zg=="] {
            assert_eq!(unbase64([wrong.as_bytes()].into_iter()), None, "{wrong}");
        }
        assert_eq!(unhex([&b"0aF"[..], b"f"].into_iter()), Some(vec![10, 255]));
        assert_eq!(unhex([&b"0aF"[..]].into_iter()), None);
    }

    proptest! {
        #[test]
        fn octets_are_read_back(octets: Vec<u8>) {
            let mut texts = [const { String::new() }; 4];
            base64(&octets, &mut texts[0]);
            base32(&octets, &mut texts[1]);
            hex(&octets, b"0123456789ABCDEF", &mut texts[2]);
            quote(&octets, &mut texts[3]);
            prop_assert_eq!(unbase64([texts[0].as_bytes()].into_iter()), Some(octets.clone()));
            prop_assert_eq!(unbase32(texts[1].as_bytes()), Some(octets.clone()));
            prop_assert_eq!(unhex([texts[2].as_bytes()].into_iter()), Some(octets.clone()));
            let mut again = Vec::new();
            unescape(&texts[3].as_bytes()[1..texts[3].len() - 1], &mut again).unwrap();
            prop_assert_eq!(again, octets);
        }
    }
}
