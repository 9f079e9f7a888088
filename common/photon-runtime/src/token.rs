//! Users' bearer tokens: `pct_`, 32 random bytes in base 62, and a checksum.
//!
//! The prefix lets secret scanners find leaked tokens. The checksum distinguishes a mistyped token from a
//! revoked one before it is sent. Servers store only the SHA-256: a random 256-bit secret needs no slow hash.
//!
//! A user's session has the same form. It may be followed by a *scope*: `.` and the name or ID of the project
//! in which the call acts.

use std::{fmt, str::FromStr};

use sha2::{Digest as _, Sha256};

const PREFIX: &str = "pct_";
const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// 62^43 > 2^256
const SECRET_CHARS: usize = 43;
/// 62^6 > 2^32
const CHECKSUM_CHARS: usize = 6;
const SCOPE_SEPARATOR: char = '.';
const SCOPE_BYTES_MAX: usize = 64;

/// A bearer token. Debug output hides it; [`Token::expose`] shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

/// The text is not a valid token. It should not be sent, because it may be some other secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not a token (pct_ and {} letters and digits), or it is mistyped", SECRET_CHARS + CHECKSUM_CHARS)]
pub struct MalformedToken;

impl Token {
    /// A new random token.
    pub fn generate() -> Self {
        Self::from_secret(rand::random())
    }

    /// The plaintext token, as sent after `Bearer `.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The token's SHA-256 in hexadecimal, as stored in a server's tokens file.
    pub fn sha256_hex(&self) -> String {
        digest_hex(split_scope(&self.0).0)
    }

    /// The project that this session selects, if any.
    pub fn scope(&self) -> Option<&str> {
        split_scope(&self.0).1
    }

    /// Returns this session with `project` as its scope, or `None` if that is not a project's name or ID.
    pub fn with_scope(&self, project: &str) -> Option<Self> {
        let (secret, _) = split_scope(&self.0);
        is_scope(project).then(|| Self(format!("{secret}{SCOPE_SEPARATOR}{project}")))
    }

    fn from_secret(secret: [u8; 32]) -> Self {
        let secret = base62(&secret, SECRET_CHARS);
        let checksum = checksum(&secret);
        Self(format!("{PREFIX}{secret}{checksum}"))
    }
}

impl FromStr for Token {
    type Err = MalformedToken;

    /// Parses a token. Surrounding whitespace, such as a file's final newline, is ignored.
    fn from_str(text: &str) -> Result<Self, MalformedToken> {
        let text = text.trim();
        let (unscoped, scope) = split_scope(text);
        let (secret, sum) = unscoped
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split_at_checked(SECRET_CHARS))
            .ok_or(MalformedToken)?;
        match checksum(secret) == sum && scope.is_none_or(is_scope) {
            true => Ok(Self(text.to_owned())),
            false => Err(MalformedToken),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(pct_<hidden>)")
    }
}

/// Splits a credential into its secret and its scope, if any.
pub fn split_scope(credential: &str) -> (&str, Option<&str>) {
    credential.split_once(SCOPE_SEPARATOR).map_or((credential, None), |(secret, scope)| (secret, Some(scope)))
}

/// Returns a request's bearer token, exactly as authentication reads it.
pub fn bearer_token<T>(request: &tonic::Request<T>) -> Option<&str> {
    crate::auth::bearer(request.metadata().get("authorization")?.as_bytes())
}

/// Returns the hash under which a request's token or session is stored.
pub fn credential_sha256<T>(request: &tonic::Request<T>) -> Option<String> {
    Some(digest_hex(split_scope(bearer_token(request)?).0))
}

fn is_scope(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=SCOPE_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// The digest that servers compare.
pub(crate) fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

/// Returns [`digest`] in hexadecimal.
pub(crate) fn digest_hex(token: &str) -> String {
    crate::pki::sha256_hex(token.as_bytes())
}

fn checksum(secret: &str) -> String {
    base62(&crc32fast::hash(secret.as_bytes()).to_be_bytes(), CHECKSUM_CHARS)
}

/// Encodes a big-endian number in base 62, zero-padded to `chars` characters.
fn base62(number: &[u8], chars: usize) -> String {
    let mut number = number.to_vec();
    let mut digits = vec![ALPHABET[0]; chars];
    for digit in digits.iter_mut().rev() {
        *digit = ALPHABET[divide(&mut number)];
    }
    digits.into_iter().map(char::from).collect()
}

/// Divides a big-endian number by 62 in place and returns the remainder.
fn divide(number: &mut [u8]) -> usize {
    let mut remainder = 0_usize;
    for byte in number {
        let value = (remainder << 8) | usize::from(*byte);
        // The remainder is below 62, so the quotient fits a byte.
        *byte = u8::try_from(value / ALPHABET.len()).unwrap_or(u8::MAX);
        remainder = value % ALPHABET.len();
    }
    remainder
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn token_has_stable_format_and_redacted_debug() {
        let token = Token::from_secret([0; 32]);
        assert_eq!(
            token.expose(),
            format!("pct_{}3nHD1K", "0".repeat(43)).replace("3nHD1K", &checksum(&"0".repeat(43)))
        );
        assert_eq!(token.expose().len(), 53);
        assert_eq!(Token::from_secret([255; 32]).expose().len(), 53);
        assert_eq!(format!("{token:?}"), "Token(pct_<hidden>)");
    }

    #[test]
    fn scope_is_replaced_and_not_hashed() {
        let token = Token::generate();
        let scoped = token.with_scope("shop").unwrap().with_scope("shop.eu").unwrap();
        assert_eq!(scoped.scope(), Some("shop.eu"));
        assert_eq!(scoped.sha256_hex(), token.sha256_hex());
        assert_eq!(scoped.expose().parse(), Ok(scoped));
        for scope in ["", "a b", "a\nb", "é"] {
            assert_eq!(token.with_scope(scope), None);
            assert!(format!("{}.{scope}", token.expose()).parse::<Token>().is_err());
        }
    }

    #[test]
    fn two_tokens_differ() {
        assert_ne!(Token::generate(), Token::generate());
    }

    #[test]
    fn digest_is_the_plain_sha256() {
        let token = Token("abc".to_owned());
        assert_eq!(token.sha256_hex(), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    proptest! {
        #[test]
        fn token_round_trips_and_detects_single_typo(secret: [u8; 32], at in 4_usize..53, with in 0_usize..62) {
            let token = Token::from_secret(secret);
            prop_assert_eq!(format!(" {}\n", token.expose()).parse(), Ok(token.clone()));
            let mut typed = token.expose().to_owned().into_bytes();
            typed[at] = ALPHABET[with];
            let typed = String::from_utf8(typed).unwrap();
            prop_assert_eq!(typed.parse::<Token>().is_ok(), typed == token.expose());
        }

        #[test]
        fn arbitrary_text_is_rejected(text: String) {
            prop_assert!(text.parse::<Token>().is_err());
        }
    }
}
