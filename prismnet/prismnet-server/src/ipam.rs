//! IP address management. Pure: existing allocations and randomness are arguments.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_fabric::Mac;

use crate::metadata::records::{Ipv6Mode, SubnetRecord};

/// From the first address to the last one.
pub(crate) type Range = (IpAddr, IpAddr);

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The address with this number, of the same family as another one.
fn address(number: u128, like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => IpAddr::V4(u32::try_from(number).unwrap_or(u32::MAX).into()),
        IpAddr::V6(_) => IpAddr::V6(number.into()),
    }
}

pub(crate) fn size((first, last): Range) -> u128 {
    number(last).saturating_sub(number(first)).saturating_add(1)
}

pub(crate) fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// What somebody can have of a subnet: all but its first address, and of IPv4 its last one. A subnet of one address or two has none to spare
/// (RFC 3021, RFC 6164).
pub(crate) fn usable(cidr: IpNet) -> Range {
    let (first, last) = (cidr.network(), cidr.broadcast());
    if cidr.max_prefix_len() - cidr.prefix_len() <= 1 {
        return (first, last);
    }
    let reserved_at_end = u128::from(last.is_ipv4());
    (address(number(first) + 1, first), address(number(last) - reserved_at_end, first))
}

/// What is left of a range without one address.
pub(crate) fn without((first, last): Range, taken: Option<IpAddr>) -> Vec<Range> {
    let Some(taken) = taken.filter(|taken| (first..=last).contains(taken)) else {
        return vec![(first, last)];
    };
    let mut left = Vec::new();
    if first < taken {
        left.push((first, address(number(taken) - 1, first)));
    }
    if taken < last {
        left.push((address(number(taken) + 1, first), last));
    }
    left
}

/// A free address, looked for from a random place on, so that many who look at once do not meet. `None`: all are taken.
pub(crate) fn free(ranges: &[Range], random: u128, is_taken: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let count = ranges.iter().fold(0_u128, |count, range| count.saturating_add(size(*range)));
    let start = random.checked_rem(count)?;
    let before = usize::try_from(start).unwrap_or(usize::MAX);
    behind(ranges, start).chain(behind(ranges, 0).take(before)).find(|address| !is_taken(*address))
}

/// The addresses of all ranges but for the first `skipped`.
fn behind(ranges: &[Range], mut skipped: u128) -> impl Iterator<Item = IpAddr> {
    ranges.iter().flat_map(move |range| {
        let (first, size) = (range.0, size(*range));
        let here = skipped.min(size);
        skipped -= here;
        (here..size).map(move |steps| address(number(first) + steps, first))
    })
}

/// The address that a guest makes itself of the subnet's prefix and its MAC address (RFC 4291, appendix A). `None`: it is told one.
pub(crate) fn self_made(subnet: &SubnetRecord, mac: Mac) -> Option<IpAddr> {
    let makes_its_own = matches!(subnet.ipv6_mode, Some(Ipv6Mode::Stateless | Ipv6Mode::Slaac));
    let Mac([a, b, c, d, e, f]) = mac;
    let identifier = u64::from_be_bytes([a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
    let prefix = subnet.cidr.network();
    makes_its_own.then(|| address(number(prefix) | u128::from(identifier), prefix))
}

/// A MAC address for a port, which is never that of the network.
pub(crate) fn mac([d, e, f]: [u8; 3]) -> Mac {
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
    fn subnet_has_all_addresses_but_those_that_stand_for_it() {
        for (cidr, first, last) in [
            ("10.0.0.0/24", "10.0.0.1", "10.0.0.254"),
            ("10.0.0.0/30", "10.0.0.1", "10.0.0.2"),
            ("10.0.0.0/31", "10.0.0.0", "10.0.0.1"),
            ("10.0.0.7/32", "10.0.0.7", "10.0.0.7"),
            ("fd00::/64", "fd00::1", "fd00::ffff:ffff:ffff:ffff"),
            ("fd00::/127", "fd00::", "fd00::1"),
        ] {
            assert_eq!(usable(cidr.parse().unwrap()), range(first, last), "{cidr}");
        }
    }

    #[test]
    fn range_goes_on_behind_an_address_that_is_taken_from_it() {
        let whole = range("10.0.0.1", "10.0.0.9");
        let taken = |text: &str| without(whole, text.parse().ok());
        assert_eq!(taken("10.0.0.1"), [range("10.0.0.2", "10.0.0.9")]);
        assert_eq!(taken("10.0.0.9"), [range("10.0.0.1", "10.0.0.8")]);
        assert_eq!(taken("10.0.0.5"), [range("10.0.0.1", "10.0.0.4"), range("10.0.0.6", "10.0.0.9")]);
        assert_eq!(taken("10.0.0.10"), [whole]);
        assert_eq!(taken("none"), [whole]);
        assert!(without(range("10.0.0.1", "10.0.0.1"), "10.0.0.1".parse().ok()).is_empty());
    }

    #[test]
    fn each_address_is_given_once_and_the_last_one_too() {
        let mut random = StdRng::seed_from_u64(17);
        for _ in 0..200 {
            let mut ranges = Vec::new();
            let mut next = random.random_range(0..9_u32);
            for _ in 0..random.random_range(1..4) {
                let last = next + random.random_range(0..20);
                let of = |number: u32| IpAddr::V4((0x0a00_0000 + number).into());
                ranges.push((of(next), of(last)));
                next = last + random.random_range(1..5);
            }
            let count: u128 = ranges.iter().copied().map(size).sum();
            let mut taken = BTreeSet::new();
            while let Some(address) = free(&ranges, random.random(), |address| taken.contains(&address)) {
                assert!(ranges.iter().any(|(first, last)| (first..=last).contains(&&address)), "{ranges:?}");
                assert!(taken.insert(address), "{address} of {ranges:?} twice");
            }
            assert_eq!(taken.len() as u128, count, "{ranges:?}");
        }
        assert_eq!(free(&[], 5, |_| false), None);
    }

    #[test]
    fn address_of_a_large_subnet_is_anywhere() {
        let ranges = [usable("fd00::/64".parse().unwrap())];
        let found = free(&ranges, u128::from(u64::MAX) - 2, |_| false);
        assert_eq!(found, "fd00::ffff:ffff:ffff:fffe".parse().ok());
        assert_eq!(free(&ranges, 0, |_| false), "fd00::1".parse().ok());
    }

    #[test]
    fn ports_never_have_the_address_of_the_network() {
        let [.., d, e, f] = Mac::NETWORK.0;
        assert_ne!(mac([d, e, f]), Mac::NETWORK);
        assert_eq!(mac([1, 2, 3]).to_string(), "0a:50:4e:01:02:03");
    }
}
