//! Rules of security groups, as people ask for them.

use ipnet::IpNet;
use prismnet_proto::v1::{Direction, EtherType, RuleSpec};

use super::{Invalid, in_range, notes::notes, prefix, text};
use crate::metadata::records::{Notes, RemoteRecord, RuleRecord, Stamp};

const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
/// TCP, UDP, DCCP, SCTP and UDP-Lite.
const WITH_PORTS: [u8; 5] = [6, 17, 33, 132, 136];
/// What is accepted as ports of anything else.
const WITHOUT_PORTS: &str =
    "nothing, unless protocol is TCP (6), UDP (17), SCTP (132), DCCP (33), UDP-Lite (136) or ICMP (1 or 58)";

/// Who is at the other end, as the rule names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Named<'a> {
    Anybody,
    Prefix(IpNet),
    Group(&'a str),
    AddressGroup(&'a str),
}

/// Whom a rule is about.
pub(crate) fn remote(spec: &RuleSpec) -> Result<Named<'_>, Invalid> {
    let RuleSpec { remote_ip_prefix, remote_group, remote_address_group, .. } = spec;
    match (remote_ip_prefix.as_str(), remote_group.as_str(), remote_address_group.as_str()) {
        ("", "", "") => Ok(Named::Anybody),
        (found, "", "") => prefix("remote_ip_prefix", found).map(Named::Prefix),
        ("", group, "") => Ok(Named::Group(group)),
        ("", "", group) => Ok(Named::AddressGroup(group)),
        _ => {
            let accepted = "one of remote_ip_prefix, remote_group and remote_address_group";
            Err(Invalid::new("remote_ip_prefix", "another one beside it", accepted))
        }
    }
}

/// A rule about `remote`, which was looked up.
pub(crate) fn rule(spec: &RuleSpec, remote: RemoteRecord) -> Result<RuleRecord, Invalid> {
    let is_egress = match Direction::try_from(spec.direction) {
        Ok(Direction::Unspecified | Direction::Ingress) => false,
        Ok(Direction::Egress) => true,
        Err(_unknown) => return Err(Invalid::new("direction", spec.direction, "INGRESS or EGRESS")),
    };
    let is_ipv6 = is_ipv6(spec.ethertype, remote)?;
    let protocol = protocol(spec.protocol, is_ipv6)?;
    let (first_port, last_port) = ports(spec, protocol)?;
    Ok(RuleRecord {
        is_egress,
        is_ipv6,
        protocol,
        first_port,
        last_port,
        remote,
        description: text("description", Some(&spec.description), String::new())?,
        stamp: Stamp::default(),
        notes: notes(spec.notes.as_ref(), Notes::default())?,
    })
}

fn is_ipv6(wanted: i32, remote: RemoteRecord) -> Result<bool, Invalid> {
    let of_remote = match remote {
        RemoteRecord::Prefix(prefix) => Some(!prefix.addr().is_ipv4()),
        _ => None,
    };
    let (wanted, word) = match EtherType::try_from(wanted) {
        Ok(EtherType::Unspecified) => return Ok(of_remote.unwrap_or(false)),
        Ok(EtherType::Ipv4) => (false, "IPV4"),
        Ok(EtherType::Ipv6) => (true, "IPV6"),
        Err(_unknown) => return Err(Invalid::new("ethertype", wanted, "IPV4 or IPV6")),
    };
    match of_remote {
        Some(other) if other != wanted => {
            Err(Invalid::new("ethertype", word, "that of the addresses in remote_ip_prefix"))
        }
        _ => Ok(wanted),
    }
}

/// People call ICMPv6 by ICMP's number as well, which means nothing in IPv6.
fn protocol(wanted: Option<u32>, is_ipv6: bool) -> Result<Option<u8>, Invalid> {
    let Some(wanted) = wanted else { return Ok(None) };
    let accepted = "an IANA protocol number from 0 to 255, such as 6 for TCP";
    let protocol = u8::try_from(wanted).map_err(|_large| Invalid::new("protocol", wanted, accepted))?;
    match (protocol, is_ipv6) {
        (ICMP, true) => Ok(Some(ICMPV6)),
        (ICMPV6, false) => Err(Invalid::new("protocol", protocol, "58 (ICMPv6) for IPv6 alone")),
        _ => Ok(Some(protocol)),
    }
}

/// The ports that are meant, or the type and the code of ICMP.
fn ports(spec: &RuleSpec, protocol: Option<u8>) -> Result<(Option<u16>, Option<u16>), Invalid> {
    let (min, max) = ("port_range_min", "port_range_max");
    let (first, last) = (spec.port_range_min, spec.port_range_max);
    let Some(found) = first.or(last) else { return Ok((None, None)) };
    let is_icmp = matches!(protocol, Some(ICMP | ICMPV6));
    if !is_icmp && protocol.is_none_or(|protocol| !WITH_PORTS.contains(&protocol)) {
        return Err(Invalid::new(if first.is_some() { min } else { max }, found, WITHOUT_PORTS));
    }
    let first = first.ok_or_else(|| Invalid::new(max, found, format!("nothing without {min}")))?;
    let number = |field, found, most: u16| {
        let found = in_range(field, found, 0..=u32::from(most))?;
        Ok::<_, Invalid>(u16::try_from(found).unwrap_or(u16::MAX))
    };
    if is_icmp {
        let code = last.map(|code| number(max, code, 255)).transpose()?;
        return Ok((Some(number(min, first, 255)?), code));
    }
    let first = number(min, first, u16::MAX)?;
    let last = last.map_or(Ok(first), |last| number(max, last, u16::MAX))?;
    match first <= last {
        true => Ok((Some(first), Some(last))),
        false => Err(Invalid::new(max, last, format!("{first} to 65535, as {min} is {first}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(spec: &RuleSpec) -> Result<RuleRecord, Invalid> {
        let remote = match remote(spec)? {
            Named::Prefix(prefix) => RemoteRecord::Prefix(prefix),
            _ => RemoteRecord::Anybody,
        };
        rule(spec, remote)
    }

    fn tcp(first: Option<u32>, last: Option<u32>) -> RuleSpec {
        RuleSpec { protocol: Some(6), port_range_min: first, port_range_max: last, ..RuleSpec::default() }
    }

    #[test]
    fn what_is_not_said_is_taken_from_the_rest() {
        let rule = made(&RuleSpec::default()).unwrap();
        assert_eq!(
            (rule.is_egress, rule.is_ipv6, rule.protocol, rule.first_port),
            (false, false, None, None)
        );
        let rule = made(&RuleSpec { remote_ip_prefix: "fd00::5".to_owned(), ..tcp(Some(80), None) }).unwrap();
        assert_eq!((rule.is_ipv6, rule.first_port, rule.last_port), (true, Some(80), Some(80)));
        assert_eq!(rule.remote, RemoteRecord::Prefix("fd00::5/128".parse().unwrap()));
        let ping = RuleSpec {
            protocol: Some(1),
            port_range_min: Some(128),
            ethertype: EtherType::Ipv6.into(),
            ..RuleSpec::default()
        };
        let rule = made(&ping).unwrap();
        assert_eq!((rule.protocol, rule.first_port, rule.last_port), (Some(58), Some(128), None));
    }

    #[test]
    fn rule_that_would_allow_something_else_is_refused() {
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
            let refused = made(&spec).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("{field}: ")), "{refused}");
        }
    }
}
