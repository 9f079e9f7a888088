//! Reconciles the XDP program's tables with the plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use fiberlb_balance::Member;
use fiberlb_xdp::{Counted, Error, Interface, Kernel, MEMBERS_MAX, SERVICES_MAX, Seat, Service, interfaces};
use metadata_store::Version;
use photon_runtime::errors::chain;
use uuid::Uuid;

use super::{next_hops::NextHops, service::service, verdicts::Verdicts};
use crate::{
    metadata::{addresses::Announcement, records::KernelPath},
    plan::{Plan, Pool, Target},
    reports::Reports,
    workers::Scoreboard,
};

/// Between two looks at counters and interfaces.
const SLOWLY: Duration = Duration::from_secs(1);
/// Between two attempts when something fails. To load the program takes a tenth of a second.
const AGAIN: Duration = Duration::from_secs(10);
/// The kernel counts beside the workers, as one of them.
const WORKER: usize = usize::MAX;

#[derive(Debug)]
pub(super) struct KernelReconciler {
    folder: PathBuf,
    reports: Reports,
    board: Scoreboard,
    verdicts: Verdicts,
    kernel: Option<Kernel>,
    plan: Arc<Plan>,
    /// By their listeners.
    services: BTreeMap<Uuid, Served>,
    /// Why the kernel does not balance the packets of some listeners.
    refused: BTreeMap<Uuid, String>,
    /// When it last failed altogether, and why.
    failed: Option<(Instant, String)>,
    /// What people know of it.
    told: BTreeMap<Uuid, String>,
    ways: NextHops,
    interfaces: Vec<Interface>,
    /// Where the program runs.
    attached: Vec<Interface>,
    /// When the next slow things are to be done.
    slow_at: Instant,
}

/// A listener whose packets the kernel balances.
#[derive(Debug)]
struct Served {
    service: Service,
    pool: Arc<Pool>,
    /// Where the address is at the moment, or may come.
    interface: Option<String>,
    /// Maglev's table, and whether it is that of the backups.
    places: (bool, Arc<[u16]>),
    counted: Option<Counted>,
}

impl KernelReconciler {
    pub(super) fn new(folder: PathBuf, reports: Reports, board: Scoreboard, verdicts: Verdicts) -> Self {
        Self {
            folder,
            reports,
            board,
            verdicts,
            kernel: None,
            plan: Arc::default(),
            services: BTreeMap::new(),
            refused: BTreeMap::new(),
            failed: None,
            told: BTreeMap::new(),
            ways: NextHops::default(),
            interfaces: Vec::new(),
            attached: Vec::new(),
            slow_at: Instant::now(),
        }
    }

    /// Does what there is to do by a plan and by how members are now. Returns whether there will be more without another plan.
    pub(super) fn step(&mut self, plan: &Arc<Plan>) -> bool {
        // The empty plan at the beginning says nothing of the listeners that there are.
        if plan.version == Version::ABSENT {
            return false;
        }
        if !Arc::ptr_eq(plan, &self.plan) {
            self.follow(plan);
        }
        // What an old process has left is looked through once, also if nobody wants it any more.
        let is_needed = !self.services.is_empty() || self.kernel.is_some() || self.folder.exists();
        let rests = self.failed.as_ref().is_some_and(|(failed, _)| failed.elapsed() < AGAIN);
        if is_needed && !rests {
            self.failed = self.write().err().map(|error| (Instant::now(), chain(&error).to_string()));
        }
        let mut told = self.refused.clone();
        if let Some((_, why)) = &self.failed {
            told.extend(self.services.keys().map(|id| (*id, why.clone())));
        }
        self.tell(told);
        !self.services.is_empty()
    }

    /// New clients go by the ordinary path from now on, whose sockets close with the process. Connections go on.
    pub(super) fn end(mut self) {
        if let Some(kernel) = &mut self.kernel
            && let Err(error) = kernel.retain(&[])
        {
            tracing::warn!(error = %chain(&error), "could not detach the kernel data path from new clients");
        }
    }

    fn follow(&mut self, plan: &Arc<Plan>) {
        let mut before = mem::take(&mut self.services);
        self.refused.clear();
        let mut members = 0;
        for (at, listener) in plan.listeners.iter().chain(&plan.datagrams) {
            if listener.kernel_path.is_none() {
                continue;
            }
            let floating = plan.addresses.get(&at.ip());
            let made = service(*at, listener, floating.is_some());
            members += listener.pool.as_ref().map_or(0, |pool| pool.members.members().count());
            let is_full = self.services.len() >= SERVICES_MAX || members > MEMBERS_MAX;
            let made = if is_full { Err("there are too many listeners and members") } else { made };
            let is_everywhere = floating.is_some_and(|floating| floating.announcement == Announcement::Bgp);
            let made = match listener.kernel_path {
                // Members answer to the load balancer's address, and so to any of the machines.
                Some(KernelPath::Nat) if is_everywhere => Err("it has an anycast address"),
                _ if listener.is_tcp && plan.routers.contains_key(at) => {
                    Err("its port is routed by host name")
                }
                _ => made,
            };
            match (made, &listener.pool) {
                (Ok(service), Some(pool)) => {
                    let interface = floating.map(|floating| floating.interface.clone());
                    let served = Served::next(before.remove(&listener.id), service, pool, interface);
                    self.services.insert(listener.id, served);
                }
                (Ok(_), None) => {}
                (Err(why), _) => drop(self.refused.insert(listener.id, why.to_owned())),
            }
        }
        self.plan = Arc::clone(plan);
    }

    fn write(&mut self) -> Result<(), Error> {
        let is_slow = self.slow_at <= Instant::now();
        if is_slow {
            self.slow_at = Instant::now() + SLOWLY;
            self.interfaces = interfaces()?;
        }
        let members = self.services.values().flat_map(|served| served.pool.members.members());
        let members: BTreeSet<IpAddr> = members.map(|(member, _)| member.target.address.ip()).collect();
        self.ways.follow(&members, &self.interfaces);
        if self.kernel.is_none() {
            self.kernel = Some(Kernel::open(&self.folder)?);
        }
        let Some(kernel) = &mut self.kernel else { return Ok(()) };
        for served in self.services.values_mut() {
            if served.places.0 != served.pool.members.is_on_backups() {
                served.places = places_of(&served.pool);
            }
            kernel.put(&served.service, &seats(&served.pool, &self.ways), &served.places.1)?;
        }
        let services: Vec<Service> = self.services.values().map(|served| served.service).collect();
        kernel.retain(&services)?;
        if !is_slow {
            return Ok(());
        }
        let needed = needed(&self.interfaces, &self.services, &members, &self.ways);
        // Without any services, the connections that are left go on.
        if !services.is_empty() && needed != self.attached {
            let form = kernel.attach(&needed)?;
            tracing::info!(?form, interfaces = needed.len(), "packets are balanced in the kernel");
            self.attached = needed;
        }
        self.verdicts.set(kernel.verdicts()?);
        for (id, served) in &mut self.services {
            let counted = kernel.counted(&served.service)?;
            if let Some(before) = served.counted.replace(counted) {
                let (_, counters) = self.board.listener(*id, WORKER);
                counters.connections.add(counted.flows.wrapping_sub(before.flows));
                counters.received_bytes.add(counted.received_bytes.wrapping_sub(before.received_bytes));
                counters.sent_bytes.add(counted.sent_bytes.wrapping_sub(before.sent_bytes));
            }
        }
        Ok(())
    }

    /// Tells people which listeners are served by the ordinary path alone, and why.
    fn tell(&mut self, told: BTreeMap<Uuid, String>) {
        for (id, why) in &told {
            if self.told.get(id) != Some(why) {
                tracing::warn!(listener = %id, why, "packets of a listener are not balanced in the kernel");
            }
            self.reports
                .served(*id, Some((true, format!("listening, but not on the kernel data path: {why}"))));
        }
        for id in self.told.keys().filter(|id| !told.contains_key(id)) {
            self.reports.served(*id, None);
        }
        self.told = told;
    }
}

impl Served {
    /// `before` is the same listener as it was until now.
    fn next(before: Option<Self>, service: Service, pool: &Arc<Pool>, interface: Option<String>) -> Self {
        let counted = before.as_ref().and_then(|before| before.counted);
        let places = before.filter(|before| Arc::ptr_eq(&before.pool, pool)).map(|before| before.places);
        let places = places.unwrap_or_else(|| places_of(pool));
        Self { service, pool: Arc::clone(pool), interface, places, counted }
    }
}

fn places_of(pool: &Pool) -> (bool, Arc<[u16]>) {
    let are_backups = pool.members.is_on_backups();
    (are_backups, pool.members.places(are_backups).into())
}

/// The members of a pool as they are now, in the order by which its places name them.
fn seats(pool: &Pool, ways: &NextHops) -> Vec<Seat> {
    let seat = |(member, takes): (&Arc<Member<Target>>, bool)| {
        let at = member.target.address;
        Seat { at, hop: ways.to(at.ip()), takes, is_down: member.is_down() }
    };
    pool.members.members().map(seat).collect()
}

/// The interfaces by which clients and members are reached.
fn needed(
    interfaces: &[Interface],
    services: &BTreeMap<Uuid, Served>,
    members: &BTreeSet<IpAddr>,
    ways: &NextHops,
) -> Vec<Interface> {
    let to_members: BTreeSet<u32> =
        members.iter().filter_map(|member| ways.to(*member)).map(|hop| hop.interface).collect();
    let is_at = |interface: &Interface, served: &Served| {
        interface.addresses.contains(&served.service.at.ip())
            || served.interface.as_ref() == Some(&interface.name)
    };
    // Packets for an address of loopback may come by any card.
    let is_anywhere = |served: &Served| !interfaces.iter().any(|interface| is_at(interface, served));
    let is_needed = |interface: &&Interface| {
        to_members.contains(&interface.index)
            || services
                .values()
                .any(|served| is_at(interface, served) || (interface.is_card && is_anywhere(served)))
    };
    // Which addresses they have changes nothing.
    let needed = interfaces.iter().filter(is_needed);
    needed.map(|interface| Interface { addresses: Vec::new(), ..interface.clone() }).collect()
}
