//! Tenant isolation in the data plane. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use uuid::Uuid;

use super::Target;
use crate::{
    desired_state::DesiredState,
    metadata::records::{MemberRecord, PoolProtocol},
    proxy::ConnectionLimit,
};

/// Nodes trust tunnel packets that come from a node's address.
pub(crate) const VXLAN_PORT: u16 = 4789;

/// The per-project state that listeners and pools share.
#[derive(Debug, Default)]
pub(crate) struct Tenant {
    pub(crate) project: String,
    /// Counts the project's client connections. Carried over from plan to plan.
    pub(crate) connections: Arc<ConnectionLimit>,
    /// No other project has a load balancer.
    pub(crate) is_only_tenant: bool,
    /// The addresses that other projects have allocated from address pools.
    foreign_addresses: BTreeSet<IpAddr>,
    /// Counts the project's HTTP/2 streams, each of which may hold a member connection.
    pub(crate) streams: Arc<ConnectionLimit>,
    /// The budget that an operator has set.
    pub(crate) connections_max: Option<u32>,
    /// The nodes' addresses outside the address pools.
    nodes: Arc<BTreeSet<IpAddr>>,
    /// The members that PrismNET refuses, with its reasons.
    pub(crate) blocked: BTreeMap<Uuid, String>,
}

pub(crate) type Tenants = BTreeMap<String, Arc<Tenant>>;

impl PartialEq for Tenant {
    fn eq(&self, other: &Self) -> bool {
        (&self.project, self.is_only_tenant, &self.foreign_addresses)
            == (&other.project, other.is_only_tenant, &other.foreign_addresses)
            && self.connections_max == other.connections_max
            && self.nodes == other.nodes
            && self.blocked == other.blocked
    }
}

impl Eq for Tenant {}

impl Tenant {
    /// Whether an address belongs to a node or to another project.
    pub(crate) fn is_off_limits(&self, address: IpAddr) -> bool {
        self.is_foreign(address) || self.nodes.contains(&address)
    }

    /// Why a member must get neither traffic nor health checks.
    pub(super) fn block_reason(
        &self,
        member: &MemberRecord,
        target: &Target,
        protocol: PoolProtocol,
    ) -> Option<&str> {
        if member.is_restricted && member.guest.is_none() {
            for address in [target.address, target.check_address] {
                if self.is_off_limits(address.ip()) {
                    return Some("the address belongs to a node or to another project");
                }
                // A joining node accepts tunnel packets before it has reported its addresses.
                if protocol == PoolProtocol::Udp && address.port() == VXLAN_PORT {
                    return Some("only operators may send to the VXLAN port");
                }
            }
        }
        self.blocked.get(&member.id).map(String::as_str)
    }

    pub(crate) fn has_foreign_addresses(&self) -> bool {
        !self.foreign_addresses.is_empty()
    }

    pub(crate) fn is_foreign(&self, address: IpAddr) -> bool {
        self.foreign_addresses.contains(&address.to_canonical())
    }
}

/// Builds the tenants of a new plan, keeping the previous plan's connection and stream counts.
pub(super) fn next(previous: &Tenants, desired: &DesiredState) -> Tenants {
    let mut addresses_by_project = BTreeMap::<&str, BTreeSet<IpAddr>>::new();
    for (id, balancer) in &desired.balancers {
        let addresses =
            balancer.bound_addresses().filter(|address| desired.address_pools.containing(*address).is_some());
        addresses_by_project.entry(desired.project_of(*id)).or_default().extend(addresses);
    }
    let all_addresses: BTreeSet<IpAddr> = addresses_by_project.values().flatten().copied().collect();
    let nodes = desired.isolation.node_addresses.values().flatten().copied();
    let nodes: Arc<BTreeSet<_>> =
        Arc::new(nodes.filter(|address| desired.address_pools.containing(*address).is_none()).collect());
    let tenant = |(project, own_addresses): (&&str, &BTreeSet<IpAddr>)| {
        let connections =
            previous.get(*project).map(|previous| Arc::clone(&previous.connections)).unwrap_or_default();
        let blocked = desired.isolation.blocked_members.iter().filter(|(_, block)| block.project == *project);
        let tenant = Tenant {
            project: (*project).to_owned(),
            connections,
            is_only_tenant: addresses_by_project.len() == 1,
            foreign_addresses: &all_addresses - own_addresses,
            streams: previous.get(*project).map(|previous| Arc::clone(&previous.streams)).unwrap_or_default(),
            connections_max: desired.isolation.connections_max.get(*project).copied(),
            nodes: Arc::clone(&nodes),
            blocked: blocked.map(|(id, block)| (*id, block.reason.clone())).collect(),
        };
        (tenant.project.clone(), Arc::new(tenant))
    };
    addresses_by_project.iter().map(tenant).collect()
}
