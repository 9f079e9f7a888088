//! Security group rules, such as `tcp:443` from `group:db`.
//!
//! An API rule applies to either IPv4 or IPv6. Users mean both unless they give addresses of one family, so
//! most arguments expand to two rules.

use std::net::IpAddr;

use prismnet_proto::{
    hosts::HOSTS,
    v1::{Direction, EtherType, RuleSpec},
};

use super::addresses;

const ICMP: u32 = 1;
const ICMPV6: u32 = 58;
/// Protocols that can be given by name. Others must be given by number.
const PROTOCOLS: [(&str, u32); 4] = [("tcp", 6), ("udp", 17), ("icmp", ICMP), ("icmpv6", ICMPV6)];
const TRAFFIC_SYNTAX_ERROR: &str = "expected tcp or udp, with optional ports, such as tcp:443 or tcp:8000-8100; icmp or icmpv6, with an optional \
                        type, such as icmp:8; all; or the number of a protocol";
/// The word for any traffic or any remote end.
pub const ALL: &str = "all";

/// The protocol and ports that a rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Traffic {
    /// The IP protocol number, or `None` for all protocols.
    pub protocol: Option<u32>,
    /// The first and last port. For ICMP, the type and the optional code.
    pub ports: (Option<u32>, Option<u32>),
}

impl Traffic {
    /// Formats the traffic in command-line syntax.
    pub fn text(self) -> String {
        let Some(protocol) = self.protocol else { return ALL.to_owned() };
        let name = PROTOCOLS.iter().find(|(_, number)| *number == protocol);
        let name = name.map_or_else(|| protocol.to_string(), |(name, _)| (*name).to_owned());
        match self.ports {
            (Some(kind), Some(code)) if is_icmp(protocol) => format!("{name}:{kind}/{code}"),
            (Some(first), Some(last)) if first != last => format!("{name}:{first}-{last}"),
            (Some(port), _) => format!("{name}:{port}"),
            (None, _) => name,
        }
    }
}

/// The source of an ingress rule or the destination of an egress rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remote {
    /// Every address.
    Any,
    /// A CIDR.
    Prefix {
        /// The network.
        cidr: String,
        /// Its family.
        is_ipv6: bool,
    },
    /// A security group, by name or ID.
    Group(String),
    /// An address group, by name or ID.
    AddressGroup(String),
}

/// Parses a traffic argument: `tcp:443`, `tcp:8000-8100`, `icmp:8`, `icmp:3/4`, `all`, or a protocol number.
pub fn traffic(text: &str) -> Result<Traffic, &'static str> {
    try_parse_traffic(text).ok_or(TRAFFIC_SYNTAX_ERROR)
}

fn try_parse_traffic(text: &str) -> Option<Traffic> {
    let (protocol_text, ports) =
        text.split_once(':').map_or((text, None), |(protocol_text, ports)| (protocol_text, Some(ports)));
    if protocol_text.eq_ignore_ascii_case(ALL) {
        return ports.is_none().then_some(Traffic { protocol: None, ports: (None, None) });
    }
    let known_protocol = PROTOCOLS.iter().find(|(name, _)| name.eq_ignore_ascii_case(protocol_text));
    let protocol = match known_protocol {
        Some((_, number)) => *number,
        None => protocol_text.parse::<u8>().ok()?.into(),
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
            let first: u16 = first.parse().ok()?;
            let last: u16 = last.parse().ok()?;
            (first > 0 && first <= last).then_some((Some(first.into()), Some(last.into())))?
        }
    };
    Some(Traffic { protocol: Some(protocol), ports })
}

fn is_icmp(protocol: u32) -> bool {
    [ICMP, ICMPV6].contains(&protocol)
}

/// Parses a rule's remote end: `10.0.0.0/8`, `group:db`, `addresses:office`, `hosts` or `all`.
pub fn remote(text: &str) -> Result<Remote, &'static str> {
    let expected = "expected a network, such as 10.0.0.0/8, group:NAME, addresses:NAME, hosts or all";
    let remote = match text.split_once(':') {
        _ if text == ALL => Remote::Any,
        _ if text.eq_ignore_ascii_case("hosts") || text == "host" => {
            Remote::Prefix { cidr: HOSTS.to_owned(), is_ipv6: false }
        }
        Some(("group", name)) if !name.is_empty() => Remote::Group(name.to_owned()),
        Some(("addresses", name)) if !name.is_empty() => Remote::AddressGroup(name.to_owned()),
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

/// Returns the rules for every combination of traffic and remote. Duplicates are removed: for example, `icmp`
/// and `icmpv6` yield the same IPv6 rule.
pub fn specs(direction: Direction, traffic: &[Traffic], remotes: &[Remote]) -> Vec<RuleSpec> {
    let pairs = traffic.iter().flat_map(|traffic| remotes.iter().map(move |remote| (*traffic, remote)));
    let candidates = pairs.flat_map(|(traffic, remote)| {
        ethertypes(traffic, remote).iter().map(move |ethertype| spec(direction, *ethertype, traffic, remote))
    });
    let mut specs = Vec::new();
    for spec in candidates {
        if !specs.contains(&spec) {
            specs.push(spec);
        }
    }
    specs
}

/// Returns the IP versions that need a rule for this traffic and remote.
fn ethertypes(traffic: Traffic, remote: &Remote) -> &'static [EtherType] {
    match (remote, traffic) {
        (Remote::Prefix { is_ipv6: true, .. }, _) => &[EtherType::Ipv6],
        (Remote::Prefix { is_ipv6: false, .. }, _) => &[EtherType::Ipv4],
        (_, Traffic { protocol: Some(ICMPV6), .. }) => &[EtherType::Ipv6],
        // ICMPv6 numbers its types differently.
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
        Remote::Any => {}
        Remote::Prefix { cidr, .. } => spec.remote_ip_prefix.clone_from(cidr),
        Remote::Group(name) => spec.remote_group.clone_from(name),
        Remote::AddressGroup(name) => spec.remote_address_group.clone_from(name),
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_rules_are_removed() {
        let inputs = ["icmp", "icmpv6", "tcp:80", "tcp:80-80"].map(|text| traffic(text).unwrap());
        let specs = specs(Direction::Ingress, &inputs, &[Remote::Any]);
        let protocols: Vec<_> = specs.iter().filter_map(|spec| spec.protocol).collect();
        assert_eq!(protocols, [ICMP, ICMPV6, 6, 6]);
    }

    #[test]
    fn invalid_traffic_and_remote_are_rejected() {
        for invalid in [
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
            assert!(traffic(invalid).is_err(), "{invalid}");
        }
        for invalid in ["", "db", "group:", "addresses:", "10.0.0.1/8", "10.0.0.0/8,10.1.0.0/16"] {
            assert!(remote(invalid).is_err(), "{invalid}");
        }
    }
}
