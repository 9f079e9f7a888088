//! Server startup.
//!
//! DNS starts first and has no dependencies: the server binds its sockets and serves the last checkpoint, and
//! then connects to the metadata store in the background. A restarted server therefore answers at once, even
//! if the store is down.

use std::{sync::Arc, time::Duration};

use flashdns_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        dnssec_keys_server::DnssecKeysServer, host_names_server::HostNamesServer,
        lookups_server::LookupsServer, owned_names_server::OwnedNamesServer,
        project_zones_server::ProjectZonesServer, record_sets_server::RecordSetsServer,
        zone_restores_server::ZoneRestoresServer, zone_settings_server::ZoneSettingsServer,
        zones_server::ZonesServer,
    },
};
use metadata_store::{Backend, StoreGuard};
use photon_projects::Projects;
use photon_records::metadata_config_error;
use photon_registry::ServiceInfo;
use photon_runtime::{
    BoxError, ConfigError, Context, GrpcServer, Service, StartError, Started, Tls,
    config::{check_address, check_writable_dir},
    errors::chain,
};
use tokio_util::sync::CancellationToken;

use crate::{
    api::{Api, RecordSetsApi, ZonesApi},
    assessment::Assessor,
    checkpoint::CheckpointStore,
    config::{Config, DnsConfig},
    conflicts::ConflictMonitor,
    counters::CounterRegistry,
    delegation::reconciler::DelegationReconciler,
    dnssec::{clock_poll::ClockPoll, reconciler::KeyReconciler, validity},
    editor::Editor,
    informer::{Informer, publisher::Publisher},
    listen::{self, Listeners},
    metadata::{NAMESPACE, ServiceStore, backends},
    primary::Primary,
    readiness,
    responder::Responder,
    secrets::Secrets,
    serving_status::ServingStatus,
    sweep, tcp, udp,
};

/// Streaming RPCs. Their duration depends on the zone's size and the client's speed.
const STREAMS: &[&str] = &[
    "/photon.flashdns.v1.Zones/ExportZone",
    "/photon.flashdns.v1.Zones/ImportZoneFile",
    "/photon.flashdns.v1.Zones/ImportZoneTransfer",
    "/photon.flashdns.v1.ZoneRestores/RestoreZone",
];

/// The FlashDNS server.
#[derive(Debug)]
pub struct FlashDns;

impl Service for FlashDns {
    const NAME: &'static str = "flashdns";
    type Config = Config;

    fn validate(config: &Config) -> Result<(), ConfigError> {
        config.dns.validate()?;
        config.registry.check()?;
        config.registry.check_reached_at(config.server.listen)?;
        config.metadata.validate().map_err(metadata_config_error)
    }

    fn examine(config: &Config, _tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        config.dns.listen.iter().try_for_each(|address| check_address("dns.listen", *address))?;
        check_writable_dir("data_dir", &config.data_dir)?;
        if let Some(dir) = &config.metadata.data_dir {
            check_writable_dir("metadata.data_dir", dir)?;
        }
        config.metadata.examine().map_err(metadata_config_error)?;
        Secrets::read(config.sealing_keys_file.as_deref())?;
        Ok(Vec::new())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        context.audit.open(&config.data_dir);
        let listeners = listen::bind(&config.dns)?;
        let checkpoints = CheckpointStore::open(&config.data_dir)?;
        let store = ServiceStore::declared(&flashdns_records::layout::LAYOUT);
        let secrets = Secrets::read(config.sealing_keys_file.as_deref())?;
        let responder = Responder::new(&config.dns, secrets.cookie_secret());
        let projects = Projects::follow(&config.metadata, &context);
        let editor = Editor::new(store.clone()).with_projects(projects.clone());
        let mut primary = Primary::new(responder.clone(), secrets.clone(), editor);
        primary.audit_log = Some(context.audit.clone());
        let status = &primary.status;
        let publisher =
            Publisher::new(responder.clone(), primary.directory.clone(), status.clone(), secrets.clone());
        let checkpoint_interval = Duration::from_secs(config.dns.checkpoint_interval_s);
        let mut informer =
            Informer::new(store.clone(), publisher, status.clone(), checkpoints.clone(), checkpoint_interval);
        follow_sealing_keys(secrets, responder, &informer, &context);
        restore(&mut informer, &checkpoints);
        let assessor = Assessor {
            primary: primary.clone(),
            addresses: listeners.udp_config.addresses.clone(),
            only_node: (config.metadata.backend == Backend::Embedded).then(|| config.registry.node_name()),
        };
        serve_dns(listeners, &primary, &config.dns, &context)?;
        context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(status.clone())));
        start_informer(informer, status, &config.dns, &context);
        context.metrics.register_unprefixed(|registry| primary.activity.register(registry));
        let gate = |level| context.feature_gate(level);
        let api = Api::new(primary.clone(), projects.clone(), &config.dns.parental_agents, gate);
        start_delegations(&primary, &api, &projects, &context);
        start_reconcilers(&primary, &api, &config, &context);
        let monitor = ConflictMonitor { primary: primary.clone(), projects: projects.clone() };
        context.tasks.spawn_critical(
            "name conflicts",
            monitor.run(context.health.notice("names"), context.tasks.shutdown()),
        );
        let has_zones =
            move || matches!(checkpoints.load(), Ok(Some(checkpoint)) if !checkpoint.zones.is_empty());
        let guard = StoreGuard::new(config.metadata, NAMESPACE, &config.data_dir)
            .with_local_data(has_zones)
            .with_registry(&config.registry.endpoints);
        photon_projects::attach_guarded(guard, backends::open, store, &context);
        photon_registry::announce(
            &config.registry,
            ServiceInfo::control_api(Self::NAME, &context),
            &context,
        )?;
        let server = grpc(api, config.server.message_size_max());
        let server = photon_checks::serve(server, Arc::new(assessor), projects.clone());
        Ok(Started::new(server).tokens(Arc::new(projects)))
    }
}

/// Updates what was computed from the sealing keys whenever they change.
fn follow_sealing_keys(secrets: Secrets, responder: Responder, informer: &Informer, context: &Context) {
    let Ok(keys) = secrets.keys().cloned() else { return };
    let keys_changed = Arc::clone(&informer.sealing_keys_changed);
    let update = move || {
        responder.set_cookie_secret(secrets.cookie_secret());
        keys_changed.notify_one();
    };
    context.spawn_watcher("sealing keys", keys.watch(update));
}

/// Serves the last checkpoint. An unusable one is ignored, since the store has all the data.
fn restore(informer: &mut Informer, checkpoints: &CheckpointStore) {
    match checkpoints.load() {
        Ok(Some(checkpoint)) => informer.restore(checkpoint),
        Ok(None) => (),
        Err(error) => tracing::warn!(error = %chain(&error), "ignoring the checkpoint"),
    }
}

/// Starts UDP workers and TCP listeners.
fn serve_dns(
    listeners: Listeners,
    primary: &Primary,
    config: &DnsConfig,
    context: &Context,
) -> Result<(), StartError> {
    let Listeners { tcp, udp, udp_config } = listeners;
    tracing::info!(addresses = ?udp_config.addresses, workers = udp_config.workers, "serving DNS");
    let counters = CounterRegistry::default();
    let stop = Arc::new(udp::Stop::new()?);
    let (deferred, task) =
        udp::deferred::Queue::new(primary.clone(), udp_config.payload_max, counters.register_worker("udp"));
    context.tasks.spawn("dns udp deferred", task);
    let workers = udp::start(&udp_config, udp, &primary.responder, &deferred, &stop, || {
        counters.register_worker("udp")
    })?;
    context.tasks.spawn_critical("dns udp", join_workers(workers, stop, context.tasks.shutdown()));
    let server = tcp::Server::new(primary.clone(), config.tcp_limits(), counters.register_worker("tcp"));
    for listener in tcp {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        context.tasks.spawn_critical("dns tcp", server.clone().run(listener, context.tasks.shutdown()));
    }
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(counters)));
    Ok(())
}

/// Waits for the UDP workers to exit, and stops them on `shutdown`.
async fn join_workers(
    workers: udp::Workers,
    stop: Arc<udp::Stop>,
    shutdown: CancellationToken,
) -> Result<(), BoxError> {
    let stop = StopOnDrop(stop);
    let mut join_task = tokio::task::spawn_blocking(move || workers.join());
    tokio::select! {
        result = &mut join_task => return Ok(result??),
        () = shutdown.cancelled() => drop(stop),
    }
    Ok(join_task.await??)
}

/// Stops the worker threads when their task is dropped. They would otherwise outlive the runtime.
struct StopOnDrop(Arc<udp::Stop>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.set();
    }
}

/// Starts the informer and the readiness reporter.
fn start_informer(informer: Informer, status: &ServingStatus, config: &DnsConfig, context: &Context) {
    context.tasks.spawn_critical("feed", informer.run(context.tasks.shutdown()));
    let condition = context.health.condition("zones");
    let report = readiness::report(status.clone(), condition, config.stale_max(), context.tasks.shutdown());
    context.tasks.spawn_critical("readiness", report);
}

/// Starts garbage collection, NOTIFY, key rollover and the checks of secondaries and signatures.
fn start_reconcilers(primary: &Primary, api: &Api, config: &Config, context: &Context) {
    let tasks = &context.tasks;
    let Primary { editor, directory, secrets, .. } = primary.clone();
    tasks.spawn_critical(
        "sweep",
        sweep::run(editor.store().clone(), Arc::clone(&api.sweep), tasks.shutdown()),
    );
    tasks.spawn_critical(
        "notify",
        api.notifier.clone().run(primary.clone(), config.dns.listen.clone(), tasks.shutdown()),
    );
    api.lag_monitor.start(primary.clone(), &config.dns.listen, context);
    let report = validity::report(directory.clone(), context.health.notice("dnssec"), tasks.shutdown());
    tasks.spawn_critical("dnssec validity", report);
    let keys = KeyReconciler {
        clocks: ClockPoll::new(editor.store().clone()),
        editor,
        directory,
        secrets,
        parents: api.parents.clone(),
        waits_file: config.data_dir.join("dnssec-waits.json"),
    };
    tasks.spawn_critical("dnssec keys", keys.run(tasks.shutdown()));
}

fn start_delegations(primary: &Primary, api: &Api, projects: &Projects, context: &Context) {
    let gate = api.applications_gate.clone();
    let reconciler =
        DelegationReconciler::new(primary.clone(), projects.clone(), gate, api.delegations.clone());
    let notice = context.health.notice("dns-delegation");
    let work = reconciler.run(move |problem| match problem {
        Some((problem, fix)) => notice.warn(problem, fix),
        None => notice.ok(),
    });
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn_critical("delegations", async move {
        shutdown.run_until_cancelled(work).await;
    });
}

fn grpc(api: Api, message_bytes_max: usize) -> GrpcServer {
    let settings = ZoneSettingsServer::new(api.clone());
    let dnssec_keys = DnssecKeysServer::new(api.clone());
    let lookups = LookupsServer::new(api.clone());
    let projects = ProjectZonesServer::new(api.clone());
    let hosts = HostNamesServer::new(api.clone()).max_decoding_message_size(message_bytes_max);
    let owned = OwnedNamesServer::new(api.clone()).max_decoding_message_size(message_bytes_max);
    let zones = ZonesServer::new(ZonesApi(api.clone())).max_decoding_message_size(message_bytes_max);
    let restores =
        ZoneRestoresServer::new(ZonesApi(api.clone())).max_decoding_message_size(message_bytes_max);
    let record_sets =
        RecordSetsServer::new(RecordSetsApi(api.clone())).max_decoding_message_size(message_bytes_max);
    let server = GrpcServer::new()
        .descriptors(FILE_DESCRIPTOR_SET)
        .streams(STREAMS)
        .service(zones)
        .service(record_sets)
        .service(owned)
        .service(settings)
        .service(projects)
        .service(hosts)
        .service(lookups)
        .service(restores)
        .service(dnssec_keys);
    Arc::new(api).serve_declarations(server)
}
