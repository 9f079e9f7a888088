//! UPDATE messages: a router is told which addresses are here, and which are not any more (RFC 4271 §4.3, RFC 4760).

use std::net::{IpAddr, Ipv6Addr};

use crate::{family::Family, open::AS_TRANS, session::Speaker};

/// Addresses in one message, so that it is never too long.
pub(crate) const ADDRESSES_MAX: usize = 200;

const OPTIONAL: u8 = 0x80;
const TRANSITIVE: u8 = 0x40;
/// The length has two bytes.
const LONG: u8 = 0x10;

const ORIGIN: u8 = 1;
const AS_PATH: u8 = 2;
const NEXT_HOP: u8 = 3;
const LOCAL_PREF: u8 = 5;
const MP_REACH_NLRI: u8 = 14;
const MP_UNREACH_NLRI: u8 = 15;
const AS4_PATH: u8 = 17;

const AS_SEQUENCE: u8 = 2;
const UNICAST: u8 = 1;
/// What everybody else takes for the usual preference as well.
const USUAL_PREFERENCE: u32 = 100;

/// Who is told.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Router {
    pub(crate) asn: u32,
    pub(crate) has_four_byte_as: bool,
    /// Our link-local address, if the router is on the same link.
    pub(crate) link_local: Option<Ipv6Addr>,
}

/// The body that tells a router that some addresses of one kind are here. `None`: packets would not know where to go.
pub(crate) fn announcement(speaker: &Speaker, to: Router, addresses: &[IpAddr]) -> Option<Vec<u8>> {
    Some(match Family::of(*addresses.first()?) {
        Family::V4 => {
            let next_hop = attribute(TRANSITIVE, NEXT_HOP, &speaker.next_hop_v4?.octets());
            body(&[], &way(speaker, to, &next_hop), &listed(addresses))
        }
        Family::V6 => {
            let [high, low] = Family::V6.number().to_be_bytes();
            let next_hop: Vec<u8> =
                [speaker.next_hop_v6?].iter().chain(&to.link_local).flat_map(Ipv6Addr::octets).collect();
            let length = u8::try_from(next_hop.len()).ok()?;
            // Behind the next hop there is a byte that means nothing any more.
            let reached = [&[high, low, UNICAST, length][..], &next_hop, &[0], &listed(addresses)].concat();
            // It is the first one, for routers that survive what they do not understand (RFC 7606 §5.1).
            let reached = attribute(OPTIONAL, MP_REACH_NLRI, &reached);
            body(&[], &[reached, way(speaker, to, &[])].concat(), &[])
        }
    })
}

/// The body that tells a router that some addresses of one kind are not here any more.
pub(crate) fn withdrawal(family: Family, addresses: &[IpAddr]) -> Vec<u8> {
    match family {
        Family::V4 => body(&listed(addresses), &[], &[]),
        Family::V6 => {
            let [high, low] = family.number().to_be_bytes();
            let lost = [&[high, low, UNICAST][..], &listed(addresses)].concat();
            body(&[], &attribute(OPTIONAL, MP_UNREACH_NLRI, &lost), &[])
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
    [&[flags | LONG, kind, high, low][..], data].concat()
}

/// Where the addresses come from: this machine, and nobody before it. The next hop of IPv4 has its place in between.
fn way(speaker: &Speaker, to: Router, next_hop: &[u8]) -> Vec<u8> {
    let origin = attribute(TRANSITIVE, ORIGIN, &[0]);
    if speaker.asn == to.asn {
        let path = attribute(TRANSITIVE, AS_PATH, &[]);
        let preference = attribute(TRANSITIVE, LOCAL_PREF, &USUAL_PREFERENCE.to_be_bytes());
        return [&origin[..], &path, next_hop, &preference].concat();
    }
    let whole = [&[AS_SEQUENCE, 1][..], &speaker.asn.to_be_bytes()].concat();
    if to.has_four_byte_as {
        return [&origin[..], &attribute(TRANSITIVE, AS_PATH, &whole), next_hop].concat();
    }
    let short = u16::try_from(speaker.asn).unwrap_or(AS_TRANS);
    let path = [&[AS_SEQUENCE, 1][..], &short.to_be_bytes()].concat();
    // Routers behind this one may read what it does not (RFC 6793 §4.2.2).
    let behind = match u32::from(short) == speaker.asn {
        true => Vec::new(),
        false => attribute(OPTIONAL | TRANSITIVE, AS4_PATH, &whole),
    };
    [&origin[..], &attribute(TRANSITIVE, AS_PATH, &path), next_hop, &behind].concat()
}

/// Each address behind the number of its bits that count, which is all of them.
fn listed(addresses: &[IpAddr]) -> Vec<u8> {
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

    const WAY: [u8; 13] = [0x40, 1, 1, 0, 0x40, 2, 6, 2, 1, 0, 0, 0xfc, 0];

    /// BIRD 2.0.12 makes routes of these bytes.
    #[test]
    fn link_local_next_hop_follows_the_global_one() {
        let [global, local] = ["fd00::1", "fe80::1"].map(|text| text.parse::<Ipv6Addr>().unwrap());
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
    fn announcements_are_those_that_routers_understand() {
        let addresses = ["192.0.2.1", "192.0.2.2"].map(|address| address.parse::<IpAddr>().unwrap());
        let expected: [&[u8]; 5] =
            [&[0, 0, 0, 20], &WAY, &[0x40, 3, 4, 10, 0, 0, 11], &[32, 192, 0, 2, 1], &[32, 192, 0, 2, 2]];
        assert_eq!(announcement(&speaker(64_512), ROUTER, &addresses).unwrap(), expected.concat());
        let [address, next_hop] =
            ["2001:db8::1", "fd00:1::11"].map(|address| address.parse::<Ipv6Addr>().unwrap());
        let expected: [&[u8]; 5] = [
            &[0, 0, 0, 54, 0x80, 14, 38, 0, 2, 1, 16],
            &next_hop.octets(),
            &[0, 128],
            &address.octets(),
            &WAY,
        ];
        let made = announcement(&speaker(64_512), ROUTER, &[address.into()]).unwrap();
        assert_eq!(made, expected.concat());
    }

    #[test]
    fn withdrawals_have_no_way() {
        let made = withdrawal(Family::V4, &["192.0.2.1".parse().unwrap()]);
        assert_eq!(made, [0, 5, 32, 192, 0, 2, 1, 0, 0]);
        let address: Ipv6Addr = "2001:db8::1".parse().unwrap();
        let expected: [&[u8]; 2] = [&[0, 0, 0, 23, 0x80, 15, 20, 0, 2, 1, 128], &address.octets()];
        assert_eq!(withdrawal(Family::V6, &[address.into()]), expected.concat());
    }

    #[test]
    fn way_is_told_as_the_router_reads_it() {
        let inside = way(&speaker(64_513), ROUTER, &[]);
        assert_eq!(inside, [0x40, 1, 1, 0, 0x40, 2, 0, 0x40, 5, 4, 0, 0, 0, 100]);
        let old = Router { has_four_byte_as: false, ..ROUTER };
        assert_eq!(way(&speaker(64_512), old, &[]), [0x40, 1, 1, 0, 0x40, 2, 4, 2, 1, 0xfc, 0]);
        let both = [0x40, 1, 1, 0, 0x40, 2, 4, 2, 1, 0x5b, 0xa0, 0xc0, 17, 6, 2, 1, 0, 1, 0, 0];
        assert_eq!(way(&speaker(65_536), old, &[]), both);
    }

    #[test]
    fn longest_message_is_short_enough() {
        let addresses = vec![IpAddr::V6(Ipv6Addr::LOCALHOST); ADDRESSES_MAX];
        let made = announcement(&speaker(64_512), ROUTER, &addresses).unwrap();
        assert!(made.len() + 19 <= MESSAGE_BYTES_MAX);
        assert_eq!(made[4..8], [0x90, 14, 0x0d, 0x5d], "3,421 bytes");
    }
}
