//! Status reports of the data plane.
//!
//! It tells all that it finds out, as often as it likes. Only what is not well is kept, and only what is new wakes anybody.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use fiberlb_balance::{Report, State};
use metadata_store::Version;
use photon_addresses::{default_route, link};
use photon_runtime::Context;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    metadata::{
        ServiceStore,
        addresses::RouterRecord,
        keys,
        records::{MachineRecord, Remark},
    },
    plan::{Plan, Pool, Target},
};

/// Between two writes of a machine's record, when changes are rare.
const PAUSE: Duration = Duration::from_millis(100);
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// What a machine says fits into its record. Most of it is said of many at once, and then each costs as much as its id.
const BYTES_MAX: usize = 800 << 10;
const ID_BYTES: usize = 40;
/// Of a remark, without its message and ids.
const REMARK_BYTES: usize = 64;
/// Longest reason that is kept.
const MESSAGE_CHARS_MAX: usize = 200;

/// Where the data plane tells how it is. Clones tell of the same machine, from any thread.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reports(watch::Sender<Seen>);

/// What is known of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    version: Version,
    listeners: BTreeMap<Uuid, Finding>,
    /// By their pools.
    members: BTreeMap<Uuid, BTreeMap<Uuid, Finding>>,
    addresses: BTreeSet<IpAddr>,
    /// Those that the machine has as others do.
    shared: BTreeSet<IpAddr>,
    routers: BTreeMap<IpAddr, RouterRecord>,
    pub(crate) node_addresses: BTreeSet<IpAddr>,
    pub(crate) bound_tcp: BTreeSet<SocketAddr>,
    pub(crate) bound_udp: BTreeSet<SocketAddr>,
}

/// What there is to say of a listener or a member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    gets_traffic: bool,
    is_down: bool,
    is_barred: bool,
    message: String,
}

impl Reports {
    /// All workers work by this plan now. What was told of listeners and pools that are not in it is forgotten.
    pub(crate) fn works_by(&self, plan: &Plan) {
        let served: Vec<Uuid> = plan.served().collect();
        self.0.send_if_modified(|seen| {
            let (version, count) = (seen.version, seen.listeners.len() + seen.members.len());
            seen.version = plan.version;
            seen.listeners.retain(|id, _| served.contains(id));
            seen.members.retain(|id, _| plan.pools.contains_key(id));
            seen.version != version || seen.listeners.len() + seen.members.len() != count
        });
    }

    /// Notes the bound sockets. They are not in the node's record, so this triggers no write.
    pub(crate) fn set_bound(&self, tcp: &BTreeSet<SocketAddr>, udp: &BTreeSet<SocketAddr>) {
        self.0.send_if_modified(|seen| {
            seen.bound_tcp.clone_from(tcp);
            seen.bound_udp.clone_from(udp);
            false
        });
    }

    fn refresh_node_addresses(&self) {
        let addresses = link::node_addresses();
        self.0.send_if_modified(|seen| {
            let is_new = seen.node_addresses != addresses;
            seen.node_addresses = addresses;
            is_new
        });
    }

    /// A listener is served, or why not, in words.
    pub(crate) fn listener(&self, id: Uuid, failure: Option<String>) {
        self.served(id, failure.map(|failure| (false, failure)));
    }

    /// The same, or what is wrong with a listener, and whether it gets traffic all the same.
    pub(crate) fn served(&self, id: Uuid, error: Option<(bool, String)>) {
        let finding = error.map(|(gets_traffic, why)| Finding {
            gets_traffic,
            is_down: !gets_traffic,
            is_barred: false,
            message: cut(why),
        });
        self.note(id, finding);
    }

    /// The machine cannot have the port or the address of a listener, until somebody changes the machine.
    pub(crate) fn barred(&self, id: Uuid, why: String) {
        self.note(
            id,
            Some(Finding { gets_traffic: false, is_down: true, is_barred: true, message: cut(why) }),
        );
    }

    fn note(&self, id: Uuid, finding: Option<Finding>) {
        self.0.send_if_modified(|seen| {
            let is_new = seen.listeners.get(&id) != finding.as_ref();
            match finding {
                Some(finding) => seen.listeners.insert(id, finding),
                None => seen.listeners.remove(&id),
            };
            is_new
        });
    }

    /// How all members of a pool are, by its checker.
    pub(crate) fn pool<'a>(&self, pool: &Pool, reports: impl Iterator<Item = Report<'a, Target>>) {
        let is_checked = pool.check.is_some();
        let members: BTreeMap<_, _> = reports.filter_map(|report| finding(&report, is_checked)).collect();
        let members = Some(members).filter(|members| !members.is_empty());
        self.0.send_if_modified(|seen| {
            let is_new = seen.members.get(&pool.id) != members.as_ref();
            match members {
                Some(members) => seen.members.insert(pool.id, members),
                None => seen.members.remove(&pool.id),
            };
            is_new
        });
    }

    /// The addresses that the machine has at the moment, of those that one machine at a time has.
    pub(crate) fn addresses(&self, held: BTreeSet<IpAddr>) {
        self.0.send_if_modified(|seen| {
            let is_new = seen.addresses != held;
            seen.addresses = held;
            is_new
        });
    }

    /// The same of those that all machines have.
    pub(crate) fn shared_addresses(&self, shared: BTreeSet<IpAddr>) {
        self.0.send_if_modified(|seen| {
            let is_new = seen.shared != shared;
            seen.shared = shared;
            is_new
        });
    }

    /// How the machine stands with a router.
    pub(crate) fn router(&self, router: IpAddr, record: RouterRecord) {
        self.0.send_if_modified(|seen| {
            let is_new = seen.routers.get(&router) != Some(&record);
            seen.routers.insert(router, record);
            is_new
        });
    }

    /// What is known now, and whenever it changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Seen> {
        self.0.subscribe()
    }

    /// Writes all this down in the record of the machine of this `name`, which ChainFire calls `node`, for as long as the process takes
    /// anything new.
    pub(crate) fn tell(
        &self,
        (name, node): (&str, String),
        listen: IpAddr,
        api_url: String,
        store: &ServiceStore,
        context: &Context,
    ) {
        self.refresh_node_addresses();
        let reports = self.clone();
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn("node addresses", async move {
            while shutdown.run_until_cancelled(tokio::time::sleep(ADDRESS_POLL_INTERVAL)).await.is_some() {
                reports.refresh_node_addresses();
            }
        });
        let record = move |seen: &Seen| MachineRecord {
            node: node.clone(),
            api_url: api_url.clone(),
            node_addresses: link::node_addresses(),
            public_address: Some(listen)
                .filter(|address| link::is_routable(*address) && !address.is_unspecified())
                .or_else(default_route::find),
            ..seen.record()
        };
        let (news, takeover) = ((self.subscribe(), record), context.takeover.clone());
        let (key, draining) = (keys::machine(name), context.shutdown.draining());
        let told = photon_records::report_status_as(key, news, PAUSE, store.clone(), takeover, draining);
        context.tasks.spawn("machine", told);
    }
}

impl Seen {
    /// Of the last plan by which all workers work.
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Whether a listener of that plan gets traffic.
    pub(crate) fn serves(&self, listener: Uuid) -> bool {
        self.listeners.get(&listener).is_none_or(|finding| finding.gets_traffic)
    }

    /// What a machine writes about itself, but for its name and the time.
    pub(crate) fn record(&self) -> MachineRecord {
        let mut room = BYTES_MAX;
        let listeners = remarks(self.listeners.iter(), &mut room);
        let members = remarks(self.members.values().flatten(), &mut room);
        MachineRecord {
            version: self.version,
            listeners,
            members,
            is_partial: room == 0,
            addresses: self.addresses.union(&self.shared).copied().collect(),
            routers: self.routers.clone(),
            ..MachineRecord::default()
        }
    }
}

/// Puts together what is said of several, for as long as there is room; afterwards there is none at all.
fn remarks<'a>(found: impl Iterator<Item = (&'a Uuid, &'a Finding)>, room: &mut usize) -> Vec<Remark> {
    let mut remarks: BTreeMap<&Finding, BTreeSet<Uuid>> = BTreeMap::new();
    for (id, finding) in found {
        let is_said = remarks.contains_key(finding);
        let bytes = if is_said { ID_BYTES } else { ID_BYTES + REMARK_BYTES + finding.message.len() };
        *room = room.saturating_sub(bytes);
        if *room == 0 {
            break;
        }
        remarks.entry(finding).or_default().insert(*id);
    }
    let remark = |(finding, ids): (&Finding, BTreeSet<Uuid>)| {
        let Finding { gets_traffic, is_down, is_barred, message } = finding.clone();
        Remark { gets_traffic, is_down, is_barred, message, ids }
    };
    remarks.into_iter().map(remark).collect()
}

/// What there is to say of a member, unless all is well or it is as its record wants it.
fn finding(report: &Report<'_, Target>, is_checked: bool) -> Option<(Uuid, Finding)> {
    let is_well = match report.state {
        State::Drained | State::Disabled => true,
        State::Up => report.is_in_turn,
        State::Unchecked => report.is_in_turn && !is_checked,
        State::Down | State::Ejected => false,
    };
    (!is_well).then(|| {
        let message = cut(report.to_string());
        let is_down = matches!(report.state, State::Down | State::Ejected);
        let finding = Finding { gets_traffic: report.is_in_turn, is_down, is_barred: false, message };
        (Uuid::from_u128(report.member.id), finding)
    })
}

fn cut(text: String) -> String {
    match text.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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

    /// A plan of one pool with two members, which are checked.
    fn plan() -> (Plan, Arc<Pool>) {
        let (balancer, pool) = (Uuid::now_v7(), Uuid::now_v7());
        let mut wanted = DesiredState { version: Version(7), ..DesiredState::default() };
        wanted.balancers.insert(balancer, examples::balancer());
        let check = CheckRecord::Tcp;
        let monitor = MonitorRecord {
            interval_ms: 1_000,
            timeout_ms: 1_000,
            rise: 1,
            fall: 1,
            check,
            about: Default::default(),
        };
        let record = PoolRecord { monitor: Some(monitor), ..examples::pool(balancer) };
        wanted.put(&keys::object(Kind::Pool, "shop", pool), &metadata_store::encode(&record).unwrap());
        for address in ["10.0.0.5:80", "10.0.0.6:80"] {
            let key = keys::member("shop", pool, address.parse().unwrap());
            wanted.put(&key, &metadata_store::encode(&examples::member()).unwrap());
        }
        let plan = Plan::default().next(&wanted);
        let pool = Arc::clone(&plan.pools[&pool]);
        (plan, pool)
    }

    #[test]
    fn machine_tells_of_what_is_not_well_and_only_when_it_changes() {
        let ((plan, pool), reports) = (plan(), Reports::default());
        let mut news = reports.subscribe();
        let mut checker = Checker::new(Duration::ZERO, Arc::clone(&pool.members), 7);
        let due = checker.step(Duration::from_secs(1));
        checker.checked(due[0].id, Err("connection refused".to_owned()));
        checker.checked(due[1].id, Ok(()));
        checker.step(Duration::from_millis(1_001));
        reports.works_by(&plan);
        reports.pool(&pool, checker.reports());
        assert!(news.has_changed().unwrap());
        let record = news.borrow_and_update().record();
        let ids = BTreeSet::from([Uuid::from_u128(due[0].id)]);
        let remark = Remark {
            gets_traffic: false,
            is_down: true,
            is_barred: false,
            message: "down: connection refused".to_owned(),
            ids,
        };
        assert_eq!((record.version, record.members, record.is_partial), (Version(7), vec![remark], false));
        reports.pool(&pool, checker.reports());
        assert!(!news.has_changed().unwrap());
        reports.works_by(&Plan::default());
        assert!(news.borrow_and_update().record().members.is_empty());
    }

    #[test]
    fn listener_is_told_of_while_it_fails() {
        let (reports, id) = (Reports::default(), Uuid::now_v7());
        let news = reports.subscribe();
        reports.listener(id, Some("é".repeat(500)));
        assert_eq!(news.borrow().record().listeners[0].message.chars().count(), MESSAGE_CHARS_MAX + 1);
        reports.listener(id, None);
        assert!(news.borrow().record().listeners.is_empty());
    }

    #[test]
    fn what_is_said_of_thousands_fits_into_a_record() {
        let reports = Reports::default();
        let news = reports.subscribe();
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
            reports.0.send_modify(|seen| seen.listeners = listeners.collect());
            let record = news.borrow().record();
            assert_eq!((record.listeners.len(), record.is_partial), (1, is_partial));
            assert!(metadata_store::encode(&record).unwrap().len() < 1 << 20);
        }
    }
}
