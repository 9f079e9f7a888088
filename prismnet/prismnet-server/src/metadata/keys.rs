//! Key layout in the metadata store.
//!
//! ```text
//! /prismnet/networks/<project>/<id>            a network
//! /prismnet/subnets/<project>/<id>             addresses of one
//! /prismnet/ports/<project>/<id>               somebody in one, and where they are plugged in
//! /prismnet/groups/<project>/<id>              a security group
//! /prismnet/rules/<project>/<group id>/<id>    some of its rules: one of 256 records
//! /prismnet/address-groups/<project>/<id>      addresses that rules name together
//! /prismnet/routers/<project>/<id>             what connects networks with each other and with the outside
//! /prismnet/floating-ips/<project>/<id>        an address outside, and whose it is
//! /prismnet/homes/<id>                         which project has something other than a rule
//! /prismnet/names/<kind>/<project>/<name>      which of a kind have the name
//! /prismnet/open/<name>/<id>                   a network that is shared or external
//! /prismnet/uses/<id>/<kind>/<id>              what cannot be without the first one
//! /prismnet/guests/<network id>/<id>           a port that another project has in a shared network
//! /prismnet/vnis/<number>                      which network has the number, in 8 hexadecimal digits
//! /prismnet/segments/<name>/<vlan>             which network is this part of a physical one; 0: what has no tag
//! /prismnet/macs/<network id>/<mac>            which port has the MAC address in its network
//! /prismnet/addresses/<subnet id>/<address>    which port has the address, in hexadecimal digits, so that they are in order
//! /prismnet/aliases/<address>                  which load balancer's port has the alias
//! /prismnet/defaults                           settings of the whole cloud
//! /prismnet/encryption/setting                 whether nodes use WireGuard
//! /prismnet/encryption/nodes/<name>            a node's public key and tunnel state
//! /prismnet/projects/<id>                      how much a project has, and may have
//! /prismnet/budgets/<project>                  its shares of the nodes and of external addresses
//! /prismnet/access/policy                      whether the nodes are closed to guests, and the exceptions
//! /prismnet/balancers/<node>                   the listeners of a FiberLB node, and the subnets of members
//! /prismnet/hosts/<name>                       where a machine gets packets from others
//! /prismnet/machines/<name>                    what a machine makes of all this
//! ```

use std::net::IpAddr;

use prismnet_fabric::{Mac, Vni};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) const PREFIX: &str = "/prismnet/";
pub(crate) const DEFAULTS: &str = "/prismnet/defaults";
pub(crate) const ACCESS: &str = "/prismnet/access/policy";
pub(crate) const SEGMENTS: &str = "/prismnet/segments/";
pub(crate) const MACHINES: &str = "/prismnet/machines/";
/// The prefix of all addresses that ports have.
pub(crate) const ADDRESSES: &str = "/prismnet/addresses/";

/// The prefix of all that says which project has something.
pub(crate) const HOMES: &str = "/prismnet/homes/";

/// The prefix of all networks that are for everybody.
pub(crate) const OPEN: &str = "/prismnet/open/";

/// How many characters of its text the ids of a security group and of its rules have in common: 64 bits, with dashes.
const COMMON_CHARS: usize = 18;
/// The first bit of the second half of every id (RFC 9562 §4.1).
const VARIANT: u64 = 1 << 63;

/// What there is in projects.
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

/// What a record is about, if packets are handled by it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Network(Uuid),
    Subnet(Uuid),
    Port(Uuid),
    Group(Uuid),
    /// Some of a group, by the ids of that and of their record.
    Rules(Uuid, Uuid),
    AddressGroup(Uuid),
    Router(Uuid),
    FloatingIp(Uuid),
    /// A machine, by its name.
    Host(String),
    Access,
    /// By the name of a FiberLB node.
    Balancers(String),
    /// By project.
    Budgets(String),
}

impl Kind {
    /// All of them.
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

    /// What people call one.
    pub(crate) fn word(self) -> &'static str {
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

    fn folder(self) -> &'static str {
        match self {
            Self::Network => "networks",
            Self::Subnet => "subnets",
            Self::Port => "ports",
            Self::Group => "groups",
            Self::Rule => "rules",
            Self::AddressGroup => "address-groups",
            Self::Router => "routers",
            Self::FloatingIp => "floating-ips",
        }
    }
}

/// The prefix of all of a kind; with a project, of its own.
pub(crate) fn all(kind: Kind, project: Option<&str>) -> String {
    let folder = kind.folder();
    match project {
        Some(project) => format!("{PREFIX}{folder}/{project}/"),
        None => format!("{PREFIX}{folder}/"),
    }
}

/// Anything but a rule.
pub(crate) fn object(kind: Kind, project: &str, id: Uuid) -> String {
    format!("{PREFIX}{}/{project}/{id}", kind.folder())
}

/// The prefix of a security group's rules.
pub(crate) fn rules(project: &str, group: Uuid) -> String {
    format!("{PREFIX}rules/{project}/{group}/")
}

/// A record with some of them.
pub(crate) fn page(project: &str, group: Uuid, id: Uuid) -> String {
    format!("{}{id}", rules(project, group))
}

/// The id of a rule: that of its group up to the middle, a number of 54 bits, and that of its chain of records. So a rule is found by its id alone.
pub(crate) fn rule_id(group: Uuid, number: u64, chain: u8) -> Uuid {
    let (beginning, _) = group.as_u64_pair();
    Uuid::from_u64_pair(beginning, VARIANT | ((number << 8) & (VARIANT / 2 - 1)) | u64::from(chain))
}

/// The id of a record in the chain that has a rule. They are counted from 0.
pub(crate) fn page_of(rule: Uuid, number: u64) -> Uuid {
    let (_, rest) = rule.as_u64_pair();
    rule_id(rule, number, rest.to_be_bytes()[7])
}

/// How the ids of a rule and of its group begin, and hardly any other.
pub(crate) fn beginning(rule: Uuid) -> String {
    rule.to_string().chars().take(COMMON_CHARS).collect()
}

/// Which project has something of which only the id is known. Rules are found by [`beginning`].
pub(crate) fn home(id: Uuid) -> String {
    format!("{HOMES}{id}")
}

pub(crate) fn name(kind: Kind, project: &str, name: &str) -> String {
    format!("{PREFIX}names/{}/{project}/{name}", kind.folder())
}

/// The prefix of the networks for everybody that have this name. Below it are also those whose names go on after a slash.
pub(crate) fn opens(name: &str) -> String {
    format!("{OPEN}{name}/")
}

/// A network for everybody, by its name.
pub(crate) fn open(name: &str, id: Uuid) -> String {
    format!("{}{id}", opens(name))
}

/// The prefix of all that cannot be without something.
pub(crate) fn uses(id: Uuid) -> String {
    format!("{PREFIX}uses/{id}/")
}

/// The prefix of those of a kind.
pub(crate) fn uses_by(id: Uuid, kind: Kind) -> String {
    format!("{}{}/", uses(id), kind.folder())
}

/// `user` cannot be without `id`.
pub(crate) fn used_by(id: Uuid, kind: Kind, user: Uuid) -> String {
    format!("{}{user}", uses_by(id, kind))
}

/// What cannot be without something: its kind in words, and its id. A kind that only newer processes know is called as its folder is.
pub(crate) fn user(key: &str) -> (&str, &str) {
    let mut parts = key.rsplit('/');
    let (id, folder) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let kind = Kind::ALL.into_iter().find(|kind| kind.folder() == folder);
    (kind.map_or(folder, |kind| kind.word()), id)
}

/// The prefix of the ports that other projects have in a shared network.
pub(crate) fn guests(network: Uuid) -> String {
    format!("{PREFIX}guests/{network}/")
}

pub(crate) fn guest(network: Uuid, port: Uuid) -> String {
    format!("{}{port}", guests(network))
}

pub(crate) fn vni(number: Vni) -> String {
    format!("{PREFIX}vnis/{number:08x}")
}

pub(crate) fn segment(name: &str, vlan: Option<u16>) -> String {
    format!("{SEGMENTS}{name}/{}", vlan.unwrap_or(0))
}

/// The prefix of the MAC addresses in a network.
pub(crate) fn macs(network: Uuid) -> String {
    format!("{PREFIX}macs/{network}/")
}

pub(crate) fn mac(network: Uuid, mac: Mac) -> String {
    format!("{}{mac}", macs(network))
}

/// The prefix of the addresses of a subnet that ports have.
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

/// The subnet and the address in such a key.
pub(crate) fn place_of_address(key: &str) -> Option<(Uuid, IpAddr)> {
    let subnet = key.strip_prefix(ADDRESSES)?.split('/').next()?;
    Some((subnet.parse().ok()?, address_of(key)?))
}

/// The address in the last part of such a key.
pub(crate) fn address_of(key: &str) -> Option<IpAddr> {
    let digits = key.rsplit('/').next()?;
    match digits.len() {
        8 => u32::from_str_radix(digits, 16).ok().map(|bits| IpAddr::V4(bits.into())),
        32 => u128::from_str_radix(digits, 16).ok().map(|bits| IpAddr::V6(bits.into())),
        _ => None,
    }
}

pub(crate) fn alias(address: IpAddr) -> String {
    format!("{PREFIX}aliases/{address}")
}

pub(crate) fn project(id: &str) -> String {
    format!("{PREFIX}projects/{id}")
}

pub(crate) fn budgets(project: &str) -> String {
    format!("{PREFIX}budgets/{project}")
}

pub(crate) fn balancers(node: &str) -> String {
    format!("{PREFIX}balancers/{node}")
}

pub(crate) fn host(name: &str) -> String {
    format!("{PREFIX}hosts/{name}")
}

pub(crate) fn machine(name: &str) -> String {
    format!("{MACHINES}{name}")
}

/// What the record of a key is about; `None`: packets are not handled by it.
pub(crate) fn place(key: &str) -> Option<Place> {
    let mut parts = key.strip_prefix(PREFIX)?.split('/');
    let (folder, second) = (parts.next()?, parts.next()?);
    let (third, fourth, fifth) = (parts.next(), parts.next(), parts.next());
    match (folder, third, fourth, fifth) {
        ("hosts", None, ..) => Some(Place::Host(second.to_owned())),
        _ if key == ACCESS => Some(Place::Access),
        ("balancers", None, ..) => Some(Place::Balancers(second.to_owned())),
        ("budgets", None, ..) => Some(Place::Budgets(second.to_owned())),
        ("rules", Some(group), Some(id), None) => Some(Place::Rules(group.parse().ok()?, id.parse().ok()?)),
        ("networks", Some(id), None, _) => Some(Place::Network(id.parse().ok()?)),
        ("subnets", Some(id), None, _) => Some(Place::Subnet(id.parse().ok()?)),
        ("ports", Some(id), None, _) => Some(Place::Port(id.parse().ok()?)),
        ("groups", Some(id), None, _) => Some(Place::Group(id.parse().ok()?)),
        ("address-groups", Some(id), None, _) => Some(Place::AddressGroup(id.parse().ok()?)),
        ("routers", Some(id), None, _) => Some(Place::Router(id.parse().ok()?)),
        ("floating-ips", Some(id), None, _) => Some(Place::FloatingIp(id.parse().ok()?)),
        _ => None,
    }
}

/// The project in the key of something that is in one.
pub(crate) fn project_of(key: &str) -> &str {
    key.strip_prefix(PREFIX).and_then(|path| path.split('/').nth(1)).unwrap_or_default()
}

/// The last part of a key, if that is an id.
pub(crate) fn id_of(key: &str) -> Option<Uuid> {
    key.rsplit('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_handles_packets_is_read_back_from_its_key() {
        let (id, group) = (Uuid::now_v7(), Uuid::now_v7());
        for (key, expected) in [
            (object(Kind::Network, "shop", id), Some(Place::Network(id))),
            (object(Kind::Subnet, "shop", id), Some(Place::Subnet(id))),
            (object(Kind::Port, "shop", id), Some(Place::Port(id))),
            (object(Kind::Group, "shop", id), Some(Place::Group(id))),
            (page("shop", group, id), Some(Place::Rules(group, id))),
            (object(Kind::AddressGroup, "shop", id), Some(Place::AddressGroup(id))),
            (object(Kind::Router, "shop", id), Some(Place::Router(id))),
            (object(Kind::FloatingIp, "shop", id), Some(Place::FloatingIp(id))),
            (host("host-1"), Some(Place::Host("host-1".to_owned()))),
            (name(Kind::Port, "shop", &id.to_string()), None),
            (used_by(id, Kind::Port, id), None),
            (home(id), None),
            (guest(group, id), None),
            (open("lan", id), None),
            (open("", id), None),
            (vni(7), None),
            (segment("office", None), None),
            (mac(id, Mac::NETWORK), None),
            (address(id, "10.0.0.1".parse().unwrap()), None),
            (project("shop"), None),
            (machine("host-1"), None),
        ] {
            assert_eq!(place(&key), expected, "{key}");
        }
        let key = object(Kind::Port, "shop", id);
        assert_eq!((project_of(&key), id_of(&key)), ("shop", Some(id)));
        assert_eq!(user(&used_by(id, Kind::Group, id)), ("security group", id.to_string().as_str()));
    }

    #[test]
    fn rule_leads_to_its_group_and_its_record() {
        let (group, numbers) = (Uuid::now_v7(), [0, 1, 2, 1 << 20, (1 << 54) - 1]);
        let rules = numbers.map(|number| rule_id(group, number, 0xa7));
        assert!(rules.is_sorted() && rules[1..].iter().all(|rule| *rule > rules[0]));
        for rule in rules {
            assert_eq!(page_of(rule, 0), rules[0]);
            assert!(home(group).starts_with(&format!("{HOMES}{}-", beginning(rule))));
            assert_eq!(rule.get_variant(), uuid::Variant::RFC4122);
        }
        assert_ne!(page_of(rule_id(group, 1, 0xa8), 0), rules[0]);
    }

    #[test]
    fn addresses_are_in_order_and_come_back() {
        let subnet = Uuid::now_v7();
        let addresses = ["9.255.255.255", "10.0.0.2", "10.0.0.10", "200.0.0.1"];
        let keys = addresses.map(|text| address(subnet, text.parse().unwrap()));
        assert!(keys.is_sorted());
        for (key, text) in keys.iter().zip(addresses) {
            assert_eq!(address_of(key), text.parse().ok());
            assert_eq!(place_of_address(key), text.parse().ok().map(|address| (subnet, address)));
        }
        let ipv6 = "fd00::1".parse().unwrap();
        assert_eq!(address_of(&address(subnet, ipv6)), Some(ipv6));
    }
}
