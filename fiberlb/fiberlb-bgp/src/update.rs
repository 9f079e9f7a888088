//! Encodes UPDATE messages, which announce and withdraw routes (RFC 4271 §4.3, RFC 4760).

use std::net::{IpAddr, Ipv6Addr};

use crate::{family::Family, open::AS_TRANS, session::Speaker};

/// The maximum number of addresses in one message, which keeps it within the size limit.
pub(crate) const ADDRESSES_MAX: usize = 200;

const OPTIONAL: u8 = 0x80;
const TRANSITIVE: u8 = 0x40;
/// The attribute's length field has two bytes.
const EXTENDED_LENGTH: u8 = 0x10;

const ORIGIN: u8 = 1;
const AS_PATH: u8 = 2;
const NEXT_HOP: u8 = 3;
const LOCAL_PREF: u8 = 5;
const MP_REACH_NLRI: u8 = 14;
const MP_UNREACH_NLRI: u8 = 15;
const AS4_PATH: u8 = 17;

const AS_SEQUENCE: u8 = 2;
const UNICAST: u8 = 1;
/// The conventional default.
const DEFAULT_LOCAL_PREF: u32 = 100;

/// The properties of the peer that affect the encoding.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Router {
    pub(crate) asn: u32,
    pub(crate) has_four_byte_as: bool,
    /// Our link-local address, if the router is on the same link.
    pub(crate) link_local: Option<Ipv6Addr>,
}

/// The body of an UPDATE that announces addresses of one family. Returns `None` if there are no addresses, or
/// the speaker has no next hop for the family.
pub(crate) fn announcement(speaker: &Speaker, router: Router, addresses: &[IpAddr]) -> Option<Vec<u8>> {
    Some(match Family::of(*addresses.first()?) {
        Family::V4 => {
            let next_hop = attribute(TRANSITIVE, NEXT_HOP, &speaker.next_hop_v4?.octets());
            body(&[], &path_attributes(speaker, router, &next_hop), &encode_nlri(addresses))
        }
        Family::V6 => {
            let [high, low] = Family::V6.afi().to_be_bytes();
            let next_hop: Vec<u8> =
                [speaker.next_hop_v6?].iter().chain(&router.link_local).flat_map(Ipv6Addr::octets).collect();
            let length = u8::try_from(next_hop.len()).ok()?;
            // A reserved byte follows the next hop.
            let mp_reach =
                [&[high, low, UNICAST, length][..], &next_hop, &[0], &encode_nlri(addresses)].concat();
            // This attribute must come first, so that routers can recover from a malformed one after it (RFC
            // 7606 §5.1).
            let mp_reach = attribute(OPTIONAL, MP_REACH_NLRI, &mp_reach);
            body(&[], &[mp_reach, path_attributes(speaker, router, &[])].concat(), &[])
        }
    })
}

/// The body of an UPDATE that withdraws addresses of one family.
pub(crate) fn withdrawal(family: Family, addresses: &[IpAddr]) -> Vec<u8> {
    match family {
        Family::V4 => body(&encode_nlri(addresses), &[], &[]),
        Family::V6 => {
            let [high, low] = family.afi().to_be_bytes();
            let mp_unreach = [&[high, low, UNICAST][..], &encode_nlri(addresses)].concat();
            body(&[], &attribute(OPTIONAL, MP_UNREACH_NLRI, &mp_unreach), &[])
        }
    }
}

fn body(withdrawn: &[u8], attributes: &[u8], announced: &[u8]) -> Vec<u8> {
    let length = |part: &[u8]| u16::try_from(part.len()).unwrap_or_default().to_be_bytes();
    [&length(withdrawn)[..], withdrawn, &length(attributes), attributes, announced].concat()
}

fn attribute(flags: u8, kind: u8, data: &[u8]) -> Vec<u8> {
    if let Ok(length) = u8::try_from(data.len()) {
        return [&[flags, kind, length][..], data].concat();
    }
    let [high, low] = u16::try_from(data.len()).unwrap_or_default().to_be_bytes();
    [&[flags | EXTENDED_LENGTH, kind, high, low][..], data].concat()
}

/// The path attributes of a route that originates on this node. `next_hop` is the encoded IPv4 next hop
/// attribute, or empty; it is inserted in type order.
fn path_attributes(speaker: &Speaker, router: Router, next_hop: &[u8]) -> Vec<u8> {
    let origin = attribute(TRANSITIVE, ORIGIN, &[0]);
    if speaker.asn == router.asn {
        let path = attribute(TRANSITIVE, AS_PATH, &[]);
        let preference = attribute(TRANSITIVE, LOCAL_PREF, &DEFAULT_LOCAL_PREF.to_be_bytes());
        return [&origin[..], &path, next_hop, &preference].concat();
    }
    let four_byte_path = [&[AS_SEQUENCE, 1][..], &speaker.asn.to_be_bytes()].concat();
    if router.has_four_byte_as {
        return [&origin[..], &attribute(TRANSITIVE, AS_PATH, &four_byte_path), next_hop].concat();
    }
    let two_byte_asn = u16::try_from(speaker.asn).unwrap_or(AS_TRANS);
    let path = [&[AS_SEQUENCE, 1][..], &two_byte_asn.to_be_bytes()].concat();
    // The full AS number is passed on for routers beyond this one that support it (RFC 6793 §4.2.2).
    let as4_path = match u32::from(two_byte_asn) == speaker.asn {
        true => Vec::new(),
        false => attribute(OPTIONAL | TRANSITIVE, AS4_PATH, &four_byte_path),
    };
    [&origin[..], &attribute(TRANSITIVE, AS_PATH, &path), next_hop, &as4_path].concat()
}

/// Encodes the addresses as host prefixes: the prefix length, then the address.
fn encode_nlri(addresses: &[IpAddr]) -> Vec<u8> {
    let mut list = Vec::new();
    for address in addresses {
        match address {
            IpAddr::V4(address) => {
                list.push(32);
                list.extend(address.octets());
            }
            IpAddr::V6(address) => {
                list.push(128);
                list.extend(address.octets());
            }
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;
    use crate::message::MESSAGE_BYTES_MAX;

    fn speaker(asn: u32) -> Speaker {
        Speaker {
            asn,
            id: Ipv4Addr::new(10, 0, 0, 11),
            hold_time_s: 9,
            next_hop_v4: Some(Ipv4Addr::new(10, 0, 0, 11)),
            next_hop_v6: Some("fd00:1::11".parse().unwrap()),
        }
    }

    const ROUTER: Router = Router { asn: 64_513, has_four_byte_as: true, link_local: None };

    const PATH_ATTRIBUTES: [u8; 13] = [0x40, 1, 1, 0, 0x40, 2, 6, 2, 1, 0, 0, 0xfc, 0];

    /// BIRD 2.0.12 accepts this encoding.
    #[test]
    fn link_local_next_hop_follows_the_global_one() {
        let global: Ipv6Addr = "fd00::1".parse().unwrap();
        let local: Ipv6Addr = "fe80::1".parse().unwrap();
        let speaker = Speaker {
            asn: 1,
            id: [1; 4].into(),
            hold_time_s: 9,
            next_hop_v4: None,
            next_hop_v6: Some(global),
        };
        let body =
            announcement(&speaker, Router { link_local: Some(local), ..ROUTER }, &[global.into()]).unwrap();
        assert_eq!(body[10..43], [&[32][..], &global.octets(), &local.octets()].concat());
    }

    #[test]
    fn announcements_match_expected_bytes() {
        let addresses = ["192.0.2.1", "192.0.2.2"].map(|address| address.parse::<IpAddr>().unwrap());
        let expected: [&[u8]; 5] = [
            &[0, 0, 0, 20],
            &PATH_ATTRIBUTES,
            &[0x40, 3, 4, 10, 0, 0, 11],
            &[32, 192, 0, 2, 1],
            &[32, 192, 0, 2, 2],
        ];
        assert_eq!(announcement(&speaker(64_512), ROUTER, &addresses).unwrap(), expected.concat());
        let address: Ipv6Addr = "2001:db8::1".parse().unwrap();
        let next_hop: Ipv6Addr = "fd00:1::11".parse().unwrap();
        let expected: [&[u8]; 5] = [
            &[0, 0, 0, 54, 0x80, 14, 38, 0, 2, 1, 16],
            &next_hop.octets(),
            &[0, 128],
            &address.octets(),
            &PATH_ATTRIBUTES,
        ];
        let encoded = announcement(&speaker(64_512), ROUTER, &[address.into()]).unwrap();
        assert_eq!(encoded, expected.concat());
    }

    #[test]
    fn withdrawals_have_no_origin_or_as_path() {
        let encoded = withdrawal(Family::V4, &["192.0.2.1".parse().unwrap()]);
        assert_eq!(encoded, [0, 5, 32, 192, 0, 2, 1, 0, 0]);
        let address: Ipv6Addr = "2001:db8::1".parse().unwrap();
        let expected: [&[u8]; 2] = [&[0, 0, 0, 23, 0x80, 15, 20, 0, 2, 1, 128], &address.octets()];
        assert_eq!(withdrawal(Family::V6, &[address.into()]), expected.concat());
    }

    #[test]
    fn path_attributes_match_peer_type_and_as_width() {
        let ibgp = path_attributes(&speaker(64_513), ROUTER, &[]);
        assert_eq!(ibgp, [0x40, 1, 1, 0, 0x40, 2, 0, 0x40, 5, 4, 0, 0, 0, 100]);
        let two_byte_router = Router { has_four_byte_as: false, ..ROUTER };
        assert_eq!(
            path_attributes(&speaker(64_512), two_byte_router, &[]),
            [0x40, 1, 1, 0, 0x40, 2, 4, 2, 1, 0xfc, 0]
        );
        let both = [0x40, 1, 1, 0, 0x40, 2, 4, 2, 1, 0x5b, 0xa0, 0xc0, 17, 6, 2, 1, 0, 1, 0, 0];
        assert_eq!(path_attributes(&speaker(65_536), two_byte_router, &[]), both);
    }

    #[test]
    fn largest_update_fits_size_limit() {
        let addresses = vec![IpAddr::V6(Ipv6Addr::LOCALHOST); ADDRESSES_MAX];
        let encoded = announcement(&speaker(64_512), ROUTER, &addresses).unwrap();
        assert!(encoded.len() + 19 <= MESSAGE_BYTES_MAX);
        assert_eq!(encoded[4..8], [0x90, 14, 0x0d, 0x5d], "3,421 bytes");
    }
}
