//! The server process: what is opened, what is started, and in which order.

use std::{path::Path, sync::Arc};

use fiberlb_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        address_pools_server::AddressPoolsServer, certificates_server::CertificatesServer,
        listeners_server::ListenersServer, load_balancers_server::LoadBalancersServer,
        machines_server::MachinesServer, members_server::MembersServer, policies_server::PoliciesServer,
        pools_server::PoolsServer, projects_server::ProjectsServer,
    },
};
use metadata_store::ConfigIssue;
use photon_projects::{Projects, keystone::Keystone};
use photon_registry::{About, Verdicts};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, OpenTls, Service, StartError, Started, Tls, TlsVersion,
    config::{check_address, check_folder},
};

use crate::{
    acme::{self, AcmeConfig},
    addresses,
    api::{
        Api,
        octavia::{OFFERS, Octavia},
    },
    certificates::Vault,
    cloud::Cloud,
    config::{Config, NodeConfig, OctaviaConfig},
    editor::Editor,
    informer::Informer,
    kernel,
    machines::Machines,
    metadata::{FlareDbMetadataStore, NAMESPACE, keys},
    plan::Plan,
    reconciler::Reconciler,
    reports::Reports,
    stats,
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
        config.metadata.validate().map_err(of_metadata)
    }

    fn examine(config: &Config, _own: Option<&Tls>) -> Result<Vec<String>, StartError> {
        if let Some(node) = &config.node {
            node.machine()?;
            check_folder("data_dir", &config.data_dir)?;
        }
        if let Some(bgp) = &config.bgp {
            bgp.neighbors()?;
        }
        if let Some(octavia) = &config.octavia {
            check_address("octavia.listen", octavia.listen)?;
        }
        if let Some(folder) = &config.metadata.data_dir {
            check_folder("metadata.data_dir", folder)?;
        }
        config.metadata.examine().map_err(of_metadata)?;
        Vault::read(config.sealing_keys_file.as_deref())?;
        config.acme.as_ref().map_or(Ok(()), AcmeConfig::examine)?;
        Ok(Vec::new())
    }

    fn takeover_folder(config: &Config) -> Option<&Path> {
        config.node.as_ref().map(|_node| config.data_dir.as_path())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let port = match &config.octavia {
            Some(octavia) => Some(open_port(octavia, &context).await?),
            None => None,
        };
        let store = FlareDbMetadataStore::default();
        let vault = Arc::new(Vault::read(config.sealing_keys_file.as_deref())?);
        let node = config.node.as_ref();
        let board = node.map(|node| balance(node, &config, &store, &vault, &context)).transpose()?;
        let cloud = Cloud::new(&config, &context)?;
        let projects = Projects::follow(&config.metadata, &context);
        photon_projects::attach(config.metadata, NAMESPACE, store.clone(), &context);
        photon_registry::announce(&config.registry, About::control_api(Self::NAME, &context), &context)?;
        let verdicts = Verdicts::follow(&config.registry, Self::NAME, &context)?;
        let machines = Machines::follow(&store, verdicts);
        let editor = Editor::new(store, config.reserved_ports).sealing_in(vault).in_cloud(cloud);
        if let Some(((board, plans), node)) = board.zip(node) {
            stats::expose(&board, &machines, &context);
            Reconciler { node: node.machine()?, plans, editor: editor.clone(), machines: machines.clone() }
                .start(&context);
        }
        let editor = acme::start(config.acme, editor, &machines, &context)?;
        let api = Api { editor, machines, projects: projects.clone() };
        let projects = Arc::new(projects);
        let octavia = port.map(|port| (port, octavia(&api, Arc::clone(&projects), &context)));
        let started = Started::new(grpc(api, config.server.message_size_max())).tokens(projects);
        Ok(match octavia {
            Some((port, octavia)) => started.open(port, octavia),
            None => started,
        })
    }
}

fn of_metadata(issue: ConfigIssue) -> ConfigError {
    ConfigError::invalid(format!("metadata.{}", issue.field), issue.found, issue.accepted)
}

/// Starts the machine's part: what follows the records, what balances load by them, and what tells how that goes.
fn balance(
    node: &NodeConfig,
    config: &Config,
    store: &FlareDbMetadataStore,
    vault: &Arc<Vault>,
    context: &Context,
) -> Result<(Scoreboard, tokio::sync::watch::Receiver<Arc<Plan>>), StartError> {
    let (name, reports) = (node.machine()?, Reports::default());
    let (first, condition) = (Plan::opening_by(Arc::clone(vault)), context.health.condition("balancers"));
    let (feed, plans) = Informer::new(store.clone(), keys::PREFIX, &config.data_dir, first, condition)?;
    let kernel_plans = plans.clone();
    let closing = addresses::start(&name, config, plans.clone(), &reports, context)?;
    let drain = config.server.drain_timeout();
    let board = workers::start(node, drain, plans.clone(), reports.clone(), closing, context)?;
    kernel::start(&name, kernel_plans, &reports, &board, context);
    let feed = feed.pass_on(&context.takeover);
    context.tasks.spawn_critical("feed", feed.run(context.tasks.shutdown()));
    stats::tell(&name, &board, store, context);
    reports.tell((&name, config.registry.machine()), config.server.listen.ip(), store, context);
    Ok((board, plans))
}

/// Opens the port of Octavia's API.
async fn open_port(config: &OctaviaConfig, context: &Context) -> Result<OpenPort, StartError> {
    let usual = if context.tls.is_some() { OpenTls::Server } else { OpenTls::Off };
    let tls = config.tls.unwrap_or(usual);
    let port = OpenPort::bind("octavia.listen", config.listen, tls, TlsVersion::V1_2, context).await?;
    port.with_tls_at("octavia.tls_listen", config.tls_listen, context).await
}

/// Octavia's API, with the login that its clients need.
fn octavia(api: &Api, projects: Arc<Projects>, context: &Context) -> GrpcServer {
    let known = projects.as_ref().clone();
    let keystone = Keystone::new(context.authenticator.clone().with(Some(projects)), known, &OFFERS);
    GrpcServer::new().http(Octavia::new(api, keystone).routes(), &[])
}

fn grpc(api: Api, message_bytes_max: usize) -> GrpcServer {
    let api = Arc::new(api);
    GrpcServer::new()
        .descriptors(FILE_DESCRIPTOR_SET)
        .service(LoadBalancersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ListenersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(PoolsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(MembersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(CertificatesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(AddressPoolsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(PoliciesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(MachinesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ProjectsServer::from_arc(api).max_decoding_message_size(message_bytes_max))
}
