//! Stored record types. Their field names must stay readable forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
};

use ipnet::IpNet;
use metadata_store::{Entity, Version};
pub(crate) use photon_records::{Annotations, OwnerRecord, Stamp, UseRecord};
use prismnet_fabric::{Mac, Vni};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::isolation::Exposure;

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
    /// Router gateways and floating IPs can use this network.
    pub(crate) is_external: bool,
    /// `None` for an overlay network, whose packets are tunnelled between nodes.
    pub(crate) physical: Option<PhysicalRecord>,
    /// Whether new ports have port security by default.
    pub(crate) guards_ports: bool,
    /// If empty, the cloud's domain is used.
    pub(crate) dns_domain: String,
    /// Disables flow logging for the network's ports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unrecorded: bool,
    /// Traffic that matches no route is source-NATed to the address of the sender's node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_nat: bool,
    /// Every node has a port in it, for load balancers and tunnels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_hosts: bool,
    /// The other projects that may use an external or shared network; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) allowed_projects: Option<BTreeSet<String>>,
    /// Set if the guests are directly on a LAN. Such a network has no subnets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lan: Option<LanRecord>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

impl NetworkRecord {
    /// Whether the operator lets a project other than the owner use the network.
    pub(crate) fn admits(&self, project: &str) -> bool {
        self.allowed_projects.as_ref().is_none_or(|allowed| allowed.contains(project))
    }

    /// Whether the network is visible to other projects.
    pub(crate) fn is_open(&self) -> bool {
        self.is_shared || self.is_external
    }
}

/// A physical network that exists outside the cloud, such as an office LAN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PhysicalRecord {
    /// The physical network's name, which each node maps to one of its interfaces.
    pub(crate) name: String,
    /// `None`: untagged.
    pub(crate) vlan: Option<u16>,
}

/// The nodes' connections to a LAN.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LanRecord {
    /// The interface of the nodes that have no entry in `nodes`. With `None`, they are not on the LAN.
    pub(crate) interface: Option<String>,
    /// Interfaces by node name.
    pub(crate) nodes: BTreeMap<String, String>,
    /// `None`: untagged.
    pub(crate) vlan: Option<u16>,
}

impl LanRecord {
    /// Stands for each node's uplink in place of an interface name.
    pub(crate) const UPLINK: &str = "uplink";

    pub(crate) fn interface_of(&self, node: &str) -> Option<&str> {
        self.nodes.get(node).or(self.interface.as_ref()).map(String::as_str)
    }
}

impl Entity for NetworkRecord {
    const KIND: &'static str = "Network";
    const SCHEMA: u32 = 1;
}

/// A subnet of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SubnetRecord {
    pub(crate) network: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) cidr: IpNet,
    pub(crate) gateway: Option<IpAddr>,
    /// Allocation pools, as inclusive ranges. Ports that request no specific address get one from here.
    pub(crate) ranges: Vec<(IpAddr, IpAddr)>,
    pub(crate) has_dhcp: bool,
    /// If empty, the cloud's resolver is used.
    pub(crate) dns_servers: Vec<IpAddr>,
    pub(crate) routes: Vec<RouteRecord>,
    /// Set only for IPv6 subnets.
    pub(crate) ipv6_mode: Option<Ipv6Mode>,
    /// The nodes route this IPv6 prefix through their own default route.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_routed: bool,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

/// How guests get IPv6 addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ipv6Mode {
    Stateful,
    Stateless,
    Slaac,
}

/// A static route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RouteRecord {
    pub(crate) destination: IpNet,
    pub(crate) next_hop: IpAddr,
}

impl Entity for SubnetRecord {
    const KIND: &'static str = "Subnet";
    const SCHEMA: u32 = 1;
}

/// A port in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortRecord {
    pub(crate) network: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    pub(crate) mac: Mac,
    /// In a LAN network, the addresses that the guest was seen to have. Their subnet is the network's ID.
    pub(crate) addresses: Vec<FixedAddress>,
    /// The IPv6 link-local addresses that the guest uses in a LAN network.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) link_local: BTreeSet<IpAddr>,
    /// The guest may serve DHCP and advertise itself as a router in a LAN network.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_dhcp_server: bool,
    /// In a LAN network, the port's node has seen that the guest is not running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_stopped: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) forwards: Vec<ForwardRecord>,
    /// Port security: the port may send only from its own addresses, and `groups` apply to it.
    pub(crate) is_guarded: bool,
    pub(crate) groups: BTreeSet<Uuid>,
    /// Allowed address pairs: additional source addresses that the port may use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pairs: Vec<PairRecord>,
    /// The device that the port belongs to, as given by the port's creator.
    pub(crate) device_id: String,
    pub(crate) device_owner: String,
    /// Read it with [`Self::holder`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hold: Option<HoldRecord>,
    /// `None` if the port is not attached.
    pub(crate) binding: Option<BindingRecord>,
    /// Empty if the port has no DNS name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) dns_name: String,
    /// Shared addresses that the guest has announced, with a sequence number. Each address belongs to the
    /// port with the highest number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) claims: BTreeMap<IpAddr, u64>,
    /// The MAC addresses from which shared addresses were announced, unless they are the port's own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) claim_macs: BTreeMap<IpAddr, Mac>,
    /// For a load balancer's port: the address on which every node listens for its traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) alias: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bandwidth_mbps: Option<u32>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

impl PortRecord {
    /// Whether an allowed address pair covers the address at the port's own MAC address.
    pub(crate) fn allows(&self, address: IpAddr) -> bool {
        self.pairs
            .iter()
            .any(|pair| pair.mac.is_none_or(|mac| mac == self.mac) && pair.prefix.contains(&address))
    }

    /// Whether the guest of a port in a LAN network cannot be using its addresses.
    pub(crate) fn is_off_lan(&self) -> bool {
        self.binding.is_none() || self.is_stopped || !self.is_enabled
    }

    /// Whether the port is the one of the resource with this ID.
    pub(crate) fn is_for(&self, id: &str) -> bool {
        let device = self.alias.and_then(|_| self.device_id.strip_prefix("lb-")).unwrap_or(&self.device_id);
        !id.is_empty() && device == id
    }

    /// Returns the port's owner or user. A release that does not know holders may have changed the device since.
    pub(crate) fn holder(&self) -> Option<&photon_records::Holder> {
        self.hold.as_ref().map(|hold| &hold.holder).filter(|holder| self.is_for(&holder.id))
    }
}

/// The resource of another service that owns or uses a port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HoldRecord {
    pub(crate) holder: photon_records::Holder,
    /// Whether all nodes were known to be upgraded. The hold then applies even while one does not answer.
    pub(crate) is_confirmed: bool,
}

/// A port's address and its subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FixedAddress {
    pub(crate) subnet: Uuid,
    pub(crate) address: IpAddr,
}

/// An allowed address pair: addresses that a port may send from and may share with other ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PairRecord {
    pub(crate) prefix: IpNet,
    /// `None` for the port's own MAC address.
    pub(crate) mac: Option<Mac>,
}

/// A range of TCP or UDP ports that the guest's node forwards to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ForwardRecord {
    pub(crate) protocol: u8,
    pub(crate) first_port: u16,
    pub(crate) last_port: u16,
    /// The guest's port for `first_port`.
    pub(crate) guest_port: u16,
}

impl ForwardRecord {
    pub(crate) fn ports(self) -> RangeInclusive<u16> {
        self.first_port..=self.last_port
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.protocol == other.protocol
            && self.first_port <= other.last_port
            && other.first_port <= self.last_port
    }
}

/// Where a port is attached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BindingRecord {
    /// The node's name.
    pub(crate) machine: String,
    pub(crate) plug: PlugRecord,
}

/// The kind of device through which a port is attached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PlugRecord {
    /// An interface named `interface` in the network namespace at `path`.
    Namespace { path: String, interface: String },
    /// A TAP device that an instance opens. If `device` is `None`, the name is derived from the port's ID.
    Tap { device: Option<String>, user: u32 },
    /// An interface with this index and address in the node's own IP stack. Used only in plans and never
    /// stored.
    #[serde(skip)]
    Host { index: u32, address: IpAddr },
}

impl Entity for PortRecord {
    const KIND: &'static str = "NetworkPort";
    const SCHEMA: u32 = 1;
}

/// A security group. Its rules are stored in separate records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

impl Entity for GroupRecord {
    const KIND: &'static str = "SecurityGroup";
    const SCHEMA: u32 = 1;
}

/// A page of rules of the security group in the key.
///
/// A rule's content determines the chain of pages that stores it. A duplicate check therefore reads only one
/// chain, and thousands of rules need only a few hundred records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RulesRecord {
    pub(crate) rules: BTreeMap<Uuid, RuleRecord>,
    /// The creation versions of the rules that predate the page's last write.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) versions: BTreeMap<Uuid, Version>,
    /// The page was full at some point, so the chain may continue. Such a page is kept until its group is
    /// deleted, even if it is empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_next: bool,
}

impl RulesRecord {
    /// Returns the version at which a rule was created.
    pub(crate) fn version_of(&self, rule: Uuid, page_version: Version) -> Version {
        self.versions.get(&rule).copied().unwrap_or(page_version)
    }
}

impl Entity for RulesRecord {
    const KIND: &'static str = "SecurityGroupRules";
    const SCHEMA: u32 = 1;
}

/// A security group rule, which allows matching traffic.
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
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

/// The remote peers that a rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RemoteRecord {
    Anybody,
    Prefix(IpNet),
    Group(Uuid),
    AddressGroup(Uuid),
}

/// A named set of prefixes that rules can refer to.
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

/// A router, which connects subnets to each other and to an external network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RouterRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    /// The external gateway, if any.
    pub(crate) outside: Option<ExternalGatewayRecord>,
    /// Maps each connected subnet to the router's port in it.
    pub(crate) interfaces: BTreeMap<Uuid, Uuid>,
    pub(crate) routes: Vec<RouteRecord>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

/// A router's external gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExternalGatewayRecord {
    /// An external network.
    pub(crate) network: Uuid,
    /// The router's port in the external network, which holds `address`.
    pub(crate) port: Uuid,
    pub(crate) address: IpAddr,
    /// Enables source NAT to the router's address for ports without a floating IP.
    pub(crate) translates: bool,
    /// Subnets that an operator has allowed to be routed without NAT. Approval is needed because projects
    /// choose their own prefixes and could hijack any address.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) routed: BTreeSet<Uuid>,
}

impl Entity for RouterRecord {
    const KIND: &'static str = "Router";
    const SCHEMA: u32 = 1;
}

/// An address in an external network that is allocated to a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FloatingIpRecord {
    pub(crate) network: Uuid,
    /// The port in the external network that reserves the address.
    pub(crate) holder: Uuid,
    pub(crate) address: IpAddr,
    /// `None` if the floating IP is not associated with a port.
    pub(crate) target: Option<TargetRecord>,
    /// Its name in FlashDNS.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) dns_name: String,
    /// The project that must own the name's zone. `None` if an operator gave the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dns_project: Option<String>,
    pub(crate) description: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

/// The port and fixed address that a floating IP is associated with.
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

/// A node's tunnel endpoint. The record is written when the node starts and is kept while the node is down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostRecord {
    pub(crate) address: IpAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) links: Option<LinksRecord>,
}

/// The addresses and MTUs of a node's own interfaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinksRecord {
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The IPv6 link-local addresses of the interfaces that have `addresses`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) link_local: BTreeSet<IpAddr>,
    /// The MTU of the interface that carries VXLAN.
    pub(crate) mtu: Option<u32>,
    /// MTUs by physical network name.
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

/// A node's status report. It is informational only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeStatusRecord {
    /// The node's identity in ChainFire.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    /// The node's API address, which other nodes use to query flows and packet traces.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) api: String,
    /// The latest store version that the node has applied.
    pub(crate) version: Version,
    pub(crate) reported_unix_ms: u64,
    /// The number of ports attached on the node.
    pub(crate) ports: u32,
    /// Errors of the node's failed ports.
    pub(crate) failures: Vec<FailureRecord>,
    /// Dropped packet counts by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) dropped: BTreeMap<String, u64>,
    /// Usage by project and budget.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) usage: BTreeMap<String, BTreeMap<String, u64>>,
    /// Keyed by port.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) refusals: BTreeMap<Uuid, RefusalRecord>,
    /// An ephemeral TCP port that accepts connections, for the other nodes' probes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) probe_port: Option<u16>,
    /// The MAC addresses with which the node answers for routers and floating IPs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) uplink_macs: BTreeSet<[u8; 6]>,
}

/// An address that a guest in a LAN network wants but may not use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RefusalRecord {
    pub(crate) address: IpAddr,
    pub(crate) cause: RefusalCause,
    /// The guest uses no other IPv4 address.
    pub(crate) is_blocking: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RefusalCause {
    /// It is neither the guest's lease nor one of its allowed addresses.
    NotAllowed,
    /// Another guest or device has it.
    Taken,
    /// It is one of the cloud's own.
    Reserved,
}

/// An error shared by one or more ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureRecord {
    /// A human-readable description.
    pub(crate) message: String,
    pub(crate) ports: BTreeSet<Uuid>,
}

impl Entity for NodeStatusRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

#[cfg(test)]
mod tests;
