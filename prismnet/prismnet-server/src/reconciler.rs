//! The reconciler: compares the desired state with the kernel's and applies the differences.
//!
//! It runs on every new plan, on interface changes and on a timer. Each pass considers the whole state, so
//! failures are retried by the next pass. A new port gets its rules before it becomes reachable, and traffic
//! is enabled last. For a removed port, traffic is disabled first. `worker` implements this, using `tables`
//! (the desired eBPF tables) and `crate::devices`.
//!
//! Forwarding continues when the process exits. Only one process at a time modifies the kernel. On a clean
//! shutdown with no ports left, the process removes all its kernel state.

mod announcer;
mod capacity;
mod drops;
mod host;
mod isolator;
mod lans;
mod leases;
mod memberships;
mod requirements;
mod sweeper;
mod table_guard;
mod tables;
mod tracer;
mod worker;

use std::{
    collections::BTreeSet, future::pending, io, mem, net::IpAddr, path::Path, sync::Arc, time::Duration,
};

use metadata_store::Version;
use photon_records::Informer;
use photon_registry::Verdicts;
use photon_runtime::{Context, StartError, Takeover, next_tick};
use tokio::{
    sync::{mpsc, watch},
    task::{JoinError, spawn_blocking},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::tracer::{PacketOrigin, TraceError, Tracer};
use self::{drops::DropCounters, isolator::Isolator, tracer::TraceJob, worker::Worker};
use crate::{
    budget::Ledger,
    config::{Config, NodeConfig},
    desired_state::DesiredState,
    devices::{DeviceConfig, LinkEvents, LinkMonitor, ServiceNamespace},
    editor::Editor,
    encryption,
    flows::{FlowLog, Recorder},
    metadata::{keys, records::NodeStatusRecord},
    plan::{ClusterView, Plan},
    reports::StatusReporter,
    services::{self, GuestDirectory, Instances},
};

/// The bpffs directory where programs and maps are pinned so that they outlive the process.
const PIN_DIR: &str = "/sys/fs/bpf/prismnet";
/// The interval between periodic passes. It bounds how long a port's interface or program can be missing.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// The interval on a node that has no ports or uplinks, and so nothing to repair quickly.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum interval between writes of the node's status. Callers that wait for a change query the process
/// directly when they can.
const STATUS_WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// How long a new process waits for the records before it takes over without them.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// The flow log directory, relative to `data_dir`.
const FLOWS_DIR: &str = "flows";

/// Gives the API access to this node's flow logs, packet tracer, plan and status.
#[derive(Debug, Clone)]
pub(crate) struct NodeDiagnostics {
    pub(crate) archive: FlowLog,
    pub(crate) tracer: Tracer,
    pub(crate) vxlan_port: u16,
    pub(crate) service_namespace: Option<Arc<ServiceNamespace>>,
    pub(crate) plans: watch::Receiver<Arc<Plan>>,
    /// The revision up to which the latest plan is complete.
    pub(crate) progress: watch::Receiver<Version>,
    /// The node's current status.
    pub(crate) reports: watch::Receiver<NodeStatusRecord>,
    pub(crate) reporter: StatusReporter,
    /// The addresses in physical networks that this node answers for, each with its uplink.
    pub(crate) announced: watch::Receiver<BTreeSet<(u32, IpAddr)>>,
}

/// Starts the node's tasks: the informer that watches the records, the reconciler and the status reporters.
pub(crate) fn start(
    node: &NodeConfig,
    config: &Config,
    editor: &Editor,
    verdicts: Verdicts,
    context: &Context,
) -> Result<NodeDiagnostics, StartError> {
    let name = node.node_name()?;
    let address = node.tunnel_address();
    let store = editor.store();
    let condition = context.health.condition("networks");
    let empty_plan = Plan::new(ClusterView::new(name.clone(), address));
    let (informer, plans) = Informer::<DesiredState, Plan>::new(
        store.clone(),
        keys::PREFIX,
        &config.data_dir,
        empty_plan,
        condition,
    )?;
    let informer = informer.with_takeover(&context.takeover);
    let progress = informer.progress();
    context.tasks.spawn_critical("feed", informer.run(context.tasks.shutdown()));
    let drops = DropCounters::default();
    let reports = StatusReporter::new(config.registry.node_name(), config.advertised_url(context));
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(drops.clone())));
    let takeover = context.takeover.clone();
    let draining = context.shutdown.draining();
    let uplink_memory = crate::devices::UplinkMemory::load(&config.data_dir);
    let host_task = host::publish(
        keys::host(&name),
        address,
        (node.clone(), uplink_memory.clone()),
        store.clone(),
        plans.clone(),
        takeover.clone(),
    );
    spawn_until_draining(context, "host", host_task);
    let key = keys::node_status(&name);
    let status_updates = reports.subscribe();
    let status_task = photon_records::report_status(
        key,
        status_updates.clone(),
        STATUS_WRITE_INTERVAL,
        store.clone(),
        takeover.clone(),
        draining.clone(),
    );
    context.tasks.spawn("machine", status_task);
    let ledger = Ledger::default();
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(ledger.clone())));
    let (guests, guest_directory) = watch::channel(Arc::new(GuestDirectory::default()));
    let service_namespace =
        ServiceNamespace::new().inspect_err(log_service_namespace_error).ok().map(Arc::new);
    if let Some(service_namespace) = &service_namespace {
        let instances = Instances::new(node.instances.as_deref(), context)?;
        let service_context =
            services::ServiceContext::new(guest_directory, ledger.clone(), &context.metrics);
        services::start(service_namespace, service_context, node, instances, editor, context)?;
    }
    let archive = FlowLog::new(config.data_dir.join(FLOWS_DIR));
    register_lost_records(&archive, context);
    let recorder = Recorder::new(archive.clone(), guests.subscribe(), plans.clone());
    let uplinks = context.health.condition("uplinks");
    uplinks.ok();
    // bpffs does not allow dots in names.
    let pin_dir = Path::new(PIN_DIR).join(name.replace('.', "_"));
    let worker = Worker::new(
        DeviceConfig { node: name, data_dir: config.data_dir.clone(), pin_dir },
        (node.clone(), verdicts, uplinks),
        (service_namespace.clone(), guests),
        (reports.clone(), recorder),
        drops,
        Isolator::new(
            address,
            uplink_memory,
            ledger,
            context.health.notice("node access"),
            context.health.notice("budgets"),
        ),
    );
    let announced = worker.announcer.addresses.subscribe();
    let lease_task = leases::publish(worker.leases.subscribe(), editor.clone());
    spawn_until_draining(context, "LAN addresses", lease_task);
    let (tracer, trace_requests) = Tracer::new();
    let barrier = encryption::start(node, &config.data_dir, store, plans.clone(), context)?;
    let reconciler = run(worker, plans.clone(), trace_requests, barrier, takeover, draining);
    context.tasks.spawn_critical("reconciler", reconciler);
    Ok(NodeDiagnostics {
        archive,
        tracer,
        vxlan_port: node.vxlan_port.unwrap_or(crate::devices::VXLAN_PORT),
        service_namespace,
        reports: status_updates,
        reporter: reports,
        announced,
        plans,
        progress,
    })
}

fn register_lost_records(archive: &FlowLog, context: &Context) {
    let counter = archive.lost().clone();
    context.metrics.register(|registry| registry.register("lost_flow_records", "Lost flow records", counter));
}

fn spawn_until_draining(
    context: &Context,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let task = context.shutdown.draining().run_until_cancelled_owned(task);
    context.tasks.spawn(name, async move {
        task.await;
    });
}

async fn run(
    mut worker: Worker,
    mut plans: watch::Receiver<Arc<Plan>>,
    trace_requests: mpsc::Receiver<TraceJob>,
    mut barrier: encryption::Barrier,
    takeover: Takeover,
    draining: CancellationToken,
) -> Result<(), JoinError> {
    let acquire_turn = async {
        // The old process keeps running until this one has loaded the desired state. The timeout covers a
        // store without records.
        drop(timeout(INITIAL_SYNC_TIMEOUT, plans.wait_for(|plan| plan.version > Version::ABSENT)).await);
        takeover.succeed().await;
        barrier.wait().await;
        takeover.turn().await
    };
    let Some(_turn) = draining.run_until_cancelled(acquire_turn).await else { return Ok(()) };
    let mut triggers = Triggers::new(trace_requests);
    let mut is_due = true;
    loop {
        let plan = Arc::clone(&plans.borrow_and_update());
        let link_events = mem::take(&mut triggers.link_events);
        let trace_request = triggers.trace_request.take();
        let step = move || {
            worker.step(&plan, link_events, is_due);
            if let Some(trace_request) = trace_request {
                worker.handle_trace(trace_request);
            }
            worker
        };
        worker = spawn_blocking(step).await?;
        let interval = if worker.is_idle() { IDLE_INTERVAL } else { RECONCILE_INTERVAL };
        match draining.run_until_cancelled(triggers.wait(&mut plans, interval)).await {
            Some(is_tick) => is_due = is_tick,
            None => break,
        }
    }
    let has_successor = takeover.is_superseded();
    // Flow records that have not been written yet are left to the successor.
    spawn_blocking(move || if has_successor { drop(worker) } else { worker.shut_down() }).await
}

/// The event sources that wake the worker.
struct Triggers {
    /// When the next periodic pass is due. Other events do not postpone it.
    due_at: Option<Instant>,
    /// `None` if the subscription to interface changes has failed.
    link_monitor: Option<LinkMonitor>,
    link_events: LinkEvents,
    trace_requests: mpsc::Receiver<TraceJob>,
    /// A trace request for the next pass.
    trace_request: Option<TraceJob>,
}

impl Triggers {
    fn new(trace_requests: mpsc::Receiver<TraceJob>) -> Self {
        let link_monitor = LinkMonitor::open().inspect_err(log_link_monitor_error).ok();
        Self {
            due_at: None,
            link_monitor,
            link_events: LinkEvents::default(),
            trace_requests,
            trace_request: None,
        }
    }

    /// Waits for the next event. Returns true if a periodic full pass is due.
    async fn wait(&mut self, plans: &mut watch::Receiver<Arc<Plan>>, interval: Duration) -> bool {
        let tick_at = next_tick(interval).deadline();
        let due_at = self.due_at.map_or(tick_at, |due_at| due_at.min(tick_at));
        self.due_at = Some(due_at);
        tokio::select! {
            changed = plans.changed() => {
                if changed.is_err() {
                    // The informer has stopped, so the process is shutting down.
                    pending::<()>().await;
                }
                false
            }
            result = receive_link_events(self.link_monitor.as_mut(), &mut self.link_events) => {
                if let Err(error) = result {
                    log_link_monitor_error(&error);
                    self.link_monitor = None;
                }
                false
            }
            Some(trace_request) = self.trace_requests.recv() => {
                self.trace_request = Some(trace_request);
                false
            }
            () = sleep_until(due_at) => {
                self.due_at = None;
                true
            }
        }
    }
}

async fn receive_link_events(
    link_monitor: Option<&mut LinkMonitor>,
    link_events: &mut LinkEvents,
) -> io::Result<()> {
    match link_monitor {
        Some(link_monitor) => link_monitor.receive(link_events).await,
        None => pending().await,
    }
}

fn log_service_namespace_error(error: &io::Error) {
    tracing::error!(%error, "DHCP and DNS for guests are unavailable, because their network namespace is missing");
}

fn log_link_monitor_error(error: &io::Error) {
    tracing::error!(%error, "cannot subscribe to interface changes; polling twice a minute");
}
