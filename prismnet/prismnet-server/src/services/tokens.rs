//! Session tokens for the metadata service, as in IMDSv2. Getting one requires `PUT`, which an attacker who
//! can only make the guest fetch a URL cannot send. Pure.
//!
//! Tokens are not stored: each contains its expiry time and is signed for the requesting port.

use ring::hmac;
use uuid::Uuid;

/// The length of the expiry time at the start of a token, in hex digits.
const EXPIRY_DIGITS: usize = 16;

/// Issues and verifies tokens.
#[derive(Debug)]
pub(super) struct Tokens(hmac::Key);

impl Tokens {
    pub(super) fn new(secret: [u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, &secret))
    }

    /// Issues a token for `port` that expires at the given time.
    pub(super) fn issue(&self, port: Uuid, expiry_unix_s: u64) -> String {
        let tag = hmac::sign(&self.0, format!("{expiry_unix_s:016x}{port}").as_bytes());
        let digits = tag.as_ref().iter().map(|byte| format!("{byte:02x}"));
        format!("{expiry_unix_s:016x}{}", digits.collect::<String>())
    }

    pub(super) fn is_valid(&self, token: &str, port: Uuid, unix_s: u64) -> bool {
        let expiry = token.get(..EXPIRY_DIGITS).and_then(|digits| u64::from_str_radix(digits, 16).ok());
        expiry.is_some_and(|expiry| {
            // Compare through HMAC tags, which takes constant time.
            let presented_tag = hmac::sign(&self.0, token.as_bytes());
            let is_authentic =
                hmac::verify(&self.0, self.issue(port, expiry).as_bytes(), presented_tag.as_ref()).is_ok();
            is_authentic && unix_s < expiry
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_bound_to_port_and_expires() {
        let tokens = Tokens::new([7; 32]);
        let port = Uuid::from_u128(1);
        let token = tokens.issue(port, 1_000);
        assert!(tokens.is_valid(&token, port, 999) && !tokens.is_valid(&token, port, 1_000));
        assert!(!tokens.is_valid(&token, Uuid::from_u128(2), 999));
        assert!(!Tokens::new([8; 32]).is_valid(&token, port, 999));
        let extended = token.replacen("00000000000003e8", "00000000000013e8", 1);
        assert!(extended != token && !tokens.is_valid(&extended, port, 999));
        for malformed in ["", "0", &token[..16], &token[1..], "äöüäöüäöü"] {
            assert!(!tokens.is_valid(malformed, port, 0), "{malformed}");
        }
    }
}
