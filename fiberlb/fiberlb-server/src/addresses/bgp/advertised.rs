//! The anycast addresses that this node advertises. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use metadata_store::Version;

use crate::{
    plan::{Listener, Plan},
    reports::Seen,
};

/// The plans, as far as they are about this machine's addresses.
#[derive(Debug)]
pub(super) struct Advertised {
    machine: String,
    /// The addresses at which there are ports, by the plans that had some first.
    since: BTreeMap<IpAddr, Version>,
}

impl Advertised {
    pub(super) fn new(machine: String) -> Self {
        Self { machine, since: BTreeMap::new() }
    }

    /// The addresses at which the machine serves a port at least. `None`: the workers have not said anything yet.
    ///
    /// An address whose ports are taken by other programs is not among them. If only one of its ports is, the address stays: that may be so on
    /// all machines, and the other ports would be lost everywhere.
    pub(super) fn by(&mut self, plan: &Plan, seen: &Seen) -> Option<BTreeSet<IpAddr>> {
        let shared = plan.addresses.iter().filter(|(_, floating)| floating.is_shared_by(&self.machine));
        let with_ports =
            shared.map(|(address, _)| *address).filter(|address| ports(plan, *address).next().is_some());
        let known = with_ports.map(|address| (address, *self.since.get(&address).unwrap_or(&plan.version)));
        self.since = known.collect();
        if seen.version() == Version::ABSENT {
            return None;
        }
        let is_served = |address: IpAddr| ports(plan, address).any(|listener| seen.serves(listener.id));
        let served =
            self.since.iter().filter(|(address, since)| seen.version() >= **since && is_served(**address));
        Some(served.map(|(address, _)| *address).collect())
    }
}

/// What listens at an address.
fn ports(plan: &Plan, address: IpAddr) -> impl Iterator<Item = &Listener> {
    let all = SocketAddr::new(address, 0)..=SocketAddr::new(address, u16::MAX);
    let tcp = plan.listeners.range(all.clone()).flat_map(|(address, _)| plan.listeners_at(*address));
    let udp = plan.datagrams.range(all).map(|(_, listener)| listener);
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
            records::{BalancerRecord, Stamp},
        },
        plan::examples,
        reports::Reports,
    };

    const ADDRESS: &str = "192.0.2.1";

    /// A load balancer at the address, with a port for each of these listeners.
    fn plan(version: u64, listeners: &[Uuid]) -> Plan {
        let (balancer, address) = (Uuid::nil(), ADDRESS.parse().unwrap());
        let mut wanted = DesiredState { version: Version(version), ..DesiredState::default() };
        wanted.balancers.insert(balancer, BalancerRecord { address: Some(address), ..examples::balancer() });
        for (port, id) in (80..).zip(listeners) {
            wanted.listeners.insert(*id, examples::listener(balancer, port, None));
        }
        let pool = AddressPool {
            first: address,
            last: address,
            interface: String::new(),
            machines: Vec::new(),
            announcement: Announcement::Bgp,
            stamp: Stamp::default(),
        };
        wanted.address_pools.pools.insert("public".to_owned(), pool);
        Plan::default().next(&wanted)
    }

    #[test]
    fn address_is_served_once_the_workers_know_a_port_of_it() {
        let (reports, ids) = (Reports::default(), [Uuid::from_u128(1), Uuid::from_u128(2)]);
        let (news, mut served) = (reports.subscribe(), Advertised::new("host-1".to_owned()));
        let mut count = |plan: &Plan| served.by(plan, &news.borrow()).map(|served| served.len());
        assert_eq!(count(&plan(5, &ids)), None, "nothing is known of the workers");
        reports.works_by(&plan(4, &[]));
        assert_eq!(count(&plan(5, &ids)), Some(0), "they work by an older plan");
        reports.works_by(&plan(5, &ids));
        assert_eq!(count(&plan(5, &ids)), Some(1));
        assert_eq!(count(&plan(6, &ids)), Some(1), "it stays while they are about to follow the next one");
        reports.listener(ids[0], Some("the port is taken".to_owned()));
        assert_eq!(count(&plan(6, &ids)), Some(1), "the other port is served");
        reports.listener(ids[1], Some("the port is taken".to_owned()));
        assert_eq!(count(&plan(6, &ids)), Some(0));
        reports.listener(ids[1], None);
        assert_eq!(count(&plan(7, &[])), Some(0));
    }
}
