//! Keys and user data as editors and shells of other systems save them.

/// How user data begins that cloud-init, cloudbase-init or Ignition understand.
const KNOWN_STARTS: [&str; 10] = [
    "#cloud-",
    "#!",
    "#include",
    "#part-handler",
    "## template:",
    "content-type:",
    "mime-version:",
    "#ps1",
    "<powershell>",
    "{",
];

/// The text in UTF-8 without a byte order mark; `None`: it is binary.
pub(super) fn decode(data: &[u8]) -> Option<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        char::decode_utf16(rest.as_chunks().0.iter().copied().map(unit)).map(Result::ok).collect()
    };
    match data {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }
}

/// User data as guests need it, and whether they will know what it is.
pub(super) fn user_data(data: Vec<u8>) -> (Vec<u8>, bool) {
    let Some(mut text) = decode(&data) else {
        let is_known = data.starts_with(b"\x1f\x8b") || data.starts_with(b"#!");
        return (data, is_known);
    };
    if text.split_once('\n').is_some_and(|(first, _)| first.starts_with("#!") && first.ends_with('\r')) {
        text = text.replace("\r\n", "\n");
    }
    let start = text.trim_start().to_ascii_lowercase();
    (text.into_bytes(), KNOWN_STARTS.iter().any(|known| start.starts_with(known)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_data_from_windows_is_converted_and_unknown_data_is_noticed() {
        let saved = "\u{feff}#!/bin/sh\r\necho é\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| saved.encode_utf16().flat_map(bytes).collect();
        for data in [saved.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(user_data(data), ("#!/bin/sh\necho é\n".into(), true));
        }
        assert_eq!(user_data("packages: [a]".into()), ("packages: [a]".into(), false));
        assert_eq!(user_data(vec![0x1f, 0x8b, 0xff]), (vec![0x1f, 0x8b, 0xff], true));
    }
}
