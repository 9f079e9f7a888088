//! Status reports of the data plane.
//!
//! The data plane may report the same state repeatedly. Only unhealthy listeners and members are retained,
//! and only changes notify subscribers.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::{Report, State};
use metadata_store::Version;
use photon_addresses::{default_route, link};
use photon_runtime::Context;
use prismnet_proto::v1::NodeForward;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    address_changes::AddressChanges,
    forwards::{self, TCP, UDP},
    interfaces::Interfaces,
    metadata::{
        ServiceStore,
        addresses::RouterRecord,
        keys,
        records::{NodeRecord, StatusMessage},
    },
    plan::{Plan, Pool, Target},
};

/// The minimum interval between two writes of the node's record.
const WRITE_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The size limit that keeps a node's status within one record. Resources with the same message share a
/// remark, so most cost only their ID.
const BYTES_MAX: usize = 800 << 10;
const ID_BYTES: usize = 40;
/// The encoded size of a remark, excluding its message and IDs.
const REMARK_BYTES: usize = 64;
/// Longer messages are truncated.
const MESSAGE_CHARS_MAX: usize = 200;

/// The handle through which the data plane reports its status. Clones share the state and can be used from
/// any thread.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reports(watch::Sender<NodeStatus>);

/// The current status of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeStatus {
    version: Version,
    listeners: BTreeMap<Uuid, Finding>,
    /// Keyed by pool ID, then by member ID.
    members: BTreeMap<Uuid, BTreeMap<Uuid, Finding>>,
    addresses: BTreeSet<IpAddr>,
    /// The addresses that this node holds at the same time as other nodes.
    shared_addresses: BTreeSet<IpAddr>,
    interfaces: Arc<Interfaces>,
    failed_interfaces: BTreeSet<String>,
    routers: BTreeMap<IpAddr, RouterRecord>,
    pub(crate) node_addresses: BTreeSet<IpAddr>,
    /// The source address of the default route, which a DHCP client adds after the address.
    default_address: Option<IpAddr>,
    pub(crate) bound_tcp: BTreeSet<SocketAddr>,
    pub(crate) bound_udp: BTreeSet<SocketAddr>,
    /// The node's forwarded ports, as PrismNET last reported them.
    forwards: Vec<NodeForward>,
    /// The listeners that those hide.
    hidden_listeners: BTreeMap<Uuid, Finding>,
    /// The ports that were bound when `forwards` was requested. `None` while PrismNET does not answer.
    checked_ports: Option<BTreeSet<Port>>,
    /// The bound sockets have changed since subscribers were last notified of a plan.
    has_socket_changes: bool,
}

/// A protocol number and a port.
pub(crate) type Port = (u32, u16);

/// A problem with a listener or a member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    gets_traffic: bool,
    is_down: bool,
    is_barred: bool,
    message: String,
}

impl Finding {
    fn barred(reason: String) -> Self {
        Self { gets_traffic: false, is_down: true, is_barred: true, message: truncate_message(reason) }
    }
}

impl Reports {
    /// Records that all workers have applied `plan`, and drops the status of listeners and pools that are not
    /// in it.
    pub(crate) fn set_applied_plan(&self, plan: &Plan) {
        self.0.send_if_modified(|status| {
            let version = status.version;
            let count = status.listeners.len() + status.members.len();
            status.version = plan.version;
            status.listeners.retain(|id, _| plan.has_listener(*id));
            status.members.retain(|id, _| plan.pools.contains_key(id));
            let has_socket_changes = mem::take(&mut status.has_socket_changes);
            status.find_hidden_listeners(plan)
                || has_socket_changes
                || status.version != version
                || status.listeners.len() + status.members.len() != count
        });
    }

    /// Records the bound sockets. Subscribers are notified by the following [`Self::set_applied_plan`], so that
    /// a plan causes one write of the node's record.
    pub(crate) fn set_bound(&self, tcp: &BTreeSet<SocketAddr>, udp: &BTreeSet<SocketAddr>) {
        self.0.send_if_modified(|status| {
            status.has_socket_changes |= status.bound_tcp != *tcp || status.bound_udp != *udp;
            status.bound_tcp.clone_from(tcp);
            status.bound_udp.clone_from(udp);
            false
        });
    }

    /// Records the forwarded ports that PrismNET reported while `ports` were bound.
    pub(crate) fn set_forwards(&self, plan: &Plan, forwards: Vec<NodeForward>, ports: BTreeSet<Port>) {
        self.0.send_if_modified(|status| {
            let was_waiting = status.awaits_forwards();
            status.forwards = forwards;
            status.checked_ports = Some(ports);
            status.find_hidden_listeners(plan) || status.awaits_forwards() != was_waiting
        });
    }

    /// Keeps the last known forwarded ports, and lets no change wait for newer ones.
    pub(crate) fn set_forwards_unavailable(&self) {
        self.0.send_if_modified(|status| {
            let was_waiting = status.awaits_forwards();
            status.checked_ports = None;
            was_waiting
        });
    }

    /// This node's interfaces. The result stays the same allocation until they change.
    pub(crate) fn interfaces(&self) -> Arc<Interfaces> {
        Arc::clone(&self.0.borrow().interfaces)
    }

    pub(crate) fn refresh_node_addresses(&self) {
        match Interfaces::read() {
            Ok(interfaces) if interfaces == *self.interfaces() => {}
            Ok(interfaces) => self.0.send_modify(|status| status.interfaces = Arc::new(interfaces)),
            Err(error) => tracing::warn!(%error, "could not list the network interfaces"),
        }
        let addresses = link::node_addresses();
        let default_address = default_route::find();
        self.0.send_if_modified(|status| {
            let is_new = status.node_addresses != addresses || status.default_address != default_address;
            status.default_address = default_address;
            status.node_addresses = addresses;
            is_new
        });
    }

    /// Records why a listener is not served, or clears its error.
    pub(crate) fn set_listener_failure(&self, id: Uuid, failure: Option<String>) {
        self.set_listener_status(id, failure.map(|failure| (false, failure)));
    }

    /// Sets or clears a listener's error. The flag is true if the listener still receives traffic.
    pub(crate) fn set_listener_status(&self, id: Uuid, error: Option<(bool, String)>) {
        let finding = error.map(|(gets_traffic, reason)| Finding {
            gets_traffic,
            is_down: !gets_traffic,
            is_barred: false,
            message: truncate_message(reason),
        });
        self.set_finding(id, finding);
    }

    /// Records that this node cannot bind a listener's port or address until an operator changes the node.
    pub(crate) fn set_listener_barred(&self, id: Uuid, reason: String) {
        self.set_finding(id, Some(Finding::barred(reason)));
    }

    fn set_finding(&self, id: Uuid, finding: Option<Finding>) {
        self.0.send_if_modified(|status| {
            let is_new = status.listeners.get(&id) != finding.as_ref();
            match finding {
                Some(finding) => status.listeners.insert(id, finding),
                None => status.listeners.remove(&id),
            };
            is_new
        });
    }

    /// Records the health of all members of a pool.
    pub(crate) fn set_member_health<'a>(
        &self,
        pool: &Pool,
        reports: impl Iterator<Item = Report<'a, Target>>,
    ) {
        let is_checked = pool.check.is_some();
        let members: BTreeMap<_, _> =
            reports.filter_map(|report| member_finding(&report, is_checked)).collect();
        let members = Some(members).filter(|members| !members.is_empty());
        self.0.send_if_modified(|status| {
            let is_new = status.members.get(&pool.id) != members.as_ref();
            match members {
                Some(members) => status.members.insert(pool.id, members),
                None => status.members.remove(&pool.id),
            };
            is_new
        });
    }

    /// Records the failover addresses that this node currently holds. Each is held by one node at a time.
    pub(crate) fn set_exclusive_addresses(&self, addresses: BTreeSet<IpAddr>) {
        self.0.send_if_modified(|status| {
            let is_new = status.addresses != addresses;
            status.addresses = addresses;
            is_new
        });
    }

    /// Records the addresses that this node holds together with all other nodes.
    pub(crate) fn set_shared_addresses(&self, shared: BTreeSet<IpAddr>) {
        self.0.send_if_modified(|status| {
            let is_new = status.shared_addresses != shared;
            status.shared_addresses = shared;
            is_new
        });
    }

    /// Records the interfaces on which this node cannot announce failover addresses.
    pub(crate) fn set_failed_interfaces(&self, interfaces: BTreeSet<String>) {
        self.0.send_if_modified(|status| {
            let is_new = status.failed_interfaces != interfaces;
            status.failed_interfaces = interfaces;
            is_new
        });
    }

    /// Records the state of the BGP session with a router.
    pub(crate) fn set_router_state(&self, router: IpAddr, record: RouterRecord) {
        self.0.send_if_modified(|status| {
            let is_new = status.routers.get(&router) != Some(&record);
            status.routers.insert(router, record);
            is_new
        });
    }

    /// Subscribes to the status and its changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<NodeStatus> {
        self.0.subscribe()
    }

    /// Spawns the tasks that publish the status in the record of node `name` until the process drains. `node`
    /// is the node's name in ChainFire.
    pub(crate) fn spawn_publisher(
        &self,
        (name, node): (&str, String),
        listen: IpAddr,
        api_url: String,
        store: &ServiceStore,
        context: &Context,
    ) {
        let changes = AddressChanges::subscribe();
        self.refresh_node_addresses();
        let reports = self.clone();
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn("node addresses", async move {
            while shutdown.run_until_cancelled(changes.changed()).await.is_some() {
                reports.refresh_node_addresses();
            }
        });
        let record = move |status: &NodeStatus| NodeRecord {
            node: node.clone(),
            api_url: api_url.clone(),
            node_addresses: link::node_addresses(),
            public_address: Some(listen)
                .filter(|address| link::is_routable(*address) && !address.is_unspecified())
                .or(status.default_address),
            ..status.record()
        };
        let updates = (self.subscribe(), record);
        let takeover = context.takeover.clone();
        let key = keys::node(name);
        let draining = context.shutdown.draining();
        let task = photon_records::report_status_as(
            key,
            updates,
            WRITE_INTERVAL_MIN,
            store.clone(),
            takeover,
            draining,
        );
        context.tasks.spawn("machine", task);
    }
}

impl NodeStatus {
    /// The version of the latest plan that all workers have applied.
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Whether a listener of the applied plan receives traffic.
    pub(crate) fn serves(&self, listener: Uuid) -> bool {
        let finding = self.hidden_listeners.get(&listener).or_else(|| self.listeners.get(&listener));
        finding.is_none_or(|finding| finding.gets_traffic)
    }

    pub(crate) fn bound_ports(&self) -> impl Iterator<Item = Port> {
        let tcp = self.bound_tcp.iter().map(|address| (TCP, address.port()));
        tcp.chain(self.bound_udp.iter().map(|address| (UDP, address.port())))
    }

    fn awaits_forwards(&self) -> bool {
        self.checked_ports
            .as_ref()
            .is_some_and(|checked| self.bound_ports().any(|port| !checked.contains(&port)))
    }

    /// Returns true if the result has changed.
    fn find_hidden_listeners(&mut self, plan: &Plan) -> bool {
        let messages = forwards::hidden_listeners(plan, &self.forwards).into_iter();
        let hidden = messages.map(|(id, message)| (id, Finding::barred(message))).collect();
        mem::replace(&mut self.hidden_listeners, hidden) != self.hidden_listeners
    }

    /// Builds the node's status record, without its identity and timestamp.
    pub(crate) fn record(&self) -> NodeRecord {
        let mut remaining_bytes = BYTES_MAX;
        let others = self.listeners.iter().filter(|(id, _)| !self.hidden_listeners.contains_key(id));
        let listeners = remarks(self.hidden_listeners.iter().chain(others), &mut remaining_bytes);
        let members = remarks(self.members.values().flatten(), &mut remaining_bytes);
        NodeRecord {
            version: self.version,
            listeners,
            members,
            is_partial: remaining_bytes == 0,
            awaits_forwards: self.awaits_forwards(),
            addresses: self.addresses.union(&self.shared_addresses).copied().collect(),
            interfaces: Interfaces::clone(&self.interfaces),
            failed_interfaces: self.failed_interfaces.clone(),
            routers: self.routers.clone(),
            ..NodeRecord::default()
        }
    }
}

/// Groups identical findings into remarks within `remaining_bytes`, which becomes 0 if any are omitted.
fn remarks<'a>(
    findings: impl Iterator<Item = (&'a Uuid, &'a Finding)>,
    remaining_bytes: &mut usize,
) -> Vec<StatusMessage> {
    let mut remarks: BTreeMap<&Finding, BTreeSet<Uuid>> = BTreeMap::new();
    for (id, finding) in findings {
        let has_remark = remarks.contains_key(finding);
        let bytes = if has_remark { ID_BYTES } else { ID_BYTES + REMARK_BYTES + finding.message.len() };
        *remaining_bytes = remaining_bytes.saturating_sub(bytes);
        if *remaining_bytes == 0 {
            break;
        }
        remarks.entry(finding).or_default().insert(*id);
    }
    let remark = |(finding, ids): (&Finding, BTreeSet<Uuid>)| {
        let Finding { gets_traffic, is_down, is_barred, message } = finding.clone();
        StatusMessage { gets_traffic, is_down, is_barred, message, ids }
    };
    remarks.into_iter().map(remark).collect()
}

/// Returns the finding for a member, or `None` if it is healthy or deliberately drained or disabled.
fn member_finding(report: &Report<'_, Target>, is_checked: bool) -> Option<(Uuid, Finding)> {
    let is_healthy = match report.state {
        State::Drained | State::Disabled => true,
        State::Up => report.is_in_turn,
        State::Unchecked => report.is_in_turn && !is_checked,
        State::Down | State::Ejected => false,
    };
    (!is_healthy).then(|| {
        let message = truncate_message(report.to_string());
        let is_down = matches!(report.state, State::Down | State::Ejected);
        let finding = Finding { gets_traffic: report.is_in_turn, is_down, is_barred: false, message };
        (Uuid::from_u128(report.member.id), finding)
    })
}

fn truncate_message(text: String) -> String {
    match text.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use fiberlb_balance::Checker;
    use photon_records::DesiredState as _;

    use super::*;
    use crate::{
        desired_state::DesiredState,
        metadata::{
            keys::Kind,
            records::{CheckRecord, MonitorRecord, PoolRecord},
        },
        plan::examples,
    };

    /// A plan with one pool, which has a health monitor and two members.
    fn plan() -> (Plan, Arc<Pool>) {
        let balancer = Uuid::now_v7();
        let pool = Uuid::now_v7();
        let mut desired = DesiredState { version: Version(7), ..DesiredState::default() };
        desired.balancers.insert(balancer, examples::balancer());
        let check = CheckRecord::Tcp;
        let monitor = MonitorRecord {
            interval_ms: 1_000,
            timeout_ms: 1_000,
            rise: 1,
            fall: 1,
            check,
            common: Default::default(),
        };
        let record = PoolRecord { monitor: Some(monitor), ..examples::pool(balancer) };
        desired.put(&keys::object(Kind::Pool, "shop", pool), &metadata_store::encode(&record).unwrap());
        for address in ["10.0.0.5:80", "10.0.0.6:80"] {
            let key = keys::member("shop", pool, address.parse().unwrap());
            desired.put(&key, &metadata_store::encode(&examples::member()).unwrap());
        }
        let plan = Plan::default().next(&desired);
        let pool = Arc::clone(&plan.pools[&pool]);
        (plan, pool)
    }

    #[test]
    fn reports_only_unhealthy_members_and_only_changes() {
        let (plan, pool) = plan();
        let reports = Reports::default();
        let mut updates = reports.subscribe();
        let mut checker = Checker::new(Duration::ZERO, Arc::clone(&pool.members), 7);
        let due = checker.step(Duration::from_secs(1));
        checker.checked(due[0].id, Err("connection refused".to_owned()));
        checker.checked(due[1].id, Ok(()));
        checker.step(Duration::from_millis(1_001));
        reports.set_applied_plan(&plan);
        reports.set_member_health(&pool, checker.reports());
        assert!(updates.has_changed().unwrap());
        let record = updates.borrow_and_update().record();
        let ids = BTreeSet::from([Uuid::from_u128(due[0].id)]);
        let remark = StatusMessage {
            gets_traffic: false,
            is_down: true,
            is_barred: false,
            message: "down: connection refused".to_owned(),
            ids,
        };
        assert_eq!((record.version, record.members, record.is_partial), (Version(7), vec![remark], false));
        reports.set_member_health(&pool, checker.reports());
        assert!(!updates.has_changed().unwrap());
        reports.set_applied_plan(&Plan::default());
        assert!(updates.borrow_and_update().record().members.is_empty());
    }

    #[test]
    fn listener_failure_is_truncated_and_cleared() {
        let reports = Reports::default();
        let id = Uuid::now_v7();
        let updates = reports.subscribe();
        reports.set_listener_failure(id, Some("é".repeat(500)));
        assert_eq!(updates.borrow().record().listeners[0].message.chars().count(), MESSAGE_CHARS_MAX + 1);
        reports.set_listener_failure(id, None);
        assert!(updates.borrow().record().listeners.is_empty());
    }

    #[test]
    fn thousands_of_findings_fit_in_one_record() {
        let reports = Reports::default();
        let updates = reports.subscribe();
        for (count, is_partial) in [(10_000, false), (30_000, true)] {
            let listeners = (0..count).map(|number| {
                let finding = Finding {
                    gets_traffic: false,
                    is_down: true,
                    is_barred: false,
                    message: "the address is elsewhere".to_owned(),
                };
                (Uuid::from_u128(number), finding)
            });
            reports.0.send_modify(|status| status.listeners = listeners.collect());
            let record = updates.borrow().record();
            assert_eq!((record.listeners.len(), record.is_partial), (1, is_partial));
            assert!(metadata_store::encode(&record).unwrap().len() < 1 << 20);
        }
    }

    #[test]
    fn late_bind_notifies_once_with_its_plan() {
        let reports = Reports::default();
        let mut status = reports.subscribe();
        let bound = BTreeSet::from([SocketAddr::from(([127, 0, 0, 1], 80))]);

        for is_new in [true, false] {
            reports.set_bound(&bound, &BTreeSet::new());
            assert!(!status.has_changed().unwrap());
            reports.set_applied_plan(&Plan::default());
            assert_eq!(status.has_changed().unwrap(), is_new);
            status.mark_unchanged();
        }
    }
}
