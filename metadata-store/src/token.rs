//! Continuation tokens, which hold the next page's start key and the scan's revision.
//!
//! The text form is for APIs that pass tokens to their own clients. It consists of hex digits and dots, and
//! includes a checksum, so that a truncated or mistyped token is rejected instead of resuming at the wrong
//! key.

use std::{fmt, str::FromStr};

use crate::Version;

/// The position at which a scan continues. Opaque outside the backends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub(crate) revision: Version,
    pub(crate) start: Vec<u8>,
}

/// The error for a string that is not a valid token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a token of a scan")]
pub struct MalformedToken;

impl Token {
    /// Creates a token that continues a scan at `revision` after `key`, for callers that return only part of
    /// a page.
    pub fn after_key(revision: Version, key: &str) -> Token {
        Token { revision, start: [key.as_bytes(), b"\0"].concat() }
    }

    /// Creates a token that starts a scan at `start`, which must be within its range, and reads it at
    /// `revision`. With the revision of another page, both show the same state of the store.
    pub fn at(revision: Version, start: Vec<u8>) -> Token {
        Token { revision, start }
    }

    /// The inclusive lower bound of the next page. If the token's revision has been compacted, start a new
    /// scan here.
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// FNV-1a of the revision and the start key.
    fn checksum(&self) -> u32 {
        let revision = self.revision.0.to_be_bytes();
        let bytes = revision.iter().chain(&self.start);
        bytes.fold(0x811c_9dc5, |sum: u32, byte| (sum ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:08x}.", self.revision.0, self.checksum())?;
        self.start.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for Token {
    type Err = MalformedToken;

    fn from_str(text: &str) -> Result<Token, MalformedToken> {
        let mut parts = text.splitn(3, '.');
        let revision = parts.next().and_then(parse_hex).ok_or(MalformedToken)?;
        let sum = parts.next().and_then(parse_hex).ok_or(MalformedToken)?;
        let start = parts.next().and_then(parse_hex_bytes).ok_or(MalformedToken)?;
        let token = Token { revision: Version(revision), start };
        if u64::from(token.checksum()) == sum { Ok(token) } else { Err(MalformedToken) }
    }
}

fn parse_hex(text: &str) -> Option<u64> {
    let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hex { u64::from_str_radix(text, 16).ok() } else { None }
}

fn parse_hex_bytes(text: &str) -> Option<Vec<u8>> {
    if !text.len().is_multiple_of(2) || !text.is_ascii() {
        return None;
    }
    let pairs = (0..text.len()).step_by(2).map(|index| text.get(index..index + 2));
    pairs.map(|pair| u8::try_from(parse_hex(pair?)?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn token_resumes_just_after_key() {
        let token = Token::after_key(Version(7), "/a/b");
        assert!(token.start() > b"/a/b".as_slice() && token.start() <= b"/a/b\0".as_slice());
    }

    proptest! {
        #[test]
        fn token_round_trips_through_text(revision: u64, start: Vec<u8>) {
            let token = Token { revision: Version(revision), start };
            prop_assert_eq!(token.to_string().parse::<Token>(), Ok(token));
        }

        #[test]
        fn parser_never_panics(text in "[0-9a-f.#é]{0,40}") {
            let _parsed = text.parse::<Token>();
        }

        #[test]
        fn truncated_token_is_rejected(revision: u64, start in prop::collection::vec(any::<u8>(), 1..20)) {
            let text = Token { revision: Version(revision), start }.to_string();
            prop_assert_eq!(text[..text.len() - 2].parse::<Token>(), Err(MalformedToken));
        }
    }
}
