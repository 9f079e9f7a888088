//! The server process: what is bound, what is started, and in which order.
//!
//! DNS comes first and needs nobody: the sockets are bound, the last checkpoint is served, and only then is the
//! metadata store looked for, beside everything else. So a restart answers at once, with or without a database.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use flashdns_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        owned_names_server::OwnedNamesServer, record_sets_server::RecordSetsServer, zones_server::ZonesServer,
    },
};
use metadata_store::{ConfigIssue, MetadataConfig, OpenError};
use photon_projects::Projects;
use photon_registry::About;
use photon_runtime::{
    BoxError, ConfigError, Context, GrpcServer, Service, StartError, Started, Tls,
    config::{check_address, check_folder},
    errors::chain,
};
use tokio_util::sync::CancellationToken;

use crate::{
    api::{Api, RecordSetsApi, ZonesApi},
    checkpoint::CheckpointStore,
    config::{Config, DnsConfig},
    counters::Scoreboard,
    editor::Editor,
    informer::Informer,
    listen::{self, Listeners},
    metadata::{FlareDbMetadataStore, NAMESPACE},
    readiness,
    responder::Responder,
    serving_status::ServingStatus,
    sweep, tcp, udp,
};

/// A large zone takes as long to be read as its reader takes, and to be written as its size wants.
const STREAMS: &[&str] =
    &["/photon.flashdns.v1.Zones/ExportZone", "/photon.flashdns.v1.Zones/ImportZoneFile"];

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
        config.metadata.validate().map_err(of_metadata)
    }

    fn examine(config: &Config, _own: Option<&Tls>) -> Result<Vec<String>, StartError> {
        config.dns.listen.iter().try_for_each(|address| check_address("dns.listen", *address))?;
        check_folder("data_dir", &config.data_dir)?;
        if let Some(folder) = &config.metadata.data_dir {
            check_folder("metadata.data_dir", folder)?;
        }
        config.metadata.examine().map_err(of_metadata)?;
        Ok(Vec::new())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let listeners = listen::bind(&config.dns)?;
        let checkpoints = CheckpointStore::open(&config.data_dir)?;
        let store = FlareDbMetadataStore::default();
        let (answerer, served) = (Responder::new(config.dns.identity()), ServingStatus::new());
        let every = Duration::from_secs(config.dns.checkpoint_interval_s);
        let mut feed =
            Informer::new(store.clone(), answerer.clone(), served.clone(), checkpoints.clone(), every);
        restore(&mut feed, &checkpoints);
        serve_dns(listeners, &answerer, &config.dns, &context)?;
        context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(served.clone())));
        follow(feed, &served, &config.dns, &context);
        let api = Api::new(Editor::new(store.clone()), served.clone(), answerer);
        let projects = Projects::follow(&config.metadata, &context);
        attach(config.metadata, store, &api, &context);
        photon_registry::announce(&config.registry, About::control_api(Self::NAME, &context), &context)?;
        Ok(Started::new(grpc(api, config.server.message_size_max())).tokens(Arc::new(projects)))
    }
}

fn of_metadata(issue: ConfigIssue) -> ConfigError {
    ConfigError::invalid(format!("metadata.{}", issue.field), issue.found, issue.accepted)
}

/// Serves the last checkpoint. One that cannot be used is as good as none: the store has everything.
fn restore(feed: &mut Informer, checkpoints: &CheckpointStore) {
    match checkpoints.load() {
        Ok(Some(checkpoint)) => feed.restore(checkpoint),
        Ok(None) => (),
        Err(error) => tracing::warn!(error = %chain(&error), "checkpoint is not used"),
    }
}

/// Starts UDP workers and TCP listeners.
fn serve_dns(
    listeners: Listeners,
    answerer: &Responder,
    config: &DnsConfig,
    context: &Context,
) -> Result<(), StartError> {
    let Listeners { tcp, udp, plan } = listeners;
    tracing::info!(addresses = ?plan.addresses, workers = plan.workers, "serving DNS");
    let scoreboard = Scoreboard::default();
    let stop = Arc::new(AtomicBool::new(false));
    let workers = udp::start(&plan, udp, answerer, &stop, || scoreboard.worker("udp"))?;
    context.tasks.spawn_critical("dns udp", join(workers, stop, context.tasks.shutdown()));
    let server = tcp::Server::new(answerer.clone(), config.tcp_limits(), scoreboard.worker("tcp"));
    for listener in tcp {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        context.tasks.spawn_critical("dns tcp", server.clone().run(listener, context.tasks.shutdown()));
    }
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(scoreboard)));
    Ok(())
}

/// Waits for the workers, and tells them when to end.
async fn join(
    workers: udp::Workers,
    stop: Arc<AtomicBool>,
    shutdown: CancellationToken,
) -> Result<(), BoxError> {
    let stop = StopOnDrop(stop);
    let mut ended = tokio::task::spawn_blocking(move || workers.join());
    tokio::select! {
        ended = &mut ended => return Ok(ended??),
        () = shutdown.cancelled() => drop(stop),
    }
    Ok(ended.await??)
}

/// Threads know nothing of a task that is dropped, and would outlive the process's runtime.
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Keeps what is served as the store says, and `/readyz` as it is.
fn follow(feed: Informer, served: &ServingStatus, config: &DnsConfig, context: &Context) {
    context.tasks.spawn_critical("feed", feed.run(context.tasks.shutdown()));
    let condition = context.health.condition("zones");
    let report = readiness::report(served.clone(), condition, config.stale_max(), context.tasks.shutdown());
    context.tasks.spawn_critical("readiness", report);
}

/// Opens the metadata store beside everything else, and then collects in it what belongs to nothing.
fn attach(config: MetadataConfig, store: FlareDbMetadataStore, api: &Api, context: &Context) {
    let shutdown = context.tasks.shutdown();
    let credentials = photon_projects::credentials(context);
    let (served, wake) = (api.served.clone(), Arc::clone(&api.sweep));
    context.tasks.spawn_critical("metadata store", async move {
        let away = |error: &OpenError| {
            tracing::warn!(error = %chain(error), "metadata store is not open; trying again");
            served.note_error(chain(error).to_string());
        };
        let opening = store.open(&config, NAMESPACE, &credentials, away);
        let opened = shutdown.run_until_cancelled(opening).await;
        if let Some(opened) = opened {
            opened?;
            sweep::run(store, wake, shutdown).await;
        }
        Ok::<(), OpenError>(())
    });
}

fn grpc(api: Api, message_bytes_max: usize) -> GrpcServer {
    let owned = OwnedNamesServer::new(api.clone()).max_decoding_message_size(message_bytes_max);
    let zones = ZonesServer::new(ZonesApi(api.clone())).max_decoding_message_size(message_bytes_max);
    let record_sets = RecordSetsServer::new(RecordSetsApi(api)).max_decoding_message_size(message_bytes_max);
    GrpcServer::new()
        .descriptors(FILE_DESCRIPTOR_SET)
        .streams(STREAMS)
        .service(zones)
        .service(record_sets)
        .service(owned)
}
