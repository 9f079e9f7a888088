//! One reconciliation pass: compares the plan with the node's devices and eBPF tables and applies the
//! differences.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    panic::resume_unwind,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use metadata_store::Version;
use photon_registry::Verdicts;
use photon_runtime::{Condition, errors::chain};
use prismnet_ebpf::{Hook, Kernel, TestRun};
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    announcer::Announcer,
    capacity,
    drops::DropCounters,
    isolator::Isolator,
    lans,
    leases::LeaseTracker,
    requirements,
    sweeper::Sweeper,
    table_guard::TableGuard,
    tables::{self, Tables},
    tracer::{PacketOrigin, TraceError, TraceJob},
};
use crate::{
    config::NodeConfig,
    devices::{
        DeviceConfig, DeviceErrors, DeviceSpecs, DeviceState, Devices, LinkEvents, Purpose, ServiceNamespace,
    },
    flows::Recorder,
    metadata::records::PlugRecord,
    plan::Plan,
    reports::StatusReporter,
    services::GuestDirectory,
};

/// How often all interfaces are re-read, in case link events were lost.
const LINK_RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// How often drop counts and usage are published in the node's status.
const COUNTER_REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The delay between attempts to load the eBPF program. Each attempt takes about 100 ms.
const LOAD_RETRY_DELAY: Duration = Duration::from_secs(5);
const TRUNCATED: &str =
    "the project has more rules, routes or addresses than fit on this node, and some are not in effect";
const EXPIRY_FAILING: &str = "some ended connections cannot be removed, and count against the ports' limits";

/// Applies plans to the kernel.
#[derive(Debug)]
pub(super) struct Worker {
    host: DeviceConfig,
    config: NodeConfig,
    pub(super) announcer: Announcer,
    /// The health of the uplinks, shown by `photon status`.
    condition: Condition,
    /// The network namespace in which the guest services listen.
    service_namespace: Option<Arc<ServiceNamespace>>,
    guests: watch::Sender<Arc<GuestDirectory>>,
    pub(super) leases: LeaseTracker,
    reports: StatusReporter,
    recorder: Recorder,
    drops: DropCounters,
    devices: Option<Devices>,
    kernel: Option<Kernel>,
    tables: Tables,
    isolator: Isolator,
    sweeper: Sweeper,
    /// Projects whose rows do not all fit into the tables.
    truncated: BTreeSet<String>,
    /// The attached hooks, by interface index.
    hooks: BTreeMap<u32, Hook>,
    plan: Option<Arc<Plan>>,
    device_specs: DeviceSpecs,
    /// The device state, if it matches `device_specs`. `None` forces the devices to be reconciled.
    settled: Option<DeviceState>,
    /// The time and message of the last failure to load the program.
    load_failure: Option<(Instant, String)>,
    guard: TableGuard,
    links_read_at: Instant,
    counters_reported_at: Instant,
    /// The port failures that have already been logged.
    logged_failures: BTreeMap<Uuid, String>,
}

/// An error that aborts a reconciliation pass.
#[derive(Debug, thiserror::Error)]
enum ReconcileError {
    #[error("the node's interfaces cannot be changed")]
    Devices(#[from] io::Error),
    #[error("could not configure the eBPF data path")]
    Kernel(#[from] prismnet_ebpf::Error),
    /// The message of a recent load failure, repeated until the next attempt.
    #[error("{0}")]
    RecentLoadFailure(String),
}

impl Worker {
    pub(super) fn new(
        host: DeviceConfig,
        (config, verdicts, condition): (NodeConfig, Verdicts, Condition),
        (service_namespace, guests): (Option<Arc<ServiceNamespace>>, watch::Sender<Arc<GuestDirectory>>),
        (reports, recorder): (StatusReporter, Recorder),
        drops: DropCounters,
        isolator: Isolator,
    ) -> Self {
        Self {
            host,
            config,
            announcer: Announcer::new(verdicts.clone()),
            condition,
            service_namespace,
            guests,
            leases: LeaseTracker::new(verdicts),
            reports,
            recorder,
            drops,
            devices: None,
            kernel: None,
            tables: Tables::default(),
            isolator,
            sweeper: Sweeper::default(),
            truncated: BTreeSet::new(),
            hooks: BTreeMap::new(),
            plan: None,
            device_specs: DeviceSpecs::default(),
            settled: None,
            load_failure: None,
            guard: TableGuard::new(),
            links_read_at: Instant::now(),
            counters_reported_at: Instant::now(),
            logged_failures: BTreeMap::new(),
        }
    }

    /// Applies the plan as far as possible and reports the result. `is_due` requests a periodic pass, which
    /// also detects changes that raise no event.
    pub(super) fn step(&mut self, plan: &Arc<Plan>, link_events: LinkEvents, is_due: bool) {
        // Do not apply the initial empty plan: it would remove existing ports.
        if plan.version == Version::ABSENT {
            return;
        }
        let is_same_plan = self.plan.as_ref().is_some_and(|previous| Arc::ptr_eq(previous, plan));
        // Most link events are caused by the worker's own changes.
        let has_link_changes =
            self.devices.as_ref().is_none_or(|devices| devices.is_changed_by(&link_events));
        if is_same_plan && !is_due && !has_link_changes {
            return;
        }
        let mut devices_dirty = is_due || has_link_changes;
        if !is_same_plan {
            let device_specs = DeviceSpecs {
                service_namespace: self.service_namespace.clone(),
                vxlan_port: self.config.vxlan_port,
                ..requirements::device_specs(plan, &self.config.physical)
            };
            // Most changes concern ports on other nodes.
            devices_dirty |= !device_specs.is_same_as(&self.device_specs);
            self.device_specs = device_specs;
            self.plan = Some(Arc::clone(plan));
        }
        if devices_dirty {
            self.settled = None;
        }
        let mut failures = match self.apply(plan, link_events, is_due) {
            Ok(errors) => {
                let node_errors = errors.iter().filter(
                    |(purpose, _)| !matches!(purpose, Purpose::Port(id) if plan.projects.contains_key(id)),
                );
                self.set_condition(node_errors.map(|(_, problem)| chain(problem).to_string()).next());
                requirements::failures(plan, &errors)
            }
            Err(failure) => {
                let message = chain(&failure).to_string();
                self.set_condition(Some(message.clone()));
                self.device_specs.plugs.keys().map(|id| (*id, message.clone())).collect()
            }
        };
        for project in &self.truncated {
            let is_in_project = |id: &&Uuid| plan.projects.get(id).is_some_and(|owner| **owner == *project);
            failures.extend(
                self.device_specs.plugs.keys().filter(is_in_project).map(|id| (*id, TRUNCATED.to_owned())),
            );
        }
        requirements::log_changes(&self.logged_failures, &failures);
        let guests = self
            .device_specs
            .plugs
            .values()
            .filter(|plug| !matches!(plug.attachment, PlugRecord::Host { .. }));
        self.reports.set_applied(plan.version, guests.count(), &failures);
        self.logged_failures = failures;
        if is_due {
            self.housekeep();
        }
    }

    /// Returns whether the node carries no guests' traffic, and the last pass succeeded.
    pub(super) fn is_idle(&self) -> bool {
        self.settled.is_some() && self.device_specs.plugs.is_empty() && self.device_specs.uplinks.is_empty()
    }

    fn set_condition(&self, problem: Option<String>) {
        let is_expiry_failing = self.kernel.as_ref().is_some_and(Kernel::is_expiry_failing);
        match problem.as_deref().or_else(|| is_expiry_failing.then_some(EXPIRY_FAILING)) {
            Some(problem) => self.condition.ok_with(format!("degraded: {problem}")),
            None => self.condition.ok(),
        }
    }

    fn apply(
        &mut self,
        plan: &Plan,
        link_events: LinkEvents,
        is_due: bool,
    ) -> Result<DeviceErrors, ReconcileError> {
        let settled = self.settled.take();
        let is_settled = settled.is_some();
        let mut device_state = match settled {
            Some(settled) => settled,
            None => self.reconcile_devices(link_events, is_due).inspect_err(|_error| self.devices = None)?,
        };
        self.isolator.update(&self.host.node, &self.config, plan, &device_state, is_settled);
        let privileged = &self.isolator.privileged;
        let has_new_nat = self.devices.as_mut().is_some_and(|devices| devices.set_privileged(privileged));
        let is_settled = is_settled && !has_new_nat;
        let mut parts = self.tables.update(plan, &device_state);
        parts.extend(self.isolator.parts());
        self.truncated = capacity::fit(&mut parts, || plan.owners());
        if self.kernel.is_none() {
            self.kernel = Some(self.load_program()?);
        }
        let Some(kernel) = &mut self.kernel else { return Ok(device_state.errors) };
        // A map that cannot be written must not keep the others from changing.
        let isolation_result = kernel.isolate(&self.isolator.isolation);
        let apply_result = kernel.apply(&parts).and(isolation_result);
        let lans = lans::lans(plan, &device_state);
        let has_new_lans = !kernel.has_lans(&lans);
        let lans_result = kernel.set_lans(lans);
        let forwards_result = match is_settled {
            true => Ok(()),
            false => kernel.set_forwards(&lans::forwards(&self.device_specs)),
        };
        let apply_result = apply_result.and(lans_result).and(forwards_result);
        if is_due {
            kernel.invalidate_pins();
            if let Some(devices) = &mut self.devices {
                self.reports.set_refusals(self.leases.update(plan, &device_state, kernel, devices));
            }
            if let Err(error) = self.sweeper.sweep_if_due(kernel, &self.device_specs, &device_state) {
                tracing::warn!(%error, "could not sweep the connection table");
            }
        }
        let mut attach_errors = BTreeMap::new();
        let hooks = (!is_settled).then(|| tables::hooks(&device_state));
        if let Some(hooks) = hooks.filter(|hooks| is_due || has_new_lans || *hooks != self.hooks) {
            attach_errors = kernel.attach(&hooks)?;
            // If any attachment failed, clear the cache so that the next pass retries.
            self.hooks = if attach_errors.is_empty() { hooks } else { BTreeMap::new() };
        }
        let guests = self.guests.borrow().next(plan, &device_state.local.devices);
        if let Some(guests) = guests {
            self.guests.send_replace(Arc::new(guests));
        }
        attach_errors.into_iter().for_each(|(interface, error)| device_state.exclude(interface, error));
        // Enable traffic last.
        if let Some(devices) = self.devices.as_mut().filter(|_| !is_settled) {
            devices.activate(&self.device_specs, &mut device_state);
        }
        self.announcer.announce(plan, &device_state, is_due);
        apply_result?;
        if !device_state.errors.is_empty() {
            return Ok(device_state.errors);
        }
        self.settled = Some(device_state);
        Ok(DeviceErrors::new())
    }

    /// Collects drop and loss counters and polls the table inspection. No caller waits for this work.
    fn housekeep(&mut self) {
        let is_idle = self.is_idle();
        let Some(kernel) = &mut self.kernel else { return };
        if let Ok(accounts) = kernel.accounts() {
            self.isolator.record_usage(accounts);
        }
        if let Ok(dropped) = kernel.dropped() {
            self.drops.set(dropped);
            if self.counters_reported_at.elapsed() >= COUNTER_REPORT_INTERVAL {
                self.counters_reported_at = Instant::now();
                self.reports.set_dropped(dropped);
                self.reports.set_usage(self.isolator.ledger.report());
            }
        }
        if let Ok(lost) = kernel.lost() {
            self.recorder.update_lost(lost);
        }
        self.guard.poll(kernel, is_idle);
    }

    fn reconcile_devices(&mut self, link_events: LinkEvents, is_due: bool) -> io::Result<DeviceState> {
        if self.devices.is_none() {
            self.devices = Some(Devices::discover(&self.host)?);
        }
        let Some(devices) = &mut self.devices else { return Ok(DeviceState::default()) };
        devices.apply_events(link_events)?;
        if is_due {
            devices.check_namespaces();
        }
        if is_due && self.links_read_at.elapsed() >= LINK_RESYNC_INTERVAL {
            devices.reload()?;
            self.links_read_at = Instant::now();
        }
        devices.reconcile(&self.device_specs)
    }

    fn load_program(&mut self) -> Result<Kernel, ReconcileError> {
        if let Some((failed_at, message)) = &self.load_failure
            && failed_at.elapsed() < LOAD_RETRY_DELAY
        {
            return Err(ReconcileError::RecentLoadFailure(message.clone()));
        }
        let mut result = open_kernel(&self.host.pin_dir).map_err(ReconcileError::Kernel);
        if let Ok(kernel) = &mut result {
            self.recorder.start(kernel);
        }
        self.load_failure = result.as_ref().err().map(|error| (Instant::now(), chain(error).to_string()));
        result
    }

    /// Traces a packet and sends the result to the requester.
    pub(super) fn handle_trace(&mut self, TraceJob { origin, frame, reply }: TraceJob) {
        // The requester may have cancelled.
        drop(reply.send(self.trace(origin, &frame)));
    }

    fn trace(&mut self, origin: PacketOrigin, frame: &[u8]) -> Result<TestRun, TraceError> {
        let kernel = self.kernel.as_mut().ok_or(TraceError::NoProgram)?;
        match origin {
            PacketOrigin::Sent(port) => {
                let guests = Arc::clone(&self.guests.borrow());
                let entry = guests.all().find(|(_, guest)| guest.port == port);
                let (interface, _) = entry.ok_or(TraceError::NoPort(port))?;
                Ok(kernel.try_sent(interface, frame)?)
            }
            PacketOrigin::Received(peer, network) => Ok(kernel.try_received(peer, network, frame)?),
        }
    }

    /// Shuts down without a successor. Removes all kernel state if no port is left, and otherwise leaves
    /// forwarding in place.
    pub(super) fn shut_down(self) {
        if self.plan.is_none() || !self.device_specs.plugs.is_empty() {
            return;
        }
        if let Some(Err(error)) = self.devices.map(Devices::remove) {
            tracing::warn!(error = %chain(&error), "could not remove some interfaces");
        }
        if let Some(Err(error)) = self.kernel.map(Kernel::remove) {
            tracing::warn!(error = %chain(&error), "could not unload the eBPF program");
        }
        // Removal may fail, because other nodes can have pins in the same parent directory.
        for dir in self.host.pin_dir.ancestors().take(2) {
            drop(fs::remove_dir(dir));
        }
    }
}

/// Loads the program on a thread of its own. The loader parses all of the kernel's type information, and the
/// allocator would keep that memory for a thread that lives on.
fn open_kernel(pin_dir: &Path) -> Result<Kernel, prismnet_ebpf::Error> {
    thread::scope(|scope| {
        let loader = thread::Builder::new().spawn_scoped(scope, || Kernel::open(pin_dir))?;
        loader.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
