//! Router advertisements (RFC 4861): by which guests of IPv6 find their router, their network's size, and how they get an address. Pure.

use std::{collections::BTreeMap, net::Ipv6Addr};

use prismnet_fabric::Mac;

use super::{
    LEASE_S, OWN_6, Reply,
    directory::{Guest, ipv6},
};
use crate::metadata::records::{Ipv6Mode, SubnetRecord};

const SOLICITATION: u8 = 133;
const ADVERTISEMENT: u8 = 134;
const HOPS: u8 = 64;
/// The longest one (RFC 8319), so that guests get on without this process for a while.
const ROUTER_S: u16 = u16::MAX;
/// Guests get their addresses by DHCPv6, or other things.
const IS_MANAGED: u8 = 0x80;
const HAS_OTHERS: u8 = 0x40;
/// The addresses of a prefix are neighbours; guests make their own ones of it.
const IS_ON_LINK: u8 = 0x80;
const IS_SELF_MADE: u8 = 0x40;

/// What a guest gets when it looks for a router; `None`: nothing.
pub(super) fn answer(guest: &Guest, message: &[u8]) -> Option<Reply> {
    message.starts_with(&[SOLICITATION, 0]).then(|| advertisement(guest)).flatten()
}

/// What a guest is told, asked or not. The kernel computes the checksum.
pub(super) fn advertisement(guest: &Guest) -> Option<Reply> {
    let subnets: BTreeMap<_, &SubnetRecord> =
        guest.ipv6().map(|(_, subnet)| (subnet.cidr.trunc(), subnet)).collect();
    if subnets.is_empty() {
        return None;
    }
    let has = |mode: Ipv6Mode| subnets.values().any(|subnet| subnet.ipv6_mode == Some(mode));
    let flags = match (has(Ipv6Mode::Stateful), has(Ipv6Mode::Stateless)) {
        (true, _) => IS_MANAGED | HAS_OTHERS,
        (false, true) => HAS_OTHERS,
        (false, false) => 0,
    };
    let mut routers = guest.ipv6().filter_map(|(own, subnet)| subnet.gateway.filter(|router| *router != own));
    let router_s = if routers.next().is_some() { ROUTER_S } else { 0 };
    let mut bytes = vec![ADVERTISEMENT, 0, 0, 0, HOPS, flags];
    bytes.extend(router_s.to_be_bytes());
    // How long neighbours are there, and how often they are asked, guests know themselves.
    bytes.extend([0; 8]);
    put(&mut bytes, 1, &[&Mac::NETWORK.0]);
    put(&mut bytes, 5, &[&[0; 2], &u32::from(guest.network.mtu).to_be_bytes()]);
    for (prefix, subnet) in &subnets {
        let is_self_made = subnet.ipv6_mode != Some(Ipv6Mode::Stateful);
        let flags = IS_ON_LINK | if is_self_made { IS_SELF_MADE } else { 0 };
        let (bits, life) = (prefix.prefix_len(), LEASE_S.to_be_bytes());
        let Some(prefix) = ipv6(prefix.addr()) else { continue };
        put(&mut bytes, 3, &[&[bits, flags], &life, &life, &[0; 4], &prefix.octets()]);
    }
    let servers: Vec<u8> = guest.dns_servers_6().iter().flat_map(Ipv6Addr::octets).collect();
    put(&mut bytes, 25, &[&[0; 2], &LEASE_S.to_be_bytes(), &servers]);
    if router_s == 0 {
        // Without a router, the network's own services are a neighbour (RFC 4191 §2.3).
        put(&mut bytes, 24, &[&[128, 0], &LEASE_S.to_be_bytes(), &OWN_6.octets()]);
    }
    Some(Reply { kind: "router_advertisement", bytes })
}

/// Adds an option, whose length counts in 8 bytes.
fn put(bytes: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    let data = parts.concat();
    bytes.extend([kind, u8::try_from((data.len() + 2) / 8).unwrap_or(u8::MAX)]);
    bytes.extend(data);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::examples::Fixture;

    /// The options of an advertisement, by their kinds.
    fn options(bytes: &[u8]) -> BTreeMap<u8, &[u8]> {
        let (mut options, mut rest) = (BTreeMap::new(), &bytes[16..]);
        while let [kind, words, ..] = rest {
            let (option, behind) = rest.split_at(8 * usize::from(*words));
            options.insert(*kind, &option[2..]);
            rest = behind;
        }
        options
    }

    #[test]
    fn guest_is_told_its_router_its_prefix_and_whom_to_ask() {
        let mut town = Fixture::new();
        for (mode, flags, flags_of_prefix) in
            [(Ipv6Mode::Stateful, 0xc0, 0x80), (Ipv6Mode::Stateless, 0x40, 0xc0), (Ipv6Mode::Slaac, 0, 0xc0)]
        {
            town.subnet(1, |subnet| subnet.ipv6_mode = Some(mode));
            let Reply { bytes, .. } = answer(&town.guest(), &[133, 0, 0, 0, 0, 0, 0, 0]).unwrap();
            assert_eq!(bytes[..8], [134, 0, 0, 0, 64, flags, 0xff, 0xff], "{mode:?}");
            let options = options(&bytes);
            assert_eq!(options.keys().copied().collect::<Vec<_>>(), [1, 3, 5, 25]);
            assert_eq!(options[&1], Mac::NETWORK.0);
            assert_eq!(options[&5], [0, 0, 0, 0, 0x05, 0xaa]);
            assert_eq!(options[&3][..6], [64, flags_of_prefix, 0, 1, 0x51, 0x80]);
            assert_eq!(options[&3][14..], "fd00:1::".parse::<Ipv6Addr>().unwrap().octets());
            assert_eq!(options[&25][6..], OWN_6.octets());
        }
    }

    #[test]
    fn there_is_no_router_without_a_gateway_and_nothing_without_dhcp() {
        let mut town = Fixture::new();
        town.subnet(1, |subnet| subnet.gateway = None);
        let Reply { bytes, .. } = advertisement(&town.guest()).unwrap();
        assert_eq!(bytes[6..8], [0, 0]);
        assert_eq!(options(&bytes)[&24][6..], OWN_6.octets());
        town.subnet(1, |subnet| subnet.has_dhcp = false);
        assert_eq!(advertisement(&town.guest()), None);
        for other in [&[135, 0, 0, 0][..], &[133], &[]] {
            assert_eq!(answer(&Fixture::new().guest(), other), None);
        }
    }
}
