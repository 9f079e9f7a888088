//! The plan's data for metrics listeners.
//!
//! To the workers, a metrics listener is an ordinary HTTP listener whose pool has one member: this node's
//! `exporter`. Access rules, timeouts and draining therefore work as for any other listener. A PROXY header
//! identifies the listener to the exporter.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    sync::Arc,
};

use fiberlb_proto::v1::{MemberSpec, PoolSpec, ProxyProtocol};
use imbl::OrdMap;
use metadata_store::Version;
use uuid::Uuid;

use crate::{
    desired_state::{DesiredPool, DesiredState},
    editor::Stored,
    metadata::records::{BalancerRecord, ListenerRecord, MemberRecord},
    plan::{Index, Property},
    spec::{self, Privileges},
    status::{PoolTree, Tree},
};

/// The load balancers whose metrics are exported, and the listeners whose statistics are kept. Cheap to
/// clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exports {
    /// The exporter's listening socket. `None` if it is not bound.
    socket: Option<Arc<TcpListener>>,
    /// Keyed by the address of the metrics listener.
    balancers: BTreeMap<SocketAddr, Arc<ExportedBalancer>>,
    /// All listeners, including disabled ones.
    listeners: OrdMap<Uuid, ListenerRecord>,
    unreadable_listeners: BTreeSet<Uuid>,
    /// The version of the desired state that this was built from.
    version: Version,
}

/// A load balancer with its listeners and pools. `listener` is the metrics listener that exports it.
#[derive(Debug)]
pub(crate) struct ExportedBalancer {
    listener: Uuid,
    id: Uuid,
    balancer: BalancerRecord,
    listeners: Vec<(Uuid, ListenerRecord)>,
    pools: Vec<(Uuid, Arc<DesiredPool>)>,
}

impl Exports {
    /// Binds the exporter's socket on the loopback address.
    pub(crate) fn open() -> Self {
        let open = || {
            let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            socket.set_nonblocking(true)?;
            Ok::<_, io::Error>(Arc::new(socket))
        };
        let socket = open().inspect_err(
            |error| tracing::warn!(%error, "could not start the exporter for metrics listeners"),
        );
        Self { socket: socket.ok(), ..Self::default() }
    }

    /// Builds the exports for a new desired state, keeping the socket.
    pub(crate) fn next(&self, desired: &DesiredState, index: &Index) -> Self {
        let entry = |id: Uuid| {
            let record = desired.listeners.get(&id)?;
            let exported = ExportedBalancer::new(id, record.balancer, desired, index)?;
            let address = exported.balancer.address.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
            Some((SocketAddr::new(address, record.port), Arc::new(exported)))
        };
        Self {
            socket: self.socket.clone(),
            balancers: index.with(Property::ServesMetrics).filter_map(entry).collect(),
            listeners: desired.listeners.clone(),
            unreadable_listeners: desired.unreadable.listeners.clone(),
            version: desired.version,
        }
    }

    /// The synthetic pools of the metrics listeners. Each has the ID of its listener.
    pub(crate) fn pools(&self) -> BTreeMap<Uuid, Arc<DesiredPool>> {
        let address = self.socket.as_ref().and_then(|address| address.local_addr().ok());
        let Some(address) = address else { return BTreeMap::new() };
        let pool = |exported: &Arc<ExportedBalancer>| {
            Some((exported.listener, Arc::new(exported.exporter_pool(address)?)))
        };
        self.balancers.values().filter_map(pool).collect()
    }

    pub(super) fn socket(&self) -> Option<&TcpListener> {
        self.socket.as_deref()
    }

    /// The load balancer whose metrics listener has this address.
    pub(super) fn balancer_at(&self, address: SocketAddr) -> Option<&Arc<ExportedBalancer>> {
        let wildcard = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), address.port());
        let exact = SocketAddr::new(address.ip().to_canonical(), address.port());
        self.balancers.get(&exact).or_else(|| self.balancers.get(&wildcard))
    }

    /// Whether a listener that existed at `version` has since been deleted.
    pub(super) fn is_deleted(&self, listener: Uuid, version: Version) -> bool {
        self.version > version
            && !self.listeners.contains_key(&listener)
            && !self.unreadable_listeners.contains(&listener)
    }
}

impl ExportedBalancer {
    /// Returns `None` if the load balancer does not exist.
    fn new(listener: Uuid, id: Uuid, desired: &DesiredState, index: &Index) -> Option<Self> {
        let children = || index.with(Property::RefersTo(id));
        let listeners = children().filter_map(|id| desired.listeners.get_key_value(&id));
        let pools = children().filter_map(|id| desired.pools.get_key_value(&id));
        Some(Self {
            listener,
            id,
            balancer: desired.balancers.get(&id)?.clone(),
            listeners: listeners.map(|(id, record)| (*id, record.clone())).collect(),
            pools: pools.map(|(id, pool)| (*id, Arc::clone(pool))).collect(),
        })
    }

    /// Builds a pool that uses the PROXY protocol and has the exporter as its only member.
    fn exporter_pool(&self, exporter: SocketAddr) -> Option<DesiredPool> {
        let pool_spec = PoolSpec { proxy_protocol: ProxyProtocol::V2.into(), ..PoolSpec::default() };
        let mut record = spec::pool(&pool_spec, None).ok()?;
        record.balancer = self.id;
        let member_spec = MemberSpec {
            address: Some(exporter.ip().to_string()),
            protocol_port: Some(exporter.port().into()),
            ..MemberSpec::default()
        };
        let privileges = Privileges { is_operator: true, reserved_ports: &[] };
        let (address, member) = spec::member(&member_spec, None, privileges).ok()?;
        let member = MemberRecord { id: self.listener, ..member };
        Some(DesiredPool {
            record: Some(record),
            members: [(address, member)].into(),
            ..DesiredPool::default()
        })
    }

    /// The load balancer in the API's form. Versions are omitted, so that all nodes count as up to date.
    pub(super) fn tree(&self) -> Tree {
        let branch = |(id, pool): &(Uuid, Arc<DesiredPool>)| {
            let members = pool.members.iter();
            let members = members.map(|(address, member)| (*address, Version::ABSENT, member.clone()));
            Some(PoolTree { pool: stored(*id, pool.record.clone()?), members: members.collect() })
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
    use crate::{plan::Plan, stats::examples::example_state};

    #[test]
    fn metrics_listener_has_exporter_as_member() {
        let (desired, metrics) = example_state(None);
        let initial = Plan::initial(Arc::default());
        let address = initial.exports.socket().unwrap().local_addr().unwrap();
        let plan = initial.next(&desired);
        let listener = plan.listeners.values().find(|listener| listener.id == metrics).unwrap();
        let pool = listener.pool.as_ref().unwrap();
        assert_eq!(pool.members.member(metrics.as_u128()).unwrap().target.address, address);
        assert!(plan.listeners.values().any(|listener| listener.pool.is_none()));
        // The next plan reuses the unchanged listener.
        let next = plan.next(&desired);
        assert!(Arc::ptr_eq(next.listeners.values().find(|next| next.id == metrics).unwrap(), listener));
        // Without the exporter's socket, the listener has no pool.
        let plan = Plan::default().next(&desired);
        assert!(plan.listeners.values().all(|listener| listener.pool.is_none()));
    }

    #[test]
    fn balancer_is_found_by_destination_address() {
        let is_exported =
            |exports: &Exports, address: &str| exports.balancer_at(address.parse().unwrap()).is_some();
        let wildcard = Plan::default().next(&example_state(None).0).exports;
        assert!(is_exported(&wildcard, "10.0.0.1:8088") && is_exported(&wildcard, "[fd00::1]:8088"));
        assert!(!is_exported(&wildcard, "10.0.0.1:80"));
        let exports = Plan::default().next(&example_state(Some("10.0.0.9")).0).exports;
        assert!(is_exported(&exports, "10.0.0.9:8088") && is_exported(&exports, "[::ffff:10.0.0.9]:8088"));
        assert!(!is_exported(&exports, "10.0.0.1:8088"));
        let tree = wildcard.balancer_at("10.0.0.1:8088".parse().unwrap()).unwrap().tree();
        assert_eq!((tree.listeners.len(), tree.pools.len()), (2, 0));
    }

    #[test]
    fn listener_counts_as_deleted_only_in_newer_state() {
        let (desired, metrics) = example_state(None);
        let exports = Plan::default().next(&desired).exports;
        let deleted = Uuid::now_v7();
        assert!(exports.is_deleted(deleted, Version(6)) && !exports.is_deleted(deleted, Version(7)));
        assert!(!exports.is_deleted(metrics, Version(6)));
    }
}
