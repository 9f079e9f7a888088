//! The address reconciler: assigns, renews, announces and removes addresses as the election decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    election::{Election, HEARTBEAT_INTERVAL, Step},
    handover::HandoverFile,
    heartbeat::Heartbeat,
    leases::LeaseTable,
    link::Link,
    netlink,
};
use crate::{interfaces::Interfaces, metadata::addresses::FloatingAddress, reports::Reports};

/// The number of heartbeats for which a newly acquired address is announced. A node whose process was killed
/// keeps responding for the address for two seconds, so neighbour caches must be corrected repeatedly.
const ANNOUNCEMENTS: u32 = 30;
/// The lifetime of an address that is not renewed. This bounds how long a stuck process can conflict with
/// other nodes.
const LIFETIME_S: u32 = 2;
const RENEW_INTERVAL: Duration = Duration::from_millis(300);
/// The delay between attempts to open an interface.
const OPEN_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A virtual IP that this node holds.
#[derive(Debug)]
struct HeldAddress {
    /// The index of the interface that has it.
    index: u32,
    /// True if the reconciler added the address. Otherwise it was already on the interface and must not be
    /// changed.
    is_managed: bool,
    announcements_left: u32,
}

#[derive(Debug)]
pub(super) struct AddressReconciler {
    cloud: String,
    node: String,
    started_at: Instant,
    election: Election,
    addresses: BTreeMap<IpAddr, FloatingAddress>,
    /// The interfaces from which `selected` was computed.
    interfaces: Arc<Interfaces>,
    /// The name of the interface of each address that this node may hold.
    selected: BTreeMap<IpAddr, String>,
    /// For each interface name, the open link or the time of the last failed attempt to open it.
    links: BTreeMap<String, Result<Link, Instant>>,
    held: BTreeMap<IpAddr, HeldAddress>,
    /// The addresses that the previous process held. They stay here until their interfaces are known.
    inherited: HeldSnapshot,
    beats: u32,
    /// The time of the next renewal, relative to `started_at`.
    renew_at: Duration,
    /// The state of `held` as last reported and written to the handover file.
    reported: HeldSnapshot,
    reports: Reports,
    handover_file: HandoverFile,
}

/// A node's addresses, each with its `is_managed` flag, in the form that is handed over to the next process.
type HeldSnapshot = BTreeMap<IpAddr, bool>;

impl AddressReconciler {
    /// Creates a reconciler that inherits the addresses of the previous process, if any. `names` is the
    /// cloud's name and the node's name.
    pub(super) fn new(names: (String, String), reports: Reports, handover_file: HandoverFile) -> Self {
        let (cloud, node) = names;
        let inherited = handover_file.inherited().held;
        Self {
            cloud,
            started_at: Instant::now(),
            election: Election::new(node.clone(), Duration::ZERO),
            node,
            addresses: BTreeMap::new(),
            interfaces: Arc::default(),
            selected: BTreeMap::new(),
            links: BTreeMap::new(),
            held: BTreeMap::new(),
            inherited,
            beats: 0,
            renew_at: Duration::ZERO,
            reported: HeldSnapshot::new(),
            reports,
            handover_file,
        }
    }

    /// Replaces the set of virtual IPs to manage.
    pub(super) fn set_addresses(&mut self, addresses: &BTreeMap<IpAddr, FloatingAddress>) {
        let inherited = mem::take(&mut self.inherited);
        let inherited_addresses = inherited.keys().copied().collect();
        let steps = self.election.set_addresses(addresses, &inherited_addresses, self.started_at.elapsed());
        self.apply(steps);
        self.addresses.clone_from(addresses);
        self.select_interfaces();
        for (address, is_managed) in inherited {
            if let Some(index) = self.link(address).map(|link| link.index) {
                self.held.insert(address, HeldAddress { index, is_managed, announcements_left: 0 });
            }
        }
        self.report();
    }

    /// Selects the interface of each address, and moves the held addresses whose interface has changed.
    fn select_interfaces(&mut self) {
        self.interfaces = self.reports.interfaces();
        let own = self.addresses.iter().filter(|(_, floating)| floating.includes(&self.node));
        let select = |(address, floating): (&IpAddr, &FloatingAddress)| {
            let (name, _) = self.interfaces.select(&floating.interface, *address).ok()?;
            Some((*address, name.to_owned()))
        };
        self.selected = own.filter_map(select).collect();
        let names: BTreeSet<&String> = self.selected.values().collect();
        self.links.retain(|name, link| {
            let interface = self.interfaces.0.get(name).filter(|_| names.contains(name));
            interface.is_some_and(|interface| link.as_ref().ok().is_none_or(|link| link.is_on(interface)))
        });
        self.open_links();
        for (address, index) in
            self.held.iter().map(|(address, held)| (*address, held.index)).collect::<Vec<_>>()
        {
            match self.link(address) {
                // The election releases the address.
                None => {}
                Some(link) if link.index == index => self.announce(address),
                Some(_) => {
                    self.release(address);
                    self.apply(vec![Step::Take(address)]);
                }
            }
        }
    }

    /// Receives heartbeats, advances the election and applies its steps. Sends a heartbeat on every second
    /// tick.
    pub(super) fn tick(&mut self, leases: &LeaseTable) {
        if Arc::ptr_eq(&self.interfaces, &self.reports.interfaces()) {
            self.open_links();
        } else {
            self.select_interfaces();
        }
        let now = self.started_at.elapsed();
        let heartbeats = self.links.values().flatten().flat_map(Link::receive_heartbeats);
        heartbeats
            .filter(|heartbeat| heartbeat.cloud == self.cloud)
            .for_each(|heartbeat| self.election.receive_heartbeat(&heartbeat, now));
        for address in self.election.disputed() {
            self.election.set_lease(address, leases.get(&address).copied().unwrap_or_default());
        }
        let steps = self.election.step(now);
        let has_changed = steps.iter().any(|step| !matches!(step, Step::Announce(_)));
        self.apply(steps);
        if has_changed || now >= HEARTBEAT_INTERVAL * self.beats {
            self.beats =
                u32::try_from(now.as_millis() / HEARTBEAT_INTERVAL.as_millis()).unwrap_or_default() + 1;
            self.renew(now);
            self.send_heartbeats(&[]);
        }
        self.report();
    }

    /// Publishes changes to the status report and the handover file.
    fn report(&mut self) {
        let failed = self.links.iter().filter(|(_, link)| link.is_err());
        self.reports.set_failed_interfaces(failed.map(|(interface, _)| interface.clone()).collect());
        let held: HeldSnapshot =
            self.held.iter().map(|(address, held)| (*address, held.is_managed)).collect();
        if held != self.reported {
            self.reports.set_exclusive_addresses(held.keys().copied().collect());
            self.handover_file.write(|note| note.held.clone_from(&held));
            self.reported = held;
        }
    }

    /// Returns the addresses for which the election needs to know the lease holder.
    pub(super) fn disputed(&self) -> BTreeSet<IpAddr> {
        self.election.disputed()
    }

    /// Releases all addresses to the other nodes.
    pub(super) fn release_all(&mut self) {
        let steps = self.held.keys().copied().map(Step::Release).collect();
        self.apply(steps);
        self.report();
    }

    fn open_links(&mut self) {
        for name in self.selected.values() {
            let is_due = match self.links.get(name) {
                Some(Ok(_)) => false,
                Some(Err(failed_at)) => failed_at.elapsed() >= OPEN_RETRY_INTERVAL,
                None => true,
            };
            let Some(interface) = self.interfaces.0.get(name).filter(|_| is_due) else { continue };
            let link = Link::open(interface).map_err(|error| {
                tracing::warn!(interface = name, %error, "cannot announce virtual IPs on this interface; CAP_NET_RAW is required");
                Instant::now()
            });
            if link.is_ok() {
                self.election.listen(self.started_at.elapsed());
            }
            self.links.insert(name.clone(), link);
        }
        for &address in self.addresses.keys() {
            let has_interface = self.link(address).is_some();
            self.election.set_has_interface(address, has_interface);
        }
    }

    fn apply(&mut self, steps: Vec<Step>) {
        let mut released = Vec::new();
        for step in steps {
            match step {
                Step::Take(address) => match self.acquire(address) {
                    Ok(()) => tracing::info!(%address, "acquired a virtual IP"),
                    Err(error) => self.fail(address, &error),
                },
                Step::Release(address) => {
                    self.release(address);
                    released.push(address);
                    tracing::info!(%address, "released a virtual IP");
                }
                Step::Announce(address) => self.announce(address),
            }
        }
        if !released.is_empty() {
            self.send_heartbeats(&released);
        }
    }

    fn acquire(&mut self, address: IpAddr) -> io::Result<()> {
        let index = self.link(address).ok_or(io::ErrorKind::NotFound)?.index;
        let is_managed = match netlink::add(index, address, LIFETIME_S) {
            Ok(()) => true,
            // Either a killed process left the address and it will expire soon, or an operator configured it
            // permanently.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            Err(error) => return Err(error),
        };
        self.held.insert(address, HeldAddress { index, is_managed, announcements_left: ANNOUNCEMENTS });
        self.announce(address);
        Ok(())
    }

    fn fail(&mut self, address: IpAddr, error: &io::Error) {
        tracing::warn!(%address, %error, "could not acquire a virtual IP; another node may take it");
        self.release(address);
        self.election.record_failure(address, self.started_at.elapsed());
    }

    fn release(&mut self, address: IpAddr) {
        let Some(held) = self.held.remove(&address).filter(|held| held.is_managed) else { return };
        // A deleted interface has taken its addresses with it.
        if let Err(error) = netlink::remove(held.index, address)
            && error.raw_os_error() != Some(nix::libc::ENODEV)
        {
            tracing::warn!(%address, %error, "could not remove a virtual IP; it expires in two seconds");
        }
    }

    /// Returns the link on which this node may hold an address.
    fn link(&self, address: IpAddr) -> Option<&Link> {
        self.links.get(self.selected.get(&address)?)?.as_ref().ok()
    }

    fn announce(&self, address: IpAddr) {
        if let Some(link) = self.link(address)
            && let Err(error) = link.announce(address)
        {
            tracing::warn!(%address, %error, "could not announce a virtual IP");
        }
    }

    /// Extends the lifetimes of held addresses and announces the recently acquired ones.
    fn renew(&mut self, now: Duration) {
        let mut failures = Vec::new();
        let mut to_announce = Vec::new();
        let is_due = now >= self.renew_at;
        if is_due {
            self.renew_at = now + RENEW_INTERVAL;
        }
        for (address, held) in &mut self.held {
            let result = match held.is_managed {
                true if is_due => netlink::renew(held.index, *address, LIFETIME_S),
                true => Ok(()),
                false => netlink::add(held.index, *address, LIFETIME_S),
            };
            match result {
                Ok(()) => held.is_managed = true,
                Err(error) if !held.is_managed && error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => failures.push((*address, error)),
            }
            if held.announcements_left > 0 {
                held.announcements_left -= 1;
                to_announce.push(*address);
            }
        }
        to_announce.into_iter().for_each(|address| self.announce(address));
        for (address, error) in failures {
            self.fail(address, &error);
        }
    }

    /// Sends a heartbeat on each link, with the held and the `released` addresses of that link.
    fn send_heartbeats(&self, released: &[IpAddr]) {
        for (interface, link) in &self.links {
            let Ok(link) = link else { continue };
            let is_on_interface = |address: &IpAddr| self.selected.get(address) == Some(interface);
            let mut heartbeat = Heartbeat::new(&self.cloud, &self.node);
            heartbeat.held = self.election.held();
            heartbeat
                .held
                .retain(|claim| is_on_interface(&claim.address) && !released.contains(&claim.address));
            heartbeat.left = released.iter().copied().filter(is_on_interface).collect();
            if let Err(error) = link.send_heartbeat(&heartbeat) {
                tracing::debug!(interface, %error, "could not send a heartbeat");
            }
        }
    }
}
