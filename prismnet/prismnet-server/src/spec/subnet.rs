//! Validates subnet requests.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_proto::v1::{self, AddressRanges, SubnetSpec, Texts};
use uuid::Uuid;

use super::{
    InvalidField, ensure_unchanged, notes::notes, parse_address, parse_optional, parse_routes, quoted,
    updated_name, updated_text, validate_len,
};
use crate::{
    ipam::{self, Range},
    metadata::records::{Annotations, Ipv6Mode, Stamp, SubnetRecord},
};

const RANGES_MAX: usize = 100;
/// These limits keep the options small enough for a DHCP reply.
const DNS_SERVERS_MAX: usize = 5;
const ROUTES_MAX: usize = 20;
/// The shortest IPv4 and IPv6 prefixes. A larger subnet is assumed to be a mistake.
const PREFIX_LEN_MIN: (u8, u8) = (8, 32);
/// The prefix length that SLAAC requires (RFC 4862 §5.5.3).
const SLAAC_PREFIX_LEN: u8 = 64;
/// Ranges that subnets must not overlap: special-purpose addresses, and those that PrismNET uses for guest
/// services and internally.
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

/// Applies `spec` to an existing or new subnet. The editor sets the network of a new one.
pub(crate) fn subnet(spec: &SubnetSpec, current: Option<SubnetRecord>) -> Result<SubnetRecord, InvalidField> {
    let current = match current {
        Some(current) => {
            let requested = parse_optional("cidr", &spec.cidr, parse_cidr)?;
            ensure_unchanged(
                "cidr",
                requested.map(|requested| requested.to_string()),
                current.cidr.to_string(),
            )?;
            let mode = parse_ipv6_mode(spec.ipv6_mode, current.cidr, current.ipv6_mode)?;
            if let Some(current_mode) = current.ipv6_mode {
                ensure_unchanged("ipv6_mode", mode, current_mode)?;
            }
            current
        }
        None => new_subnet(spec)?,
    };
    let gateway = match spec.gateway.as_deref() {
        Some(requested) => parse_gateway(requested, current.cidr)?,
        None => current.gateway,
    };
    Ok(SubnetRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        gateway,
        ranges: match &spec.allocation_ranges {
            Some(requested) => parse_ranges(requested, current.cidr)?,
            None => current.ranges,
        },
        has_dhcp: spec.dhcp.unwrap_or(current.has_dhcp),
        is_routed: match spec.routed {
            Some(true) if current.cidr.addr().is_ipv4() => {
                return Err(InvalidField::new(
                    "routed",
                    true,
                    "false for an IPv4 subnet; use NAT or a router",
                ));
            }
            requested => requested.unwrap_or(current.is_routed),
        },
        dns_servers: match &spec.dns_servers {
            Some(requested) => parse_dns_servers(requested)?,
            None => current.dns_servers,
        },
        routes: match &spec.host_routes {
            Some(requested) => parse_routes("host_routes", requested, ROUTES_MAX)?,
            None => current.routes,
        },
        notes: notes(spec.notes.as_ref(), current.notes)?,
        ..current
    })
}

fn new_subnet(spec: &SubnetSpec) -> Result<SubnetRecord, InvalidField> {
    let cidr = parse_cidr("cidr", &spec.cidr)?;
    let default_mode = (!cidr.addr().is_ipv4()).then_some(Ipv6Mode::Stateful);
    let usable = ipam::usable_range(cidr);
    let gateway = match spec.gateway.as_deref() {
        Some(requested) => parse_gateway(requested, cidr)?,
        // A single-address subnet has no gateway, so that a port can use the address.
        None => Some(usable.0).filter(|first| *first != usable.1),
    };
    Ok(SubnetRecord {
        network: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        cidr,
        gateway,
        ranges: ipam::exclude(usable, gateway),
        is_routed: false,
        has_dhcp: true,
        dns_servers: Vec::new(),
        routes: Vec::new(),
        ipv6_mode: parse_ipv6_mode(spec.ipv6_mode, cidr, default_mode)?,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    })
}

fn parse_cidr(field: &str, text: &str) -> Result<IpNet, InvalidField> {
    let Ok(cidr) = text.parse::<IpNet>() else {
        return Err(InvalidField::new(field, quoted(text), "a network, such as 10.0.0.0/24 or fd00:1::/64"));
    };
    // Reject host bits instead of clearing them: the caller may have meant another network.
    if cidr != cidr.trunc() {
        return Err(InvalidField::new(field, cidr, cidr.trunc().to_string()));
    }
    let prefix_len_min = if cidr.addr().is_ipv4() { PREFIX_LEN_MIN.0 } else { PREFIX_LEN_MIN.1 };
    if cidr.prefix_len() < prefix_len_min {
        return Err(InvalidField::new(field, cidr, format!("a prefix length of at least /{prefix_len_min}")));
    }
    let mut reserved = RESERVED.iter().filter_map(|reserved| reserved.parse::<IpNet>().ok());
    match reserved.find(|reserved| ipam::overlap(*reserved, cidr)) {
        Some(reserved) => {
            Err(InvalidField::new(field, cidr, format!("a network that does not overlap {reserved}")))
        }
        None => Ok(cidr),
    }
}

fn parse_ipv6_mode(
    requested: i32,
    cidr: IpNet,
    current: Option<Ipv6Mode>,
) -> Result<Option<Ipv6Mode>, InvalidField> {
    let mode = match v1::Ipv6Mode::try_from(requested) {
        Ok(v1::Ipv6Mode::Unspecified) => return Ok(current),
        Ok(v1::Ipv6Mode::Stateful) => Ipv6Mode::Stateful,
        Ok(v1::Ipv6Mode::Stateless) => Ipv6Mode::Stateless,
        Ok(v1::Ipv6Mode::Slaac) => Ipv6Mode::Slaac,
        Err(_unknown) => {
            return Err(InvalidField::new("ipv6_mode", requested, "STATEFUL, STATELESS or SLAAC"));
        }
    };
    if cidr.addr().is_ipv4() {
        return Err(InvalidField::new("ipv6_mode", format!("{mode:?}"), "nothing for an IPv4 subnet"));
    }
    if mode != Ipv6Mode::Stateful && cidr.prefix_len() != SLAAC_PREFIX_LEN {
        let accepted = "STATEFUL, unless the subnet is a /64, from which guests derive their own addresses";
        return Err(InvalidField::new("ipv6_mode", format!("{mode:?}"), accepted));
    }
    Ok(Some(mode))
}

fn parse_gateway(requested: &str, cidr: IpNet) -> Result<Option<IpAddr>, InvalidField> {
    let requested = parse_optional("gateway", requested, parse_address)?;
    match requested {
        Some(IpAddr::V6(gateway)) if gateway.is_unicast_link_local() && cidr.addr().is_ipv6() => {
            Ok(requested)
        }
        _ => requested.map(|requested| ensure_usable("gateway", requested, cidr)).transpose(),
    }
}

/// Checks that an address is in the subnet's assignable range.
fn ensure_usable(field: &str, ip: IpAddr, cidr: IpNet) -> Result<IpAddr, InvalidField> {
    let (first, last) = ipam::usable_range(cidr);
    match (first..=last).contains(&ip) {
        true => Ok(ip),
        false => Err(InvalidField::new(field, ip, format!("{first} to {last}"))),
    }
}

fn parse_ranges(requested: &AddressRanges, cidr: IpNet) -> Result<Vec<Range>, InvalidField> {
    let mut ranges: Vec<Range> = Vec::new();
    for (index, range) in validate_len("allocation_ranges", &requested.ranges, RANGES_MAX)?.iter().enumerate()
    {
        let in_list = |invalid: InvalidField| invalid.in_list("allocation_ranges", index);
        let parse_bound =
            |field, text| parse_address(field, text).and_then(|ip| ensure_usable(field, ip, cidr));
        let first = parse_bound("first", range.first.as_str()).map_err(in_list)?;
        let last = parse_bound("last", range.last.as_str()).map_err(in_list)?;
        if last < first {
            return Err(in_list(InvalidField::new("last", last, format!("{first} or a later address"))));
        }
        if ranges.iter().any(|(other_first, other_last)| *other_first <= last && first <= *other_last) {
            return Err(in_list(InvalidField::new("first", first, "ranges that do not overlap")));
        }
        ranges.push((first, last));
    }
    ranges.sort_unstable();
    Ok(ranges)
}

fn parse_dns_servers(requested: &Texts) -> Result<Vec<IpAddr>, InvalidField> {
    let mut servers = Vec::new();
    for text in validate_len("dns_servers", &requested.texts, DNS_SERVERS_MAX)? {
        let server = parse_address("dns_servers", text)?;
        if servers.contains(&server) {
            return Err(InvalidField::new("dns_servers", server, "each server once"));
        }
        servers.push(server);
    }
    Ok(servers)
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::AddressRange;

    use super::*;

    fn with_cidr(cidr: &str) -> SubnetSpec {
        SubnetSpec { cidr: cidr.to_owned(), ..SubnetSpec::default() }
    }

    fn error_message(spec: &SubnetSpec, current: Option<SubnetRecord>) -> String {
        subnet(spec, current).unwrap_err().to_string()
    }

    fn ranges_of(record: &SubnetRecord) -> Vec<String> {
        record.ranges.iter().map(|(first, last)| format!("{first} {last}")).collect()
    }

    #[test]
    fn default_ranges_exclude_only_the_gateway() {
        let created = subnet(&with_cidr("10.0.0.0/24"), None).unwrap();
        assert_eq!(created.gateway, "10.0.0.1".parse().ok());
        assert_eq!((ranges_of(&created), created.ipv6_mode), (vec!["10.0.0.2 10.0.0.254".to_owned()], None));
        let created =
            subnet(&SubnetSpec { gateway: Some("10.0.0.9".to_owned()), ..with_cidr("10.0.0.0/24") }, None)
                .unwrap();
        assert_eq!(ranges_of(&created), ["10.0.0.1 10.0.0.8", "10.0.0.10 10.0.0.254"]);
        let created =
            subnet(&SubnetSpec { gateway: Some(String::new()), ..with_cidr("10.0.0.0/24") }, None).unwrap();
        assert_eq!((ranges_of(&created), created.gateway), (vec!["10.0.0.1 10.0.0.254".to_owned()], None));
        let created = subnet(&with_cidr("10.0.0.7/32"), None).unwrap();
        assert_eq!((ranges_of(&created), created.gateway), (vec!["10.0.0.7 10.0.0.7".to_owned()], None));
        let created = subnet(&with_cidr("fd00:1::/64"), None).unwrap();
        assert_eq!(
            (created.gateway, created.ipv6_mode),
            ("fd00:1::1".parse().ok(), Some(Ipv6Mode::Stateful))
        );
    }

    #[test]
    fn malformed_or_reserved_cidr_is_rejected() {
        assert_eq!(
            error_message(&with_cidr("10.0.0.5/24"), None),
            "cidr: 10.0.0.5/24 is not accepted; accepted: 10.0.0.0/24"
        );
        for invalid in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/7", "0.0.0.0/0", "fd00::/16"] {
            assert!(error_message(&with_cidr(invalid), None).starts_with("cidr: "), "{invalid}");
        }
        for reserved in ["169.254.169.0/24", "127.0.0.0/8", "fe80::/64", "fd00:ec2::/64", "::ffff:a00:0/120"]
        {
            assert!(error_message(&with_cidr(reserved), None).contains("does not overlap"), "{reserved}");
        }
    }

    #[test]
    fn slaac_requires_64_bit_prefix_and_is_immutable() {
        let slaac = |cidr| SubnetSpec { ipv6_mode: v1::Ipv6Mode::Slaac.into(), ..with_cidr(cidr) };
        let created = subnet(&slaac("fd00:1::/64"), None).unwrap();
        assert_eq!(created.ipv6_mode, Some(Ipv6Mode::Slaac));
        assert_eq!(subnet(&with_cidr(""), Some(created.clone())).unwrap(), created);
        for invalid in ["fd00:1::/80", "10.0.0.0/24"] {
            assert!(error_message(&slaac(invalid), None).starts_with("ipv6_mode: Slaac"), "{invalid}");
        }
        let stateful = SubnetSpec { ipv6_mode: v1::Ipv6Mode::Stateful.into(), ..with_cidr("") };
        assert!(error_message(&stateful, Some(created)).contains("with which it was created"));
    }

    #[test]
    fn ranges_must_be_in_subnet_and_disjoint() {
        let with_ranges = |ranges: &[(&str, &str)]| {
            let range = |&(first, last): &(&str, &str)| AddressRange {
                first: first.to_owned(),
                last: last.to_owned(),
            };
            let ranges = AddressRanges { ranges: ranges.iter().map(range).collect() };
            SubnetSpec { allocation_ranges: Some(ranges), ..with_cidr("10.0.0.0/24") }
        };
        let created =
            subnet(&with_ranges(&[("10.0.0.9", "10.0.0.9"), ("10.0.0.2", "10.0.0.5")]), None).unwrap();
        assert_eq!(ranges_of(&created), ["10.0.0.2 10.0.0.5", "10.0.0.9 10.0.0.9"]);
        for (invalid, field) in [
            (&[("10.0.0.0", "10.0.0.9")][..], "allocation_ranges[0].first"),
            (&[("10.0.0.2", "10.0.0.255")][..], "allocation_ranges[0].last"),
            (&[("10.0.0.9", "10.0.0.2")][..], "allocation_ranges[0].last"),
            (&[("10.0.0.2", "fd00::1")][..], "allocation_ranges[0].last"),
            (&[("10.0.0.2", "10.0.0.9"), ("10.0.0.9", "10.0.0.10")][..], "allocation_ranges[1].first"),
        ] {
            assert!(
                error_message(&with_ranges(invalid), None).starts_with(&format!("{field}: ")),
                "{invalid:?}"
            );
        }
    }

    #[test]
    fn update_keeps_omitted_fields() {
        let created = subnet(&with_cidr("10.0.0.0/24"), None).unwrap();
        assert_eq!(subnet(&with_cidr("10.0.0.0/24"), Some(created.clone())).unwrap(), created);
        let spec = SubnetSpec { gateway: Some("10.0.0.254".to_owned()), ..with_cidr("") };
        let updated = subnet(&spec, Some(created.clone())).unwrap();
        assert_eq!(updated, SubnetRecord { gateway: "10.0.0.254".parse().ok(), ..created.clone() });
        assert!(
            error_message(&with_cidr("10.0.1.0/24"), Some(created)).contains("\"10.0.0.0/24\", with which")
        );
    }
}
