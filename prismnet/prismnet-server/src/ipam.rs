//! IP address management. Pure: existing allocations and randomness are arguments.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_fabric::Mac;

use crate::metadata::records::{Ipv6Mode, SubnetRecord};

/// An inclusive address range: first and last address.
pub(crate) type Range = (IpAddr, IpAddr);

fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Converts `bits` to an address of the same family as `like`.
fn from_bits(bits: u128, like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => IpAddr::V4(u32::try_from(bits).unwrap_or(u32::MAX).into()),
        IpAddr::V6(_) => IpAddr::V6(bits.into()),
    }
}

pub(crate) fn size((first, last): Range) -> u128 {
    to_bits(last).saturating_sub(to_bits(first)).saturating_add(1)
}

pub(crate) fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Returns the assignable range of a subnet: all addresses except the first and, for IPv4, the last. Subnets
/// of one or two addresses reserve none (RFC 3021, RFC 6164).
pub(crate) fn usable_range(cidr: IpNet) -> Range {
    let first = cidr.network();
    let last = cidr.broadcast();
    if cidr.max_prefix_len() - cidr.prefix_len() <= 1 {
        return (first, last);
    }
    let reserved_at_end = u128::from(last.is_ipv4());
    let first_usable = from_bits(to_bits(first) + 1, first);
    let last_usable = from_bits(to_bits(last) - reserved_at_end, first);
    (first_usable, last_usable)
}

/// Removes one address from a range and returns the remaining ranges.
pub(crate) fn exclude((first, last): Range, excluded: Option<IpAddr>) -> Vec<Range> {
    let Some(excluded) = excluded.filter(|excluded| (first..=last).contains(excluded)) else {
        return vec![(first, last)];
    };
    let mut remaining = Vec::new();
    if first < excluded {
        remaining.push((first, from_bits(to_bits(excluded) - 1, first)));
    }
    if excluded < last {
        remaining.push((from_bits(to_bits(excluded) + 1, first), last));
    }
    remaining
}

/// Returns a free address, or `None` if all are taken. The search starts at a random offset so that
/// concurrent allocations rarely collide.
pub(crate) fn find_free(ranges: &[Range], random: u128, is_taken: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let count = ranges.iter().fold(0_u128, |count, range| count.saturating_add(size(*range)));
    let start = random.checked_rem(count)?;
    let skipped_count = usize::try_from(start).unwrap_or(usize::MAX);
    let wrapped_around = addresses_from(ranges, 0).take(skipped_count);
    addresses_from(ranges, start).chain(wrapped_around).find(|address| !is_taken(*address))
}

/// Iterates over the addresses of all ranges, skipping the first `offset`.
fn addresses_from(ranges: &[Range], mut offset: u128) -> impl Iterator<Item = IpAddr> {
    ranges.iter().flat_map(move |range| {
        let first = range.0;
        let size = size(*range);
        let start = offset.min(size);
        offset -= start;
        (start..size).map(move |index| from_bits(to_bits(first) + index, first))
    })
}

/// Returns the address that a guest derives from the subnet's prefix and its MAC address (RFC 4291, appendix
/// A), or `None` if the subnet does not use SLAAC.
pub(crate) fn slaac_address(subnet: &SubnetRecord, mac: Mac) -> Option<IpAddr> {
    let uses_slaac = matches!(subnet.ipv6_mode, Some(Ipv6Mode::Stateless | Ipv6Mode::Slaac));
    let Mac([a, b, c, d, e, f]) = mac;
    let identifier = u64::from_be_bytes([a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
    let prefix = subnet.cidr.network();
    uses_slaac.then(|| from_bits(to_bits(prefix) | u128::from(identifier), prefix))
}

/// Builds a port's MAC address from three bytes. The result is never [`Mac::NETWORK`].
pub(crate) fn port_mac([d, e, f]: [u8; 3]) -> Mac {
    let [a, b, c] = Mac::OWN;
    let mac = Mac([a, b, c, d, e, f]);
    if mac == Mac::NETWORK { Mac([a, b, c, d, e, !f]) } else { mac }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    fn range(first: &str, last: &str) -> Range {
        (first.parse().unwrap(), last.parse().unwrap())
    }

    #[test]
    fn usable_range_excludes_network_and_broadcast_addresses() {
        for (cidr, first, last) in [
            ("10.0.0.0/24", "10.0.0.1", "10.0.0.254"),
            ("10.0.0.0/30", "10.0.0.1", "10.0.0.2"),
            ("10.0.0.0/31", "10.0.0.0", "10.0.0.1"),
            ("10.0.0.7/32", "10.0.0.7", "10.0.0.7"),
            ("fd00::/64", "fd00::1", "fd00::ffff:ffff:ffff:ffff"),
            ("fd00::/127", "fd00::", "fd00::1"),
        ] {
            assert_eq!(usable_range(cidr.parse().unwrap()), range(first, last), "{cidr}");
        }
    }

    #[test]
    fn excluding_an_address_splits_the_range() {
        let whole = range("10.0.0.1", "10.0.0.9");
        let excluding = |text: &str| exclude(whole, text.parse().ok());
        assert_eq!(excluding("10.0.0.1"), [range("10.0.0.2", "10.0.0.9")]);
        assert_eq!(excluding("10.0.0.9"), [range("10.0.0.1", "10.0.0.8")]);
        assert_eq!(excluding("10.0.0.5"), [range("10.0.0.1", "10.0.0.4"), range("10.0.0.6", "10.0.0.9")]);
        assert_eq!(excluding("10.0.0.10"), [whole]);
        assert_eq!(excluding("none"), [whole]);
        assert!(exclude(range("10.0.0.1", "10.0.0.1"), "10.0.0.1".parse().ok()).is_empty());
    }

    #[test]
    fn allocates_every_address_exactly_once() {
        let mut random = StdRng::seed_from_u64(17);
        for _ in 0..200 {
            let mut ranges = Vec::new();
            let mut next = random.random_range(0..9_u32);
            for _ in 0..random.random_range(1..4) {
                let last = next + random.random_range(0..20);
                let nth_address = |number: u32| IpAddr::V4((0x0a00_0000 + number).into());
                ranges.push((nth_address(next), nth_address(last)));
                next = last + random.random_range(1..5);
            }
            let count: u128 = ranges.iter().copied().map(size).sum();
            let mut taken = BTreeSet::new();
            while let Some(address) = find_free(&ranges, random.random(), |address| taken.contains(&address))
            {
                assert!(ranges.iter().any(|(first, last)| (first..=last).contains(&&address)), "{ranges:?}");
                assert!(taken.insert(address), "{address} of {ranges:?} twice");
            }
            assert_eq!(taken.len() as u128, count, "{ranges:?}");
        }
        assert_eq!(find_free(&[], 5, |_| false), None);
    }

    #[test]
    fn allocation_covers_whole_ipv6_subnet() {
        let ranges = [usable_range("fd00::/64".parse().unwrap())];
        let found = find_free(&ranges, u128::from(u64::MAX) - 2, |_| false);
        assert_eq!(found, "fd00::ffff:ffff:ffff:fffe".parse().ok());
        assert_eq!(find_free(&ranges, 0, |_| false), "fd00::1".parse().ok());
    }

    #[test]
    fn port_mac_never_equals_network_mac() {
        let [.., d, e, f] = Mac::NETWORK.0;
        assert_ne!(port_mac([d, e, f]), Mac::NETWORK);
        assert_eq!(port_mac([1, 2, 3]).to_string(), "0a:50:4e:01:02:03");
    }
}
