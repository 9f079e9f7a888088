//! Parses CIDRs and address ranges from the command line.

use std::net::IpAddr;

/// An inclusive range of IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range(pub IpAddr, pub IpAddr);

/// Parses `FIRST-LAST`, a CIDR or a single address.
pub fn range(text: &str) -> Result<Range, &'static str> {
    let range = if text.contains('/') {
        network(text)
    } else {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let addresses = first.trim().parse().ok().zip(last.trim().parse().ok());
        addresses.map(|(first, last)| Range(first, last))
    };
    range.ok_or("expected two addresses or a network, such as 10.0.0.200-10.0.0.220 or 192.0.2.0/28")
}

/// Returns the address range of a CIDR such as 192.0.2.0/28, or `None` if it is malformed or has host bits
/// set.
pub fn network(text: &str) -> Option<Range> {
    let (address, range) = parse_cidr(text)?;
    (address == range.0).then_some(range)
}

/// Clears the host bits of a CIDR: 10.0.0.5/24 becomes 10.0.0.0/24. Returns `None` if it is malformed.
pub fn containing_network(text: &str) -> Option<String> {
    let (_, prefix_len) = text.split_once('/')?;
    parse_cidr(text).map(|(_, Range(first, _))| format!("{first}/{prefix_len}"))
}

/// Parses `ADDRESS/LENGTH` into the address and the range of its network.
fn parse_cidr(text: &str) -> Option<(IpAddr, Range)> {
    let (address, prefix_len) = text.split_once('/')?;
    let address: IpAddr = address.parse().ok()?;
    let prefix_len: u32 = prefix_len.parse().ok()?;
    let range = match address {
        IpAddr::V4(ip) if prefix_len <= 32 => {
            let ip = ip.to_bits();
            let host_mask = u32::MAX.checked_shr(prefix_len).unwrap_or_default();
            Range(IpAddr::V4((ip & !host_mask).into()), IpAddr::V4((ip | host_mask).into()))
        }
        IpAddr::V6(ip) if prefix_len <= 128 => {
            let ip = ip.to_bits();
            let host_mask = u128::MAX.checked_shr(prefix_len).unwrap_or_default();
            Range(IpAddr::V6((ip & !host_mask).into()), IpAddr::V6((ip | host_mask).into()))
        }
        _ => return None,
    };
    Some((address, range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containing_network_clears_host_bits() {
        for (address, network) in [
            ("10.0.1.5/24", Some("10.0.1.0/24")),
            ("10.0.1.5/0", Some("0.0.0.0/0")),
            ("fd00:1::9/64", Some("fd00:1::/64")),
            ("10.0.1.5/33", None),
            ("10.0.1.5", None),
        ] {
            assert_eq!(containing_network(address).as_deref(), network, "{address}");
        }
    }

    #[test]
    fn range_accepts_address_pair_or_cidr() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        assert_eq!(range("10.0.0.5"), Ok(Range(address("10.0.0.5"), address("10.0.0.5"))));
        assert_eq!(range("fd00::1-fd00::9"), Ok(Range(address("fd00::1"), address("fd00::9"))));
        assert_eq!(range("192.0.2.16/28"), Ok(Range(address("192.0.2.16"), address("192.0.2.31"))));
        assert_eq!(range("192.0.2.1/32"), Ok(Range(address("192.0.2.1"), address("192.0.2.1"))));
        assert_eq!(range("fd00::/120"), Ok(Range(address("fd00::"), address("fd00::ff"))));
        for invalid in ["", "10.0.0.5-", "10.0.0.5-9", "10.0.0.1/24", "10.0.0.0/33", "10.0.0.0/24-10.0.0.9"] {
            assert!(range(invalid).is_err(), "{invalid}");
        }
    }
}
