//! Router advertisements (RFC 4861), which give IPv6 guests their router, prefixes and address configuration
//! mode. Pure.

use std::{collections::BTreeMap, net::Ipv6Addr};

use prismnet_fabric::Mac;

use super::{
    LEASE_S, Reply, SERVICE_IPV6,
    directory::{Guest, as_ipv6},
};
use crate::metadata::records::{Ipv6Mode, SubnetRecord};

const SOLICITATION: u8 = 133;
const ADVERTISEMENT: u8 = 134;
const HOP_LIMIT: u8 = 64;
/// The maximum router lifetime (RFC 8319), so that guests keep their route while this process is down.
const ROUTER_LIFETIME_S: u16 = u16::MAX;
/// The M and O flags: DHCPv6 provides addresses (M) or other configuration (O).
const FLAG_MANAGED: u8 = 0x80;
const FLAG_OTHER_CONFIG: u8 = 0x40;
/// The L and A flags of a prefix: it is on-link (L), and guests use it for SLAAC (A).
const FLAG_ON_LINK: u8 = 0x80;
const FLAG_AUTONOMOUS: u8 = 0x40;

/// Returns the response to a router solicitation, if any.
pub(super) fn respond(guest: &Guest, message: &[u8]) -> Option<Reply> {
    message.starts_with(&[SOLICITATION, 0]).then(|| advertisement(guest)).flatten()
}

/// Builds a solicited or unsolicited advertisement for a guest. The kernel computes the checksum.
pub(super) fn advertisement(guest: &Guest) -> Option<Reply> {
    let subnets: BTreeMap<_, &SubnetRecord> =
        guest.ipv6().map(|(_, subnet)| (subnet.cidr.trunc(), subnet)).collect();
    if subnets.is_empty() {
        return None;
    }
    let has_mode = |mode: Ipv6Mode| subnets.values().any(|subnet| subnet.ipv6_mode == Some(mode));
    let flags = match (has_mode(Ipv6Mode::Stateful), has_mode(Ipv6Mode::Stateless)) {
        (true, _) => FLAG_MANAGED | FLAG_OTHER_CONFIG,
        (false, true) => FLAG_OTHER_CONFIG,
        (false, false) => 0,
    };
    let mut routers =
        guest.ipv6().filter_map(|(address, subnet)| subnet.gateway.filter(|router| *router != address));
    let router_lifetime_s = if routers.next().is_some() { ROUTER_LIFETIME_S } else { 0 };
    let mut bytes = vec![ADVERTISEMENT, 0, 0, 0, HOP_LIMIT, flags];
    bytes.extend(router_lifetime_s.to_be_bytes());
    // Leave the reachable time and retransmission timer unspecified.
    bytes.extend([0; 8]);
    push_option(&mut bytes, 1, &[&Mac::NETWORK.0]);
    push_option(&mut bytes, 5, &[&[0; 2], &u32::from(guest.network.mtu).to_be_bytes()]);
    for (prefix, subnet) in &subnets {
        let uses_slaac = subnet.ipv6_mode != Some(Ipv6Mode::Stateful);
        let flags = FLAG_ON_LINK | if uses_slaac { FLAG_AUTONOMOUS } else { 0 };
        let prefix_len = prefix.prefix_len();
        let lifetime = LEASE_S.to_be_bytes();
        let Some(prefix) = as_ipv6(prefix.addr()) else { continue };
        push_option(&mut bytes, 3, &[&[prefix_len, flags], &lifetime, &lifetime, &[0; 4], &prefix.octets()]);
    }
    let servers: Vec<u8> = guest.dns_servers_6().iter().flat_map(Ipv6Addr::octets).collect();
    push_option(&mut bytes, 25, &[&[0; 2], &LEASE_S.to_be_bytes(), &servers]);
    if router_lifetime_s == 0 {
        // There is no default route, so advertise a specific route to the guest services (RFC 4191 §2.3).
        push_option(&mut bytes, 24, &[&[128, 0], &LEASE_S.to_be_bytes(), &SERVICE_IPV6.octets()]);
    }
    Some(Reply { kind: "router_advertisement", bytes })
}

/// Appends an option. Its length field is in units of 8 bytes.
fn push_option(bytes: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    let data = parts.concat();
    bytes.extend([kind, u8::try_from((data.len() + 2) / 8).unwrap_or(u8::MAX)]);
    bytes.extend(data);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::fixtures::Fixture;

    /// Parses an advertisement's options, keyed by type.
    fn options(bytes: &[u8]) -> BTreeMap<u8, &[u8]> {
        let mut options = BTreeMap::new();
        let mut rest = &bytes[16..];
        while let [kind, length, ..] = rest {
            let (option, tail) = rest.split_at(8 * usize::from(*length));
            options.insert(*kind, &option[2..]);
            rest = tail;
        }
        options
    }

    #[test]
    fn advertises_router_prefix_and_dns_server() {
        let mut fixture = Fixture::new();
        for (mode, flags, prefix_flags) in
            [(Ipv6Mode::Stateful, 0xc0, 0x80), (Ipv6Mode::Stateless, 0x40, 0xc0), (Ipv6Mode::Slaac, 0, 0xc0)]
        {
            fixture.set_subnet(1, |subnet| subnet.ipv6_mode = Some(mode));
            let Reply { bytes, .. } = respond(&fixture.guest(), &[133, 0, 0, 0, 0, 0, 0, 0]).unwrap();
            assert_eq!(bytes[..8], [134, 0, 0, 0, 64, flags, 0xff, 0xff], "{mode:?}");
            let options = options(&bytes);
            assert_eq!(options.keys().copied().collect::<Vec<_>>(), [1, 3, 5, 25]);
            assert_eq!(options[&1], Mac::NETWORK.0);
            assert_eq!(options[&5], [0, 0, 0, 0, 0x05, 0xaa]);
            assert_eq!(options[&3][..6], [64, prefix_flags, 0, 1, 0x51, 0x80]);
            assert_eq!(options[&3][14..], "fd00:1::".parse::<Ipv6Addr>().unwrap().octets());
            assert_eq!(options[&25][6..], SERVICE_IPV6.octets());
        }
    }

    #[test]
    fn default_route_needs_gateway_and_advertisement_needs_dhcp() {
        let mut fixture = Fixture::new();
        fixture.set_subnet(1, |subnet| subnet.gateway = None);
        let Reply { bytes, .. } = advertisement(&fixture.guest()).unwrap();
        assert_eq!(bytes[6..8], [0, 0]);
        assert_eq!(options(&bytes)[&24][6..], SERVICE_IPV6.octets());
        fixture.set_subnet(1, |subnet| subnet.has_dhcp = false);
        assert_eq!(advertisement(&fixture.guest()), None);
        for other in [&[135, 0, 0, 0][..], &[133], &[]] {
            assert_eq!(respond(&Fixture::new().guest(), other), None);
        }
    }
}
