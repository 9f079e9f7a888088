//! Detects a zone file's text encoding, and rejects binary files.
//!
//! Zone files are octets (RFC 1035 §5.1), so comments and strings may use any ASCII-compatible encoding.
//! UTF-16 is not ASCII-compatible and is converted to UTF-8.

use std::borrow::Cow;

/// The UTF-8 byte order mark.
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// The DOS end-of-file marker.
const DOS_EOF: &[u8] = b"\x1a";

/// Decodes a file into text with `\n` line endings. Fails if it is not a text file.
pub(super) fn decode_text(file: &[u8]) -> Result<Cow<'_, [u8]>, &'static str> {
    let text: Cow<'_, [u8]> = match file {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes)?.into(),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes)?.into(),
        [0, 0, 0, 1..=3, 0, 0, 0, _, ..] => {
            return Err(
                "is in BIND's raw format; convert it: named-compilezone -f raw -F text -o NEW ZONE FILE",
            );
        }
        [0x1f, 0x8b, ..] | [b'P', b'K', 3, 4, ..] => return Err("is compressed; unpack it first"),
        [1..=255, 0, 1..=255, 0, ..] => decode_utf16(file, u16::from_le_bytes)?.into(),
        [0, 1..=255, 0, 1..=255, ..] => decode_utf16(file, u16::from_be_bytes)?.into(),
        _ => {
            let text = file.strip_prefix(UTF8_BOM).unwrap_or(file);
            text.strip_suffix(DOS_EOF).unwrap_or(text).into()
        }
    };
    if text.contains(&0) {
        return Err("contains NUL bytes, so it is not a text file");
    }
    Ok(normalize_line_endings(text))
}

/// Detects JSON, XML and HTML, such as a provider's other export formats or a saved login page. Owner names
/// can start with the same characters, so use this only to explain a parse failure.
pub(super) fn detect_other_format(text: &[u8]) -> Option<&'static str> {
    match text.trim_ascii_start() {
        [b'{' | b'[', ..] => Some("is JSON; export the zone in BIND format"),
        [b'<', ..] => Some("is a web page or XML; export the zone in BIND format"),
        _ => None,
    }
}

/// Converts lone `\r` line endings (classic Mac OS) to `\n`. A file edited on several systems may mix line
/// endings.
fn normalize_line_endings(text: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    let ends_line =
        |index: usize| text[index] == b'\r' && !matches!(text.get(index + 1), None | Some(b'\r' | b'\n'));
    if !text.contains(&b'\r') || !(0..text.len()).any(ends_line) {
        return text;
    }
    let normalized = (0..text.len()).map(|index| if ends_line(index) { b'\n' } else { text[index] });
    normalized.collect::<Vec<u8>>().into()
}

fn decode_utf16(file: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, &'static str> {
    let (units, rest) = file.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().map(|pair| unit(*pair))).collect();
    match text {
        Ok(text) if rest.is_empty() => Ok(text.into_bytes()),
        _ => Err("is damaged UTF-16; save it as UTF-8"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_boms_utf16_and_line_endings() {
        let text = "a TXT \"é\"\n";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        let with_bom = |bom: &[u8], rest: &[u8]| [bom, rest].concat();
        for file in [
            text.as_bytes().to_vec(),
            with_bom(UTF8_BOM, text.as_bytes()),
            with_bom(b"\xff\xfe", &little),
            with_bom(b"\xfe\xff", &big),
            little,
            big,
        ] {
            assert_eq!(decode_text(&file).as_deref(), Ok(text.as_bytes()), "{file:?}");
        }
        for (input, expected) in [("a\rb\r\x1a", "a\nb\r"), ("a;\rb\r\nc\r\r\n", "a;\nb\r\nc\r\r\n")] {
            assert_eq!(decode_text(input.as_bytes()).as_deref(), Ok(expected.as_bytes()));
        }
    }

    #[test]
    fn binary_file_error_names_the_format() {
        for (file, expected) in [
            (&b"\0\0\0\x02\0\0\0\x01k"[..], "BIND's raw form"),
            (b"\x1f\x8b\x08\0", "compressed"),
            (b"PK\x03\x04", "compressed"),
            (b"abc\0", "not a text file"),
            (b"\xff\xfea\0b", "damaged UTF-16"),
        ] {
            assert!(decode_text(file).unwrap_err().contains(expected), "{expected}");
        }
    }
}
