//! Reconciles the XDP program's tables with the plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, mem,
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use fiberlb_balance::Member;
use fiberlb_xdp::{
    Activity, Error, Interface, Kernel, MEMBERS_MAX, SERVICES_MAX, Service, ServiceCounters, ServiceMember,
    interfaces,
};
use metadata_store::Version;
use photon_runtime::errors::chain;
use uuid::Uuid;

use super::{next_hops::NextHops, service::service, verdicts::Verdicts};
use crate::{
    interfaces::Interfaces,
    metadata::{addresses::Announcement, records::KernelPath},
    plan::{Plan, Pool, Target},
    reports::Reports,
    workers::Scoreboard,
};

/// How often counters and interfaces are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failure. It is long because loading the program takes about 100 ms.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often an unused program is checked for remaining flows.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The pseudo worker index under which the kernel's counters appear on the scoreboard.
const KERNEL_WORKER_INDEX: usize = usize::MAX;

#[derive(Debug)]
pub(super) struct KernelReconciler {
    pin_dir: PathBuf,
    reports: Reports,
    scoreboard: Scoreboard,
    verdicts: Verdicts,
    kernel: Option<Kernel>,
    plan: Arc<Plan>,
    /// The kernel-balanced services, by listener id.
    services: BTreeMap<Uuid, KernelListener>,
    /// The listeners that request the kernel path but cannot use it, with the reason.
    ineligible: BTreeMap<Uuid, String>,
    /// The time and message of the last update, if it failed.
    last_failure: Option<(Instant, String)>,
    /// The fallback reasons last reported, by listener id.
    reported: BTreeMap<Uuid, String>,
    next_hops: NextHops,
    interfaces: Vec<Interface>,
    /// The interfaces to which the program is attached.
    attached: Vec<Interface>,
    /// When counters and interfaces are next read.
    next_poll_at: Instant,
    next_idle_check_at: Instant,
}

/// A listener whose packets the kernel balances.
#[derive(Debug)]
struct KernelListener {
    service: Service,
    pool: Arc<Pool>,
    /// The interface that the pool of a floating address names. Empty if it selects by subnet.
    interface: Option<String>,
    /// Whether the table was built for the backup members, and the Maglev table itself.
    maglev: (bool, Arc<[u16]>),
    last_counters: Option<ServiceCounters>,
}

impl KernelReconciler {
    pub(super) fn new(
        pin_dir: PathBuf,
        reports: Reports,
        scoreboard: Scoreboard,
        verdicts: Verdicts,
    ) -> Self {
        Self {
            pin_dir,
            reports,
            scoreboard,
            verdicts,
            kernel: None,
            plan: Arc::default(),
            services: BTreeMap::new(),
            ineligible: BTreeMap::new(),
            last_failure: None,
            reported: BTreeMap::new(),
            next_hops: NextHops::default(),
            interfaces: Vec::new(),
            attached: Vec::new(),
            next_poll_at: Instant::now(),
            next_idle_check_at: Instant::now(),
        }
    }

    /// Syncs the kernel's tables with the plan and the current member health. Returns true if it must be
    /// called again periodically, even without a new plan.
    pub(super) fn step(&mut self, plan: &Arc<Plan>) -> bool {
        // The initial plan is empty only because the records are not loaded yet.
        if plan.version == Version::ABSENT {
            return false;
        }
        if !Arc::ptr_eq(plan, &self.plan) {
            self.apply_plan(plan);
        }
        // Tables left by a previous process must be cleaned up, even if no listener uses the kernel path now.
        let is_needed = !self.services.is_empty() || self.kernel.is_some() || self.pin_dir.exists();
        let is_backing_off =
            self.last_failure.as_ref().is_some_and(|(failed_at, _)| failed_at.elapsed() < RETRY_INTERVAL);
        if is_needed && !is_backing_off {
            self.last_failure =
                self.sync_tables().err().map(|error| (Instant::now(), chain(&error).to_string()));
        }
        let mut fallbacks = self.ineligible.clone();
        if let Some((_, reason)) = &self.last_failure {
            fallbacks.extend(self.services.keys().map(|id| (*id, reason.clone())));
        }
        self.report_fallbacks(fallbacks);
        !self.services.is_empty() || self.kernel.is_some()
    }

    /// Removes all services, so that new clients take the userspace path, whose sockets close with the
    /// process. The program stays only if that keeps established connections alive through a restart.
    pub(super) fn shut_down(mut self) {
        if let Some(kernel) = &mut self.kernel
            && let Err(error) = kernel.retain(&[]).and_then(|()| self.unload_unless(Activity::Connected))
        {
            tracing::warn!(error = %chain(&error), "could not detach the kernel data path from new clients");
        }
    }

    /// Removes the program and its pins, unless a flow has at least this activity.
    fn unload_unless(&mut self, activity: Activity) -> Result<(), Error> {
        let is_needed = self.kernel.as_ref().map_or(Ok(true), |kernel| kernel.has_activity(activity))?;
        let Some(kernel) = self.kernel.take_if(|_| !is_needed) else { return Ok(()) };
        self.attached.clear();
        kernel.unload()?;
        // This fails while another node on this host has pins, or if the service manager owns the directory.
        drop(self.pin_dir.parent().map(fs::remove_dir));
        tracing::info!("unloaded the kernel data path");
        Ok(())
    }

    fn apply_plan(&mut self, plan: &Arc<Plan>) {
        let mut previous = mem::take(&mut self.services);
        self.ineligible.clear();
        let mut member_count = 0;
        for (address, listener) in plan.listeners.iter().chain(&plan.udp_listeners) {
            // The proxy serves the last clients of a previous address.
            if listener.kernel_path.is_none() || listener.previous_addresses.contains(address) {
                continue;
            }
            let floating = plan.addresses.get(&address.ip());
            let result = service(*address, listener, floating.is_some());
            member_count += listener.pool.as_ref().map_or(0, |pool| pool.members.members().count());
            let is_full = self.services.len() >= SERVICES_MAX || member_count > MEMBERS_MAX;
            let result = if is_full { Err("there are too many listeners and members") } else { result };
            let is_anycast = floating.is_some_and(|floating| floating.announcement == Announcement::Bgp);
            let result = match listener.kernel_path {
                // With NAT, members reply to the load balancer's address, and anycast may deliver that to any
                // node.
                Some(KernelPath::Nat) if is_anycast => Err("it has an anycast address"),
                _ if listener.is_tcp && plan.routers.contains_key(address) => {
                    Err("its port is routed by host name")
                }
                _ => result,
            };
            match (result, &listener.pool) {
                (Ok(service), Some(pool)) => {
                    let interface = floating.map(|floating| floating.interface.clone());
                    let entry = KernelListener::new(previous.remove(&listener.id), service, pool, interface);
                    self.services.insert(listener.id, entry);
                }
                (Ok(_), None) => {}
                (Err(reason), _) => drop(self.ineligible.insert(listener.id, reason.to_owned())),
            }
        }
        self.plan = Arc::clone(plan);
    }

    fn sync_tables(&mut self) -> Result<(), Error> {
        let is_poll_due = self.next_poll_at <= Instant::now();
        if is_poll_due {
            self.next_poll_at = Instant::now() + POLL_INTERVAL;
            self.interfaces = interfaces()?;
        }
        let members = self.services.values().flat_map(|entry| entry.pool.members.members());
        let members: BTreeSet<IpAddr> = members.map(|(member, _)| member.target.address.ip()).collect();
        self.next_hops.refresh(&members, &self.interfaces);
        if self.kernel.is_none() {
            self.kernel = Some(Kernel::open(&self.pin_dir)?);
        }
        let Some(kernel) = &mut self.kernel else { return Ok(()) };
        for entry in self.services.values_mut() {
            if entry.maglev.0 != entry.pool.members.is_on_backups() {
                entry.maglev = maglev_table(&entry.pool);
            }
            kernel.put(&entry.service, &kernel_members(&entry.pool, &self.next_hops), &entry.maglev.1)?;
        }
        let services: Vec<Service> = self.services.values().map(|entry| entry.service).collect();
        kernel.retain(&services)?;
        if !is_poll_due {
            return Ok(());
        }
        let required = interfaces_to_attach(
            &self.interfaces,
            &self.reports.interfaces(),
            &self.services,
            &members,
            &self.next_hops,
        );
        // With no services left, stay attached so that the remaining connections continue.
        if !services.is_empty() && required != self.attached {
            let mode = kernel.attach(&required)?;
            tracing::info!(form = ?mode, interfaces = required.len(), "packets are balanced in the kernel");
            self.attached = required;
        }
        self.verdicts.set(kernel.verdicts()?);
        for (id, entry) in &mut self.services {
            let totals = kernel.counted(&entry.service)?;
            if let Some(previous) = entry.last_counters.replace(totals) {
                let (_, counters) = self.scoreboard.listener(*id, KERNEL_WORKER_INDEX);
                counters.connections.add(totals.flows.wrapping_sub(previous.flows));
                counters.received_bytes.add(totals.received_bytes.wrapping_sub(previous.received_bytes));
                counters.sent_bytes.add(totals.sent_bytes.wrapping_sub(previous.sent_bytes));
            }
        }
        if services.is_empty() && self.next_idle_check_at <= Instant::now() {
            self.next_idle_check_at = Instant::now() + IDLE_CHECK_INTERVAL;
            self.unload_unless(Activity::Transient)?;
        }
        Ok(())
    }

    /// Reports the listeners that fall back to the userspace path, with the reasons.
    fn report_fallbacks(&mut self, fallbacks: BTreeMap<Uuid, String>) {
        for (id, reason) in &fallbacks {
            if self.reported.get(id) != Some(reason) {
                tracing::warn!(listener = %id, why = reason, "a listener cannot use the kernel data path");
            }
            let message = format!("listening, but not on the kernel data path: {reason}");
            self.reports.set_listener_status(*id, Some((true, message)));
        }
        for id in self.reported.keys().filter(|id| !fallbacks.contains_key(id)) {
            self.reports.set_listener_status(*id, None);
        }
        self.reported = fallbacks;
    }
}

impl KernelListener {
    /// Keeps the counters of `previous`, and its Maglev table if the pool is unchanged.
    fn new(previous: Option<Self>, service: Service, pool: &Arc<Pool>, interface: Option<String>) -> Self {
        let totals = previous.as_ref().and_then(|previous| previous.last_counters);
        let maglev =
            previous.filter(|previous| Arc::ptr_eq(&previous.pool, pool)).map(|previous| previous.maglev);
        let maglev = maglev.unwrap_or_else(|| maglev_table(pool));
        Self { service, pool: Arc::clone(pool), interface, maglev, last_counters: totals }
    }
}

fn maglev_table(pool: &Pool) -> (bool, Arc<[u16]>) {
    let are_backups = pool.members.is_on_backups();
    (are_backups, pool.members.maglev_table(are_backups).into())
}

/// Returns the current state of a pool's members, in the order that the Maglev table indexes.
fn kernel_members(pool: &Pool, next_hops: &NextHops) -> Vec<ServiceMember> {
    let kernel_member = |(member, accepts_new): (&Arc<Member<Target>>, bool)| {
        let address = member.target.address;
        ServiceMember {
            at: address,
            hop: next_hops.get(address.ip()),
            takes: accepts_new,
            is_down: member.is_down(),
        }
    };
    pool.members.members().map(kernel_member).collect()
}

/// Returns the interfaces through which clients and members are reached.
fn interfaces_to_attach(
    interfaces: &[Interface],
    subnets: &Interfaces,
    services: &BTreeMap<Uuid, KernelListener>,
    members: &BTreeSet<IpAddr>,
    next_hops: &NextHops,
) -> Vec<Interface> {
    let member_interfaces: BTreeSet<u32> =
        members.iter().filter_map(|member| next_hops.get(*member)).map(|hop| hop.interface).collect();
    let has_address = |interface: &Interface, entry: &KernelListener| {
        let address = entry.service.at.ip();
        let selected = entry.interface.as_ref().and_then(|name| subnets.select(name, address).ok());
        interface.addresses.contains(&address) || selected.is_some_and(|(name, _)| name == interface.name)
    };
    // Packets for an address on the loopback interface may arrive on any NIC.
    let has_no_interface =
        |entry: &KernelListener| !interfaces.iter().any(|interface| has_address(interface, entry));
    let is_needed = |interface: &&Interface| {
        member_interfaces.contains(&interface.index)
            || services
                .values()
                .any(|entry| has_address(interface, entry) || (interface.is_card && has_no_interface(entry)))
    };
    // Clear the addresses, so that a change to them does not cause a reattach.
    let required = interfaces.iter().filter(is_needed);
    required.map(|interface| Interface { addresses: Vec::new(), ..interface.clone() }).collect()
}
