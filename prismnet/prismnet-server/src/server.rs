//! Server startup: opens the store and the listeners and starts the background tasks.

use std::{path::Path, sync::Arc};

use photon_addresses::dns::Publisher;
use photon_projects::{Projects, keystone::Keystone};
use photon_records::{Machines, metadata_config_error};
use photon_registry::{ServiceInfo, Verdicts};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, OpenTls, Service, StartError, Started, Tls, TlsVersion,
    config::{check_address, check_writable_dir},
    feature_level::PROJECT_ISOLATION,
};
use prismnet_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        address_groups_server::AddressGroupsServer, backup_servers_server::BackupServersServer,
        explanations_server::ExplanationsServer, floating_ips_server::FloatingIpsServer,
        hosts_server::HostsServer, machines_server::MachinesServer, networks_server::NetworksServer,
        node_access_server::NodeAccessServer, port_references_server::PortReferencesServer,
        ports_server::PortsServer, projects_server::ProjectsServer, routers_server::RoutersServer,
        security_groups_server::SecurityGroupsServer, subnets_server::SubnetsServer,
    },
};

use crate::{
    api::{
        Api, Peers,
        neutron::{CATALOG_ENTRIES, Neutron},
    },
    checks::Checks,
    config::{Config, NeutronConfig, NodeConfig},
    desired_state::DesiredState,
    editor::{AddressCache, Editor},
    metadata::{NAMESPACE, ServiceStore, backends, keys},
    paths, reconciler,
};

/// The PrismNET server.
#[derive(Debug)]
pub struct PrismNet;

impl Service for PrismNet {
    const NAME: &'static str = "prismnet";
    type Config = Config;

    fn validate(config: &Config) -> Result<(), ConfigError> {
        config.check()?;
        config.metadata.validate().map_err(metadata_config_error)
    }

    fn examine(config: &Config, tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        config.node.as_ref().map_or(Ok(()), NodeConfig::check_host)?;
        Self::rehearse(config, tls).map(|()| Vec::new())
    }

    /// Omits the interfaces, because the service starts without one that is missing.
    fn rehearse(config: &Config, _tls: Option<&Tls>) -> Result<(), StartError> {
        if let Some(node) = &config.node {
            node.node_name()?;
            check_writable_dir("data_dir", &config.data_dir)?;
        }
        if let Some(neutron) = &config.neutron {
            check_address("neutron.listen", neutron.listen)?;
        }
        if let Some(dir) = &config.metadata.data_dir {
            check_writable_dir("metadata.data_dir", dir)?;
        }
        config.metadata.examine().map_err(metadata_config_error)?;
        Ok(())
    }

    fn takeover_folder(config: &Config) -> Option<&Path> {
        config.node.as_ref().map(|_node| config.data_dir.as_path())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        context.audit.open(&config.data_dir);
        let port = match &config.neutron {
            Some(neutron) => Some(bind_neutron_port(neutron, &context).await?),
            None => None,
        };
        let store = ServiceStore::declared(&prismnet_records::layout::LAYOUT);
        let verdicts = Verdicts::follow(&config.registry, Self::NAME, &context)?;
        let isolation = context.feature_gate(PROJECT_ISOLATION);
        let editor = Editor::new(store.clone(), AddressCache::follow(&store))
            .with_gate(isolation.clone())
            .with_owners_gate(context.feature_gate(photon_runtime::feature_level::OWNERS));
        let dns = Publisher::new(Self::NAME, config.dns_api.as_deref(), &context)?;
        let node = config.node.as_ref();
        let diagnostics = node
            .map(|node| reconciler::start(node, &config, &editor, verdicts.clone(), &context))
            .transpose()?;
        let node_name = config.node.as_ref().map(NodeConfig::node_name).transpose()?;
        let projects = Projects::follow(&config.metadata, &context);
        crate::database_access::start(&store, &config.metadata, &projects, &context);
        let checks = Arc::new(Checks::start(&store, config.metadata.backend, &context));
        let guard = photon_records::store_guard::<DesiredState>(config.metadata, NAMESPACE, &config.data_dir)
            .create_dir(config.node.is_some() || config.data_dir != Config::default().data_dir)
            .with_registry(&config.registry.endpoints);
        photon_projects::attach_guarded(guard, backends::open, store.clone(), &context);
        photon_registry::announce(
            &config.registry,
            ServiceInfo::control_api(Self::NAME, &context),
            &context,
        )?;
        let is_dead = Arc::new(move |node: &str| verdicts.has(node));
        let nodes = Machines::follow(&store, keys::NODES, is_dead);
        if let Some((diagnostics, node)) = diagnostics.as_ref().zip(node) {
            paths::start(diagnostics, node, &config.data_dir, nodes.clone(), &context);
        }
        let peers = Peers::new(&context);
        let api = Api {
            editor,
            nodes,
            projects: projects.clone(),
            local_node: node_name,
            data_plane: diagnostics,
            peers,
            isolation,
            lan_networks: context.feature_gate(photon_runtime::feature_level::LAN_NETWORKS),
            dns,
            tunnels: Arc::default(),
            changed_projects: photon_records::ChangedProjects::default(),
        };
        context
            .spawn_watcher("port changes", api.changed_projects.clone().run(store.clone(), &[keys::PORTS]));
        let activation = api.editor.clone().activate_budgets(api.isolation.clone());
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn("budget activation", async move {
            shutdown.run_until_cancelled(Box::pin(activation)).await;
        });
        let dns_source = api.clone();
        api.dns.publish(&context, move || dns_source.clone().dns_names());
        let projects = Arc::new(projects);
        let neutron = port.map(|port| (port, neutron(&api, Arc::clone(&projects), &context)));
        let encryption = crate::encryption::service(store, api.isolation.clone());
        let server = grpc(api, config.server.message_size_max()).service(encryption);
        let server = photon_checks::serve(server, checks, Projects::clone(&projects));
        let started = Started::new(server).tokens(projects);
        Ok(match neutron {
            Some((port, neutron)) => started.open(port, neutron),
            None => started,
        })
    }
}

async fn bind_neutron_port(config: &NeutronConfig, context: &Context) -> Result<OpenPort, StartError> {
    let default_tls = if context.tls.is_some() { OpenTls::Server } else { OpenTls::Off };
    let tls = config.tls.unwrap_or(default_tls);
    let port = OpenPort::bind("neutron.listen", config.listen, tls, TlsVersion::V1_2, context).await?;
    port.with_tls_at("neutron.tls_listen", config.tls_listen, context).await
}

/// Builds the Neutron API, including the Keystone endpoints that its clients log in with.
fn neutron(api: &Api, projects: Arc<Projects>, context: &Context) -> GrpcServer {
    let project_directory = projects.as_ref().clone();
    let keystone = Keystone::new(
        context.authenticator.clone().with(Some(projects)),
        project_directory,
        &CATALOG_ENTRIES,
    );
    GrpcServer::new().http(Neutron::new(api, keystone).routes(), &[])
}

fn grpc(api: Api, message_bytes_max: usize) -> GrpcServer {
    let api = Arc::new(api);
    let server = GrpcServer::new()
        .descriptors(FILE_DESCRIPTOR_SET)
        .streams(&["/photon.prismnet.v1.Hosts/OpenTunnel"])
        .service(HostsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(NodeAccessServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(BackupServersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .internal(PortReferencesServer::from_arc(Arc::clone(&api)))
        .service(NetworksServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(SubnetsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(PortsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(
            SecurityGroupsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max),
        )
        .service(AddressGroupsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(RoutersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(FloatingIpsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ExplanationsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(MachinesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ProjectsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max));
    api.serve_declarations(server)
}
