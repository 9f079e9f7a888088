//! The address reconciler: assigns, renews, announces and removes addresses as the election decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    net::IpAddr,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    election::{BEAT, Election, Step},
    handover::HandoverFile,
    heartbeat::Heartbeat,
    leases::LeaseTable,
    link::Link,
    netlink,
};
use crate::{metadata::addresses::Floating, reports::Reports};

/// Beats after which an address that was just taken is announced no more. A machine whose process was killed says for two seconds that it has
/// it as well, and whoever believes it is to be put right.
const ANNOUNCEMENTS: u32 = 30;
/// How long an interface has an address without being given it again. So long a process that is stuck can be in the way of others.
const LIFETIME_S: u32 = 2;
const RENEWED_EVERY: Duration = Duration::from_millis(300);
/// Between two attempts to open an interface.
const AGAIN: Duration = Duration::from_secs(5);

/// An address that the machine has.
#[derive(Debug)]
struct Had {
    interface: String,
    /// It was given to the interface here. Otherwise it was there, and is not ours to touch.
    is_ours: bool,
    /// Still to be made.
    announcements: u32,
}

#[derive(Debug)]
pub(super) struct AddressReconciler {
    cloud: String,
    machine: String,
    began: Instant,
    election: Election,
    addresses: BTreeMap<IpAddr, Floating>,
    /// By interfaces; or when one could not be opened.
    links: BTreeMap<String, Result<Link, Instant>>,
    had: BTreeMap<IpAddr, Had>,
    /// What the old process had, until it is known where.
    inherited: Noted,
    beats: u32,
    /// When the addresses are to be renewed.
    renew_at: Duration,
    /// What people and the next process know of `had`.
    told: Noted,
    reports: Reports,
    notes: HandoverFile,
}

/// The addresses of a machine, and whether it has been given each of them here; what one process leaves to the next.
type Noted = BTreeMap<IpAddr, bool>;

impl AddressReconciler {
    /// Goes on with what the old process had, if there was one. `names` are those of the cloud and the machine.
    pub(super) fn new(names: (String, String), reports: Reports, notes: HandoverFile) -> Self {
        let (cloud, machine) = names;
        let inherited = notes.inherited().held;
        Self {
            cloud,
            began: Instant::now(),
            election: Election::new(machine.clone(), Duration::ZERO),
            machine,
            addresses: BTreeMap::new(),
            links: BTreeMap::new(),
            had: BTreeMap::new(),
            inherited,
            beats: 0,
            renew_at: Duration::ZERO,
            told: Noted::new(),
            reports,
            notes,
        }
    }

    /// Keeps these addresses from now on.
    pub(super) fn follow(&mut self, addresses: &BTreeMap<IpAddr, Floating>) {
        let inherited = mem::take(&mut self.inherited);
        let known = inherited.keys().copied().collect();
        let steps = self.election.follow(addresses, &known, self.began.elapsed());
        self.apply(steps);
        self.addresses.clone_from(addresses);
        self.open_links();
        for (address, is_ours) in inherited {
            if let Some(Floating { interface, .. }) = addresses.get(&address) {
                let had = Had { interface: interface.clone(), is_ours, announcements: 0 };
                self.had.insert(address, had);
            }
        }
        let is_used =
            |interface: &String| addresses.values().any(|floating| floating.interface == *interface);
        self.links.retain(|interface, _| is_used(interface));
        self.report();
    }

    /// Hears the others, decides, and acts. Every second time it is heard by the others.
    pub(super) fn tick(&mut self, told: &LeaseTable) {
        self.open_links();
        let now = self.began.elapsed();
        let beats = self.links.values().flatten().flat_map(Link::hear);
        beats.filter(|beat| beat.cloud == self.cloud).for_each(|beat| self.election.hear(&beat, now));
        for address in self.election.disputed() {
            self.election.note_lease(address, told.get(&address).copied().unwrap_or_default());
        }
        let steps = self.election.step(now);
        let is_news = steps.iter().any(|step| !matches!(step, Step::Announce(_)));
        self.apply(steps);
        if is_news || now >= BEAT * self.beats {
            self.beats = u32::try_from(now.as_millis() / BEAT.as_millis()).unwrap_or_default() + 1;
            self.renew(now);
            self.tell(&[]);
        }
        self.report();
    }

    /// Tells people and the next process what the machine has.
    fn report(&mut self) {
        let had: Noted = self.had.iter().map(|(address, had)| (*address, had.is_ours)).collect();
        if had != self.told {
            self.reports.addresses(had.keys().copied().collect());
            self.notes.write(|note| note.held.clone_from(&had));
            self.told = had;
        }
    }

    /// Of which addresses it has to be known whose the lease is.
    pub(super) fn disputed(&self) -> BTreeSet<IpAddr> {
        self.election.disputed()
    }

    /// Leaves everything to the other machines.
    pub(super) fn leave_all(&mut self) {
        let steps = self.had.keys().copied().map(Step::Leave).collect();
        self.apply(steps);
        self.report();
    }

    fn open_links(&mut self) {
        for Floating { interface, machines, .. } in self.addresses.values() {
            let is_due = match self.links.get(interface) {
                Some(Ok(_)) => false,
                Some(Err(failed)) => failed.elapsed() >= AGAIN,
                None => true,
            };
            if is_due && machines.contains(&self.machine) {
                let opened = Link::open(interface).map_err(|error| {
                    tracing::warn!(interface, %error, "cannot announce virtual IPs on this interface; CAP_NET_RAW is required");
                    Instant::now()
                });
                self.links.insert(interface.clone(), opened);
            }
        }
    }

    fn apply(&mut self, steps: Vec<Step>) {
        let mut left = Vec::new();
        for step in steps {
            match step {
                Step::Take(address) => match self.take(address) {
                    Ok(()) => tracing::info!(%address, "acquired a virtual IP"),
                    Err(error) => self.fail(address, &error),
                },
                Step::Leave(address) => {
                    self.leave(address);
                    left.push(address);
                    tracing::info!(%address, "released a virtual IP");
                }
                Step::Announce(address) => self.announce(address),
            }
        }
        if !left.is_empty() {
            self.tell(&left);
        }
    }

    fn take(&mut self, address: IpAddr) -> io::Result<()> {
        let missing = || io::Error::from(io::ErrorKind::NotFound);
        let interface = self.addresses.get(&address).ok_or_else(missing)?.interface.clone();
        let link = self.links.get(&interface).and_then(|link| link.as_ref().ok()).ok_or_else(missing)?;
        let is_ours = match netlink::add(link.index, address, LIFETIME_S) {
            Ok(()) => true,
            // A process that was killed has left it for a moment, or a person has given it to the machine for good.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            Err(error) => return Err(error),
        };
        self.had.insert(address, Had { interface, is_ours, announcements: ANNOUNCEMENTS });
        self.announce(address);
        Ok(())
    }

    fn fail(&mut self, address: IpAddr, error: &io::Error) {
        tracing::warn!(%address, %error, "could not acquire a virtual IP; another node may take it");
        self.leave(address);
        self.election.note_failure(address, self.began.elapsed());
    }

    fn leave(&mut self, address: IpAddr) {
        let Some(had) = self.had.remove(&address).filter(|had| had.is_ours) else { return };
        if let Some(Ok(link)) = self.links.get(&had.interface)
            && let Err(error) = netlink::remove(link.index, address)
        {
            tracing::warn!(%address, %error, "could not remove a virtual IP; it expires in two seconds");
        }
    }

    /// Where an address is that the machine has.
    fn link(&self, address: IpAddr) -> Option<&Link> {
        self.links.get(&self.had.get(&address)?.interface)?.as_ref().ok()
    }

    fn announce(&self, address: IpAddr) {
        if let Some(link) = self.link(address)
            && let Err(error) = link.announce(address)
        {
            tracing::warn!(%address, %error, "could not announce a virtual IP");
        }
    }

    /// Lets the interfaces have their addresses for longer, and announces those that are new.
    fn renew(&mut self, now: Duration) {
        let (mut failed, mut new, is_due) = (Vec::new(), Vec::new(), now >= self.renew_at);
        if is_due {
            self.renew_at = now + RENEWED_EVERY;
        }
        for (address, had) in &mut self.had {
            let Some(Ok(link)) = self.links.get(&had.interface) else { continue };
            let renewed = match had.is_ours {
                true if is_due => netlink::renew(link.index, *address, LIFETIME_S),
                true => Ok(()),
                false => netlink::add(link.index, *address, LIFETIME_S),
            };
            match renewed {
                Ok(()) => had.is_ours = true,
                Err(error) if !had.is_ours && error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => failed.push((*address, error)),
            }
            if had.announcements > 0 {
                had.announcements -= 1;
                new.push(*address);
            }
        }
        new.into_iter().for_each(|address| self.announce(address));
        for (address, error) in failed {
            // The interface may be another one by now.
            if let Some(had) = self.had.get(&address) {
                self.links.remove(&had.interface);
            }
            self.fail(address, &error);
        }
    }

    /// Tells the others what the machine has, and what it has `left`.
    fn tell(&self, left: &[IpAddr]) {
        for (interface, link) in &self.links {
            let Ok(link) = link else { continue };
            let is_there = |address: &IpAddr| {
                self.addresses.get(address).is_some_and(|floating| floating.interface == *interface)
            };
            let mut beat = Heartbeat::new(&self.cloud, &self.machine);
            beat.held = self.election.held();
            beat.held.retain(|claim| is_there(&claim.address) && !left.contains(&claim.address));
            beat.left = left.iter().copied().filter(is_there).collect();
            if let Err(error) = link.tell(&beat) {
                tracing::debug!(interface, %error, "the other machines do not hear this one");
            }
        }
    }
}
