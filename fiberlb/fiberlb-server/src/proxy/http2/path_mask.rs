//! Gets four URL characters through the `h2` crate that the HTTP/1.1 parser accepts but the `http` crate
//! rejects.
//!
//! The masked path must keep its length, or the peers' HPACK tables would diverge. `http` accepts UTF-8,
//! which the proxy otherwise rejects, so each such character is merged with its neighbours into one UTF-8
//! character of the same total length.

use std::borrow::Cow;

const MASKED: [u8; 4] = *b"\"<>`";
/// Base code points for the three patterns: a masked character before a neighbour, one after a neighbour, and
/// two around a neighbour.
const BEFORE: u32 = 0x400;
const AFTER: u32 = 0x600;
const AROUND: u32 = 0xe000;

/// Returns the masked path for `h2`, or `None` to leave it unchanged.
pub(super) fn mask(path: &[u8]) -> Option<Vec<u8>> {
    if !path.is_ascii() {
        // A non-ASCII path must still be rejected, so move it out of the ranges that masking uses.
        return Some(
            path.iter()
                .map(|byte| match byte {
                    0xd0..=0xdf => 0xc3,
                    0xee => 0xef,
                    other => *other,
                })
                .collect(),
        );
    }
    if !path.iter().any(|byte| MASKED.contains(byte)) || !path.iter().all(u8::is_ascii_graphic) {
        return None;
    }
    let mut rest = path.strip_prefix(b"/")?;
    let mut masked = String::from("/");
    while !rest.is_empty() {
        let index = |at: usize| {
            (0..).zip(MASKED).find(|(_, byte)| rest.get(at) == Some(byte)).map(|(index, _)| index)
        };
        let code = match (rest.len(), [0, 1, 2].map(index)) {
            (3, [Some(first), _, Some(last)]) => AROUND | last << 9 | first << 7 | u32::from(rest[1]),
            (2.., [Some(first), ..]) => BEFORE | first << 7 | u32::from(rest[1]),
            (2, [None, Some(last), _]) => AFTER | last << 7 | u32::from(rest[0]),
            _ => u32::from(rest[0]),
        };
        let character = char::from_u32(code)?;
        masked.push(character);
        rest = &rest[character.len_utf8()..];
    }
    Some(masked.into_bytes())
}

/// The inverse of [`mask`]. It never yields white space or control characters.
pub(super) fn unmask(path: &str) -> Cow<'_, str> {
    if path.is_ascii() {
        return path.into();
    }
    let mut original = String::with_capacity(path.len());
    for character in path.chars() {
        let code = u32::from(character);
        let neighbour = char::from(code.to_le_bytes()[0] & 0x7f);
        let masked = |shift: u32| char::from(MASKED[(code >> shift) as usize & 3]);
        match code {
            _ if !neighbour.is_ascii_graphic() => original.push(character),
            BEFORE..AFTER => original.extend([masked(7), neighbour]),
            AFTER..0x800 => original.extend([neighbour, masked(7)]),
            AROUND..0xe800 => original.extend([masked(7), neighbour, masked(9)]),
            _ => original.push(character),
        }
    }
    original.into()
}

/// Percent-encodes the masked characters, which `h2` cannot send to HTTP/2 members unchanged.
pub(super) fn percent_encode(path: &str) -> String {
    MASKED.iter().fold(path.to_owned(), |path, byte| path.replace(char::from(*byte), &format!("%{byte:02X}")))
}

#[cfg(test)]
mod tests {
    use http::uri::PathAndQuery;

    use super::*;

    #[test]
    fn short_paths_round_trip_with_same_length() {
        for (length, number) in
            (2..=5).flat_map(|length| (0..6_usize.pow(length)).map(move |number| (length, number)))
        {
            let path: Vec<u8> = std::iter::once(b'/')
                .chain((0..length).map(|at| b"\"<>`?a"[number / 6_usize.pow(at) % 6]))
                .collect();
            let masked = mask(&path).unwrap_or_else(|| path.clone());
            assert_eq!(masked.len(), path.len());
            assert_eq!(unmask(PathAndQuery::try_from(masked).unwrap().as_str()).as_bytes(), path);
        }
    }

    #[test]
    fn other_characters_are_not_unmasked() {
        for character in '\u{80}'..='\u{ffff}' {
            let path = format!("/{character}");
            assert!(!unmask(&path).contains([' ', '\r', '\n']));
            assert!(!unmask(str::from_utf8(&mask(path.as_bytes()).unwrap()).unwrap()).is_ascii());
        }
    }
}
