//! The anycast addresses that this node advertises. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use metadata_store::Version;

use crate::{
    plan::{Listener, Plan},
    reports::NodeStatus,
};

/// Tracks this node's anycast addresses across plans.
#[derive(Debug)]
pub(super) struct Advertised {
    node: String,
    /// For each address with listeners, the version of the first plan that had one there.
    since: BTreeMap<IpAddr, Version>,
}

impl Advertised {
    pub(super) fn new(node: String) -> Self {
        Self { node, since: BTreeMap::new() }
    }

    /// Returns the addresses on which this node serves at least one port, or `None` until the workers first
    /// report.
    ///
    /// An address is omitted if other programs occupy all its ports. It stays if only some are occupied: that
    /// may be the case on every node, and withdrawing it would take down the other ports everywhere.
    pub(super) fn update(&mut self, plan: &Plan, node_state: &NodeStatus) -> Option<BTreeSet<IpAddr>> {
        let shared = plan.addresses.iter().filter(|(_, floating)| floating.is_shared_by(&self.node));
        let with_ports = shared
            .map(|(address, _)| *address)
            .filter(|address| listeners_on(plan, *address).next().is_some());
        let first_versions =
            with_ports.map(|address| (address, *self.since.get(&address).unwrap_or(&plan.version)));
        self.since = first_versions.collect();
        if node_state.version() == Version::ABSENT {
            return None;
        }
        let is_served =
            |address: IpAddr| listeners_on(plan, address).any(|listener| node_state.serves(listener.id));
        let served = self
            .since
            .iter()
            .filter(|(address, since)| node_state.version() >= **since && is_served(**address));
        Some(served.map(|(address, _)| *address).collect())
    }
}

/// The TCP and UDP listeners on an address.
fn listeners_on(plan: &Plan, address: IpAddr) -> impl Iterator<Item = &Listener> {
    let all = SocketAddr::new(address, 0)..=SocketAddr::new(address, u16::MAX);
    let tcp = plan.listeners.range(all.clone()).flat_map(|(address, _)| plan.listeners_at(*address));
    let udp = plan.udp_listeners.range(all).map(|(_, listener)| listener);
    tcp.chain(udp).map(Arc::as_ref)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{
        desired_state::DesiredState,
        metadata::{
            addresses::{AddressPool, Announcement},
            records::BalancerRecord,
        },
        plan::examples,
        reports::Reports,
    };

    const ADDRESS: &str = "192.0.2.1";

    /// A load balancer at the address, with a port for each of these listeners.
    fn plan(version: u64, listeners: &[Uuid]) -> Plan {
        let balancer = Uuid::nil();
        let address = ADDRESS.parse().unwrap();
        let mut desired = DesiredState { version: Version(version), ..DesiredState::default() };
        desired.balancers.insert(balancer, BalancerRecord { address: Some(address), ..examples::balancer() });
        for (port, id) in (80..).zip(listeners) {
            desired.listeners.insert(*id, examples::listener(balancer, port, None));
        }
        let pool = AddressPool { announcement: Announcement::Bgp, ..AddressPool::new(address, address) };
        desired.address_pools.pools.insert("public".to_owned(), pool);
        Plan::default().next(&desired)
    }

    #[test]
    fn address_is_advertised_while_workers_serve_a_port() {
        let reports = Reports::default();
        let ids = [Uuid::from_u128(1), Uuid::from_u128(2)];
        let node_state = reports.subscribe();
        let mut advertised = Advertised::new("host-1".to_owned());
        let mut count =
            |plan: &Plan| advertised.update(plan, &node_state.borrow()).map(|served| served.len());
        assert_eq!(count(&plan(5, &ids)), None, "the workers have not reported");
        reports.set_applied_plan(&plan(4, &[]));
        assert_eq!(count(&plan(5, &ids)), Some(0), "the workers run an older plan");
        reports.set_applied_plan(&plan(5, &ids));
        assert_eq!(count(&plan(5, &ids)), Some(1));
        assert_eq!(count(&plan(6, &ids)), Some(1), "still advertised while the next plan is pending");
        reports.set_listener_failure(ids[0], Some("the port is taken".to_owned()));
        assert_eq!(count(&plan(6, &ids)), Some(1), "the other port is served");
        reports.set_listener_failure(ids[1], Some("the port is taken".to_owned()));
        assert_eq!(count(&plan(6, &ids)), Some(0));
        reports.set_listener_failure(ids[1], None);
        assert_eq!(count(&plan(7, &[])), Some(0));
    }
}
