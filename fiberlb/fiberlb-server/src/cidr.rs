//! Networks from where clients may come. Pure.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// All addresses that begin with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Cidr(IpNet);

/// A text that is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a network, such as 10.0.0.0/8")]
pub(crate) struct NoCidr;

impl Cidr {
    /// Whether an address is in it, which may be one of IPv4 in IPv6's clothes.
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for Cidr {
    type Err = NoCidr;

    /// Reads a network, or a single address. What is behind the first bits does not count.
    fn from_str(text: &str) -> Result<Self, NoCidr> {
        let (address, bits) =
            text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let address: IpAddr = address.parse().map_err(|_malformed| NoCidr)?;
        // Clients have these addresses without their clothes.
        if address != address.to_canonical() {
            return Err(NoCidr);
        }
        let bits = match bits {
            Some(bits) if !bits.starts_with('+') => bits.parse().map_err(|_malformed| NoCidr)?,
            Some(_) => return Err(NoCidr),
            None => return Ok(Self(address.into())),
        };
        IpNet::new(address, bits).map(|network| Self(network.trunc())).map_err(|_too_long| NoCidr)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl TryFrom<String> for Cidr {
    type Error = NoCidr;

    fn try_from(text: String) -> Result<Self, NoCidr> {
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
    fn networks_are_read_and_written() {
        for (text, shown) in [
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("192.0.2.7", "192.0.2.7/32"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("2001:DB8::1/32", "2001:db8::/32"),
            ("::1", "::1/128"),
        ] {
            assert_eq!(text.parse::<Cidr>().unwrap().to_string(), shown);
        }
        for wrong in
            ["", "a", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/+8", "10.0.0/8", "::/129", "::ffff:10.0.0.0/104"]
        {
            assert!(wrong.parse::<Cidr>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn address_is_in_a_network_if_its_first_bits_are_the_same() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let (network, bits) = (random.random::<u32>(), random.random_range(0..=32_u8));
            // It differs in one bit, before the end of the network's or behind.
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
