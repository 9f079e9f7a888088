//! Rules of security groups as people type them, such as `tcp:443` from `group:db`, and as they are shown again.
//!
//! A rule is of IPv4 or of IPv6. People mean both, unless they name addresses of one of them: so most of what is typed becomes two rules.

use std::net::IpAddr;

use photon_runtime::output::Row;
use prismnet_proto::{
    hosts::HOSTS,
    v1::{Direction, EtherType, Rule, RuleSpec},
};
use serde::Serialize;

use super::{addresses, names::Names};

const ICMP: u32 = 1;
const ICMPV6: u32 = 58;
/// Protocols with names. Others have numbers.
const PROTOCOLS: [(&str, u32); 4] = [("tcp", 6), ("udp", 17), ("icmp", ICMP), ("icmpv6", ICMPV6)];
const EXPECTED: &str = "expected tcp or udp, with ports if you like, such as tcp:443 or tcp:8000-8100; icmp or icmpv6, with a type if you \
                        like, such as icmp:8; all; or the number of a protocol";
const ALL: &str = "all";

/// What may pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Traffic {
    /// `None`: all.
    pub(super) protocol: Option<u32>,
    /// The first port and the last one; of ICMP, the type, and the code if there is one.
    pub(super) ports: (Option<u32>, Option<u32>),
}

/// Who is at the other end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Remote {
    Everybody,
    /// A network.
    Prefix {
        cidr: String,
        is_ipv6: bool,
    },
    /// A security group.
    Group(String),
    /// An address group.
    Addresses(String),
}

/// What may pass: `tcp:443`, `tcp:8000-8100`, `icmp:8`, `icmp:3/4`, `all`, or the number of a protocol.
///
/// # Errors
/// What is expected instead.
pub(super) fn traffic(text: &str) -> Result<Traffic, &'static str> {
    read(text).ok_or(EXPECTED)
}

fn read(text: &str) -> Option<Traffic> {
    let (word, ports) = text.split_once(':').map_or((text, None), |(word, ports)| (word, Some(ports)));
    if word.eq_ignore_ascii_case(ALL) {
        return ports.is_none().then_some(Traffic { protocol: None, ports: (None, None) });
    }
    let named = PROTOCOLS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
    let protocol = match named {
        Some((_, number)) => *number,
        None => word.parse::<u8>().ok()?.into(),
    };
    let ports = match ports {
        None => (None, None),
        Some(ports) if is_icmp(protocol) => {
            let (kind, code) = ports.split_once('/').map_or((ports, None), |(kind, code)| (kind, Some(code)));
            let code = code.map(str::parse::<u8>).transpose().ok()?;
            (Some(kind.parse::<u8>().ok()?.into()), code.map(u32::from))
        }
        Some(ports) => {
            let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
            let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
            (first > 0 && first <= last).then_some((Some(first.into()), Some(last.into())))?
        }
    };
    Some(Traffic { protocol: Some(protocol), ports })
}

fn is_icmp(protocol: u32) -> bool {
    [ICMP, ICMPV6].contains(&protocol)
}

/// Who is at the other end: `10.0.0.0/8`, `group:db`, `addresses:office`, `hosts` or `all`.
///
/// # Errors
/// What is expected instead.
pub(super) fn remote(text: &str) -> Result<Remote, &'static str> {
    let expected = "expected a network, such as 10.0.0.0/8, group:NAME, addresses:NAME, hosts or all";
    let remote = match text.split_once(':') {
        _ if text == ALL => Remote::Everybody,
        _ if text.eq_ignore_ascii_case("hosts") => Remote::Prefix { cidr: HOSTS.to_owned(), is_ipv6: false },
        Some(("group", name)) if !name.is_empty() => Remote::Group(name.to_owned()),
        Some(("addresses", name)) if !name.is_empty() => Remote::Addresses(name.to_owned()),
        _ => match text.parse::<IpAddr>() {
            Ok(address) => {
                let bits = if address.is_ipv6() { 128 } else { 32 };
                Remote::Prefix { cidr: format!("{address}/{bits}"), is_ipv6: address.is_ipv6() }
            }
            Err(_no_address) => {
                let addresses::Range(first, _) = addresses::network(text).ok_or(expected)?;
                Remote::Prefix { cidr: text.to_owned(), is_ipv6: first.is_ipv6() }
            }
        },
    };
    Ok(remote)
}

/// The rules that allow all this traffic with all of these, each once: `icmp` and `icmpv6` are the same in IPv6.
pub(super) fn specs(direction: Direction, traffic: &[Traffic], remotes: &[Remote]) -> Vec<RuleSpec> {
    let pairs = traffic.iter().flat_map(|traffic| remotes.iter().map(move |remote| (*traffic, remote)));
    let all = pairs.flat_map(|(traffic, remote)| {
        ethertypes(traffic, remote).iter().map(move |ethertype| spec(direction, *ethertype, traffic, remote))
    });
    let mut specs = Vec::new();
    for spec in all {
        if !specs.contains(&spec) {
            specs.push(spec);
        }
    }
    specs
}

/// Whether this traffic goes by IPv4, by IPv6, or by both.
fn ethertypes(traffic: Traffic, remote: &Remote) -> &'static [EtherType] {
    match (remote, traffic) {
        (Remote::Prefix { is_ipv6: true, .. }, _) => &[EtherType::Ipv6],
        (Remote::Prefix { is_ipv6: false, .. }, _) => &[EtherType::Ipv4],
        (_, Traffic { protocol: Some(ICMPV6), .. }) => &[EtherType::Ipv6],
        // Types have other numbers there.
        (_, Traffic { protocol: Some(ICMP), ports: (Some(_), _) }) => &[EtherType::Ipv4],
        _ => &[EtherType::Ipv4, EtherType::Ipv6],
    }
}

fn spec(direction: Direction, ethertype: EtherType, traffic: Traffic, remote: &Remote) -> RuleSpec {
    let (port_range_min, port_range_max) = traffic.ports;
    let mut spec = RuleSpec {
        direction: direction.into(),
        ethertype: ethertype.into(),
        protocol: match (traffic.protocol, ethertype) {
            (Some(ICMP), EtherType::Ipv6) => Some(ICMPV6),
            (protocol, _) => protocol,
        },
        port_range_min,
        port_range_max,
        ..RuleSpec::default()
    };
    match remote {
        Remote::Everybody => {}
        Remote::Prefix { cidr, .. } => spec.remote_ip_prefix.clone_from(cidr),
        Remote::Group(name) => spec.remote_group.clone_from(name),
        Remote::Addresses(name) => spec.remote_address_group.clone_from(name),
    }
    spec
}

/// A rule, as the API has it.
#[derive(Debug, Serialize)]
pub(super) struct RuleRow {
    id: String,
    project_id: String,
    security_group_id: String,
    direction: &'static str,
    ethertype: &'static str,
    protocol: Option<u32>,
    port_range_min: Option<u32>,
    port_range_max: Option<u32>,
    remote_ip_prefix: String,
    remote_group_id: String,
    remote_address_group_id: String,
    /// Who that is, as it is typed.
    #[serde(skip)]
    remote: String,
    description: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl RuleRow {
    /// `groups` and `addresses` have the names of security groups and address groups.
    pub(super) fn new(rule: Rule, groups: &Names, addresses: &Names) -> Self {
        let remote = match &rule {
            Rule { remote_ip_prefix, .. } if remote_ip_prefix == HOSTS => "hosts".to_owned(),
            Rule { remote_ip_prefix, .. } if !remote_ip_prefix.is_empty() => remote_ip_prefix.clone(),
            Rule { remote_group_id: id, .. } if !id.is_empty() => format!("group:{}", groups.of(id)),
            Rule { remote_address_group_id: id, .. } if !id.is_empty() => {
                format!("addresses:{}", addresses.of(id))
            }
            _ => ALL.to_owned(),
        };
        Self {
            direction: rule.direction().as_str_name().trim_start_matches("DIRECTION_"),
            ethertype: rule.ethertype().as_str_name().trim_start_matches("ETHER_TYPE_"),
            remote,
            id: rule.id,
            project_id: rule.project_id,
            security_group_id: rule.security_group_id,
            protocol: rule.protocol,
            port_range_min: rule.port_range_min,
            port_range_max: rule.port_range_max,
            remote_ip_prefix: rule.remote_ip_prefix,
            remote_group_id: rule.remote_group_id,
            remote_address_group_id: rule.remote_address_group_id,
            description: rule.description,
            version: rule.version,
            created_unix_ms: rule.created_unix_ms,
            updated_unix_ms: rule.updated_unix_ms,
            updated_by: rule.updated_by,
        }
    }

    /// What may pass, as it is typed.
    fn traffic(&self) -> String {
        Traffic { protocol: self.protocol, ports: (self.port_range_min, self.port_range_max) }.text()
    }
}

impl Traffic {
    pub(super) fn text(self) -> String {
        let Some(protocol) = self.protocol else { return ALL.to_owned() };
        let name = PROTOCOLS.iter().find(|(_, number)| *number == protocol);
        let name = name.map_or_else(|| protocol.to_string(), |(name, _)| (*name).to_owned());
        match self.ports {
            (Some(kind), Some(code)) if is_icmp(protocol) => format!("{name}:{kind}/{code}"),
            (Some(first), Some(last)) if first != last => format!("{name}:{first}-{last}"),
            (Some(only), _) => format!("{name}:{only}"),
            (None, _) => name,
        }
    }
}

impl Row for RuleRow {
    const COLUMNS: &'static [&'static str] = &["RULE", "ALLOWS", "DIRECTION", "WITH", "IP", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.traffic(),
            if self.direction == "EGRESS" { "out" } else { "in" }.to_owned(),
            self.remote.clone(),
            self.ethertype.to_owned(),
            self.description.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules for what was typed, as they are shown.
    fn shown(allowed: &str, with: &str) -> Vec<String> {
        let specs = specs(Direction::Ingress, &[traffic(allowed).unwrap()], &[remote(with).unwrap()]);
        let row = |spec: RuleSpec| {
            let rule = Rule {
                ethertype: spec.ethertype,
                protocol: spec.protocol,
                port_range_min: spec.port_range_min,
                port_range_max: spec.port_range_max,
                remote_ip_prefix: spec.remote_ip_prefix,
                remote_group_id: spec.remote_group,
                remote_address_group_id: spec.remote_address_group,
                ..Rule::default()
            };
            RuleRow::new(rule, &Names::default(), &Names::default()).cells()[1..5].join(" ")
        };
        specs.into_iter().map(row).collect()
    }

    #[test]
    fn what_is_typed_twice_is_one_rule() {
        let typed = ["icmp", "icmpv6", "tcp:80", "tcp:80-80"].map(|text| traffic(text).unwrap());
        let specs = specs(Direction::Ingress, &typed, &[Remote::Everybody]);
        let protocols: Vec<_> = specs.iter().filter_map(|spec| spec.protocol).collect();
        assert_eq!(protocols, [ICMP, ICMPV6, 6, 6]);
    }

    #[test]
    fn rules_are_shown_as_they_are_typed() {
        for allowed in ["tcp:443", "tcp:8000-8100", "udp:53", "tcp", "all", "132", "132:80"] {
            for with in ["all", "group:db", "addresses:office"] {
                let rule = |ip: &str| format!("{allowed} in {with} {ip}");
                assert_eq!(shown(allowed, with), [rule("IPV4"), rule("IPV6")]);
            }
        }
        assert_eq!(shown("icmp", "all"), ["icmp in all IPV4", "icmpv6 in all IPV6"]);
        assert_eq!(shown("icmp:8", "all"), ["icmp:8 in all IPV4"]);
        assert_eq!(shown("icmp:3/4", "10.0.0.7"), ["icmp:3/4 in 10.0.0.7/32 IPV4"]);
        assert_eq!(shown("icmpv6", "group:db"), ["icmpv6 in group:db IPV6"]);
        assert_eq!(shown("6:22", "fd00::/8"), ["tcp:22 in fd00::/8 IPV6"]);
    }

    #[test]
    fn what_is_no_rule_is_refused() {
        for wrong in [
            "",
            "http",
            "tcp:",
            "tcp:0",
            "tcp:70000",
            "tcp:90-80",
            "tcp:http",
            "icmp:300",
            "all:80",
            "256",
            "tcp:1-2-3",
        ] {
            assert!(traffic(wrong).is_err(), "{wrong}");
        }
        for wrong in ["", "db", "group:", "addresses:", "10.0.0.1/8", "10.0.0.0/8,10.1.0.0/16"] {
            assert!(remote(wrong).is_err(), "{wrong}");
        }
    }
}
