//! A view of the parts of a load balancer that get traffic. Pure.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use photon_addresses::link::is_routable;
use photon_checks::ResourceProblem;
use uuid::Uuid;

use super::{argument, label};
use crate::{
    desired_state::{DesiredPool, DesiredState},
    metadata::{
        access::AccessRuleRecord,
        handling::ActionRecord,
        records::{BalancerRecord, ListenerRecord, MemberRecord, NodeRecord, PoolRecord},
    },
    plan::{Plan, Property},
};

/// An enabled load balancer with its enabled listeners.
pub(super) struct Site<'a> {
    pub(super) plan: &'a Plan,
    pub(super) id: Uuid,
    pub(super) record: &'a BalancerRecord,
    pub(super) listeners: Vec<(Uuid, &'a ListenerRecord)>,
}

/// An enabled pool that a listener sends traffic to.
pub(super) struct ServedPool<'a> {
    pub(super) id: Uuid,
    pub(super) record: &'a PoolRecord,
    pub(super) source: &'a DesiredPool,
}

impl<'a> Site<'a> {
    /// `None` if the load balancer is not meant to serve anything.
    pub(super) fn new(plan: &'a Plan, id: Uuid) -> Option<Self> {
        let record = plan.source.balancers.get(&id).filter(|record| record.is_enabled)?;
        let children = plan.index.with(Property::RefersTo(id));
        let listeners = children.filter_map(|id| Some((id, plan.source.listeners.get(&id)?)));
        let listeners: Vec<_> = listeners.filter(|(_, listener)| listener.is_enabled).collect();
        (!listeners.is_empty()).then_some(Self { plan, id, record, listeners })
    }

    pub(super) fn all(plan: &'a Plan) -> impl Iterator<Item = Self> {
        plan.source.balancers.keys().filter_map(|id| Self::new(plan, *id))
    }

    pub(super) fn name(&self) -> String {
        label(&self.record.name, self.id)
    }

    pub(super) fn project(&self) -> &'a str {
        self.plan.source.project_of(self.id)
    }

    /// The address that a node needs to get the site's traffic. `None` if every node gets it.
    pub(super) fn address(&self) -> Option<IpAddr> {
        let address = self.record.address.filter(|_| self.record.vip.is_none())?;
        (is_routable(address) && !address.is_unspecified()).then_some(address)
    }

    /// Whether the site's traffic reaches this node now.
    pub(super) fn is_hosted_by(&self, node: &NodeRecord) -> bool {
        match self.address() {
            None => true,
            Some(address) if self.plan.addresses.contains_key(&address) => node.addresses.contains(&address),
            // Earlier releases do not report their addresses.
            Some(address) => node.node_addresses.is_empty() || node.node_addresses.contains(&address),
        }
    }

    /// The pools that get a listener's requests, including those of its auth servers.
    pub(super) fn pools_of(&self, listener: &ListenerRecord) -> Vec<ServedPool<'a>> {
        routed_pools(listener).into_iter().filter_map(|id| ServedPool::new(&self.plan.source, id)).collect()
    }

    /// The served pools of all listeners, each once.
    pub(super) fn pools(&self) -> Vec<ServedPool<'a>> {
        let mut seen = BTreeSet::new();
        let pools = self.listeners.iter().flat_map(|(_, listener)| self.pools_of(listener));
        pools.filter(|pool| seen.insert(pool.id)).collect()
    }

    /// The certificates that the listeners and pools use.
    pub(super) fn certificates(&self) -> BTreeSet<Uuid> {
        let pools = self.pools().into_iter().map(|pool| pool.id);
        let users = self.listeners.iter().map(|(id, _)| *id).chain(pools);
        users.flat_map(|id| self.plan.source.certificates_used_by(id)).map(|(id, _)| id).collect()
    }

    pub(super) fn problem(&self, kind: &str, message: String, advice: &str) -> ResourceProblem {
        let fix = format!("{advice}; see photon lb show {}", argument(&self.record.name, self.id));
        let mut problem = ResourceProblem::new(kind, self.project(), &self.name(), message, fix);
        problem.references.push(self.id.to_string());
        problem
    }
}

/// The pools that a listener sends requests to, whether or not they are enabled.
pub(super) fn routed_pools(listener: &ListenerRecord) -> BTreeSet<Uuid> {
    let mut ids = BTreeSet::from_iter(listener.pool);
    ids.extend(listener.handling.access_rules.iter().filter_map(AccessRuleRecord::auth_pool));
    for policy in listener.handling.policies.iter().filter(|policy| policy.is_enabled) {
        match &policy.action {
            ActionRecord::Forward { pools, .. } => {
                ids.extend(pools.iter().filter(|share| share.weight > 0).map(|share| share.pool));
            }
            _ => ids.extend(policy.pools()),
        }
    }
    ids
}

impl<'a> ServedPool<'a> {
    /// `None` if the pool is missing or disabled.
    pub(super) fn new(state: &'a DesiredState, id: Uuid) -> Option<Self> {
        let source = state.pools.get(&id)?;
        let record = source.record.as_ref().filter(|record| record.is_enabled)?;
        Some(Self { id, record, source })
    }

    pub(super) fn name(&self) -> String {
        label(&self.record.name, self.id)
    }

    /// The members that are neither disabled nor draining.
    pub(super) fn members(&self) -> impl Iterator<Item = (&SocketAddr, &MemberRecord)> {
        let members = &self.source.members;
        members.iter().filter(|(_, member)| {
            member.is_enabled && member.weight > 0 && !member.is_held_back(members.values())
        })
    }
}

/// The reference by which other services' impacts and problems name a member.
pub(super) fn member_reference(address: IpAddr, member: &MemberRecord) -> String {
    let Some(guest) = member.guest else { return address.to_string() };
    guest.port.map_or_else(|| format!("{}/{address}", guest.subnet), |port| port.to_string())
}

impl NodeRecord {
    /// The reason why the node does not serve a listener.
    pub(crate) fn listener_failure(&self, id: Uuid) -> Option<&str> {
        let remark = self.listeners.iter().find(|remark| !remark.gets_traffic && remark.ids.contains(&id))?;
        Some(&remark.message)
    }

    /// The reason why the node has marked a member down.
    pub(super) fn member_failure(&self, id: Uuid) -> Option<&str> {
        let remark = self.members.iter().find(|remark| remark.is_down && remark.ids.contains(&id))?;
        Some(&remark.message)
    }
}
