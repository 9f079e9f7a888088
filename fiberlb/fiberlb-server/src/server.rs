//! Configuration checks and startup sequence of the server process.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use fiberlb_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        access_rules_server::AccessRulesServer, acme_cas_server::AcmeCasServer,
        address_pools_server::AddressPoolsServer, certificates_server::CertificatesServer,
        listeners_server::ListenersServer, load_balancers_server::LoadBalancersServer,
        machines_server::MachinesServer, members_server::MembersServer, policies_server::PoliciesServer,
        pools_server::PoolsServer, projects_server::ProjectsServer, requests_server::RequestsServer,
        sharing_server::SharingServer, traffic_server::TrafficServer, usage_peers_server::UsagePeersServer,
        usage_server::UsageServer,
    },
};
use photon_projects::{Projects, keystone::Keystone};
use photon_records::metadata_config_error;
use photon_registry::{ServiceInfo, Verdicts};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, OpenTls, Service, StartError, Started, Tls, TlsVersion,
    config::{check_address, check_writable_dir},
    feature_level::{APPLICATIONS, OWNERS, PROJECT_ISOLATION, RELEASE_0_5},
};

use crate::{
    access_log::{LogFiles, LogQueue},
    acme::{self, AcmeConfig},
    addresses,
    api::{
        Api,
        acme::AcmeApi,
        octavia::{CATALOG_ENTRIES, Octavia},
        requests::RequestsApi,
        traffic::TrafficApi,
        usage::UsageApi,
    },
    assessment::{Assessor, PLAN_CONDITION},
    certificates::Vault,
    cloud::Cloud,
    config::{Config, NodeConfig, OctaviaConfig},
    desired_state::DesiredState,
    editor::Editor,
    informer::Informer,
    kernel,
    metadata::{NAMESPACE, ServiceStore, backends, keys},
    node_access,
    nodes::NodeCache,
    plan::Plan,
    reconciler::Reconciler,
    reports::Reports,
    stats::{self, NodeHistory},
    traffic::NodeTraffic,
    workers::{self, Scoreboard},
};

/// The FiberLB server.
#[derive(Debug)]
pub struct FiberLb;

impl Service for FiberLb {
    const NAME: &'static str = "fiberlb";
    type Config = Config;

    fn validate(config: &Config) -> Result<(), ConfigError> {
        config.check()?;
        config.metadata.validate().map_err(metadata_config_error)
    }

    fn examine(config: &Config, _tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        if let Some(node) = &config.node {
            node.node_name()?;
            check_writable_dir("data_dir", &config.data_dir)?;
        }
        if let Some(bgp) = &config.bgp {
            bgp.neighbors()?;
        }
        if let Some(octavia) = &config.octavia {
            check_address("octavia.listen", octavia.listen)?;
        }
        if let Some(dir) = &config.metadata.data_dir {
            check_writable_dir("metadata.data_dir", dir)?;
        }
        config.metadata.examine().map_err(metadata_config_error)?;
        Vault::read(config.sealing_keys_file.as_deref())?;
        config.acme.as_ref().map_or(Ok(()), AcmeConfig::check_files)?;
        Ok(Vec::new())
    }

    fn takeover_folder(config: &Config) -> Option<&Path> {
        config.node.as_ref().map(|_node| config.data_dir.as_path())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        context.audit.open(&config.data_dir);
        let port = match &config.octavia {
            Some(octavia) => Some(bind_octavia_port(octavia, &context).await?),
            None => None,
        };
        let store = ServiceStore::declared(&fiberlb_records::layout::LAYOUT);
        let vault = Arc::new(Vault::read(config.sealing_keys_file.as_deref())?);
        let cloud = Cloud::new(&config, &context)?;
        let node = config.node.as_ref();
        let data_plane =
            node.map(|node| start_data_plane(node, &config, &store, &vault, &cloud, &context)).transpose()?;
        let history = data_plane.as_ref().map(|(scoreboard, traffic)| {
            let history = NodeHistory::new(&traffic.node, &config.data_dir, traffic.plans.clone());
            history.start(scoreboard, &store, &context);
            history
        });
        let projects = Projects::follow(&config.metadata, &context);
        let backend = config.metadata.backend.name();
        let guard = photon_records::store_guard::<DesiredState>(config.metadata, NAMESPACE, &config.data_dir)
            .create_dir(config.node.is_some() || config.data_dir != Config::default().data_dir)
            .with_registry(&config.registry.endpoints);
        photon_projects::attach_guarded(guard, backends::open, store.clone(), &context);
        photon_registry::announce(
            &config.registry,
            ServiceInfo::control_api(Self::NAME, &context),
            &context,
        )?;
        let verdicts = Verdicts::follow(&config.registry, Self::NAME, &context)?;
        let nodes = NodeCache::start(&store, verdicts);
        let editor = Editor::new(store, config.reserved_ports)
            .with_vault(vault)
            .with_cloud(cloud)
            .with_isolation(projects.clone(), context.feature_gate(PROJECT_ISOLATION))
            .with_applications_gate(context.feature_gate(APPLICATIONS))
            .with_owners_gate(context.feature_gate(OWNERS))
            .with_release_gate(context.feature_gate(RELEASE_0_5))
            .with_plans(data_plane.as_ref().map(|(_, traffic)| traffic.plans.clone()));
        editor.start_cleanups(&context);
        if let Some((scoreboard, traffic)) = &data_plane {
            stats::spawn_exporter(scoreboard, &nodes, &context);
            Reconciler {
                node: traffic.node.clone(),
                plans: traffic.plans.clone(),
                progress: traffic.progress.clone(),
                editor: editor.clone(),
                projects: projects.clone(),
                nodes: nodes.clone(),
            }
            .start(&context);
        }
        let editor = acme::start(config.acme.clone(), editor, &nodes, &context)?;
        let acme = AcmeApi { editor: editor.clone(), config: config.acme };
        let api = Api { editor, nodes, projects: projects.clone() };
        let projects = Arc::new(projects);
        let octavia = port.map(|port| (port, octavia_server(&api, Arc::clone(&projects), &context)));
        let traffic = TrafficApi {
            api: api.clone(),
            local: data_plane.map(|(_, traffic)| traffic),
            context: context.clone(),
        };
        let roster_file = config.auth.machines_file;
        let usage = UsageApi { api: api.clone(), local: history, roster_file, context: context.clone() };
        let assessor = Assessor::new(api.clone(), traffic.local.as_ref(), backend, &context);
        let server = grpc_server(api, traffic, usage, acme, config.server.message_size_max());
        let server = photon_checks::serve(server, Arc::new(assessor), projects.as_ref().clone());
        let started = Started::new(server).tokens(projects);
        Ok(match octavia {
            Some((port, octavia)) => started.open(port, octavia),
            None => started,
        })
    }
}

/// Starts the data plane: the informer that watches the records, the workers, and status reporting.
fn start_data_plane(
    node: &NodeConfig,
    config: &Config,
    store: &ServiceStore,
    vault: &Arc<Vault>,
    cloud: &Cloud,
    context: &Context,
) -> Result<(Scoreboard, NodeTraffic), StartError> {
    let name = node.node_name()?;
    let reports = Reports::default();
    let initial_plan = Plan::initial(Arc::clone(vault)).with_storage(cloud.storage.clone());
    let condition = context.health.condition(PLAN_CONDITION);
    let (informer, plans) =
        Informer::new(store.clone(), keys::PREFIX, &config.data_dir, initial_plan, condition)?;
    let kernel_plans = plans.clone();
    let closing = addresses::start(&name, config, plans.clone(), &reports, context)?;
    let drain_timeout = config.server.drain_timeout();
    // The next process cannot open an embedded database until this one exits.
    if config.metadata.data_dir.is_none() {
        context.takeover.extend_drain(Duration::from_millis(config.reload_drain_timeout_ms));
    }
    let logs = LogFiles::new(&config.data_dir, config.access_log_bytes_max);
    let queue = LogQueue::start(logs.clone(), context);
    let scoreboard =
        workers::start(node, &queue, plans.clone(), reports.clone(), (closing, drain_timeout), context)?;
    kernel::start(&name, kernel_plans, &reports, &scoreboard, context);
    if let Some(keys) = vault.keys() {
        // A node that was off may read a certificate before it has the key that sealed it.
        context.spawn_watcher("sealing keys", keys.watch(informer.replanner()));
    }
    let informer = informer.with_takeover(&context.takeover);
    let progress = informer.progress();
    context.tasks.spawn_critical("feed", informer.run(context.tasks.shutdown()));
    node_access::start(&name, plans.clone(), &reports, cloud, context);
    stats::spawn_reporter(&name, &scoreboard, store, context);
    reports.spawn_publisher(
        (&name, config.registry.node_name()),
        config.server.listen.ip(),
        api_url(config, context),
        store,
        context,
    );
    let traffic = NodeTraffic { node: name, plans, progress, logs, takeover: context.takeover.clone() };
    context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(traffic.clone())));
    Ok((scoreboard, traffic))
}

/// Where other nodes reach this process's control API.
fn api_url(config: &Config, context: &Context) -> String {
    if !config.registry.address.is_empty() {
        return config.registry.address.clone();
    }
    let scheme = if context.tls.is_some() { "https" } else { "http" };
    let bound_ip = context.grpc.ip();
    let ip = if bound_ip.is_unspecified() {
        photon_addresses::default_route::find().unwrap_or(bound_ip)
    } else {
        bound_ip
    };
    format!("{scheme}://{}", SocketAddr::new(ip, context.grpc.port()))
}

/// Binds the port of the Octavia API.
async fn bind_octavia_port(config: &OctaviaConfig, context: &Context) -> Result<OpenPort, StartError> {
    let default_tls = if context.tls.is_some() { OpenTls::Server } else { OpenTls::Off };
    let tls = config.tls.unwrap_or(default_tls);
    let port = OpenPort::bind("octavia.listen", config.listen, tls, TlsVersion::V1_2, context).await?;
    port.with_tls_at("octavia.tls_listen", config.tls_listen, context).await
}

/// Builds the Octavia API, with the Keystone endpoints that its clients log in to.
fn octavia_server(api: &Api, projects: Arc<Projects>, context: &Context) -> GrpcServer {
    let keystone_projects = projects.as_ref().clone();
    let keystone = Keystone::new(
        context.authenticator.clone().with(Some(projects)),
        keystone_projects,
        &CATALOG_ENTRIES,
    );
    GrpcServer::new().http(Octavia::new(api, keystone).routes(), &[])
}

fn grpc_server(
    api: Api,
    traffic: TrafficApi,
    usage: UsageApi,
    acme: AcmeApi,
    message_bytes_max: usize,
) -> GrpcServer {
    let usage = Arc::new(usage);
    let api = Arc::new(api);
    let server = GrpcServer::new()
        .descriptors(FILE_DESCRIPTOR_SET)
        .service(RequestsServer::new(RequestsApi::new(&traffic)).max_decoding_message_size(message_bytes_max))
        .service(TrafficServer::new(traffic).max_decoding_message_size(message_bytes_max))
        .service(UsageServer::from_arc(Arc::clone(&usage)).max_decoding_message_size(message_bytes_max))
        .internal(UsagePeersServer::from_arc(usage))
        .service(LoadBalancersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ListenersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(PoolsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(MembersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(CertificatesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(AddressPoolsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(PoliciesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(AccessRulesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(AcmeCasServer::new(acme).max_decoding_message_size(message_bytes_max))
        .service(MachinesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(SharingServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ProjectsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max));
    api.serve_declarations(server)
}
