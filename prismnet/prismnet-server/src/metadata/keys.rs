//! Builds and parses keys. [`prismnet_records::layout`] declares their prefixes.

use std::net::IpAddr;

use prismnet_fabric::{Mac, Vni};
pub(crate) use prismnet_records::layout::*;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Length of the text prefix that a security group's ID shares with its rules' IDs: 64 bits, including
/// dashes.
const SHARED_ID_PREFIX_LEN: usize = 18;
/// The UUID variant bit: the first bit of the second half of every ID (RFC 9562 §4.1).
const VARIANT: u64 = 1 << 63;

/// A kind of project-scoped resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Network,
    Subnet,
    Port,
    Group,
    Rule,
    AddressGroup,
    Router,
    FloatingIp,
}

/// The parsed key of a record that affects the data plane.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordKey {
    Network(Uuid),
    Subnet(Uuid),
    Port(Uuid),
    Group(Uuid),
    /// A page of rules, identified by the group ID and the page ID.
    Rules(Uuid, Uuid),
    AddressGroup(Uuid),
    Router(Uuid),
    FloatingIp(Uuid),
    /// By node name.
    Host(String),
    Access,
    /// By the name of a FiberLB node.
    Balancers(String),
    /// By project.
    Budgets(String),
}

impl Kind {
    pub(crate) const ALL: [Self; 8] = [
        Self::Network,
        Self::Subnet,
        Self::Port,
        Self::Group,
        Self::Rule,
        Self::AddressGroup,
        Self::Router,
        Self::FloatingIp,
    ];

    /// Returns the name used in messages.
    pub(crate) fn display_name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Subnet => "subnet",
            Self::Port => "port",
            Self::Group => "security group",
            Self::Rule => "rule",
            Self::AddressGroup => "address group",
            Self::Router => "router",
            Self::FloatingIp => "floating IP",
        }
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Network => NETWORKS,
            Self::Subnet => SUBNETS,
            Self::Port => PORTS,
            Self::Group => GROUPS,
            Self::Rule => RULES,
            Self::AddressGroup => ADDRESS_GROUPS,
            Self::Router => ROUTERS,
            Self::FloatingIp => FLOATING_IPS,
        }
    }

    fn key_segment(self) -> &'static str {
        self.prefix()[PREFIX.len()..].trim_end_matches('/')
    }
}

/// Returns the prefix of all resources of a kind, optionally limited to one project.
pub(crate) fn kind_prefix(kind: Kind, project: Option<&str>) -> String {
    match project {
        Some(project) => format!("{}{project}/", kind.prefix()),
        None => kind.prefix().to_owned(),
    }
}

/// Returns the key of a resource of any kind except rules.
pub(crate) fn object(kind: Kind, project: &str, id: Uuid) -> String {
    format!("{}{project}/{id}", kind.prefix())
}

/// The prefix of a security group's rules.
pub(crate) fn rules(project: &str, group: Uuid) -> String {
    format!("{RULES}{project}/{group}/")
}

/// Returns the key of one page of a security group's rules.
pub(crate) fn rule_page(project: &str, group: Uuid, id: Uuid) -> String {
    format!("{}{id}", rules(project, group))
}

/// Builds a rule ID from the first half of the group's ID, a 54-bit number and the index of the rule's page
/// chain. A rule can therefore be located by its ID alone.
pub(crate) fn rule_id(group: Uuid, number: u64, chain: u8) -> Uuid {
    let (high_bits, _) = group.as_u64_pair();
    let number_bits = (number << 8) & (VARIANT / 2 - 1);
    Uuid::from_u64_pair(high_bits, VARIANT | number_bits | u64::from(chain))
}

/// Returns the ID of page `number`, counted from 0, of the chain that holds `rule`.
pub(crate) fn rule_page_id(rule: Uuid, number: u64) -> Uuid {
    let (_, low_bits) = rule.as_u64_pair();
    rule_id(rule, number, low_bits.to_be_bytes()[7])
}

/// Returns the ID prefix that a rule shares with its group. Unrelated IDs are unlikely to have it.
pub(crate) fn group_id_prefix(rule: Uuid) -> String {
    rule.to_string().chars().take(SHARED_ID_PREFIX_LEN).collect()
}

/// Returns the key that maps a resource ID to its project. Rules are found through [`group_id_prefix`]
/// instead.
pub(crate) fn owner(id: Uuid) -> String {
    format!("{OWNERS}{id}")
}

pub(crate) fn name(kind: Kind, project: &str, name: &str) -> String {
    format!("{NAMES}{}/{project}/{name}", kind.key_segment())
}

/// Returns the prefix of the shared and external networks with this name. It also matches names that continue
/// after a slash.
pub(crate) fn open_network_prefix(name: &str) -> String {
    format!("{OPEN}{name}/")
}

/// Returns the name index key of a shared or external network.
pub(crate) fn open_network(name: &str, id: Uuid) -> String {
    format!("{}{id}", open_network_prefix(name))
}

/// Returns the prefix that lists all dependents of a resource.
pub(crate) fn uses(id: Uuid) -> String {
    format!("{USES}{id}/")
}

/// Returns the prefix that lists a resource's dependents of one kind.
pub(crate) fn uses_by_kind(id: Uuid, kind: Kind) -> String {
    format!("{}{}/", uses(id), kind.key_segment())
}

/// Returns the key which records that `dependent` depends on `id`.
pub(crate) fn used_by(id: Uuid, kind: Kind, dependent: Uuid) -> String {
    format!("{}{dependent}", uses_by_kind(id, kind))
}

/// Parses a [`used_by`] key into the dependent's kind, as a display name, and its ID. For a kind that only
/// newer versions know, the key segment serves as the name.
pub(crate) fn parse_dependent(key: &str) -> (&str, &str) {
    let mut parts = key.rsplit('/');
    let id = parts.next().unwrap_or_default();
    let key_segment = parts.next().unwrap_or_default();
    let kind = Kind::ALL.into_iter().find(|kind| kind.key_segment() == key_segment);
    (kind.map_or(key_segment, |kind| kind.display_name()), id)
}

/// The prefix of the ports that other projects have in a shared network.
pub(crate) fn guest_ports(network: Uuid) -> String {
    format!("{GUEST_PORTS}{network}/")
}

pub(crate) fn guest_port(network: Uuid, port: Uuid) -> String {
    format!("{}{port}", guest_ports(network))
}

pub(crate) fn vni(number: Vni) -> String {
    format!("{VNIS}{number:08x}")
}

pub(crate) fn segment(name: &str, vlan: Option<u16>) -> String {
    format!("{SEGMENTS}{name}/{}", vlan.unwrap_or(0))
}

/// The prefix of the MAC addresses in a network.
pub(crate) fn macs(network: Uuid) -> String {
    format!("{MACS}{network}/")
}

pub(crate) fn mac(network: Uuid, mac: Mac) -> String {
    format!("{}{mac}", macs(network))
}

/// The prefix of a subnet's address allocations.
pub(crate) fn addresses(subnet: Uuid) -> String {
    format!("{ADDRESSES}{subnet}/")
}

pub(crate) fn address(subnet: Uuid, address: IpAddr) -> String {
    let digits = match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    };
    format!("{}{digits}", addresses(subnet))
}

/// Parses the subnet ID and the address from an address allocation key.
pub(crate) fn parse_subnet_and_address(key: &str) -> Option<(Uuid, IpAddr)> {
    let subnet = key.strip_prefix(ADDRESSES)?.split('/').next()?;
    Some((subnet.parse().ok()?, parse_address(key)?))
}

/// Parses the address from the last segment of an address allocation key.
pub(crate) fn parse_address(key: &str) -> Option<IpAddr> {
    let digits = key.rsplit('/').next()?;
    match digits.len() {
        8 => u32::from_str_radix(digits, 16).ok().map(|bits| IpAddr::V4(bits.into())),
        32 => u128::from_str_radix(digits, 16).ok().map(|bits| IpAddr::V6(bits.into())),
        _ => None,
    }
}

pub(crate) fn alias(address: IpAddr) -> String {
    format!("{ALIASES}{address}")
}

pub(crate) fn project(id: &str) -> String {
    format!("{PROJECTS}{id}")
}

pub(crate) fn budgets(project: &str) -> String {
    format!("{BUDGETS}{project}")
}

pub(crate) fn balancers(node: &str) -> String {
    format!("{BALANCERS}{node}")
}

pub(crate) fn host(name: &str) -> String {
    format!("{HOSTS}{name}")
}

pub(crate) fn node_status(name: &str) -> String {
    format!("{NODES}{name}")
}

/// Parses a key. Returns `None` if its record does not affect the data plane.
pub(crate) fn parse_record_key(key: &str) -> Option<RecordKey> {
    let mut parts = key.strip_prefix(PREFIX)?.split('/');
    let key_segment = parts.next()?;
    let second = parts.next()?;
    let third = parts.next();
    let fourth = parts.next();
    let fifth = parts.next();
    match (key_segment, third, fourth, fifth) {
        ("hosts", None, ..) => Some(RecordKey::Host(second.to_owned())),
        _ if key == ACCESS => Some(RecordKey::Access),
        ("balancers", None, ..) => Some(RecordKey::Balancers(second.to_owned())),
        ("budgets", None, ..) => Some(RecordKey::Budgets(second.to_owned())),
        ("rules", Some(group), Some(id), None) => {
            Some(RecordKey::Rules(group.parse().ok()?, id.parse().ok()?))
        }
        ("networks", Some(id), None, _) => Some(RecordKey::Network(id.parse().ok()?)),
        ("subnets", Some(id), None, _) => Some(RecordKey::Subnet(id.parse().ok()?)),
        ("ports", Some(id), None, _) => Some(RecordKey::Port(id.parse().ok()?)),
        ("groups", Some(id), None, _) => Some(RecordKey::Group(id.parse().ok()?)),
        ("address-groups", Some(id), None, _) => Some(RecordKey::AddressGroup(id.parse().ok()?)),
        ("routers", Some(id), None, _) => Some(RecordKey::Router(id.parse().ok()?)),
        ("floating-ips", Some(id), None, _) => Some(RecordKey::FloatingIp(id.parse().ok()?)),
        _ => None,
    }
}

/// Returns the project in the key of a project-scoped resource.
pub(crate) fn project_of(key: &str) -> &str {
    key.strip_prefix(PREFIX).and_then(|path| path.split('/').nth(1)).unwrap_or_default()
}

/// Parses the last segment of a key as an ID.
pub(crate) fn id_of(key: &str) -> Option<Uuid> {
    key.rsplit('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_data_plane_keys() {
        let id = Uuid::now_v7();
        let group = Uuid::now_v7();
        for (key, expected) in [
            (object(Kind::Network, "shop", id), Some(RecordKey::Network(id))),
            (object(Kind::Subnet, "shop", id), Some(RecordKey::Subnet(id))),
            (object(Kind::Port, "shop", id), Some(RecordKey::Port(id))),
            (object(Kind::Group, "shop", id), Some(RecordKey::Group(id))),
            (rule_page("shop", group, id), Some(RecordKey::Rules(group, id))),
            (object(Kind::AddressGroup, "shop", id), Some(RecordKey::AddressGroup(id))),
            (object(Kind::Router, "shop", id), Some(RecordKey::Router(id))),
            (object(Kind::FloatingIp, "shop", id), Some(RecordKey::FloatingIp(id))),
            (host("host-1"), Some(RecordKey::Host("host-1".to_owned()))),
            (name(Kind::Port, "shop", &id.to_string()), None),
            (used_by(id, Kind::Port, id), None),
            (owner(id), None),
            (guest_port(group, id), None),
            (open_network("lan", id), None),
            (open_network("", id), None),
            (vni(7), None),
            (segment("office", None), None),
            (mac(id, Mac::NETWORK), None),
            (address(id, "10.0.0.1".parse().unwrap()), None),
            (project("shop"), None),
            (node_status("host-1"), None),
        ] {
            assert_eq!(parse_record_key(&key), expected, "{key}");
        }
        let key = object(Kind::Port, "shop", id);
        assert_eq!((project_of(&key), id_of(&key)), ("shop", Some(id)));
        assert_eq!(
            parse_dependent(&used_by(id, Kind::Group, id)),
            ("security group", id.to_string().as_str())
        );
    }

    #[test]
    fn rule_id_identifies_group_and_page() {
        let group = Uuid::now_v7();
        let numbers = [0, 1, 2, 1 << 20, (1 << 54) - 1];
        let rules = numbers.map(|number| rule_id(group, number, 0xa7));
        assert!(rules.is_sorted() && rules[1..].iter().all(|rule| *rule > rules[0]));
        for rule in rules {
            assert_eq!(rule_page_id(rule, 0), rules[0]);
            assert!(owner(group).starts_with(&format!("{OWNERS}{}-", group_id_prefix(rule))));
            assert_eq!(rule.get_variant(), uuid::Variant::RFC4122);
        }
        assert_ne!(rule_page_id(rule_id(group, 1, 0xa8), 0), rules[0]);
    }

    #[test]
    fn address_keys_sort_and_round_trip() {
        let subnet = Uuid::now_v7();
        let addresses = ["9.255.255.255", "10.0.0.2", "10.0.0.10", "200.0.0.1"];
        let keys = addresses.map(|text| address(subnet, text.parse().unwrap()));
        assert!(keys.is_sorted());
        for (key, text) in keys.iter().zip(addresses) {
            assert_eq!(parse_address(key), text.parse().ok());
            assert_eq!(parse_subnet_and_address(key), text.parse().ok().map(|address| (subnet, address)));
        }
        let ipv6 = "fd00::1".parse().unwrap();
        assert_eq!(parse_address(&address(subnet, ipv6)), Some(ipv6));
    }
}
