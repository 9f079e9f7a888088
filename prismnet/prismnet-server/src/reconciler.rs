//! The reconciler: compares the desired state with the kernel's, and changes what differs.
//!
//! It is woken by plans, by whoever changes an interface, and by a timer, and looks at everything each time; what did not work is tried again by the
//! next look. Whoever comes has rules before anybody can reach them, and gets packets last; whoever goes gets no packets first. `worker` does that,
//! by `tables` (what the program is to know) and `crate::devices`.
//!
//! Packets go on when the process ends. Only one process at a time changes the kernel. When the last port is gone and the process ends in good order,
//! it leaves nothing there.

mod announcer;
mod capacity;
mod drops;
mod guard;
mod host;
mod isolator;
mod requirements;
mod sweeper;
mod tables;
mod tracer;
mod worker;

use std::{future::pending, io, mem, sync::Arc, time::Duration};

use metadata_store::Version;
use photon_records::Informer;
use photon_registry::Verdicts;
use photon_runtime::{Context, StartError, Takeover};
use tokio::{
    sync::{mpsc, watch},
    task::{JoinError, spawn_blocking},
    time::{Interval, MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::tracer::{TraceError, Tracer, Way};
use self::{announcer::Announcer, drops::Drops, isolator::Isolator, tracer::Attempt, worker::Worker};
use crate::{
    budget::Ledger,
    config::{Config, NodeConfig},
    desired_state::DesiredState,
    devices::{LinkEvents, LinkMonitor, ServiceNamespace},
    editor::Editor,
    encryption,
    flows::{Archive, Recorder},
    metadata::{keys, records::MachineRecord},
    plan::{Plan, Site},
    reports::Reports,
    services::{self, GuestDirectory, Instances},
};

/// Where the kernel keeps programs and tables that outlive processes.
const PINS: &str = "/sys/fs/bpf/prismnet";
/// Between two looks without a reason. So long somebody's interface or program may be missing.
const TICK: Duration = Duration::from_millis(500);
/// Between two writes of how the machine is. Whoever waits for it asks the process itself, if that is possible.
const PAUSE: Duration = Duration::from_millis(10);
/// How long a new process waits for the records until it takes over without them.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);

/// Where flows are written down, below `data_dir`.
const FLOWS: &str = "flows";

/// What a machine can say of its packets.
#[derive(Debug, Clone)]
pub(crate) struct Witness {
    pub(crate) archive: Archive,
    pub(crate) trials: Tracer,
    pub(crate) vxlan_port: u16,
    pub(crate) plans: watch::Receiver<Arc<Plan>>,
    /// How the machine is.
    pub(crate) reports: watch::Receiver<MachineRecord>,
}

/// Starts the machine's part: what follows the records, what keeps the kernel by them, and what tells how that goes.
pub(crate) fn start(
    node: &NodeConfig,
    config: &Config,
    editor: &Editor,
    verdicts: Verdicts,
    context: &Context,
) -> Result<Witness, StartError> {
    let (name, address, store) = (node.machine()?, node.reached_at(), editor.store());
    let condition = context.health.condition("networks");
    let first = Plan::new(Site::new(name.clone(), address));
    let (feed, plans) =
        Informer::<DesiredState, Plan>::new(store.clone(), keys::PREFIX, &config.data_dir, first, condition)?;
    let feed = feed.pass_on(&context.takeover);
    context.tasks.spawn_critical("feed", feed.run(context.tasks.shutdown()));
    let (drops, reports) =
        (Drops::default(), Reports::new(config.registry.machine(), config.asked_at(context)));
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(drops.clone())));
    let (takeover, draining) = (context.takeover.clone(), context.shutdown.draining());
    let host = host::tell(
        keys::host(&name),
        address,
        node.clone(),
        store.clone(),
        takeover.clone(),
        draining.clone(),
    );
    context.tasks.spawn("host", host);
    let (key, heard) = (keys::machine(&name), reports.subscribe());
    let told = photon_records::report_status(
        key,
        heard.clone(),
        PAUSE,
        store.clone(),
        takeover.clone(),
        draining.clone(),
    );
    context.tasks.spawn("machine", told);
    let ledger = Ledger::default();
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(ledger.clone())));
    let (guests, books) = watch::channel(Arc::new(GuestDirectory::default()));
    let room = ServiceNamespace::new().inspect_err(unheard).ok().map(Arc::new);
    if let Some(room) = &room {
        let instances = Instances::new(node.instances.as_deref(), context)?;
        let shared = services::ServiceContext::new(books, ledger.clone(), &context.metrics);
        services::start(room, shared, node, instances, editor, context)?;
    }
    let archive = Archive::new(config.data_dir.join(FLOWS));
    let (help, lost) = ("Lost flow records", archive.lost().clone());
    context.metrics.register(|registry| registry.register("lost_flow_records", help, lost));
    let recorder = Recorder::new(archive.clone(), guests.subscribe(), plans.clone());
    let uplinks = context.health.condition("uplinks");
    uplinks.ok();
    let worker = Worker::new(
        name,
        (node.clone(), Announcer::new(verdicts), uplinks),
        (room, guests),
        (reports, recorder),
        drops,
        Isolator::new(
            address,
            ledger,
            context.health.notice("node access"),
            context.health.notice("budgets"),
        ),
    );
    let (trials, attempts) = Tracer::new();
    let barrier = encryption::start(node, &config.data_dir, store, plans.clone(), context)?;
    context
        .tasks
        .spawn_critical("reconciler", keep(worker, plans.clone(), attempts, barrier, takeover, draining));
    Ok(Witness {
        archive,
        trials,
        vxlan_port: node.vxlan_port.unwrap_or(crate::devices::VXLAN_PORT),
        reports: heard,
        plans,
    })
}

async fn keep(
    mut worker: Worker,
    mut plans: watch::Receiver<Arc<Plan>>,
    attempts: mpsc::Receiver<Attempt>,
    mut barrier: encryption::Barrier,
    takeover: Takeover,
    draining: CancellationToken,
) -> Result<(), JoinError> {
    let begins = async {
        // An old process goes on until this one knows what is wanted. Where there are no records, there is nothing to know.
        drop(timeout(KNOWN_WITHIN, plans.wait_for(|plan| plan.version > Version::ABSENT)).await);
        takeover.succeed().await;
        barrier.wait().await;
        takeover.turn().await
    };
    let Some(_turn) = draining.run_until_cancelled(begins).await else { return Ok(()) };
    let mut alarms = Alarms::new(attempts);
    let mut is_due = true;
    loop {
        let plan = Arc::clone(&plans.borrow_and_update());
        let (news, attempt) = (mem::take(&mut alarms.news), alarms.attempt.take());
        let step = move || {
            worker.step(&plan, news, is_due);
            if let Some(attempt) = attempt {
                worker.attempt(attempt);
            }
            worker
        };
        worker = spawn_blocking(step).await?;
        match draining.run_until_cancelled(alarms.wait(&mut plans)).await {
            Some(is_time) => is_due = is_time,
            None => break,
        }
    }
    let is_followed = takeover.is_followed();
    // Who follows begins with the records of flows that are not written yet.
    spawn_blocking(move || if is_followed { drop(worker) } else { worker.end() }).await
}

/// What wakes the worker.
struct Alarms {
    ticks: Interval,
    /// `None`: nobody can be heard.
    ear: Option<LinkMonitor>,
    news: LinkEvents,
    attempts: mpsc::Receiver<Attempt>,
    /// A packet that somebody wants to have tried.
    attempt: Option<Attempt>,
}

impl Alarms {
    fn new(attempts: mpsc::Receiver<Attempt>) -> Self {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let ear = LinkMonitor::open().inspect_err(deaf).ok();
        Self { ticks, ear, news: LinkEvents::default(), attempts, attempt: None }
    }

    /// Waits until there is something to do. Returns whether it is time to look at everything.
    async fn wait(&mut self, plans: &mut watch::Receiver<Arc<Plan>>) -> bool {
        tokio::select! {
            changed = plans.changed() => {
                if changed.is_err() {
                    // Without any more plans, the process is ending.
                    pending::<()>().await;
                }
                false
            }
            heard = hear(self.ear.as_mut(), &mut self.news) => {
                if let Err(error) = heard {
                    deaf(&error);
                    self.ear = None;
                }
                false
            }
            Some(attempt) = self.attempts.recv() => {
                self.attempt = Some(attempt);
                false
            }
            _ = self.ticks.tick() => true,
        }
    }
}

async fn hear(ear: Option<&mut LinkMonitor>, news: &mut LinkEvents) -> io::Result<()> {
    match ear {
        Some(ear) => ear.hear(news).await,
        None => pending().await,
    }
}

fn unheard(error: &io::Error) {
    tracing::error!(%error, "DHCP and DNS for guests are unavailable, because their network namespace is missing");
}

fn deaf(error: &io::Error) {
    tracing::error!(%error, "cannot subscribe to interface changes; polling twice a minute");
}
