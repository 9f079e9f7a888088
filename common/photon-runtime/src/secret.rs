//! Redacts secrets from `--print-config`, debug output, messages and logs.
//!
//! Everything except [`Secret::expose`] renders a secret as `<hidden>`, so a printed configuration has wrong
//! values rather than leaked ones. A misplaced secret, such as a token given instead of its file's path,
//! would be echoed in the error. Every message and log line therefore goes through [`hide`].

use std::{
    borrow::Cow,
    convert::Infallible,
    fmt,
    io::{self, Stderr, Write},
    str::FromStr,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Visitor};
use zeroize::Zeroize as _;

pub(crate) const HIDDEN: &str = "<hidden>";
/// Serde's description of a [`Secret`]. Configuration errors that contain it omit the offending value.
pub(crate) const EXPECTED: &str = "a secret text in quotes";
/// The shortest token fragment to redact. Even a partial token of this length may help an attacker.
const TOKEN_CHARS_MIN: usize = 16;
/// The prefixes of user tokens and join tokens, each with the characters that it allows besides letters and
/// digits.
const TOKEN_FORMATS: [(&str, &[u8]); 2] = [("pct_", b""), ("pcj_", b"-_")];
/// The length of 32 bytes in Base64, without padding.
const KEY_CHARS: usize = 43;
const PRIVATE_KEY: &str = "PRIVATE KEY-----";

/// A string that only [`expose`](Secret::expose) shows, and that is wiped from memory when it is dropped. The
/// default, an empty one, means "not set" and is no secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

/// Redacts the cloud's tokens, gossip keys and private keys from `text`.
pub fn hide(text: &str) -> Cow<'_, str> {
    if first_secret(text).is_none() {
        return Cow::Borrowed(text);
    }
    let mut redacted = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((start, end)) = first_secret(rest) {
        redacted.push_str(&rest[..start]);
        redacted.push_str(HIDDEN);
        rest = &rest[end..];
    }
    Cow::Owned(redacted + rest)
}

/// Returns the start and end offsets of the first secret.
fn first_secret(text: &str) -> Option<(usize, usize)> {
    [find_token(text), find_gossip_key(text), find_private_key(text)].into_iter().flatten().min()
}

fn find_token(text: &str) -> Option<(usize, usize)> {
    TOKEN_FORMATS
        .iter()
        .filter_map(|(prefix, extra_chars)| find_token_with_prefix(text, prefix, extra_chars))
        .min()
}

/// Finds the first token that consists of `prefix` followed by letters, digits and `extra_chars`.
fn find_token_with_prefix(text: &str, prefix: &str, extra_chars: &[u8]) -> Option<(usize, usize)> {
    let is_token_char = |byte: &u8| byte.is_ascii_alphanumeric() || extra_chars.contains(byte);
    text.match_indices(prefix).find_map(|(index, _)| {
        let start = index + prefix.len();
        let chars = text[start..].bytes().take_while(is_token_char).count();
        (chars >= TOKEN_CHARS_MIN).then_some((start, start + chars))
    })
}

/// Finds a Base64 gossip key. Its padding may be missing if the `=` was parsed as the separator of
/// `KEY=VALUE`.
fn find_gossip_key(text: &str) -> Option<(usize, usize)> {
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let mut offset = 0;
    text.as_bytes().split(|byte| !is_base64(byte)).find_map(|run| {
        let start = offset;
        let end = offset + run.len();
        offset = end + 1;
        let is_padded = text.as_bytes().get(end) == Some(&b'=');
        let is_key = run.len() == KEY_CHARS && (is_padded || looks_random(run));
        is_key.then_some((start, end + usize::from(is_padded)))
    })
}

/// Whether `run` mixes upper case, lower case and digits, which paths and words rarely do.
fn looks_random(run: &[u8]) -> bool {
    let has = |kind: fn(&u8) -> bool| run.iter().any(kind);
    has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase) && has(u8::is_ascii_digit)
}

/// Finds the body of a PEM private key, between its BEGIN and END markers.
fn find_private_key(text: &str) -> Option<(usize, usize)> {
    text.match_indices(PRIVATE_KEY).find_map(|(index, _)| {
        let is_begin_marker =
            text[..index].rsplit("-----").next().is_some_and(|label| label.starts_with("BEGIN"));
        let start = index + PRIVATE_KEY.len();
        let end = text[start..].find("-----END").map_or(text.len(), |length| start + length);
        (is_begin_marker && start < end).then_some((start, end))
    })
}

/// Writes to stderr with secrets redacted.
#[derive(Debug)]
pub(crate) struct RedactingWriter(pub(crate) Stderr);

impl Write for RedactingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Each log line arrives in one write, so a secret is never split across calls.
        let text = String::from_utf8_lossy(bytes);
        match hide(&text) {
            Cow::Borrowed(_) => self.0.write_all(bytes)?,
            Cow::Owned(redacted) => self.0.write_all(redacted.as_bytes())?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Secret {
    /// Wraps a value.
    pub fn new(value: impl Into<String>) -> Self {
        Self(value.into())
    }

    /// Returns the plaintext. Call it only where the value is needed.
    pub fn expose(&self) -> &str {
        &self.0
    }

    fn redacted(&self) -> &'static str {
        if self.0.is_empty() { "" } else { HIDDEN }
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self::new(text))
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SecretVisitor;

        impl Visitor<'_> for SecretVisitor {
            type Value = Secret;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(EXPECTED)
            }

            fn visit_str<E>(self, text: &str) -> Result<Secret, E> {
                Ok(Secret::new(text))
            }
        }
        deserializer.deserialize_str(SecretVisitor)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.redacted())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.redacted())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expose_reveals_secret() {
        let secret = Secret::new("pct_hunter2");
        assert_eq!(secret.expose(), "pct_hunter2");
        assert_eq!(format!("{secret:?}"), "Secret(<hidden>)");
        assert_eq!(serde_json::to_string(&secret).unwrap(), "\"<hidden>\"");
        assert_eq!(serde_json::to_string(&Secret::default()).unwrap(), "\"\"");
    }
    #[test]
    fn redacts_tokens_gossip_keys_and_private_keys() {
        let token = crate::Token::generate();
        let key = format!("{}=", "Ab1+/".repeat(9).split_at(KEY_CHARS).0);
        let pem = "-----BEGIN PRIVATE KEY-----\nMIGHAgEA\n-----END PRIVATE KEY-----";
        let text =
            format!("a {} b {key} c {pem} d {} é{}é", token.expose(), token.expose(), &key[..KEY_CHARS]);
        assert_eq!(
            hide(&text),
            "a pct_<hidden> b <hidden> c -----BEGIN PRIVATE KEY-----<hidden>-----END PRIVATE KEY----- d pct_<hidden> é<hidden>é"
        );
    }

    #[test]
    fn redacts_entire_join_token() {
        assert_eq!(hide("--join pcj_AbCd-0123_4567-89ab: no"), "--join pcj_<hidden>: no");
    }

    #[test]
    fn text_without_secrets_is_unchanged() {
        for text in [
            "it is no token (pct_ and 49 letters and digits)",
            "found no private key, expected PEM with BEGIN PRIVATE KEY",
            "the token pct_wrong is not known; key=value, path=/var/lib/flaredb",
            "/var/lib/photoncloud/flaredb/node/of/db1/da",
            "",
        ] {
            assert!(matches!(hide(text), Cow::Borrowed(_)), "{text}");
        }
    }
}
