//! Subnets, as people ask for them.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_proto::v1::{self, AddressRanges, SubnetSpec, Texts};
use uuid::Uuid;

use super::{Invalid, address, at_most, fixed, name, notes::notes, optional, quoted, routes, text};
use crate::{
    ipam::{self, Range},
    metadata::records::{Ipv6Mode, Notes, Stamp, SubnetRecord},
};

const RANGES_MAX: usize = 100;
/// What guests can be told by DHCP without trouble.
const DNS_SERVERS_MAX: usize = 5;
const ROUTES_MAX: usize = 20;
/// More addresses than that are no subnet: they are a mistake.
const BITS_MIN: (u8, u8) = (8, 32);
/// What a guest makes its own address of (RFC 4862 §5.5.3).
const BITS_OF_SELF_MADE: u8 = 64;
/// Where guests have no addresses: what means something else to every host, and what the network itself is asked at and works with.
const RESERVED: [&str; 10] = [
    "0.0.0.0/8",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "224.0.0.0/4",
    "240.0.0.0/4",
    "::/8",
    "fe80::/10",
    "ff00::/8",
    "fd00:ec2::254/128",
    "fd50:4e50::/96",
];

/// A subnet. Whose it is, the editor knows.
pub(crate) fn subnet(spec: &SubnetSpec, before: Option<SubnetRecord>) -> Result<SubnetRecord, Invalid> {
    let before = match before {
        Some(before) => {
            let wanted = optional("cidr", &spec.cidr, cidr)?;
            fixed("cidr", wanted.map(|wanted| wanted.to_string()), before.cidr.to_string())?;
            let mode = mode(spec.ipv6_mode, before.cidr, before.ipv6_mode)?;
            if let Some(now) = before.ipv6_mode {
                fixed("ipv6_mode", mode, now)?;
            }
            before
        }
        None => new_subnet(spec)?,
    };
    let gateway = match spec.gateway.as_deref() {
        Some(wanted) => gateway(wanted, before.cidr)?,
        None => before.gateway,
    };
    Ok(SubnetRecord {
        name: name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        gateway,
        ranges: match &spec.allocation_ranges {
            Some(wanted) => ranges(wanted, before.cidr)?,
            None => before.ranges,
        },
        has_dhcp: spec.dhcp.unwrap_or(before.has_dhcp),
        dns_servers: match &spec.dns_servers {
            Some(wanted) => dns_servers(wanted)?,
            None => before.dns_servers,
        },
        routes: match &spec.host_routes {
            Some(wanted) => routes("host_routes", wanted, ROUTES_MAX)?,
            None => before.routes,
        },
        notes: notes(spec.notes.as_ref(), before.notes)?,
        ..before
    })
}

fn new_subnet(spec: &SubnetSpec) -> Result<SubnetRecord, Invalid> {
    let cidr = cidr("cidr", &spec.cidr)?;
    let usual_mode = (!cidr.addr().is_ipv4()).then_some(Ipv6Mode::Stateful);
    let usable = ipam::usable(cidr);
    let gateway = match spec.gateway.as_deref() {
        Some(wanted) => gateway(wanted, cidr)?,
        // Whoever is alone in a subnet needs its only address.
        None => Some(usable.0).filter(|first| *first != usable.1),
    };
    Ok(SubnetRecord {
        network: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        cidr,
        gateway,
        ranges: ipam::without(usable, gateway),
        has_dhcp: true,
        dns_servers: Vec::new(),
        routes: Vec::new(),
        ipv6_mode: mode(spec.ipv6_mode, cidr, usual_mode)?,
        stamp: Stamp::default(),
        notes: Notes::default(),
    })
}

fn cidr(field: &str, text: &str) -> Result<IpNet, Invalid> {
    let Ok(cidr) = text.parse::<IpNet>() else {
        return Err(Invalid::new(field, quoted(text), "a network, such as 10.0.0.0/24 or fd00:1::/64"));
    };
    // Whoever writes other bits may have meant another network.
    if cidr != cidr.trunc() {
        return Err(Invalid::new(field, cidr, cidr.trunc().to_string()));
    }
    let bits_min = if cidr.addr().is_ipv4() { BITS_MIN.0 } else { BITS_MIN.1 };
    if cidr.prefix_len() < bits_min {
        return Err(Invalid::new(field, cidr, format!("a smaller network, from /{bits_min} on")));
    }
    let mut reserved = RESERVED.iter().filter_map(|reserved| reserved.parse::<IpNet>().ok());
    match reserved.find(|reserved| ipam::overlap(*reserved, cidr)) {
        Some(reserved) => {
            Err(Invalid::new(field, cidr, format!("a network that does not overlap {reserved}")))
        }
        None => Ok(cidr),
    }
}

fn mode(wanted: i32, cidr: IpNet, before: Option<Ipv6Mode>) -> Result<Option<Ipv6Mode>, Invalid> {
    let mode = match v1::Ipv6Mode::try_from(wanted) {
        Ok(v1::Ipv6Mode::Unspecified) => return Ok(before),
        Ok(v1::Ipv6Mode::Stateful) => Ipv6Mode::Stateful,
        Ok(v1::Ipv6Mode::Stateless) => Ipv6Mode::Stateless,
        Ok(v1::Ipv6Mode::Slaac) => Ipv6Mode::Slaac,
        Err(_unknown) => return Err(Invalid::new("ipv6_mode", wanted, "STATEFUL, STATELESS or SLAAC")),
    };
    if cidr.addr().is_ipv4() {
        return Err(Invalid::new("ipv6_mode", format!("{mode:?}"), "nothing for a subnet of IPv4"));
    }
    if mode != Ipv6Mode::Stateful && cidr.prefix_len() != BITS_OF_SELF_MADE {
        let accepted = "STATEFUL, unless the subnet is a /64, from which guests derive their own addresses";
        return Err(Invalid::new("ipv6_mode", format!("{mode:?}"), accepted));
    }
    Ok(Some(mode))
}

fn gateway(wanted: &str, cidr: IpNet) -> Result<Option<IpAddr>, Invalid> {
    let wanted = optional("gateway", wanted, address)?;
    match wanted {
        Some(IpAddr::V6(gateway)) if gateway.is_unicast_link_local() && cidr.addr().is_ipv6() => Ok(wanted),
        _ => wanted.map(|wanted| inside("gateway", wanted, cidr)).transpose(),
    }
}

/// An address that somebody can have in the subnet.
fn inside(field: &str, found: IpAddr, cidr: IpNet) -> Result<IpAddr, Invalid> {
    let (first, last) = ipam::usable(cidr);
    match (first..=last).contains(&found) {
        true => Ok(found),
        false => Err(Invalid::new(field, found, format!("{first} to {last}"))),
    }
}

fn ranges(wanted: &AddressRanges, cidr: IpNet) -> Result<Vec<Range>, Invalid> {
    let mut ranges: Vec<Range> = Vec::new();
    for (index, range) in at_most("allocation_ranges", &wanted.ranges, RANGES_MAX)?.iter().enumerate() {
        let within = |invalid: Invalid| invalid.within("allocation_ranges", index);
        let end = |field, text| address(field, text).and_then(|found| inside(field, found, cidr));
        let first = end("first", range.first.as_str()).map_err(within)?;
        let last = end("last", range.last.as_str()).map_err(within)?;
        if last < first {
            return Err(within(Invalid::new("last", last, format!("{first} or a later address"))));
        }
        if ranges.iter().any(|(other_first, other_last)| *other_first <= last && first <= *other_last) {
            return Err(within(Invalid::new("first", first, "ranges that do not overlap")));
        }
        ranges.push((first, last));
    }
    ranges.sort_unstable();
    Ok(ranges)
}

fn dns_servers(wanted: &Texts) -> Result<Vec<IpAddr>, Invalid> {
    let mut servers = Vec::new();
    for text in at_most("dns_servers", &wanted.texts, DNS_SERVERS_MAX)? {
        let server = address("dns_servers", text)?;
        if servers.contains(&server) {
            return Err(Invalid::new("dns_servers", server, "each server once"));
        }
        servers.push(server);
    }
    Ok(servers)
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::AddressRange;

    use super::*;

    fn of(cidr: &str) -> SubnetSpec {
        SubnetSpec { cidr: cidr.to_owned(), ..SubnetSpec::default() }
    }

    fn refusal(spec: &SubnetSpec, before: Option<SubnetRecord>) -> String {
        subnet(spec, before).unwrap_err().to_string()
    }

    fn ranges_of(record: &SubnetRecord) -> Vec<String> {
        record.ranges.iter().map(|(first, last)| format!("{first} {last}")).collect()
    }

    #[test]
    fn new_subnet_gives_all_that_is_not_the_gateways() {
        let made = subnet(&of("10.0.0.0/24"), None).unwrap();
        assert_eq!(made.gateway, "10.0.0.1".parse().ok());
        assert_eq!((ranges_of(&made), made.ipv6_mode), (vec!["10.0.0.2 10.0.0.254".to_owned()], None));
        let made =
            subnet(&SubnetSpec { gateway: Some("10.0.0.9".to_owned()), ..of("10.0.0.0/24") }, None).unwrap();
        assert_eq!(ranges_of(&made), ["10.0.0.1 10.0.0.8", "10.0.0.10 10.0.0.254"]);
        let made = subnet(&SubnetSpec { gateway: Some(String::new()), ..of("10.0.0.0/24") }, None).unwrap();
        assert_eq!((ranges_of(&made), made.gateway), (vec!["10.0.0.1 10.0.0.254".to_owned()], None));
        let made = subnet(&of("10.0.0.7/32"), None).unwrap();
        assert_eq!((ranges_of(&made), made.gateway), (vec!["10.0.0.7 10.0.0.7".to_owned()], None));
        let made = subnet(&of("fd00:1::/64"), None).unwrap();
        assert_eq!((made.gateway, made.ipv6_mode), ("fd00:1::1".parse().ok(), Some(Ipv6Mode::Stateful)));
    }

    #[test]
    fn network_that_guests_could_not_use_is_refused() {
        assert_eq!(
            refusal(&of("10.0.0.5/24"), None),
            "cidr: 10.0.0.5/24 is not accepted; accepted: 10.0.0.0/24"
        );
        for wrong in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/7", "0.0.0.0/0", "fd00::/16"] {
            assert!(refusal(&of(wrong), None).starts_with("cidr: "), "{wrong}");
        }
        for reserved in ["169.254.169.0/24", "127.0.0.0/8", "fe80::/64", "fd00:ec2::/64", "::ffff:a00:0/120"]
        {
            assert!(refusal(&of(reserved), None).contains("does not overlap"), "{reserved}");
        }
    }

    #[test]
    fn guests_make_their_own_addresses_of_64_bits() {
        let slaac = |cidr| SubnetSpec { ipv6_mode: v1::Ipv6Mode::Slaac.into(), ..of(cidr) };
        let made = subnet(&slaac("fd00:1::/64"), None).unwrap();
        assert_eq!(made.ipv6_mode, Some(Ipv6Mode::Slaac));
        assert_eq!(subnet(&of(""), Some(made.clone())).unwrap(), made);
        for wrong in ["fd00:1::/80", "10.0.0.0/24"] {
            assert!(refusal(&slaac(wrong), None).starts_with("ipv6_mode: Slaac"), "{wrong}");
        }
        let stateful = SubnetSpec { ipv6_mode: v1::Ipv6Mode::Stateful.into(), ..of("") };
        assert!(refusal(&stateful, Some(made)).contains("with which it was created"));
    }

    #[test]
    fn ranges_are_inside_and_apart() {
        let of = |ranges: &[(&str, &str)]| {
            let range = |&(first, last): &(&str, &str)| AddressRange {
                first: first.to_owned(),
                last: last.to_owned(),
            };
            let ranges = AddressRanges { ranges: ranges.iter().map(range).collect() };
            SubnetSpec { allocation_ranges: Some(ranges), ..of("10.0.0.0/24") }
        };
        let made = subnet(&of(&[("10.0.0.9", "10.0.0.9"), ("10.0.0.2", "10.0.0.5")]), None).unwrap();
        assert_eq!(ranges_of(&made), ["10.0.0.2 10.0.0.5", "10.0.0.9 10.0.0.9"]);
        for (wrong, field) in [
            (&[("10.0.0.0", "10.0.0.9")][..], "allocation_ranges[0].first"),
            (&[("10.0.0.2", "10.0.0.255")][..], "allocation_ranges[0].last"),
            (&[("10.0.0.9", "10.0.0.2")][..], "allocation_ranges[0].last"),
            (&[("10.0.0.2", "fd00::1")][..], "allocation_ranges[0].last"),
            (&[("10.0.0.2", "10.0.0.9"), ("10.0.0.9", "10.0.0.10")][..], "allocation_ranges[1].first"),
        ] {
            assert!(refusal(&of(wrong), None).starts_with(&format!("{field}: ")), "{wrong:?}");
        }
    }

    #[test]
    fn update_leaves_what_it_does_not_name() {
        let made = subnet(&of("10.0.0.0/24"), None).unwrap();
        assert_eq!(subnet(&of("10.0.0.0/24"), Some(made.clone())).unwrap(), made);
        let spec = SubnetSpec { gateway: Some("10.0.0.254".to_owned()), ..of("") };
        let moved = subnet(&spec, Some(made.clone())).unwrap();
        assert_eq!(moved, SubnetRecord { gateway: "10.0.0.254".parse().ok(), ..made.clone() });
        assert!(refusal(&of("10.0.1.0/24"), Some(made)).contains("\"10.0.0.0/24\", with which"));
    }
}
