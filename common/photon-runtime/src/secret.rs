//! Redacts secrets from `--print-config`, debug output, messages and logs.
//!
//! A secret is written as `<hidden>` by everything but [`Secret::expose`], so that a value read back from a printed
//! config is wrong rather than leaked. Whoever gives a secret where none belongs (a token in place of its file, say) would
//! find it in the message that refuses it; so every message and every line of a log goes through [`hide`].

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
/// What a [`Secret`] accepts; who reads this in an error does not show what was found.
pub(crate) const EXPECTED: &str = "a secret text in quotes";
/// Tokens of this length are long enough to be of use to somebody, even if a part is missing.
const TOKEN_CHARS_MIN: usize = 16;
/// How tokens of people and of new machines begin, and what is in them besides letters and digits.
const TOKENS: [(&str, &[u8]); 2] = [("pct_", b""), ("pcj_", b"-_")];
/// 32 bytes in base64, without the `=` behind them.
const KEY_CHARS: usize = 43;
const PRIVATE_KEY: &str = "PRIVATE KEY-----";

/// A string that only [`expose`](Secret::expose) shows, and that is wiped from memory when it is dropped. The default, an empty one, means
/// "not set" and is no secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

/// A text without the secrets of this cloud that are in it: tokens, keys of gossip, private keys.
pub fn hide(text: &str) -> Cow<'_, str> {
    if first_secret(text).is_none() {
        return Cow::Borrowed(text);
    }
    let (mut shown, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((from, to)) = first_secret(rest) {
        shown.push_str(&rest[..from]);
        shown.push_str(HIDDEN);
        rest = &rest[to..];
    }
    Cow::Owned(shown + rest)
}

/// Where the first secret begins and ends.
fn first_secret(text: &str) -> Option<(usize, usize)> {
    [token(text), gossip_key(text), private_key(text)].into_iter().flatten().min()
}

fn token(text: &str) -> Option<(usize, usize)> {
    TOKENS.iter().filter_map(|(prefix, others)| token_of(text, prefix, others)).min()
}

/// The first token that begins like this, and has these characters besides letters and digits.
fn token_of(text: &str, prefix: &str, others: &[u8]) -> Option<(usize, usize)> {
    let is_char = |byte: &u8| byte.is_ascii_alphanumeric() || others.contains(byte);
    text.match_indices(prefix).find_map(|(at, _)| {
        let from = at + prefix.len();
        let chars = text[from..].bytes().take_while(is_char).count();
        (chars >= TOKEN_CHARS_MIN).then_some((from, from + chars))
    })
}

/// The `=` behind it may be gone, where it was taken for that of `KEY=VALUE`.
fn gossip_key(text: &str) -> Option<(usize, usize)> {
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let mut behind = 0;
    text.as_bytes().split(|byte| !is_digit(byte)).find_map(|run| {
        let (from, to) = (behind, behind + run.len());
        behind = to + 1;
        let is_whole = text.as_bytes().get(to) == Some(&b'=');
        (run.len() == KEY_CHARS && (is_whole || is_random(run))).then_some((from, to + usize::from(is_whole)))
    })
}

/// As paths and words are not.
fn is_random(run: &[u8]) -> bool {
    let has = |kind: fn(&u8) -> bool| run.iter().any(kind);
    has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase) && has(u8::is_ascii_digit)
}

/// What is between the first and the last line of a private key's PEM.
fn private_key(text: &str) -> Option<(usize, usize)> {
    text.match_indices(PRIVATE_KEY).find_map(|(at, _)| {
        let begins = text[..at].rsplit("-----").next().is_some_and(|label| label.starts_with("BEGIN"));
        let from = at + PRIVATE_KEY.len();
        let to = text[from..].find("-----END").map_or(text.len(), |length| from + length);
        (begins && from < to).then_some((from, to))
    })
}

/// stderr, to which no secret is written.
#[derive(Debug)]
pub(crate) struct Discreet(pub(crate) Stderr);

impl Write for Discreet {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A line of a log comes as a whole.
        let text = String::from_utf8_lossy(bytes);
        match hide(&text) {
            Cow::Borrowed(_) => self.0.write_all(bytes)?,
            Cow::Owned(hidden) => self.0.write_all(hidden.as_bytes())?,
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

    /// The value itself; for the one place that needs it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    fn shown(&self) -> &'static str {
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
        struct Text;

        impl Visitor<'_> for Text {
            type Value = Secret;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(EXPECTED)
            }

            fn visit_str<E>(self, text: &str) -> Result<Secret, E> {
                Ok(Secret::new(text))
            }
        }
        deserializer.deserialize_str(Text)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.shown())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.shown())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_shown_by_expose_and_nothing_else() {
        let secret = Secret::new("pct_hunter2");
        assert_eq!(secret.expose(), "pct_hunter2");
        assert_eq!(format!("{secret:?}"), "Secret(<hidden>)");
        assert_eq!(serde_json::to_string(&secret).unwrap(), "\"<hidden>\"");
        assert_eq!(serde_json::to_string(&Secret::default()).unwrap(), "\"\"");
    }
    #[test]
    fn secrets_are_hidden_wherever_they_stand() {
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
    fn token_of_a_new_machine_is_hidden_whole() {
        assert_eq!(hide("--join pcj_AbCd-0123_4567-89ab: no"), "--join pcj_<hidden>: no");
    }

    #[test]
    fn what_is_no_secret_is_left_as_it_is() {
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
