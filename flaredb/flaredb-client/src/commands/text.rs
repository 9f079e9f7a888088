//! The text encoding of keys and values.

use base64::Engine as _;

/// Formats bytes for output: UTF-8 unchanged, anything else as `base64:…`.
pub fn format_bytes(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.starts_with(BASE64_PREFIX) => text.to_owned(),
        _ => format!("{BASE64_PREFIX}{}", base64::engine::general_purpose::STANDARD.encode(bytes)),
    }
}

/// The inverse of [`format_bytes`].
pub fn parse_bytes(text: &str) -> Result<bytes::Bytes, base64::DecodeError> {
    match text.strip_prefix(BASE64_PREFIX) {
        None => Ok(bytes::Bytes::copy_from_slice(text.as_bytes())),
        Some(encoded) => base64::engine::general_purpose::STANDARD.decode(encoded).map(Into::into),
    }
}

const BASE64_PREFIX: &str = "base64:";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_round_trip_through_text() {
        for bytes in [&b"/flashdns/zones"[..], b"\xff\x00", b"", b"base64:trap"] {
            assert_eq!(parse_bytes(&format_bytes(bytes)).unwrap(), bytes);
        }
    }
}
