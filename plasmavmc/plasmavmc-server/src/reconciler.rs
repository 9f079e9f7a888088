//! The reconciler, which runs this node's instances as their records specify.
//!
//! `workers` runs one `worker` per instance. On every event, `steps` compares the desired and observed state
//! to choose the next steps, and `job` executes them. `journal` persists completed actions for the next
//! process, and `sweep` finds leftovers of deleted instances.
//!
//! Guests keep running when this process exits, and the next process adopts them. Only one process manages
//! them at a time, and it reports no status until it has found them all.

mod archives;
mod assignment;
mod backoff;
mod backup_views;
mod backups;
mod claims;
mod failover;
mod guests;
mod handovers;
mod host_shutdown;
mod incoming;
mod job;
mod journal;
mod lease;
mod messages;
pub(crate) mod metrics;
mod observed;
mod power_off;
mod protection;
mod rehearsals;
mod replication;
mod run;
mod silence;
mod snapshot_transfers;
mod source_checks;
mod standby;
mod start_order;
mod steps;
mod sweep;
mod templates;
mod transfer_slots;
mod transfers;
mod unneeded_replicas;
mod worker;
mod workers;

use std::{
    fs::{File, TryLockError},
    path::Path,
    sync::Arc,
    time::Duration,
};

use metadata_store::Version;
use photon_records::Informer;
use photon_runtime::{Context, StartError};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::{
    backup_views::ViewRequests,
    claims::Claims,
    failover::FailoverController,
    guests::Guests,
    handovers::Handovers,
    host_shutdown::HostShutdown,
    job::NodeServices,
    journal::Journal,
    lease::Lease,
    metrics::InstanceMetrics,
    protection::ProtectionChecks,
    silence::HungGuests,
    source_checks::SourceChecks,
    start_order::StartOrder,
    sweep::Sweeper,
    templates::{TemplateBuilder, Templates},
    transfer_slots::TransferSlots,
    workers::Workers,
};
pub(crate) use self::{
    messages::{IO_ERROR, RESTARTED},
    rehearsals::Findings,
    silence::KILLED as KILLED_AFTER_HANG,
    transfers::TemporarySnapshot,
};
use crate::{
    api::Peers,
    backups::Targets,
    config::{Config, NodeConfig},
    desired_state::DesiredState,
    editor::{Author, Editor},
    hypervisor::{Guest, Hypervisor, LeaseFile},
    images::Images,
    metadata::{
        keys,
        records::{HostRecord, NodeRecord},
    },
    networks::Networks,
    plan::Plan,
    replicas::{Copies, Tunnels},
    reports::{self, Reports},
    usage::{NodeUsage, UsageDeps},
    volumes::Volumes,
};

/// Minimum interval between reports of the store version that this node has applied. No request waits for
/// these reports.
const VERSION_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a new process waits for the records before it takes over without them.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// How long background tasks, such as status reporting, may take to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// `photon restore` locks this file in the data directory while it puts the disks of a new host back.
const RESTORE_LOCK_FILE: &str = "restore.lock";

/// The dependencies needed to start the reconciler.
#[derive(Debug)]
pub(crate) struct ReconcilerDeps<'a> {
    pub(crate) node: &'a NodeConfig,
    pub(crate) config: &'a Config,
    pub(crate) editor: Editor,
    pub(crate) images: Images,
    pub(crate) networks: Networks,
    pub(crate) context: &'a Context,
}

/// A handle to this node's reconciler and its guests. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Reconciler {
    plans: watch::Receiver<Arc<Plan>>,
    services: Arc<NodeServices>,
}

impl Reconciler {
    /// Starts the informer that watches the records, and the task that reconciles them.
    pub(crate) async fn start(deps: ReconcilerDeps<'_>) -> Result<Self, StartError> {
        let ReconcilerDeps { node, config, editor, images, networks, context } = deps;
        let node_name = node.node_name()?;
        let data_dir = config.data_dir.as_path();
        let fencing_time = Duration::from_secs(node.fencing_time_s);
        // During a takeover, the old process still renews the lease.
        let inherited_lease = LeaseFile::inherited(data_dir).filter(|_| !context.takeover.is_in_progress());
        let renewal = lease::StartupRenewal::spawn(inherited_lease, &node_name, &editor, fencing_time);
        let hypervisor = Hypervisor::probe(node, data_dir).await?;
        hypervisor.warn_of_emulation(node.accelerator, &context.health);
        hypervisor.warn_of_missing_confinement(&context.health);
        let host = host_record((node, config), data_dir, &hypervisor, context)?;
        let store = editor.store().clone();
        let condition = context.health.condition("instances");
        let initial_plan = Plan::new(node_name.clone());
        let (informer, plans) =
            Informer::<DesiredState, Plan>::new(store, keys::PREFIX, data_dir, initial_plan, condition)?;
        let informer = informer.with_takeover(&context.takeover);
        context.tasks.spawn_critical("feed", informer.run(context.tasks.shutdown()));
        let volumes = Volumes::new(data_dir)?.with_pools(&node_name, &node.pools)?;
        volumes.pools().start_monitor(context, editor.hosts().clone(), node_name.clone(), fencing_time);
        let identity = (node_name.as_str().into(), node.address);
        let copies = Copies::new(identity, editor.clone(), hypervisor.clone(), volumes.clone());
        let templates = Templates::open(data_dir, hypervisor.clone(), plans.clone())?;
        let reports = Reports::default();
        let metrics = InstanceMetrics {
            node: node_name.as_str().into(),
            data_dir: data_dir.to_owned(),
            reports: reports.clone(),
            hosts: editor.hosts().clone(),
            images: images.clone(),
        };
        let usage = NodeUsage::new(&node_name, data_dir, plans.clone());
        context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(usage.clone())));
        let services = NodeServices {
            author: Author { is_operator: false, name: format!("machine {node_name}") },
            node: node_name,
            hypervisor,
            volumes,
            copies,
            backups: Targets::new(editor.store().clone(), config, images.account()),
            claims: Claims::default(),
            transfers: TransferSlots::new(),
            usage,
            replica_wait: Duration::from_secs(node.replica_wait_s.into()),
            tunnels: Tunnels::new(editor.hosts().clone(), context),
            images,
            networks,
            editor,
            reports,
            metrics: metrics.register(&context.metrics),
            journal: Journal::open(data_dir)?,
            guests: Guests::default(),
            hung_guests: HungGuests::default(),
            handovers: Handovers::default(),
            source_checks: SourceChecks::default(),
            replacement_slot: Arc::new(Semaphore::new(1)),
            start_order: StartOrder::default(),
            templates,
            lease: Lease::new(fencing_time),
            protection: ProtectionChecks::register(context),
            findings: Findings::default(),
            backup_views: ViewRequests::default(),
            host_shutdown: HostShutdown::new(data_dir),
            shutdown: CancellationToken::new(),
        };
        let reconciler = Self { plans: plans.clone(), services: Arc::new(services) };
        if is_being_restored(data_dir) {
            tracing::info!("a restore is in progress, so this process starts no instances");
            let task = publish_host(Arc::clone(&reconciler.services), host, context.shutdown.draining());
            context.tasks.spawn("host", task);
            return Ok(reconciler);
        }
        let task = run_reconciler(Arc::clone(&reconciler.services), host, plans, renewal, context.clone());
        context.tasks.spawn_critical("reconciler", task);
        Ok(reconciler)
    }

    /// Returns an instance's running or most recently exited guest on this node.
    pub(crate) fn guest(&self, instance: Uuid) -> Option<Guest> {
        self.services.guests.get(instance)
    }

    /// Returns the replicas that this node stores for other nodes.
    pub(crate) fn copies(&self) -> &Copies {
        &self.services.copies
    }

    pub(crate) fn volumes(&self) -> &Volumes {
        &self.services.volumes
    }

    pub(crate) fn usage(&self) -> &NodeUsage {
        &self.services.usage
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.services.node
    }

    /// Returns this node's current plan.
    pub(crate) fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.plans.borrow())
    }
}

fn is_being_restored(data_dir: &Path) -> bool {
    let lock = File::open(data_dir.join(RESTORE_LOCK_FILE));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

async fn publish_host(services: Arc<NodeServices>, host: HostRecord, shutdown: CancellationToken) {
    let publisher = reports::publish_host(
        &services.node,
        &host,
        services.volumes.pools(),
        &services.findings,
        &services.editor,
    );
    shutdown.run_until_cancelled(publisher).await;
}

/// Builds the record that advertises this node's capacity and capabilities.
fn host_record(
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
        node: config.registry.node_name(),
        api: config.advertised_url(context),
        capabilities: Some(hypervisor.capabilities().clone()),
        ..HostRecord::default()
    })
}

async fn run_reconciler(
    services: Arc<NodeServices>,
    host: HostRecord,
    mut plans: watch::Receiver<Arc<Plan>>,
    renewal: lease::StartupRenewal,
    context: Context,
) {
    let takeover = context.takeover.clone();
    let draining = context.shutdown.draining();
    let startup = async {
        if takeover.is_in_progress() {
            // Let the old process keep running until this one has loaded the desired state.
            drop(timeout(INITIAL_SYNC_TIMEOUT, plans.wait_for(|plan| plan.version > Version::ABSENT)).await);
        }
        takeover.succeed().await;
        let turn = takeover.turn().await;
        let lease = lease::spawn_tasks(&services, plans.clone(), renewal);
        let plan = Arc::clone(&plans.borrow_and_update());
        (turn, lease, Workers::start(Arc::clone(&services), &plan).await)
    };
    let Some((turn, mut lease, mut workers)) = draining.run_until_cancelled(startup).await else { return };
    let (strays_tx, mut strays_rx) = mpsc::channel(1);
    let sweeper = Sweeper::new(Arc::clone(&services), plans.clone(), strays_tx);
    let template_builder = TemplateBuilder::new(Arc::clone(&services), plans.clone());
    spawn_version_reporter(&services, host.node.clone(), plans.clone(), &context);
    let mut tasks = spawn_background_tasks(&services, host, (sweeper, template_builder));
    tasks.spawn(record_usage(Arc::clone(&services), context.clone()));
    let reconciler = Reconciler { plans: plans.clone(), services: Arc::clone(&services) };
    let rehearser = reconciler.clone();
    let health = context.health.clone();
    tasks.spawn(async move {
        rehearser.services.shutdown.run_until_cancelled(Box::pin(rehearser.run_rehearsals(&health))).await;
    });
    tasks.spawn(async move {
        let work = futures::future::join5(
            reconciler.run_schedules(),
            reconciler.run_protection_checks(),
            reconciler.run_silence_checks(),
            reconciler.run_standby_checks(),
            reconciler.run_handovers(),
        );
        reconciler.services.shutdown.run_until_cancelled(Box::pin(work)).await;
    });
    loop {
        let plan = Arc::clone(&plans.borrow_and_update());
        workers.apply_plan(&plan);
        tokio::select! {
            () = draining.cancelled() => break,
            Ok(()) = plans.changed() => {}
            Some(ended) = workers.next_exit() => workers.remove_worker(ended),
            Some(ids) = strays_rx.recv() => workers.adopt_strays(ids),
        }
    }
    workers.shutdown().await;
    let join_tasks = async { while tasks.join_next().await.is_some() {} };
    if timeout(SHUTDOWN_TIMEOUT, join_tasks).await.is_err() {
        tasks.shutdown().await;
    }
    // The lease stays valid for the fencing time, within which the next process must renew it.
    lease.shutdown().await;
    // Hand the guests over to the next process.
    drop(turn);
}

async fn record_usage(services: Arc<NodeServices>, context: Context) {
    let deps = UsageDeps {
        guest: &|id| services.guests.get(id),
        editor: &services.editor,
        peers: &Peers::new(&context),
        notice: &context.health.notice("usage"),
    };
    services.usage.run(deps, &services.shutdown).await;
}

/// Spawns a task that reports the store version that this node has applied.
fn spawn_version_reporter(
    services: &NodeServices,
    node: String,
    plans: watch::Receiver<Arc<Plan>>,
    context: &Context,
) {
    let record = move |plan: &Arc<Plan>| NodeRecord {
        node: node.clone(),
        version: plan.version,
        ..NodeRecord::default()
    };
    let key = keys::node(&services.node);
    let store = services.editor.store().clone();
    let takeover = context.takeover.clone();
    let draining = context.shutdown.draining();
    let reporter = photon_records::report_status_as(
        key,
        (plans, record),
        VERSION_REPORT_INTERVAL,
        store,
        takeover,
        draining,
    );
    context.tasks.spawn("machine", reporter);
}

/// Spawns the tasks that run for as long as this process manages the node's guests.
fn spawn_background_tasks(
    services: &Arc<NodeServices>,
    host: HostRecord,
    (sweeper, template_builder): (Sweeper, TemplateBuilder),
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let shared = Arc::clone(services);
    tasks.spawn(async move {
        shared.reports.run_writer(&shared.node, shared.editor.store(), &shared.shutdown).await
    });
    tasks.spawn(publish_host(Arc::clone(services), host, services.shutdown.clone()));
    let shutdown = services.shutdown.clone();
    tasks.spawn(async move {
        shutdown.run_until_cancelled(sweeper.run()).await;
    });
    let shutdown = services.shutdown.clone();
    tasks.spawn(async move {
        shutdown.run_until_cancelled(template_builder.run()).await;
    });
    let shared = Arc::clone(services);
    tasks.spawn(async move {
        shared.shutdown.run_until_cancelled(shared.host_shutdown.poll()).await;
    });
    let shutdown = services.shutdown.clone();
    let failover = FailoverController::new(Arc::clone(services));
    tasks.spawn(async move {
        shutdown.run_until_cancelled(failover.run()).await;
    });
    tasks
}
