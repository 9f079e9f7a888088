//! Join tokens: `pcj_`, and in base64 what a machine needs to find the cloud, to know it, and to be let in.
//!
//! ```text
//! 1 byte    version: 1
//! 32 bytes  SHA-256 of the public key of the cloud's CA
//! 16 bytes  secret
//! 1 byte    number of addresses, 1 to 8; then each:
//!             1 byte 4 or 6, the IP address, 2 bytes of port
//! 4 bytes   CRC-32 of all that, which tells a mistyped token from one that is refused
//! ```

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use photon_runtime::Introduction;

const PREFIX: &str = "pcj_";
const VERSION: u8 = 1;
const ADDRESSES_MAX: usize = 8;

/// What lets a machine in. Debug output hides it; [`JoinToken::expose`] shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    addresses: Vec<SocketAddr>,
    authority: Introduction,
    secret: [u8; 16],
}

/// Why a text is no join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    /// Something is missing, or a letter is wrong.
    #[error(
        "it is not a join token, or a part of it is missing; `photon token create --join` prints a whole one"
    )]
    Malformed,
    /// A newer version has made it.
    #[error("it is of version {0}, and this program knows version {own}; install the version that the cloud has", own = VERSION)]
    Version(u8),
}

impl JoinToken {
    /// A new token of the cloud whose CA's key is known, and which takes machines in at these addresses; of them, it has the first 8.
    pub fn generate(authority: Introduction, addresses: &[SocketAddr]) -> Self {
        let addresses = addresses.iter().copied().take(ADDRESSES_MAX).collect();
        Self { addresses, authority, secret: rand::random() }
    }

    /// Where machines are taken in; any address will do.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// By what the cloud is known.
    pub fn authority(&self) -> Introduction {
        self.authority
    }

    /// What is said to the cloud, and to nobody else.
    pub fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// The token itself, as it is typed.
    pub fn expose(&self) -> String {
        let mut bytes = vec![VERSION];
        bytes.extend(self.authority.0);
        bytes.extend(self.secret);
        // There are no more than 8.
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

    /// Reads a token, white space around it ignored.
    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(JoinTokenError::Malformed)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_detail| JoinTokenError::Malformed)?;
        let (content, sum) = bytes.split_last_chunk::<4>().ok_or(JoinTokenError::Malformed)?;
        if crc32fast::hash(content).to_be_bytes() != *sum {
            return Err(JoinTokenError::Malformed);
        }
        match content.split_first() {
            Some((&VERSION, rest)) => read(rest).ok_or(JoinTokenError::Malformed),
            Some((&other, _)) => Err(JoinTokenError::Version(other)),
            None => Err(JoinTokenError::Malformed),
        }
    }
}

/// What is behind the version; none if it ends too early or too late.
fn read(bytes: &[u8]) -> Option<JoinToken> {
    let (authority, rest) = bytes.split_first_chunk::<32>()?;
    let (secret, rest) = rest.split_first_chunk::<16>()?;
    let (&count, mut rest) = rest.split_first()?;
    let mut addresses = Vec::new();
    for _ in 0..count {
        let (address, behind) = read_address(rest)?;
        addresses.push(address);
        rest = behind;
    }
    let is_whole = rest.is_empty() && (1..=ADDRESSES_MAX).contains(&addresses.len());
    is_whole.then_some(JoinToken { addresses, authority: Introduction(*authority), secret: *secret })
}

fn read_address(bytes: &[u8]) -> Option<(SocketAddr, &[u8])> {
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
        JoinToken { addresses, authority: Introduction([1; 32]), secret: [2; 16] }
    }

    #[test]
    fn tokens_of_version_1_are_read_for_ever() {
        let written = example().expose();
        let begin = "pcj_AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAgICAgICAgICAgICAgICAgIECgAAARwgBv0A";
        assert!(written.starts_with(begin), "{written}");
        assert_eq!(format!(" {written}\n").parse(), Ok(example()));
    }

    #[test]
    fn token_of_a_newer_version_is_told_from_a_wrong_one() {
        let mut bytes = vec![2, 7, 7];
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        let newer = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes));
        assert_eq!(newer.parse::<JoinToken>(), Err(JoinTokenError::Version(2)));
        let whole = example().expose();
        for wrong in ["", "pcj_", "pct_AQEB", &whole[..40], &whole[4..]] {
            assert_eq!(wrong.parse::<JoinToken>(), Err(JoinTokenError::Malformed), "{wrong}");
        }
    }

    #[test]
    fn token_is_shown_by_expose_and_nothing_else() {
        assert_eq!(format!("{:?}", example()), "JoinToken(pcj_<hidden>)");
        assert_eq!(hide(&example().expose()), "pcj_<hidden>");
    }

    proptest! {
        #[test]
        fn token_is_read_back_and_any_other_text_is_refused(
            authority: [u8; 32],
            secret: [u8; 16],
            hosts in proptest::collection::vec((any::<IpAddr>(), any::<u16>()), 1..=8),
            text: String,
        ) {
            let addresses = hosts.into_iter().map(SocketAddr::from).collect();
            let token = JoinToken { addresses, authority: Introduction(authority), secret };
            prop_assert_eq!(token.expose().parse(), Ok(token));
            let is_read = format!("pcj_{text}").parse::<JoinToken>().is_ok();
            prop_assert!(!is_read);
        }
    }
}
