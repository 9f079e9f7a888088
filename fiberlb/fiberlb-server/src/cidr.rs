//! CIDR networks for matching client addresses. Does no I/O.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// An IPv4 or IPv6 network prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Cidr(IpNet);

/// The error for a string that is not a valid CIDR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a network, such as 10.0.0.0/8")]
pub(crate) struct ParseCidrError;

impl Cidr {
    /// True if the network contains `address`. An IPv4-mapped IPv6 address is treated as IPv4.
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for Cidr {
    type Err = ParseCidrError;

    /// Parses a network or a single address. Host bits are cleared.
    fn from_str(text: &str) -> Result<Self, ParseCidrError> {
        let (address, bits) =
            text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let address: IpAddr = address.parse().map_err(|_malformed| ParseCidrError)?;
        // Reject IPv4-mapped networks: client addresses are canonicalized, so they would never match.
        if address != address.to_canonical() {
            return Err(ParseCidrError);
        }
        let bits = match bits {
            Some(bits) if !bits.starts_with('+') => bits.parse().map_err(|_malformed| ParseCidrError)?,
            Some(_) => return Err(ParseCidrError),
            None => return Ok(Self(address.into())),
        };
        IpNet::new(address, bits).map(|network| Self(network.trunc())).map_err(|_too_long| ParseCidrError)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl TryFrom<String> for Cidr {
    type Error = ParseCidrError;

    fn try_from(text: String) -> Result<Self, ParseCidrError> {
        text.parse()
    }
}

impl From<Cidr> for String {
    fn from(cidr: Cidr) -> Self {
        cidr.to_string()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn parses_and_normalizes_networks() {
        for (text, expected) in [
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("192.0.2.7", "192.0.2.7/32"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("2001:DB8::1/32", "2001:db8::/32"),
            ("::1", "::1/128"),
        ] {
            assert_eq!(text.parse::<Cidr>().unwrap().to_string(), expected);
        }
        for invalid in
            ["", "a", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/+8", "10.0.0/8", "::/129", "::ffff:10.0.0.0/104"]
        {
            assert!(invalid.parse::<Cidr>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn contains_compares_only_prefix_bits() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let network = random.random::<u32>();
            let bits = random.random_range(0..=32_u8);
            // Flip one bit, either inside or outside the prefix.
            let bit = random.random_range(0..32_u8);
            let client = network ^ (1 << (31 - bit));
            let cidr: Cidr = format!("{}/{bits}", std::net::Ipv4Addr::from(network)).parse().unwrap();
            let client = std::net::Ipv4Addr::from(client);
            assert!(cidr.contains(std::net::Ipv4Addr::from(network).into()), "seed {seed}");
            assert_eq!(cidr.contains(client.into()), bit >= bits, "seed {seed}: {client} in {cidr}");
            assert_eq!(cidr.contains(client.to_ipv6_mapped().into()), bit >= bits, "seed {seed}");
        }
        let all: Cidr = "::/0".parse().unwrap();
        assert!(all.contains("fd00::1".parse().unwrap()) && !all.contains("10.0.0.1".parse().unwrap()));
    }
}
