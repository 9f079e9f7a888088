//! Normalizes key and user data files saved with a byte order mark, as UTF-16 or with CRLF line endings.

/// Prefixes of the user data formats that cloud-init, cloudbase-init or Ignition recognize.
const KNOWN_PREFIXES: [&str; 10] = [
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

/// Decodes UTF-8 or UTF-16 text and strips the byte order mark. Returns `None` for binary data.
pub fn decode(data: &[u8]) -> Option<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        char::decode_utf16(rest.as_chunks().0.iter().copied().map(unit)).map(Result::ok).collect()
    };
    match data {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }
}

/// Converts user data to UTF-8, with LF line endings for scripts. Also returns whether its format is
/// recognized.
pub fn normalize_user_data(data: Vec<u8>) -> (Vec<u8>, bool) {
    let Some(mut text) = decode(&data) else {
        let is_known = data.starts_with(b"\x1f\x8b") || data.starts_with(b"#!");
        return (data, is_known);
    };
    if text
        .split_once('\n')
        .is_some_and(|(first_line, _)| first_line.starts_with("#!") && first_line.ends_with('\r'))
    {
        text = text.replace("\r\n", "\n");
    }
    let start = text.trim_start().to_ascii_lowercase();
    (text.into_bytes(), KNOWN_PREFIXES.iter().any(|prefix| start.starts_with(prefix)))
}

/// Whether a cloud-config replaces the image's default user, who alone receives the instance's SSH keys. This
/// reads the usual forms of `users`, not all of YAML.
pub fn omits_default_user(user_data: &[u8]) -> bool {
    let text = String::from_utf8_lossy(user_data);
    // The key `user` defines another default user.
    if !text.trim_start().starts_with("#cloud-config") || text.lines().any(|line| line.starts_with("user:")) {
        return false;
    }
    let Some((_, rest)) = text.split_once("\nusers:") else { return false };
    let lines = rest.lines().map(|line| line.split('#').next().unwrap_or_default());
    let value = lines.take_while(|line| !line.starts_with(char::is_alphabetic));
    let mut words = value.flat_map(|line| line.split([' ', '\t', ',', ':', '[', ']', '{', '}', '"', '\'']));
    !words.any(|word| word == "default")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_data_is_normalized_and_unknown_format_detected() {
        let script = "\u{feff}#!/bin/sh\r\necho é\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| script.encode_utf16().flat_map(bytes).collect();
        for data in [script.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(normalize_user_data(data), ("#!/bin/sh\necho é\n".into(), true));
        }
        assert_eq!(normalize_user_data("packages: [a]".into()), ("packages: [a]".into(), false));
        assert_eq!(normalize_user_data(vec![0x1f, 0x8b, 0xff]), (vec![0x1f, 0x8b, 0xff], true));
    }

    #[test]
    fn users_without_default_are_detected() {
        for (config, expected) in [
            ("users:\n  - name: ada", true),
            ("users:\r\n- name: ada # not default\r\ntimezone: default", true),
            ("users: []", true),
            ("users:\n  - name: ada\n\n# Keep Debian's.\n  - default", false),
            ("users: [\"default\", ada]", false),
            ("user: ada\nusers: [bob]", false),
            ("chpasswd:\n  users:\n    - name: ada", false),
        ] {
            assert_eq!(
                omits_default_user(format!("#cloud-config\n{config}").as_bytes()),
                expected,
                "{config}"
            );
        }
        assert!(!omits_default_user(b"#!/bin/sh\nusers: none"));
    }
}
