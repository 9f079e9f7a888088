//! The plan's data for metrics listeners.
//!
//! To whom such a listener is given, it looks like one of HTTP: its pool has this machine as its only member. So who may connect, how long
//! that may take and what becomes of it all at the end of a process is the same for all listeners. Behind the door is `exporter`, which the
//! PROXY protocol tells at which listener its client is.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    sync::Arc,
};

use fiberlb_proto::v1::{MemberSpec, PoolSpec, ProxyProtocol};
use metadata_store::Version;
use uuid::Uuid;

use crate::{
    desired_state::{DesiredPool, DesiredState},
    editor::Stored,
    metadata::records::{BalancerRecord, ListenerProtocol, ListenerRecord, MemberRecord},
    spec::{self, Reach},
    status::{Branch, Tree},
};

/// What is to be shown and counted. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exports {
    /// Where this machine answers. `None`: it does not.
    door: Option<Arc<TcpListener>>,
    /// By the addresses of the listeners that show them.
    balancers: BTreeMap<SocketAddr, Arc<ExportedBalancer>>,
    /// All that there are, also those that are turned off.
    listeners: Arc<BTreeSet<Uuid>>,
    /// Of the last change that is in here.
    version: Version,
}

/// A load balancer with all that it has, and the listener that shows its metrics.
#[derive(Debug)]
pub(crate) struct ExportedBalancer {
    listener: Uuid,
    id: Uuid,
    balancer: BalancerRecord,
    listeners: Vec<(Uuid, ListenerRecord)>,
    pools: Vec<(Uuid, Arc<DesiredPool>)>,
}

impl Exports {
    /// Opens the door, where nobody comes but from this machine.
    pub(crate) fn open() -> Self {
        let open = || {
            let door = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            door.set_nonblocking(true)?;
            Ok::<_, io::Error>(Arc::new(door))
        };
        let door = open().inspect_err(
            |error| tracing::warn!(%error, "could not start the exporter for metrics listeners"),
        );
        Self { door: door.ok(), ..Self::default() }
    }

    /// The same with what is wanted now.
    pub(crate) fn next(&self, wanted: &DesiredState) -> Self {
        let shows = |record: &ListenerRecord| record.protocol == ListenerProtocol::Prometheus;
        let listeners = wanted.listeners.iter().filter(|(_, record)| shows(record));
        let whole = |(id, record): (&Uuid, &ListenerRecord)| {
            let whole = ExportedBalancer::new(*id, record.balancer, wanted)?;
            let address = whole.balancer.address.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
            Some((SocketAddr::new(address, record.port), Arc::new(whole)))
        };
        Self {
            door: self.door.clone(),
            balancers: listeners.filter_map(whole).collect(),
            listeners: Arc::new(wanted.listeners.keys().chain(&wanted.unread.listeners).copied().collect()),
            version: wanted.version,
        }
    }

    /// The pools that answer listeners of metrics. Each has the id of its listener.
    pub(crate) fn pools(&self) -> BTreeMap<Uuid, Arc<DesiredPool>> {
        let door = self.door.as_ref().and_then(|door| door.local_addr().ok());
        let Some(door) = door else { return BTreeMap::new() };
        let pool = |whole: &Arc<ExportedBalancer>| Some((whole.listener, Arc::new(whole.answered_at(door)?)));
        self.balancers.values().filter_map(pool).collect()
    }

    pub(super) fn door(&self) -> Option<&TcpListener> {
        self.door.as_deref()
    }

    /// What is shown to who has connected there.
    pub(super) fn at(&self, address: SocketAddr) -> Option<&Arc<ExportedBalancer>> {
        let everywhere = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), address.port());
        let own = SocketAddr::new(address.ip().to_canonical(), address.port());
        self.balancers.get(&own).or_else(|| self.balancers.get(&everywhere))
    }

    /// Whether a listener was deleted that was there at this version.
    pub(super) fn is_gone(&self, listener: Uuid, version: Version) -> bool {
        self.version > version && !self.listeners.contains(&listener)
    }
}

impl ExportedBalancer {
    /// `None`: the load balancer is not there yet, or no more.
    fn new(listener: Uuid, id: Uuid, wanted: &DesiredState) -> Option<Self> {
        let own = |(_, record): &(&Uuid, &ListenerRecord)| record.balancer == id;
        let listeners = wanted.listeners.iter().filter(own);
        let pools = wanted.pools.iter().filter(|(_, pool)| {
            let record = pool.record.as_ref();
            record.is_some_and(|record| record.balancer == id)
        });
        Some(Self {
            listener,
            id,
            balancer: wanted.balancers.get(&id)?.clone(),
            listeners: listeners.map(|(id, record)| (*id, record.clone())).collect(),
            pools: pools.map(|(id, pool)| (*id, Arc::clone(pool))).collect(),
        })
    }

    /// A pool whose only member is there, and learns from the PROXY protocol where its client has connected.
    fn answered_at(&self, door: SocketAddr) -> Option<DesiredPool> {
        let wanted = PoolSpec { proxy_protocol: ProxyProtocol::V2.into(), ..PoolSpec::default() };
        let mut record = spec::pool(&wanted, None).ok()?;
        record.balancer = self.id;
        let wanted = MemberSpec {
            address: Some(door.ip().to_string()),
            protocol_port: Some(door.port().into()),
            ..MemberSpec::default()
        };
        let reach = Reach { is_operator: true, reserved: &[] };
        let (address, member) = spec::member(&wanted, None, reach).ok()?;
        let member = MemberRecord { id: self.listener, ..member };
        Some(DesiredPool { record: Some(record), members: [(address, member)].into() })
    }

    /// As the API has it. Machines are taken to follow it.
    pub(super) fn tree(&self) -> Tree {
        let branch = |(id, pool): &(Uuid, Arc<DesiredPool>)| {
            let members = pool.members.iter();
            let members = members.map(|(address, member)| (*address, Version::ABSENT, member.clone()));
            Some(Branch { pool: stored(*id, pool.record.clone()?), members: members.collect() })
        };
        Tree {
            balancer: stored(self.id, self.balancer.clone()),
            listeners: self.listeners.iter().map(|(id, record)| stored(*id, record.clone())).collect(),
            pools: self.pools.iter().filter_map(branch).collect(),
        }
    }
}

fn stored<E>(id: Uuid, record: E) -> Stored<E> {
    Stored { project: String::new(), id, version: Version::ABSENT, record }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{plan::Plan, stats::examples::wanted};

    #[test]
    fn machine_is_the_member_of_a_listener_of_metrics() {
        let (wanted, metrics) = wanted(None);
        let first = Plan { exposed: Exports::open(), ..Plan::default() };
        let door = first.exposed.door().unwrap().local_addr().unwrap();
        let plan = first.next(&wanted);
        let listener = plan.listeners.values().find(|listener| listener.id == metrics).unwrap();
        let pool = listener.pool.as_ref().unwrap();
        assert_eq!(pool.members.member(metrics.as_u128()).unwrap().target.address, door);
        assert!(plan.listeners.values().any(|listener| listener.pool.is_none()));
        // What stays the same in the next plan is the same object.
        let next = plan.next(&wanted);
        assert!(Arc::ptr_eq(next.listeners.values().find(|next| next.id == metrics).unwrap(), listener));
        // Without a door, nobody answers.
        let plan = Plan::default().next(&wanted);
        assert!(plan.listeners.values().all(|listener| listener.pool.is_none()));
    }

    #[test]
    fn load_balancer_is_found_by_where_its_client_has_connected() {
        let at = |exposed: &Exports, address: &str| exposed.at(address.parse().unwrap()).is_some();
        let everywhere = Exports::default().next(&wanted(None).0);
        assert!(at(&everywhere, "10.0.0.1:8088") && at(&everywhere, "[fd00::1]:8088"));
        assert!(!at(&everywhere, "10.0.0.1:80"));
        let exposed = Exports::default().next(&wanted(Some("10.0.0.9")).0);
        assert!(at(&exposed, "10.0.0.9:8088") && at(&exposed, "[::ffff:10.0.0.9]:8088"));
        assert!(!at(&exposed, "10.0.0.1:8088"));
        let tree = everywhere.at("10.0.0.1:8088".parse().unwrap()).unwrap().tree();
        assert_eq!((tree.listeners.len(), tree.pools.len()), (2, 0));
    }

    #[test]
    fn listener_is_gone_only_for_who_knows_of_later_changes() {
        let (wanted, metrics) = wanted(None);
        let exposed = Exports::default().next(&wanted);
        let gone = Uuid::now_v7();
        assert!(exposed.is_gone(gone, Version(6)) && !exposed.is_gone(gone, Version(7)));
        assert!(!exposed.is_gone(metrics, Version(6)));
    }
}
