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

/// A project, as its listeners and pools need to know it.
#[derive(Debug, Default)]
pub(crate) struct Tenant {
    pub(crate) project: String,
    /// Counts its clients, through all plans.
    pub(crate) room: Arc<ConnectionLimit>,
    /// No other project has a load balancer.
    pub(crate) is_alone: bool,
    /// The addresses that other projects have of address pools.
    foreign: BTreeSet<IpAddr>,
    /// Counts its HTTP/2 streams, each of which may hold a member connection.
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
        (&self.project, self.is_alone, &self.foreign) == (&other.project, other.is_alone, &other.foreign)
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
    pub(super) fn block(
        &self,
        member: &MemberRecord,
        target: &Target,
        protocol: PoolProtocol,
    ) -> Option<&str> {
        if member.is_restricted && member.guest.is_none() {
            for address in [target.address, target.checked_at] {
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

    pub(crate) fn has_foreign(&self) -> bool {
        !self.foreign.is_empty()
    }

    pub(crate) fn is_foreign(&self, address: IpAddr) -> bool {
        self.foreign.contains(&address.to_canonical())
    }
}

pub(super) fn next(before: &Tenants, wanted: &DesiredState) -> Tenants {
    let mut owned = BTreeMap::<&str, BTreeSet<IpAddr>>::new();
    for (id, balancer) in &wanted.balancers {
        let address = balancer.address.filter(|address| wanted.address_pools.of(*address).is_some());
        owned.entry(wanted.project_of(*id)).or_default().extend(address);
    }
    let all: BTreeSet<IpAddr> = owned.values().flatten().copied().collect();
    let nodes = wanted.isolation.node_addresses.values().flatten().copied();
    let nodes: Arc<BTreeSet<_>> =
        Arc::new(nodes.filter(|address| wanted.address_pools.of(*address).is_none()).collect());
    let tenant = |(project, own): (&&str, &BTreeSet<IpAddr>)| {
        let room = before.get(*project).map(|before| Arc::clone(&before.room)).unwrap_or_default();
        let blocked = wanted.isolation.blocked_members.iter().filter(|(_, block)| block.project == *project);
        let tenant = Tenant {
            project: (*project).to_owned(),
            room,
            is_alone: owned.len() == 1,
            foreign: &all - own,
            streams: before.get(*project).map(|before| Arc::clone(&before.streams)).unwrap_or_default(),
            connections_max: wanted.isolation.connections_max.get(*project).copied(),
            nodes: Arc::clone(&nodes),
            blocked: blocked.map(|(id, block)| (*id, block.reason.clone())).collect(),
        };
        (tenant.project.clone(), Arc::new(tenant))
    };
    owned.iter().map(tenant).collect()
}
