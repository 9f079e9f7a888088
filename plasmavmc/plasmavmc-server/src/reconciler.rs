//! The reconciler, which runs this node's instances as their records specify.
//!
//! `crew` has somebody look after each instance (`worker`): whenever something happens, `steps` decides by what is wanted and what there is
//! what comes next, and `job` does it. What was done is in `past`, for a new process; what is left of instances that are gone, `sweep`
//! finds.
//!
//! Guests go on when the process ends, and the next one finds them. Only one process at a time looks after them, and it tells nobody
//! anything before it has found them all.

mod backoff;
mod backups;
mod claims;
mod copies;
mod failover;
mod guests;
mod host_shutdown;
mod incoming;
mod job;
mod journal;
mod lease;
mod live_read;
mod messages;
pub(crate) mod metrics;
mod observed;
mod power_off;
mod run;
mod steps;
mod sweep;
mod templates;
mod transfer_slots;
mod transfers;
mod worker;
mod workers;

use std::{path::Path, sync::Arc, time::Duration};

use metadata_store::Version;
use photon_records::Informer;
use photon_runtime::{Context, StartError};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::{
    claims::Claims,
    failover::FailoverController,
    guests::Guests,
    host_shutdown::HostShutdown,
    job::Tools,
    journal::Journal,
    lease::Lease,
    metrics::InstanceMetrics,
    sweep::Sweeper,
    templates::{Nursery, Templates},
    transfer_slots::TransferSlots,
    workers::Workers,
};
use crate::{
    backups::Targets,
    config::{Config, NodeConfig},
    copies::{Copies, Tunnels},
    desired_state::DesiredState,
    editor::{Author, Editor},
    hypervisor::{Guest, Hypervisor},
    images::Images,
    metadata::{
        keys,
        records::{HostRecord, MachineRecord},
    },
    networks::Networks,
    plan::Plan,
    reports::{self, Reports},
    volumes::Volumes,
};

/// Between two writes of by which records the machine works. Nobody waits for that.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a new process waits for the records until it takes over without them.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);
/// What still tells others of the machine has so long to come to its end.
const TOLD_WITHIN: Duration = Duration::from_secs(3);

/// What the machine's part is made of.
#[derive(Debug)]
pub(crate) struct Parts<'a> {
    pub(crate) node: &'a NodeConfig,
    pub(crate) config: &'a Config,
    pub(crate) editor: Editor,
    pub(crate) images: Images,
    pub(crate) networks: Networks,
    pub(crate) context: &'a Context,
}

/// The guests of this machine. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Reconciler {
    plans: watch::Receiver<Arc<Plan>>,
    tools: Arc<Tools>,
}

impl Reconciler {
    /// Starts what follows the records, and what makes them real.
    pub(crate) async fn start(parts: Parts<'_>) -> Result<Self, StartError> {
        let Parts { node, config, editor, images, networks, context } = parts;
        let (machine, data_dir) = (node.machine()?, config.data_dir.as_path());
        let hypervisor = Hypervisor::find(node, data_dir).await?;
        let host = host((node, config), data_dir, &hypervisor, context)?;
        let (store, condition) = (editor.store().clone(), context.health.condition("instances"));
        let first = Plan::new(machine.clone());
        let (feed, plans) =
            Informer::<DesiredState, Plan>::new(store, keys::PREFIX, data_dir, first, condition)?;
        let feed = feed.pass_on(&context.takeover);
        context.tasks.spawn_critical("feed", feed.run(context.tasks.shutdown()));
        let (volumes, own) = (Volumes::new(data_dir)?, (machine.as_str().into(), node.address));
        let copies = Copies::new(own, editor.clone(), hypervisor.clone(), volumes.clone());
        let templates = Templates::open(data_dir, hypervisor.clone(), plans.clone())?;
        let reports = Reports::default();
        let figures = InstanceMetrics {
            machine: machine.as_str().into(),
            data_dir: data_dir.to_owned(),
            reports: reports.clone(),
            hosts: editor.hosts().clone(),
            images: images.clone(),
        };
        let tools = Tools {
            author: Author { is_operator: false, name: format!("machine {machine}") },
            machine,
            hypervisor,
            volumes,
            copies,
            backups: Targets::new(editor.store().clone(), config),
            claims: Claims::default(),
            transfers: TransferSlots::new(),
            ways: Tunnels::new(editor.hosts().clone(), context),
            images,
            networks,
            editor,
            reports,
            tally: figures.show(&context.metrics),
            diary: Journal::open(data_dir)?,
            guests: Guests::default(),
            templates,
            lease: Lease::default(),
            host_shutdown: HostShutdown::new(data_dir),
            leaving: CancellationToken::new(),
        };
        let reconciler = Self { plans: plans.clone(), tools: Arc::new(tools) };
        context
            .tasks
            .spawn_critical("reconciler", keep(Arc::clone(&reconciler.tools), host, plans, context.clone()));
        Ok(reconciler)
    }

    /// The guest of an instance, if it runs here, or has run last.
    pub(crate) fn guest(&self, instance: Uuid) -> Option<Guest> {
        self.tools.guests.get(instance)
    }

    /// The copies that other machines have here.
    pub(crate) fn copies(&self) -> &Copies {
        &self.tools.copies
    }

    /// What this machine is called.
    pub(crate) fn machine(&self) -> &str {
        &self.tools.machine
    }

    /// What this machine works by now.
    pub(crate) fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.plans.borrow())
    }
}

/// What everybody may know of the machine.
fn host(
    (node, config): (&NodeConfig, &Config),
    data_dir: &Path,
    hypervisor: &Hypervisor,
    context: &Context,
) -> Result<HostRecord, StartError> {
    let (accelerator, accelerator_reason) = hypervisor.accelerator();
    Ok(HostRecord {
        zone: node.zone.clone(),
        capacity: reports::capacity(node, data_dir)?,
        accelerator: accelerator.to_owned(),
        accelerator_reason: accelerator_reason.to_owned(),
        node: config.registry.machine(),
        api: config.asked_at(context),
        capabilities: Some(hypervisor.capabilities().clone()),
    })
}

async fn keep(tools: Arc<Tools>, host: HostRecord, mut plans: watch::Receiver<Arc<Plan>>, context: Context) {
    let (takeover, draining) = (context.takeover.clone(), context.shutdown.draining());
    let begins = async {
        if takeover.is_under_way() {
            // The old process goes on until this one knows what is wanted.
            drop(timeout(KNOWN_WITHIN, plans.wait_for(|plan| plan.version > Version::ABSENT)).await);
        }
        takeover.succeed().await;
        let turn = takeover.turn().await;
        let lease = lease::keep(&tools, plans.clone());
        let plan = Arc::clone(&plans.borrow_and_update());
        (turn, lease, Workers::begin(Arc::clone(&tools), &plan).await)
    };
    let Some((turn, mut lease, mut crew)) = draining.run_until_cancelled(begins).await else { return };
    let (strays, mut found) = mpsc::channel(1);
    let sweeper = Sweeper::new(Arc::clone(&tools), plans.clone(), strays);
    let nursery = Nursery::new(Arc::clone(&tools), plans.clone());
    tell_version(&tools, host.node.clone(), plans.clone(), &context);
    let mut others = accompany(&tools, host, (sweeper, nursery));
    let reconciler = Reconciler { plans: plans.clone(), tools: Arc::clone(&tools) };
    others.spawn(async move {
        reconciler.tools.leaving.run_until_cancelled(Box::pin(reconciler.run_schedules())).await;
    });
    loop {
        let plan = Arc::clone(&plans.borrow_and_update());
        crew.follow(&plan);
        tokio::select! {
            () = draining.cancelled() => break,
            Ok(()) = plans.changed() => {}
            Some(ended) = crew.ended() => crew.dismiss(ended),
            Some(strays) = found.recv() => crew.take_in(strays),
        }
    }
    crew.leave().await;
    let all = async { while others.join_next().await.is_some() {} };
    if timeout(TOLD_WITHIN, all).await.is_err() {
        others.shutdown().await;
    }
    // The next process has some seconds to write it.
    lease.shutdown().await;
    // From now on, guests are the next process's.
    drop(turn);
}

/// Tells everybody by which records the machine works, from now on.
fn tell_version(tools: &Tools, node: String, plans: watch::Receiver<Arc<Plan>>, context: &Context) {
    let record = move |plan: &Arc<Plan>| MachineRecord {
        node: node.clone(),
        version: plan.version,
        ..MachineRecord::default()
    };
    let (key, store) = (keys::machine(&tools.machine), tools.editor.store().clone());
    let (takeover, draining) = (context.takeover.clone(), context.shutdown.draining());
    let told = photon_records::report_status_as(key, (plans, record), PAUSE, store, takeover, draining);
    context.tasks.spawn("machine", told);
}

/// Starts whatever else is done as long as the machine's guests are this process's.
fn accompany(tools: &Arc<Tools>, host: HostRecord, (sweeper, nursery): (Sweeper, Nursery)) -> JoinSet<()> {
    let (mut others, own) = (JoinSet::new(), Arc::clone(tools));
    others.spawn(async move { own.reports.write(&own.machine, own.editor.store(), &own.leaving).await });
    let own = Arc::clone(tools);
    others.spawn(async move {
        let key = keys::host(&own.machine);
        own.leaving.run_until_cancelled(reports::tell_host(&key, &host, own.editor.store())).await;
    });
    let leaving = tools.leaving.clone();
    others.spawn(async move {
        leaving.run_until_cancelled(sweeper.run()).await;
    });
    let leaving = tools.leaving.clone();
    others.spawn(async move {
        leaving.run_until_cancelled(nursery.run()).await;
    });
    let own = Arc::clone(tools);
    others.spawn(async move {
        own.leaving.run_until_cancelled(own.host_shutdown.poll()).await;
    });
    let (leaving, rescuer) = (tools.leaving.clone(), FailoverController::new(Arc::clone(tools)));
    others.spawn(async move {
        leaving.run_until_cancelled(rescuer.run()).await;
    });
    others
}
