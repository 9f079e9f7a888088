//! Join tokens. A token is `pcj_` and the base64 encoding of these fields, which let a node locate,
//! authenticate and join the cloud:
//!
//! ```text
//! 1 byte    version: 1
//! 32 bytes  SHA-256 of the public key of the cloud's CA
//! 16 bytes  secret
//! 1 byte    number of addresses, 1 to 8; then each:
//!             1 byte 4 or 6, the IP address, 2 bytes of port
//! 4 bytes   CRC-32 of the above, to distinguish a mistyped token from a rejected one
//! ```

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use photon_runtime::CaPin;

const PREFIX: &str = "pcj_";
const VERSION: u8 = 1;
const ADDRESSES_MAX: usize = 8;

/// A token that authorizes a node to join. `Debug` output is redacted; [`JoinToken::expose`] returns the
/// text.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    addresses: Vec<SocketAddr>,
    authority: CaPin,
    secret: [u8; 16],
}

/// An error from parsing a join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    /// The token is truncated or mistyped.
    #[error(
        "it is not a join token, or a part of it is missing; `photon token create --join` prints a whole one"
    )]
    Malformed,
    /// The token uses a newer format version.
    #[error("the token has version {0}, but this program supports version {own}; install the version that the cloud has", own = VERSION)]
    Version(u8),
}

impl JoinToken {
    /// Generates a token with a random secret for the cloud identified by `authority`. Only the first 8
    /// addresses are included.
    pub fn generate(authority: CaPin, addresses: &[SocketAddr]) -> Self {
        let addresses = addresses.iter().copied().take(ADDRESSES_MAX).collect();
        Self { addresses, authority, secret: rand::random() }
    }

    /// Returns the join service addresses. Any of them can be used.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the fingerprint of the CA's public key, which authenticates the cloud.
    pub fn authority(&self) -> CaPin {
        self.authority
    }

    /// Returns the secret, which must be sent only to the authenticated cloud.
    pub fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// Returns the token in its text form, including the secret.
    pub fn expose(&self) -> String {
        let mut bytes = vec![VERSION];
        bytes.extend(self.authority.0);
        bytes.extend(self.secret);
        // A token has at most 8 addresses, so the count fits.
        bytes.push(u8::try_from(self.addresses.len()).unwrap_or(u8::MAX));
        for address in &self.addresses {
            match address.ip() {
                IpAddr::V4(ip) => {
                    bytes.push(4);
                    bytes.extend(ip.octets());
                }
                IpAddr::V6(ip) => {
                    bytes.push(6);
                    bytes.extend(ip.octets());
                }
            }
            bytes.extend(address.port().to_be_bytes());
        }
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    /// Parses a token, ignoring surrounding whitespace.
    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(JoinTokenError::Malformed)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_detail| JoinTokenError::Malformed)?;
        let (content, checksum) = bytes.split_last_chunk::<4>().ok_or(JoinTokenError::Malformed)?;
        if crc32fast::hash(content).to_be_bytes() != *checksum {
            return Err(JoinTokenError::Malformed);
        }
        match content.split_first() {
            Some((&VERSION, rest)) => decode_fields(rest).ok_or(JoinTokenError::Malformed),
            Some((&other, _)) => Err(JoinTokenError::Version(other)),
            None => Err(JoinTokenError::Malformed),
        }
    }
}

/// Decodes the fields after the version byte. Returns `None` if they are invalid, truncated or followed by
/// extra bytes.
fn decode_fields(bytes: &[u8]) -> Option<JoinToken> {
    let (authority, rest) = bytes.split_first_chunk::<32>()?;
    let (secret, rest) = rest.split_first_chunk::<16>()?;
    let (&count, mut rest) = rest.split_first()?;
    let mut addresses = Vec::new();
    for _ in 0..count {
        let (address, tail) = decode_address(rest)?;
        addresses.push(address);
        rest = tail;
    }
    let is_valid = rest.is_empty() && (1..=ADDRESSES_MAX).contains(&addresses.len());
    is_valid.then_some(JoinToken { addresses, authority: CaPin(*authority), secret: *secret })
}

fn decode_address(bytes: &[u8]) -> Option<(SocketAddr, &[u8])> {
    let (&family, rest) = bytes.split_first()?;
    let (ip, rest) = match family {
        4 => rest.split_first_chunk::<4>().map(|(ip, rest)| (IpAddr::from(*ip), rest))?,
        6 => rest.split_first_chunk::<16>().map(|(ip, rest)| (IpAddr::from(*ip), rest))?,
        _ => return None,
    };
    let (port, rest) = rest.split_first_chunk::<2>()?;
    Some((SocketAddr::new(ip, u16::from_be_bytes(*port)), rest))
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(pcj_<hidden>)")
    }
}

#[cfg(test)]
mod tests {
    use photon_runtime::hide;
    use proptest::prelude::*;

    use super::*;

    fn example() -> JoinToken {
        let addresses = vec!["10.0.0.1:7200".parse().unwrap(), "[fd00::2]:7200".parse().unwrap()];
        JoinToken { addresses, authority: CaPin([1; 32]), secret: [2; 16] }
    }

    #[test]
    fn version_1_encoding_is_stable() {
        let encoded = example().expose();
        let expected_prefix =
            "pcj_AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAgICAgICAgICAgICAgICAgIECgAAARwgBv0A";
        assert!(encoded.starts_with(expected_prefix), "{encoded}");
        assert_eq!(format!(" {encoded}\n").parse(), Ok(example()));
    }

    #[test]
    fn newer_version_is_distinguished_from_malformed_token() {
        let mut bytes = vec![2, 7, 7];
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        let newer = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes));
        assert_eq!(newer.parse::<JoinToken>(), Err(JoinTokenError::Version(2)));
        let valid = example().expose();
        for malformed in ["", "pcj_", "pct_AQEB", &valid[..40], &valid[4..]] {
            assert_eq!(malformed.parse::<JoinToken>(), Err(JoinTokenError::Malformed), "{malformed}");
        }
    }

    #[test]
    fn token_is_redacted_in_debug_output_and_messages() {
        assert_eq!(format!("{:?}", example()), "JoinToken(pcj_<hidden>)");
        assert_eq!(hide(&example().expose()), "pcj_<hidden>");
    }

    proptest! {
        #[test]
        fn token_round_trips_and_arbitrary_text_is_rejected(
            authority: [u8; 32],
            secret: [u8; 16],
            hosts in proptest::collection::vec((any::<IpAddr>(), any::<u16>()), 1..=8),
            text: String,
        ) {
            let addresses = hosts.into_iter().map(SocketAddr::from).collect();
            let token = JoinToken { addresses, authority: CaPin(authority), secret };
            prop_assert_eq!(token.expose().parse(), Ok(token));
            let parses = format!("pcj_{text}").parse::<JoinToken>().is_ok();
            prop_assert!(!parses);
        }
    }
}
