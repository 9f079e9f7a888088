//! Validates security group rule requests.

use ipnet::IpNet;
use prismnet_proto::v1::{Direction, EtherType, RuleSpec};

use super::{InvalidField, in_range, notes::notes, parse_prefix, updated_text};
use crate::metadata::records::{Annotations, RemoteRecord, RuleRecord, Stamp};

const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
/// TCP, UDP, DCCP, SCTP and UDP-Lite.
const PROTOCOLS_WITH_PORTS: [u8; 5] = [6, 17, 33, 132, 136];
/// The "accepted" text for a port range on any other protocol.
const PORT_RANGE_HINT: &str =
    "nothing, unless protocol is TCP (6), UDP (17), SCTP (132), DCCP (33), UDP-Lite (136) or ICMP (1 or 58)";

/// A rule's remote peer as given in the request, before group names are resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemoteRef<'a> {
    Any,
    Prefix(IpNet),
    Group(&'a str),
    AddressGroup(&'a str),
}

/// Parses a rule's remote peer. At most one of the remote fields may be set.
pub(crate) fn parse_remote(spec: &RuleSpec) -> Result<RemoteRef<'_>, InvalidField> {
    let RuleSpec { remote_ip_prefix, remote_group, remote_address_group, .. } = spec;
    match (remote_ip_prefix.as_str(), remote_group.as_str(), remote_address_group.as_str()) {
        ("", "", "") => Ok(RemoteRef::Any),
        (value, "", "") => parse_prefix("remote_ip_prefix", value).map(RemoteRef::Prefix),
        ("", group, "") => Ok(RemoteRef::Group(group)),
        ("", "", group) => Ok(RemoteRef::AddressGroup(group)),
        _ => {
            let accepted = "one of remote_ip_prefix, remote_group and remote_address_group";
            Err(InvalidField::new("remote_ip_prefix", "a combination of remote fields", accepted))
        }
    }
}

/// Validates a rule whose `remote` has already been resolved.
pub(crate) fn rule(spec: &RuleSpec, remote: RemoteRecord) -> Result<RuleRecord, InvalidField> {
    let is_egress = match Direction::try_from(spec.direction) {
        Ok(Direction::Unspecified | Direction::Ingress) => false,
        Ok(Direction::Egress) => true,
        Err(_unknown) => return Err(InvalidField::new("direction", spec.direction, "INGRESS or EGRESS")),
    };
    let is_ipv6 = is_ipv6(spec.ethertype, remote)?;
    let protocol = parse_protocol(spec.protocol, is_ipv6)?;
    let (first_port, last_port) = parse_ports(spec, protocol)?;
    Ok(RuleRecord {
        is_egress,
        is_ipv6,
        protocol,
        first_port,
        last_port,
        remote,
        description: updated_text("description", Some(&spec.description), String::new())?,
        stamp: Stamp::default(),
        notes: notes(spec.notes.as_ref(), Annotations::default())?,
    })
}

fn is_ipv6(requested: i32, remote: RemoteRecord) -> Result<bool, InvalidField> {
    let remote_is_ipv6 = match remote {
        RemoteRecord::Prefix(prefix) => Some(!prefix.addr().is_ipv4()),
        _ => None,
    };
    let (requested, ethertype_name) = match EtherType::try_from(requested) {
        Ok(EtherType::Unspecified) => return Ok(remote_is_ipv6.unwrap_or(false)),
        Ok(EtherType::Ipv4) => (false, "IPV4"),
        Ok(EtherType::Ipv6) => (true, "IPV6"),
        Err(_unknown) => return Err(InvalidField::new("ethertype", requested, "IPV4 or IPV6")),
    };
    match remote_is_ipv6 {
        Some(prefix_is_ipv6) if prefix_is_ipv6 != requested => {
            Err(InvalidField::new("ethertype", ethertype_name, "that of the addresses in remote_ip_prefix"))
        }
        _ => Ok(requested),
    }
}

/// Parses a protocol number. In IPv6 rules, ICMP's number is accepted as an alias for ICMPv6.
fn parse_protocol(requested: Option<u32>, is_ipv6: bool) -> Result<Option<u8>, InvalidField> {
    let Some(requested) = requested else { return Ok(None) };
    let accepted = "an IANA protocol number from 0 to 255, such as 6 for TCP";
    let protocol =
        u8::try_from(requested).map_err(|_large| InvalidField::new("protocol", requested, accepted))?;
    match (protocol, is_ipv6) {
        (ICMP, true) => Ok(Some(ICMPV6)),
        (ICMPV6, false) => Err(InvalidField::new("protocol", protocol, "58 (ICMPv6) for IPv6 alone")),
        _ => Ok(Some(protocol)),
    }
}

/// Parses the port range, or the ICMP type and code.
fn parse_ports(spec: &RuleSpec, protocol: Option<u8>) -> Result<(Option<u16>, Option<u16>), InvalidField> {
    let min_field = "port_range_min";
    let max_field = "port_range_max";
    let first = spec.port_range_min;
    let last = spec.port_range_max;
    let Some(value) = first.or(last) else { return Ok((None, None)) };
    let is_icmp = matches!(protocol, Some(ICMP | ICMPV6));
    if !is_icmp && protocol.is_none_or(|protocol| !PROTOCOLS_WITH_PORTS.contains(&protocol)) {
        return Err(InvalidField::new(
            if first.is_some() { min_field } else { max_field },
            value,
            PORT_RANGE_HINT,
        ));
    }
    let first =
        first.ok_or_else(|| InvalidField::new(max_field, value, format!("nothing without {min_field}")))?;
    let number = |field, value, limit: u16| {
        let value = in_range(field, value, 0..=u32::from(limit))?;
        Ok::<_, InvalidField>(u16::try_from(value).unwrap_or(u16::MAX))
    };
    if is_icmp {
        let code = last.map(|code| number(max_field, code, 255)).transpose()?;
        return Ok((Some(number(min_field, first, 255)?), code));
    }
    let first = number(min_field, first, u16::MAX)?;
    let last = last.map_or(Ok(first), |last| number(max_field, last, u16::MAX))?;
    match first <= last {
        true => Ok((Some(first), Some(last))),
        false => {
            Err(InvalidField::new(max_field, last, format!("{first} to 65535, as {min_field} is {first}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(spec: &RuleSpec) -> Result<RuleRecord, InvalidField> {
        let remote = match parse_remote(spec)? {
            RemoteRef::Prefix(prefix) => RemoteRecord::Prefix(prefix),
            _ => RemoteRecord::Anybody,
        };
        rule(spec, remote)
    }

    fn tcp(first: Option<u32>, last: Option<u32>) -> RuleSpec {
        RuleSpec { protocol: Some(6), port_range_min: first, port_range_max: last, ..RuleSpec::default() }
    }

    #[test]
    fn omitted_fields_are_inferred() {
        let rule = parse(&RuleSpec::default()).unwrap();
        assert_eq!(
            (rule.is_egress, rule.is_ipv6, rule.protocol, rule.first_port),
            (false, false, None, None)
        );
        let rule =
            parse(&RuleSpec { remote_ip_prefix: "fd00::5".to_owned(), ..tcp(Some(80), None) }).unwrap();
        assert_eq!((rule.is_ipv6, rule.first_port, rule.last_port), (true, Some(80), Some(80)));
        assert_eq!(rule.remote, RemoteRecord::Prefix("fd00::5/128".parse().unwrap()));
        let ping = RuleSpec {
            protocol: Some(1),
            port_range_min: Some(128),
            ethertype: EtherType::Ipv6.into(),
            ..RuleSpec::default()
        };
        let rule = parse(&ping).unwrap();
        assert_eq!((rule.protocol, rule.first_port, rule.last_port), (Some(58), Some(128), None));
    }

    #[test]
    fn invalid_or_inconsistent_rules_are_rejected() {
        let v4 = || "10.0.0.0/8".to_owned();
        for (spec, field) in [
            (tcp(Some(90), Some(80)), "port_range_max"),
            (tcp(None, Some(80)), "port_range_max"),
            (tcp(Some(65_536), None), "port_range_min"),
            (RuleSpec { protocol: None, ..tcp(Some(80), None) }, "port_range_min"),
            (RuleSpec { protocol: None, ..tcp(None, Some(80)) }, "port_range_max"),
            (RuleSpec { protocol: Some(47), ..tcp(Some(80), Some(80)) }, "port_range_min"),
            (RuleSpec { protocol: Some(1), ..tcp(Some(256), None) }, "port_range_min"),
            (RuleSpec { protocol: Some(256), ..RuleSpec::default() }, "protocol"),
            (RuleSpec { protocol: Some(58), ..RuleSpec::default() }, "protocol"),
            (RuleSpec { direction: 9, ..RuleSpec::default() }, "direction"),
            (
                RuleSpec { ethertype: EtherType::Ipv6.into(), remote_ip_prefix: v4(), ..RuleSpec::default() },
                "ethertype",
            ),
            (
                RuleSpec { remote_group: "web".to_owned(), remote_ip_prefix: v4(), ..RuleSpec::default() },
                "remote_ip_prefix",
            ),
        ] {
            let error = parse(&spec).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{field}: ")), "{error}");
        }
    }
}
