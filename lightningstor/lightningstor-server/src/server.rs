//! Server startup: opens the port, disks and metadata store, and starts the background tasks.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use lightningstor_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        access_keys_server::AccessKeysServer, buckets_server::BucketsServer, budgets_server::BudgetsServer,
        disks_server::DisksServer, doctor_server::DoctorServer, key_imports_server::KeyImportsServer,
        peer_inventories_server::PeerInventoriesServer, peer_reports_server::PeerReportsServer,
        peers_server::PeersServer, placement_server::PlacementServer, projects_server::ProjectsServer,
        protection_server::ProtectionServer, recovery_server::RecoveryServer,
        replications_server::ReplicationsServer, sessions_server::SessionsServer,
        system_keys_server::SystemKeysServer, system_storage_server::SystemStorageServer,
        webhooks_server::WebhooksServer,
    },
};
use metadata_store::StoreGuard;
use photon_projects::Projects;
use photon_records::metadata_config_error;
use photon_registry::{RegistryConfig, ServiceInfo};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, OpenTls, SealingKeys, Service, StartError, Started, Tls,
    TlsVersion,
    config::{check_address, check_writable_dir},
    feature_level::{APPLICATIONS, DISASTER_RECOVERY, OBJECT_PLACEMENT, PROJECT_ISOLATION, RELEASE_0_5},
};
use ring::digest::{SHA256, digest};
use tokio::sync::{Notify, watch};

use crate::{
    accounting::budgets::{Budgets, Defaults},
    api::{Api, BucketsApi, DisksApi, DoctorApi, PlacementApi, RecoveryApi, SystemApi, WebhooksApi},
    background::{
        access_keys,
        doctor::Doctor,
        health,
        lifecycle::Runner,
        planner::Planner,
        repair::{Repair, scrub},
        replication::Supervisor,
        sweep::{Retention, Sweeper},
        throttle::Throttle,
        webhooks::{self, Destinations},
    },
    catalog::Catalog,
    checks::Checks,
    commits::Commits,
    config::{Config, DisksConfig, LifecycleConfig, S3Config},
    metadata::{NAMESPACE, ServiceStore, backends},
    metrics::{DiskCollector, RequestMetrics, SweepMetrics},
    objects::{Objects, quota_usage::QuotaUsage},
    s3::{Metered, S3},
    storage::{
        blocks::Blocks,
        cluster::{Cluster, DiskRegistrar, NodeLocation, PlacementController},
        data::{DataStore, InlineLimit},
        disks::{Disks, LocalDisk, Peers, PeersApi},
        folders::{self, Folders, Objection, Selection},
        hashing::Hashing,
    },
};

const SEALING_KEYS: &str = "sealing_keys_file";

/// The LightningSTOR server.
#[derive(Debug)]
pub struct LightningStor;

impl Service for LightningStor {
    const NAME: &'static str = "lightningstor";
    /// `s3s` logs every rejected request as an error.
    const LOG_UNLESS_TOLD: &'static str = "s3s=off,";
    type Config = Config;

    fn validate(config: &Config) -> Result<(), ConfigError> {
        config.check()?;
        config.metadata.validate().map_err(metadata_config_error)
    }

    fn examine(config: &Config, tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        Self::rehearse(config, tls)?;
        let key = if config.disks.folders.is_empty() { "data_dir" } else { "disks.folders" };
        let Selection { accepted, refused } = folders::select(config);
        accepted.iter().try_for_each(|(dir, _)| check_writable_dir(key, dir))?;
        let refused = refused.iter().filter(|(_, objection)| *objection != Objection::Disabled);
        Ok(refused
            .map(|(dir, objection)| format!("{key}: {} is not used, because {objection}", dir.display()))
            .collect())
    }

    /// Omits the disks, because the service starts without one that has failed.
    fn rehearse(config: &Config, _tls: Option<&Tls>) -> Result<(), StartError> {
        check_address("s3.listen", config.s3.listen)?;
        SealingKeys::read(SEALING_KEYS, &config.sealing_keys_file)?;
        if let Some(dir) = &config.metadata.data_dir {
            check_writable_dir("metadata.data_dir", dir)?;
        }
        config.metadata.examine().map_err(metadata_config_error)?;
        Ok(())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        context.audit.open(&config.data_dir);
        let sealing = SealingKeys::read(SEALING_KEYS, &config.sealing_keys_file)?;
        let (port, endpoint) = open_port(&config.s3, &context).await?;
        let folders = Folders::open(&config).await?;
        let local_disks = folders.disks();
        let location = own_location(&config.registry, &context);
        let first_folder = config
            .disks
            .folders
            .first()
            .filter(|dir| folders.refused.iter().all(|(refused, _)| refused != *dir));
        let state_dir = first_folder.unwrap_or(&config.data_dir);
        photon_records::steady_clock::persist(state_dir.join("clock.json"), &context);
        let store = ServiceStore::declared(&lightningstor_records::layout::LAYOUT);
        let commits = start_commits(&store, &local_disks, &location, &context);
        let cluster = Cluster::new(store.clone());
        context.tasks.spawn_critical("cluster", cluster.clone().run(context.tasks.shutdown()));
        let disks = Disks::new(local_disks.clone(), cluster, Peers::new(context.tls.as_deref()));
        let blocks = Blocks::new(disks, config.disks.redundancy.into());
        let checks =
            Checks::new(&blocks, &store, config.metadata.backend, &location.address).with_port(&port);
        let peer_reached = Arc::new(Notify::new());
        let is_acting = start_disk_maintenance(
            &config.disks,
            &blocks,
            &location,
            &peer_reached,
            (&store, &commits),
            &context,
        );
        let projects = Projects::follow(&config.metadata, &context);
        let joining = DiskRegistrar {
            blocks: blocks.clone(),
            folders,
            location,
            leader_contact: Arc::clone(&peer_reached),
        };
        let guard = store_guard(&config, first_folder, &local_disks);
        photon_projects::attach_guarded(guard, backends::open, store.clone(), &context);
        start_disk_health(&joining, &blocks, &context);
        join_cluster(joining, &context);
        let objects = start_objects(&config, &store, &blocks, commits, sealing, &context)?;
        start_replication(objects.clone(), is_acting.clone(), &context);
        let webhooks = start_webhooks(&config, &objects, &projects, is_acting.clone(), &context);
        let expiry = access_keys::expire(objects.clone(), is_acting.clone(), context.tasks.shutdown());
        context.tasks.spawn_critical("key expiry", expiry);
        let placement = start_planner(&blocks, is_acting.clone(), &context);
        let doctor = start_doctor(store, &blocks, is_acting.clone(), &context);
        start_lifecycle(&config.lifecycle, objects.clone(), is_acting, &context);
        photon_registry::announce(
            &config.registry,
            ServiceInfo::control_api(Self::NAME, &context),
            &context,
        )?;
        let api = Arc::new(Api::new(objects.clone(), projects.clone(), endpoint, &config.s3, &context));
        let buckets = BucketsApi {
            objects: objects.clone(),
            projects: projects.clone(),
            disks: blocks.disks().clone(),
        };
        let system = SystemApi::new(Arc::new(buckets), context.tasks.clone());
        let recovery = RecoveryApi { objects: objects.clone(), projects: projects.clone(), doctor };
        let peers = PeersApi {
            disks: blocks.disks().clone(),
            configured_code: blocks.configured_code(),
            leader_contact: peer_reached,
        };
        let grpc = grpc_server(
            Arc::clone(&api),
            system,
            placement,
            recovery,
            peers,
            config.server.message_size_max(),
        );
        let webhooks =
            WebhooksServer::new(webhooks).max_decoding_message_size(config.server.message_size_max());
        let grpc =
            photon_checks::serve(grpc, Arc::new(checks.with_projects(projects.clone())), projects.clone());
        let s3 = S3::new(objects, Some(projects.clone()), &config.s3);
        let grpc = api.serve_declarations(grpc.service(webhooks), s3.clone());
        let s3 = s3_server(s3, &config.s3, &context);
        Ok(Started::new(grpc).open(port, s3).tokens(Arc::new(projects)))
    }
}

/// Assembles the operations on objects, and starts their background work.
fn start_objects(
    config: &Config,
    store: &ServiceStore,
    blocks: &Blocks,
    commits: Commits,
    sealing: SealingKeys,
    context: &Context,
) -> Result<Objects, StartError> {
    let gate = context.feature_gate(PROJECT_ISOLATION);
    let inline_limit = InlineLimit::new(store.clone());
    let objects = Objects {
        budgets: Arc::new(Budgets::new(store.clone(), Defaults::from(config), gate)),
        store: store.clone(),
        catalog: Catalog::new(store.clone(), sealing),
        quota_usage: QuotaUsage::new(store.clone(), commits.clone()),
        data: DataStore::new(blocks.clone(), commits.clone(), Hashing::start()?, inline_limit),
        commits,
        applications_gate: context.feature_gate(APPLICATIONS),
    };
    Arc::clone(&objects.budgets).start_activation(context);
    Ok(objects)
}

/// Binds the S3 port. Also returns the endpoint URL for clients.
async fn open_port(config: &S3Config, context: &Context) -> Result<(OpenPort, String), StartError> {
    let default_tls = if context.tls.is_some() { OpenTls::Server } else { OpenTls::Off };
    let tls = config.tls.unwrap_or(default_tls);
    let port = OpenPort::bind("s3.listen", config.listen, tls, TlsVersion::V1_2, context).await?;
    let port = port.with_tls_at("s3.tls_listen", config.tls_listen, context).await?;
    let endpoint = match port.tls_address() {
        Some(address) => config.endpoint(OpenTls::Server, address),
        None => config.endpoint(tls, port.address()),
    };
    Ok((port, endpoint))
}

/// The guard keeps its state on the first disk, because `data_dir` need not exist if disks are listed. Under
/// systemd, the service may write only to a subdirectory of that disk.
fn store_guard(config: &Config, first_folder: Option<&PathBuf>, disks: &[LocalDisk]) -> StoreGuard {
    let is_usable = |dir: &&PathBuf| !config.data_dir.exists() || is_writable(dir);
    let dir = first_folder.filter(is_usable).unwrap_or(&config.data_dir);
    let has_blocks = disks.iter().any(|disk| disk.disk().usage().is_ok_and(|usage| usage.blocks > 0));
    StoreGuard::new(config.metadata.clone(), NAMESPACE, dir)
        .with_local_data(move || has_blocks)
        .with_registry(&config.registry.endpoints)
}

fn is_writable(dir: &Path) -> bool {
    rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).is_ok()
}

/// Starts the task that commits changes.
fn start_commits(
    store: &ServiceStore,
    local_disks: &[LocalDisk],
    location: &NodeLocation,
    context: &Context,
) -> Commits {
    // A disk ID identifies the process, because each disk belongs to one. Without disks, the address does.
    let address_hash = || {
        let hash = digest(&SHA256, location.address.as_bytes());
        hash.as_ref()[..16].iter().fold(0, |number: u128, byte| number << 8 | u128::from(*byte)).to_string()
    };
    let name = local_disks.first().map_or_else(address_hash, |disk| disk.id().to_string());
    let (commits, committer) = Commits::new(store.clone(), &name);
    context.metrics.register(|registry| committer.metrics.register(registry));
    context.tasks.spawn_critical("commits", committer.run(context.tasks.shutdown()));
    commits
}

/// The address at which peers reach this process, and its zone.
fn own_location(config: &RegistryConfig, context: &Context) -> NodeLocation {
    let address = if config.address.is_empty() {
        ServiceInfo::control_api(LightningStor::NAME, context).address
    } else {
        config.address.clone()
    };
    NodeLocation { address: address.into(), zone: config.zone.clone() }
}

fn start_disk_health(registrar: &DiskRegistrar, blocks: &Blocks, context: &Context) {
    let report = health::report(
        blocks.disks().clone(),
        Arc::clone(&registrar.location.address),
        registrar.folders.clone(),
        context.health.clone(),
        context.tasks.shutdown(),
    );
    context.tasks.spawn_critical("disk health", report);
}

/// Starts the placement, garbage collection, repair and scrub tasks. The returned channel reports
/// whether this process runs the cluster-wide work.
fn start_disk_maintenance(
    config: &DisksConfig,
    blocks: &Blocks,
    location: &NodeLocation,
    peer_reached: &Arc<Notify>,
    (store, commits): (&ServiceStore, &Commits),
    context: &Context,
) -> watch::Receiver<bool> {
    let (acting_tx, is_acting) = watch::channel(false);
    let controller = PlacementController {
        blocks: blocks.clone(),
        own_address: Arc::clone(&location.address),
        away_after: Duration::from_secs(config.away_after_s),
        leadership: acting_tx,
        leader_contact: Arc::clone(peer_reached),
    };
    context.tasks.spawn_critical("placement controller", controller.run(context.tasks.shutdown()));
    let metrics = SweepMetrics::default();
    context.metrics.register(|registry| {
        metrics.register(registry);
        registry.register_collector(Box::new(DiskCollector(blocks.disks().clone())));
    });
    let sweeper = Sweeper {
        store: store.clone(),
        commits: commits.clone(),
        disks: blocks.disks().clone(),
        acting: is_acting.clone(),
        grace_s: config.grace_s,
        retention: Retention::new(config.backup_percent),
        metrics,
    };
    context.tasks.spawn_critical("sweeper", sweeper.run(context.tasks.shutdown()));
    let repair = Repair::new(blocks.clone(), config.repair_bytes_per_s);
    context.tasks.spawn_critical("repair", repair.run(context.tasks.shutdown()));
    let interval = Duration::from_secs(config.scrub_interval_s);
    for disk in blocks.disks().local() {
        let throttle = Throttle::new(config.scrub_bytes_per_s);
        context
            .tasks
            .spawn_critical("scrub", scrub(disk.clone(), throttle, interval, context.tasks.shutdown()));
    }
    is_acting
}

/// Starts the task that plans the placement, and returns its API.
fn start_planner(blocks: &Blocks, leadership: watch::Receiver<bool>, context: &Context) -> PlacementApi {
    let gate = context.feature_gate(OBJECT_PLACEMENT);
    let planner =
        Planner::new(blocks.clone(), gate.clone(), context.feature_gate(RELEASE_0_5), &context.health);
    context.tasks.spawn_critical("planner", planner.run(leadership, context.tasks.shutdown()));
    PlacementApi::new(blocks.clone(), gate)
}

/// Adds the disks to the cluster once the metadata store is open.
fn join_cluster(joining: DiskRegistrar, context: &Context) {
    let shutdown = context.tasks.shutdown();
    let condition = context.health.condition("placement");
    condition.not_ready("the disks have not joined the cluster yet");
    context.tasks.spawn_critical("join", async move {
        shutdown.run_until_cancelled(joining.blocks.disks().cluster().store().opened()).await;
        shutdown.run_until_cancelled(joining.run(&condition)).await;
    });
}

fn start_replication(objects: Objects, acting: watch::Receiver<bool>, context: &Context) {
    let supervisor = Supervisor::new(objects, &context.health);
    let help = "Lag of the replicated bucket that is furthest behind";
    context
        .metrics
        .register(|registry| registry.register("replication_lag_seconds", help, supervisor.lag_s.clone()));
    context.tasks.spawn_critical("replication", supervisor.run(acting, context.tasks.shutdown()));
}

/// Starts the delivery of events, and returns the API for webhooks.
fn start_webhooks(
    config: &Config,
    objects: &Objects,
    projects: &Projects,
    acting: watch::Receiver<bool>,
    context: &Context,
) -> WebhooksApi {
    let cloud = context.tls.as_ref().map(|tls| tls.client()).zip(config.tls.ca.clone());
    let destinations = Destinations { disks: objects.data.disks().clone(), cloud };
    let region = config.s3.region.clone();
    let supervisor = webhooks::Supervisor::new(
        objects.clone(),
        projects.clone(),
        destinations.clone(),
        region.clone(),
        &context.health,
    );
    context.metrics.register(|registry| supervisor.register(registry));
    context.tasks.spawn_critical("webhooks", supervisor.run(acting, context.tasks.shutdown()));
    WebhooksApi { objects: objects.clone(), projects: projects.clone(), destinations, region }
}

/// Starts the task that reports lost objects.
fn start_doctor(
    store: ServiceStore,
    blocks: &Blocks,
    acting: watch::Receiver<bool>,
    context: &Context,
) -> Doctor {
    let doctor = Doctor::new(store, blocks.disks().clone(), context.feature_gate(DISASTER_RECOVERY));
    let report = doctor.clone().report_losses(blocks.clone(), acting, context.health.notice("objects-lost"));
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn_critical("lost objects", async move {
        shutdown.run_until_cancelled(report).await;
    });
    doctor
}

/// Starts the task that applies lifecycle rules.
fn start_lifecycle(
    config: &LifecycleConfig,
    objects: Objects,
    acting: watch::Receiver<bool>,
    context: &Context,
) {
    let interval = Duration::from_secs(config.interval_s);
    let day = Duration::from_secs(config.day_s);
    let runner = Runner { objects, interval, day, leadership: acting };
    context.tasks.spawn_critical("lifecycle", runner.run(context.tasks.shutdown()));
}

/// Builds the gRPC server for the control API and the internal peer API.
fn grpc_server(
    api: Arc<Api>,
    system: SystemApi,
    placement: PlacementApi,
    recovery: RecoveryApi,
    peers: PeersApi,
    message_bytes_max: usize,
) -> GrpcServer {
    let doctor = DoctorApi::new(recovery.doctor.clone(), recovery.objects.clone());
    let disks = DisksApi(placement.blocks.clone());
    let peers = Arc::new(peers);
    GrpcServer::new()
        .descriptors(FILE_DESCRIPTOR_SET)
        .service(AccessKeysServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(BudgetsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(SessionsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(KeyImportsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ProtectionServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .internal(SystemKeysServer::from_arc(Arc::clone(&api)))
        .service(ProjectsServer::from_arc(api).max_decoding_message_size(message_bytes_max))
        .service(
            BucketsServer::from_arc(Arc::clone(&system.buckets)).max_decoding_message_size(message_bytes_max),
        )
        .service(
            ReplicationsServer::from_arc(Arc::clone(&system.buckets))
                .max_decoding_message_size(message_bytes_max),
        )
        .service(SystemStorageServer::new(system).max_decoding_message_size(message_bytes_max))
        .service(DisksServer::new(disks).max_decoding_message_size(message_bytes_max))
        .service(PlacementServer::new(placement).max_decoding_message_size(message_bytes_max))
        .streams(&[
            "/photon.lightningstor.v1.Doctor/Examine",
            "/photon.lightningstor.v1.Doctor/ResolveOrphans",
        ])
        .service(DoctorServer::new(doctor).max_decoding_message_size(message_bytes_max))
        .service(RecoveryServer::new(recovery).max_decoding_message_size(Peers::MESSAGE_BYTES_MAX))
        .internal(PeerInventoriesServer::from_arc(Arc::clone(&peers)))
        .internal(PeerReportsServer::from_arc(Arc::clone(&peers)))
        .internal(PeersServer::from_arc(peers).max_decoding_message_size(Peers::MESSAGE_BYTES_MAX))
}

/// Builds the server for the S3 API, with request metrics.
fn s3_server(s3: S3, config: &S3Config, context: &Context) -> GrpcServer {
    let requests = RequestMetrics::default();
    context.metrics.register(|registry| requests.register(registry));
    GrpcServer::new().lasting_http(Metered::new(s3, requests, config, context))
}
