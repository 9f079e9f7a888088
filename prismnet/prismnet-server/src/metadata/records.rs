//! Stored record types. Their field names must stay readable forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use metadata_store::{Entity, Version};
pub(crate) use photon_records::{OwnerRecord, Stamp};
use prismnet_fabric::{Mac, Vni};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::isolation::Exposure;

/// What networks do not work by, and clients want to find again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) tags: BTreeSet<String>,
    /// Fields of Neutron's API that mean nothing here, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) others: BTreeMap<String, String>,
}

impl Notes {
    pub(crate) fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.others.is_empty()
    }
}

/// A network. Its project is in its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NetworkRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    pub(crate) vni: Vni,
    pub(crate) mtu: u16,
    /// All projects may have ports in it.
    pub(crate) is_shared: bool,
    /// Routers and floating IPs lead there.
    pub(crate) is_external: bool,
    /// `None`: it is the cloud's own, and machines carry its packets to each other.
    pub(crate) physical: Option<PhysicalRecord>,
    /// New ports have port security.
    pub(crate) guards_ports: bool,
    /// Empty: the cloud's.
    pub(crate) dns_domain: String,
    /// Nobody writes down which flows its ports have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unrecorded: bool,
    /// What no route takes elsewhere leaves from the address of the sender's node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_nat: bool,
    /// Every node has a port in it, for load balancers and tunnels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_hosts: bool,
    /// The other projects that may use an external or shared network; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) allowed_projects: Option<BTreeSet<String>>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

impl NetworkRecord {
    /// Whether the operator lets a project other than the owner use the network.
    pub(crate) fn admits(&self, project: &str) -> bool {
        self.allowed_projects.as_ref().is_none_or(|allowed| allowed.contains(project))
    }

    /// All projects find it.
    pub(crate) fn is_open(&self) -> bool {
        self.is_shared || self.is_external
    }
}

/// A network that is there without the cloud, such as the office's LAN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PhysicalRecord {
    /// What machines call it, each of which knows by which interface it gets there.
    pub(crate) name: String,
    /// `None`: untagged.
    pub(crate) vlan: Option<u16>,
}

impl Entity for NetworkRecord {
    const KIND: &'static str = "Network";
    const SCHEMA: u32 = 1;
}

/// Addresses of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SubnetRecord {
    pub(crate) network: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) cidr: IpNet,
    pub(crate) gateway: Option<IpAddr>,
    /// What ports may get without asking for an address: from the first one to the last one.
    pub(crate) ranges: Vec<(IpAddr, IpAddr)>,
    pub(crate) has_dhcp: bool,
    /// None: the cloud's own.
    pub(crate) dns_servers: Vec<IpAddr>,
    pub(crate) routes: Vec<RouteRecord>,
    /// Of IPv6 alone.
    pub(crate) ipv6_mode: Option<Ipv6Mode>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

/// How guests get IPv6 addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ipv6Mode {
    Stateful,
    Stateless,
    Slaac,
}

/// Packets for a network go to an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RouteRecord {
    pub(crate) destination: IpNet,
    pub(crate) next_hop: IpAddr,
}

impl Entity for SubnetRecord {
    const KIND: &'static str = "Subnet";
    const SCHEMA: u32 = 1;
}

/// Somebody in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortRecord {
    pub(crate) network: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    pub(crate) mac: Mac,
    pub(crate) addresses: Vec<AddressOfPort>,
    /// Port security: it sends from its own addresses alone, and is in `groups`.
    pub(crate) is_guarded: bool,
    pub(crate) groups: BTreeSet<Uuid>,
    /// What it may send from besides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pairs: Vec<PairRecord>,
    /// What it belongs to, as whoever made it says.
    pub(crate) device_id: String,
    pub(crate) device_owner: String,
    /// `None`: it is plugged in nowhere.
    pub(crate) binding: Option<BindingRecord>,
    /// Empty: it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) dns_name: String,
    /// Shared addresses that its guest has announced. Of all ports, the one with the highest number has each.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) claims: BTreeMap<IpAddr, u64>,
    /// Of a load balancer's port: where every node listens for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) alias: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bandwidth_mbps: Option<u32>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

/// An address, and the subnet that it is of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressOfPort {
    pub(crate) subnet: Uuid,
    pub(crate) address: IpAddr,
}

/// Addresses that a port may send from, and may share with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PairRecord {
    pub(crate) prefix: IpNet,
    /// `None`: the port's own.
    pub(crate) mac: Option<Mac>,
}

/// Where a port is plugged in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BindingRecord {
    /// The machine's name.
    pub(crate) machine: String,
    pub(crate) plug: PlugRecord,
}

/// What a port is given to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PlugRecord {
    /// A network namespace, by its file, gets an interface of this name.
    Namespace { path: String, interface: String },
    /// A virtual machine opens the device. `None`: it is called after the port's id.
    Tap { device: Option<String>, user: u32 },
    /// The node's own IP stack gets an interface with this index and address. Only plans have it.
    #[serde(skip)]
    Host { index: u32, address: IpAddr },
}

impl Entity for PortRecord {
    const KIND: &'static str = "NetworkPort";
    const SCHEMA: u32 = 1;
}

/// A security group. Its rules are records of their own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

impl Entity for GroupRecord {
    const KIND: &'static str = "SecurityGroup";
    const SCHEMA: u32 = 1;
}

/// Some rules of a security group, which is in the key. What a rule says decides in which chain of such records it is. So whoever adds a rule finds out
/// by one chain whether there is one that says the same, and thousands of rules are some hundred records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RulesRecord {
    pub(crate) rules: BTreeMap<Uuid, RuleRecord>,
    /// By which changes they were made that are older than the record as it is.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) versions: BTreeMap<Uuid, Version>,
    /// It has been full, so the chain may go on. Such a record stays for as long as its group, also without rules.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_next: bool,
}

impl RulesRecord {
    /// By which change a rule was made. `own`: the version of the record.
    pub(crate) fn version_of(&self, rule: Uuid, own: Version) -> Version {
        self.versions.get(&rule).copied().unwrap_or(own)
    }
}

impl Entity for RulesRecord {
    const KIND: &'static str = "SecurityGroupRules";
    const SCHEMA: u32 = 1;
}

/// Allows something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RuleRecord {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_egress: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_ipv6: bool,
    /// `None`: all protocols.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<u8>,
    /// Ports, or the type and the code of ICMP. `None`: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_port: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_port: Option<u16>,
    pub(crate) remote: RemoteRecord,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) description: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

/// Who is at the other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RemoteRecord {
    Anybody,
    Prefix(IpNet),
    Group(Uuid),
    AddressGroup(Uuid),
}

/// Addresses that rules name together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressGroupRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) prefixes: BTreeSet<IpNet>,
    pub(crate) stamp: Stamp,
}

impl Entity for AddressGroupRecord {
    const KIND: &'static str = "AddressGroup";
    const SCHEMA: u32 = 1;
}

/// What connects networks with each other and with the outside.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RouterRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    /// `None`: it leads nowhere outside.
    pub(crate) outside: Option<OutsideRecord>,
    /// Its ports, by the subnets that they connect.
    pub(crate) interfaces: BTreeMap<Uuid, Uuid>,
    pub(crate) routes: Vec<RouteRecord>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

/// Where a router leads outside.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutsideRecord {
    /// An external network.
    pub(crate) network: Uuid,
    /// The router's port there, which has its address.
    pub(crate) port: Uuid,
    pub(crate) address: IpAddr,
    /// Whoever has no floating IP goes outside from the router's address.
    pub(crate) translates: bool,
    /// Subnets that an operator has allowed to be routed without NAT. Projects choose their prefixes, and could take anybody's.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) routed: BTreeSet<Uuid>,
}

impl Entity for RouterRecord {
    const KIND: &'static str = "Router";
    const SCHEMA: u32 = 1;
}

/// An address of an external network that a project has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FloatingIpRecord {
    pub(crate) network: Uuid,
    /// By which the address is taken: a port of the external network.
    pub(crate) holder: Uuid,
    pub(crate) address: IpAddr,
    /// `None`: nobody has it.
    pub(crate) target: Option<TargetRecord>,
    /// Its name in FlashDNS.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) dns_name: String,
    pub(crate) description: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

/// Whom a floating IP is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TargetRecord {
    pub(crate) port: Uuid,
    pub(crate) address: IpAddr,
    pub(crate) router: Uuid,
}

impl Entity for FloatingIpRecord {
    const KIND: &'static str = "FloatingIp";
    const SCHEMA: u32 = 1;
}

/// Something cannot be without something else. Its key says it all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UseRecord {}

impl Entity for UseRecord {
    const KIND: &'static str = "Use";
    const SCHEMA: u32 = 1;
}

/// Where a machine gets packets from others. It is written when the machine starts, and stays while it is away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostRecord {
    pub(crate) address: IpAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) links: Option<LinksRecord>,
}

/// What a node's own interfaces have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinksRecord {
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// Of the interface that carries VXLAN.
    pub(crate) mtu: Option<u32>,
    /// By the names of physical networks.
    pub(crate) physical_mtus: BTreeMap<String, u32>,
    #[serde(default)]
    pub(crate) exposure: Exposure,
}

/// Settings of the whole cloud.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DefaultsRecord {
    pub(crate) default_networks: bool,
}

impl Entity for DefaultsRecord {
    const KIND: &'static str = "Defaults";
    const SCHEMA: u32 = 1;
}

impl Entity for HostRecord {
    const KIND: &'static str = "Host";
    const SCHEMA: u32 = 1;
}

/// What a machine makes of the records. Nothing is decided by it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MachineRecord {
    /// What ChainFire calls the machine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    /// Where the API of its process is, by which machines ask each other what has become of packets.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) api: String,
    /// The last change that it works by.
    pub(crate) version: Version,
    pub(crate) reported_unix_ms: u64,
    /// Ports that are plugged in there.
    pub(crate) ports: u32,
    /// Of ports that do not work there.
    pub(crate) failures: Vec<FailureRecord>,
    /// How many packets were dropped there, by why.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) dropped: BTreeMap<String, u64>,
    /// Usage by project and budget.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) usage: BTreeMap<String, BTreeMap<String, u64>>,
}

/// The same that is to be said of several ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureRecord {
    /// For people.
    pub(crate) message: String,
    pub(crate) ports: BTreeSet<Uuid>,
}

impl Entity for MachineRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

#[cfg(test)]
mod tests;
