//! Detects a zone file's text encoding, and rejects binary files.
//!
//! Zone files are octets (RFC 1035 §5.1): letters beyond ASCII may be in comments and strings, in any encoding that
//! has ASCII in it. UTF-16 has not, so it is made UTF-8.

use std::borrow::Cow;

/// The mark that some editors put before UTF-8.
const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// What DOS ended files with.
const DOS_END: &[u8] = b"\x1a";

/// The file as text whose lines end with `\n`, or why it is none.
pub(super) fn text_of(file: &[u8]) -> Result<Cow<'_, [u8]>, &'static str> {
    let text: Cow<'_, [u8]> = match file {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?.into(),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?.into(),
        [0, 0, 0, 1..=3, 0, 0, 0, _, ..] => {
            return Err(
                "is in BIND's raw format; convert it: named-compilezone -f raw -F text -o NEW ZONE FILE",
            );
        }
        [0x1f, 0x8b, ..] | [b'P', b'K', 3, 4, ..] => return Err("is compressed; unpack it first"),
        [1..=255, 0, 1..=255, 0, ..] => utf16(file, u16::from_le_bytes)?.into(),
        [0, 1..=255, 0, 1..=255, ..] => utf16(file, u16::from_be_bytes)?.into(),
        _ => {
            let text = file.strip_prefix(UTF8_MARK).unwrap_or(file);
            text.strip_suffix(DOS_END).unwrap_or(text).into()
        }
    };
    if text.contains(&0) {
        return Err("contains NUL bytes, so it is not a text file");
    }
    Ok(with_line_ends(text))
}

/// What providers offer beside zone files, and what a browser saves once its session is over. Names may begin with the same
/// characters, so this says only why a file could not be read.
pub(super) fn other_format(text: &[u8]) -> Option<&'static str> {
    match text.trim_ascii_start() {
        [b'{' | b'[', ..] => Some("is JSON; export the zone in BIND format"),
        [b'<', ..] => Some("is a web page or XML; export the zone in BIND format"),
        _ => None,
    }
}

/// Old Macs ended lines with `\r` alone, and files that were edited on several systems have such lines among others.
fn with_line_ends(text: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    let ends_line = |at: usize| text[at] == b'\r' && !matches!(text.get(at + 1), None | Some(b'\r' | b'\n'));
    if !text.contains(&b'\r') || !(0..text.len()).any(ends_line) {
        return text;
    }
    let ended = (0..text.len()).map(|at| if ends_line(at) { b'\n' } else { text[at] });
    ended.collect::<Vec<u8>>().into()
}

fn utf16(file: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, &'static str> {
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
    fn text_is_read_whatever_an_editor_made_of_it() {
        let text = "a TXT \"é\"\n";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        let marked = |mark: &[u8], rest: &[u8]| [mark, rest].concat();
        for file in [
            text.as_bytes().to_vec(),
            marked(UTF8_MARK, text.as_bytes()),
            marked(b"\xff\xfe", &little),
            marked(b"\xfe\xff", &big),
            little,
            big,
        ] {
            assert_eq!(text_of(&file).as_deref(), Ok(text.as_bytes()), "{file:?}");
        }
        for (written, read) in [("a\rb\r\x1a", "a\nb\r"), ("a;\rb\r\nc\r\r\n", "a;\nb\r\nc\r\r\n")] {
            assert_eq!(text_of(written.as_bytes()).as_deref(), Ok(read.as_bytes()));
        }
    }

    #[test]
    fn file_that_is_no_text_is_named() {
        for (file, told) in [
            (&b"\0\0\0\x02\0\0\0\x01k"[..], "BIND's raw form"),
            (b"\x1f\x8b\x08\0", "compressed"),
            (b"PK\x03\x04", "compressed"),
            (b"abc\0", "not a text file"),
            (b"\xff\xfea\0b", "damaged UTF-16"),
        ] {
            assert!(text_of(file).unwrap_err().contains(told), "{told}");
        }
    }
}
