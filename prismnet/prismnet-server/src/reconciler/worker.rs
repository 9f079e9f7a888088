//! One look at everything: what is wanted, what there is, and what has to be done.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use metadata_store::Version;
use photon_runtime::{Condition, errors::chain};
use prismnet_ebpf::{Hook, Kernel, TestRun};
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    announcer::Announcer,
    capacity,
    drops::Drops,
    guard::Guard,
    isolator::Isolator,
    requirements,
    sweeper::Sweeper,
    tables::{self, Tables},
    tracer::{Attempt, TraceError, Way},
};
use crate::{
    config::NodeConfig,
    devices::{Arranged, DeviceErrors, DeviceSpecs, Devices, LinkEvents, Purpose, ServiceNamespace},
    flows::Recorder,
    metadata::records::PlugRecord,
    plan::Plan,
    reports::Reports,
    services::GuestDirectory,
};

/// Between two looks at whether news of interfaces were lost.
const READ_EVERY: Duration = Duration::from_secs(30);
/// Between two times that others are told how many packets were dropped.
const COUNT_EVERY: Duration = Duration::from_secs(10);
/// Between two attempts to load the program, which takes a tenth of a second.
const LOAD_AGAIN: Duration = Duration::from_secs(5);
const TRUNCATED: &str =
    "the project has more rules, routes or addresses than fit on this node, and some are not in effect";

/// Changes the kernel.
#[derive(Debug)]
pub(super) struct Worker {
    machine: String,
    /// Where the program is kept.
    folder: PathBuf,
    config: NodeConfig,
    announcer: Announcer,
    /// What `photon status` says of the uplinks.
    condition: Condition,
    /// Where guests are answered, and who they are.
    room: Option<Arc<ServiceNamespace>>,
    guests: watch::Sender<Arc<GuestDirectory>>,
    reports: Reports,
    recorder: Recorder,
    drops: Drops,
    devices: Option<Devices>,
    kernel: Option<Kernel>,
    tables: Tables,
    isolator: Isolator,
    sweeper: Sweeper,
    /// Projects whose rows do not all fit into the tables.
    truncated: BTreeSet<String>,
    /// Where the program runs.
    hooks: BTreeMap<u32, Hook>,
    plan: Option<Arc<Plan>>,
    wishes: DeviceSpecs,
    /// The interfaces, if all of them are as they are wanted. `None`: they have to be looked at.
    settled: Option<Arranged>,
    /// When the program could not be loaded, and why.
    unloaded: Option<(Instant, String)>,
    guard: Guard,
    read: Instant,
    counted: Instant,
    /// What the log says of ports that do not work.
    told: BTreeMap<Uuid, String>,
}

/// Why nothing more could be done.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the node's interfaces cannot be changed")]
    Devices(#[from] io::Error),
    #[error("could not configure the eBPF data path")]
    Kernel(#[from] prismnet_ebpf::Error),
    /// The words of an attempt that was made a moment ago.
    #[error("{0}")]
    Unloaded(String),
}

impl Worker {
    pub(super) fn new(
        machine: String,
        (config, announcer, condition): (NodeConfig, Announcer, Condition),
        (room, guests): (Option<Arc<ServiceNamespace>>, watch::Sender<Arc<GuestDirectory>>),
        (reports, recorder): (Reports, Recorder),
        drops: Drops,
        isolator: Isolator,
    ) -> Self {
        // The kernel takes no dots in these names.
        let folder = PathBuf::from(super::PINS).join(machine.replace('.', "_"));
        Self {
            machine,
            folder,
            config,
            announcer,
            condition,
            room,
            guests,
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
            wishes: DeviceSpecs::default(),
            settled: None,
            unloaded: None,
            guard: Guard::new(),
            read: Instant::now(),
            counted: Instant::now(),
            told: BTreeMap::new(),
        }
    }

    /// Makes everything as it is wanted, as far as that is possible, and tells how it is then. `is_due`: what nobody tells of may have changed as
    /// well.
    pub(super) fn step(&mut self, plan: &Arc<Plan>, news: LinkEvents, is_due: bool) {
        // The empty plan at the beginning says nothing of the ports that there are.
        if plan.version == Version::ABSENT {
            return;
        }
        let is_known = self.plan.as_ref().is_some_and(|known| Arc::ptr_eq(known, plan));
        // Most news are of what was done here.
        let is_new = self.devices.as_ref().is_none_or(|devices| devices.is_new(&news));
        if is_known && !is_due && !is_new {
            return;
        }
        let mut is_other = is_due || is_new;
        if !is_known {
            let wishes = DeviceSpecs {
                room: self.room.clone(),
                vxlan_port: self.config.vxlan_port,
                ..requirements::wishes(plan, &self.config.physical)
            };
            // Most changes are of ports that are plugged in elsewhere.
            is_other |= !wishes.are(&self.wishes);
            (self.wishes, self.plan) = (wishes, Some(Arc::clone(plan)));
        }
        if is_other {
            self.settled = None;
        }
        let mut failures = match self.work(plan, news, is_due) {
            Ok(found) => {
                let shared = found.iter().filter(
                    |(purpose, _)| !matches!(purpose, Purpose::Port(id) if plan.projects.contains_key(id)),
                );
                self.warn(shared.map(|(_, problem)| chain(problem).to_string()).next());
                requirements::failures(plan, &found)
            }
            Err(failure) => {
                let why = chain(&failure).to_string();
                self.warn(Some(why.clone()));
                self.wishes.plugs.keys().map(|id| (*id, why.clone())).collect()
            }
        };
        for project in &self.truncated {
            let is_own = |id: &&Uuid| plan.projects.get(id).is_some_and(|owner| **owner == *project);
            failures.extend(self.wishes.plugs.keys().filter(is_own).map(|id| (*id, TRUNCATED.to_owned())));
        }
        requirements::log(&self.told, &failures);
        let guests = self.wishes.plugs.values().filter(|plug| !matches!(plug.place, PlugRecord::Host { .. }));
        self.reports.tell(plan.version, guests.count(), &failures);
        self.told = failures;
        if is_due {
            self.tend();
        }
    }

    fn warn(&self, problem: Option<String>) {
        match problem {
            Some(problem) => self.condition.ok_with(format!("degraded: {problem}")),
            None => self.condition.ok(),
        }
    }

    fn work(&mut self, plan: &Plan, news: LinkEvents, is_due: bool) -> Result<DeviceErrors, Failure> {
        let settled = self.settled.take();
        let is_settled = settled.is_some();
        let mut arranged = match settled {
            Some(settled) => settled,
            None => self.arrange(news, is_due).inspect_err(|_error| self.devices = None)?,
        };
        self.isolator.update(&self.machine, &self.config, plan, &arranged, is_settled);
        let mut parts = self.tables.next(plan, &arranged);
        parts.extend(self.isolator.parts());
        self.truncated = capacity::fit(&mut parts, || plan.owners());
        if self.kernel.is_none() {
            self.kernel = Some(self.load()?);
        }
        let Some(kernel) = &mut self.kernel else { return Ok(arranged.errors) };
        // A map that cannot be written must not keep the others from changing.
        let isolated = kernel.isolate(&self.isolator.isolation);
        let applied = kernel.apply(&parts).and(isolated);
        if is_due {
            kernel.look_around();
            if let Err(error) = self.sweeper.tend(kernel, &self.wishes, &arranged) {
                tracing::warn!(%error, "could not sweep the connection table");
            }
        }
        let mut closed = BTreeMap::new();
        let hooks = (!is_settled).then(|| tables::hooks(&arranged));
        if let Some(hooks) = hooks.filter(|hooks| is_due || *hooks != self.hooks) {
            closed = kernel.attach(&hooks)?;
            // Where it does not run, the next look tries again.
            self.hooks = if closed.is_empty() { hooks } else { BTreeMap::new() };
        }
        let guests = self.guests.borrow().next(plan, &arranged.here.devices);
        if let Some(guests) = guests {
            self.guests.send_replace(Arc::new(guests));
        }
        closed.into_iter().for_each(|(interface, error)| arranged.leave_out(interface, error));
        // From now on, packets come.
        if let Some(devices) = self.devices.as_mut().filter(|_| !is_settled) {
            devices.open(&self.wishes, &mut arranged);
        }
        self.announcer.announce(plan, &arranged, is_due);
        applied?;
        if !arranged.errors.is_empty() {
            return Ok(arranged.errors);
        }
        self.settled = Some(arranged);
        Ok(DeviceErrors::new())
    }

    /// Does what nobody waits for: counts what the program has dropped and lost, and has its tables looked through.
    fn tend(&mut self) {
        let Some(kernel) = &mut self.kernel else { return };
        if let Ok(accounts) = kernel.accounts() {
            self.isolator.count(accounts);
        }
        if let Ok(dropped) = kernel.dropped() {
            self.drops.set(dropped);
            if self.counted.elapsed() >= COUNT_EVERY {
                self.counted = Instant::now();
                self.reports.count(dropped);
                self.reports.set_usage(self.isolator.ledger.report());
            }
        }
        if let Ok(lost) = kernel.lost() {
            self.recorder.count(lost);
        }
        self.guard.tend(kernel);
    }

    fn arrange(&mut self, news: LinkEvents, is_due: bool) -> io::Result<Arranged> {
        if self.devices.is_none() {
            self.devices = Some(Devices::find(&self.machine)?);
        }
        let Some(devices) = &mut self.devices else { return Ok(Arranged::default()) };
        devices.learn(news)?;
        if is_due {
            devices.look();
        }
        if is_due && self.read.elapsed() >= READ_EVERY {
            devices.read()?;
            self.read = Instant::now();
        }
        devices.arrange(&self.wishes)
    }

    fn load(&mut self) -> Result<Kernel, Failure> {
        if let Some((failed, why)) = &self.unloaded
            && failed.elapsed() < LOAD_AGAIN
        {
            return Err(Failure::Unloaded(why.clone()));
        }
        let mut loaded = Kernel::open(&self.folder).map_err(Failure::Kernel);
        if let Ok(kernel) = &mut loaded {
            self.recorder.begin(kernel);
        }
        self.unloaded = loaded.as_ref().err().map(|error| (Instant::now(), chain(error).to_string()));
        loaded
    }

    /// Tries the way of a packet, and answers who wants to know it.
    pub(super) fn attempt(&mut self, Attempt { way, frame, answer }: Attempt) {
        // They may have gone away.
        drop(answer.send(self.tried(way, &frame)));
    }

    fn tried(&mut self, way: Way, frame: &[u8]) -> Result<TestRun, TraceError> {
        let kernel = self.kernel.as_mut().ok_or(TraceError::NoProgram)?;
        match way {
            Way::Sent(port) => {
                let guests = Arc::clone(&self.guests.borrow());
                let found = guests.all().find(|(_, guest)| guest.port == port);
                let (interface, _) = found.ok_or(TraceError::NoPort(port))?;
                Ok(kernel.try_sent(interface, frame)?)
            }
            Way::Received(machine, network) => Ok(kernel.try_received(machine, network, frame)?),
        }
    }

    /// The process ends, and no other one goes on in its place. Where there is no port any more, nothing stays; else packets go on.
    pub(super) fn end(self) {
        if self.plan.is_none() || !self.wishes.plugs.is_empty() {
            return;
        }
        if let Some(Err(error)) = self.devices.map(Devices::remove) {
            tracing::warn!(error = %chain(&error), "some interfaces stay");
        }
        if let Some(Err(error)) = self.kernel.map(Kernel::remove) {
            tracing::warn!(error = %chain(&error), "the eBPF program stays loaded");
        }
        // Other machines may have theirs beside it.
        for folder in self.folder.ancestors().take(2) {
            drop(fs::remove_dir(folder));
        }
    }
}
