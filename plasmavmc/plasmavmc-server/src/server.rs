//! Server startup: validates the configuration, starts the components in order and registers the APIs.

use std::{path::Path, sync::Arc};

use photon_projects::Projects;
use photon_records::{ChangedProjects, metadata_config_error};
use photon_registry::{ServiceInfo, Verdicts};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, OpenTls, Service, StartError, Started, Tls, TlsVersion,
    config::{check_address, check_writable_dir},
    feature_level::{FAILOVER_CAPACITY, INSTANCE_PROTECTION, OWNERS, PROJECT_ISOLATION, RELEASE_0_5},
};
use plasmavmc_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        backups_server::BackupsServer, catalog_server::CatalogServer, clones_server::ClonesServer,
        consoles_server::ConsolesServer, copies_server::CopiesServer,
        disk_archives_server::DiskArchivesServer, failover_server::FailoverServer,
        group_references_server::GroupReferencesServer, groups_server::GroupsServer,
        guests_server::GuestsServer, images_server::ImagesServer, imports_server::ImportsServer,
        instances_server::InstancesServer, interfaces_server::InterfacesServer,
        key_pairs_server::KeyPairsServer, machines_server::MachinesServer,
        operations_server::OperationsServer, projects_server::ProjectsServer,
        replicas_server::ReplicasServer, snapshots_server::SnapshotsServer,
        templates_server::TemplatesServer, transfers_server::TransfersServer,
        usage_peers_server::UsagePeersServer, usage_server::UsageServer, volumes_server::VolumesServer,
    },
};

use crate::{
    api::{Api, Concurrency, DetachedTasks, InstanceLists, InstanceLocation, Peers, ec2::Ec2},
    backups::{Targets, report_servers},
    catalog::Downloads,
    checks::Checks,
    config::{Config, Ec2Config},
    desired_state::DesiredState,
    editor::Editor,
    hosts::Hosts,
    images::{Images, ImagesAccount},
    metadata::{NAMESPACE, ServiceStore, backends},
    networks::Networks,
    reconciler::{Reconciler, ReconcilerDeps},
    status::Guests,
    system_storage,
};

/// Streaming RPCs that last as long as the client stays connected.
const STREAMS: &[&str] = &[
    "/photon.plasmavmc.v1.Operations/WatchOperation",
    "/photon.plasmavmc.v1.Consoles/ReadConsole",
    "/photon.plasmavmc.v1.Consoles/OpenConsole",
    "/photon.plasmavmc.v1.Consoles/OpenScreen",
    "/photon.plasmavmc.v1.Copies/ReceiveGuest",
    "/photon.plasmavmc.v1.DiskArchives/ReadDisks",
    "/photon.plasmavmc.v1.Transfers/CreateBackup",
    "/photon.plasmavmc.v1.Transfers/ExportVolume",
    "/photon.plasmavmc.v1.Transfers/CaptureImage",
    "/photon.plasmavmc.v1.Transfers/MoveVolume",
    "/photon.plasmavmc.v1.Clones/CloneInstance",
    "/photon.plasmavmc.v1.Catalog/FetchImage",
];

/// Long-running RPCs that end by themselves. Their duration depends on the size of the data or on the guest's
/// program.
const FINISHING: &[&str] = &[
    "/photon.plasmavmc.v1.Images/ImportImage",
    "/photon.plasmavmc.v1.Imports/ImportDisks",
    "/photon.plasmavmc.v1.DiskArchives/RestoreDisks",
    "/photon.plasmavmc.v1.Consoles/RunProgram",
    "/photon.plasmavmc.v1.Copies/ReceiveVolume",
    "/photon.plasmavmc.v1.Backups/DeleteBackup",
    "/photon.plasmavmc.v1.Backups/ListBackups",
];

/// The PlasmaVMC server.
#[derive(Debug)]
pub struct PlasmaVmc;

impl Service for PlasmaVmc {
    const NAME: &'static str = "plasmavmc";
    type Config = Config;

    fn validate(config: &Config) -> Result<(), ConfigError> {
        config.check()?;
        config.metadata.validate().map_err(metadata_config_error)
    }

    fn examine(config: &Config, _tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        if let Some(node) = &config.node {
            node.node_name()?;
        }
        if let Some(ec2) = &config.ec2 {
            check_address("ec2.listen", ec2.listen)?;
        }
        check_writable_dir("data_dir", &config.data_dir)?;
        if let Some(dir) = &config.metadata.data_dir {
            check_writable_dir("metadata.data_dir", dir)?;
        }
        config.metadata.examine().map_err(metadata_config_error)?;
        Ok(Vec::new())
    }

    fn takeover_folder(config: &Config) -> Option<&Path> {
        config.node.as_ref().map(|_node| config.data_dir.as_path())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        context.audit.open(&config.data_dir);
        let port = match &config.ec2 {
            Some(ec2) => Some(bind_ec2_port(ec2, &context).await?),
            None => None,
        };
        let api =
            start(&config, &context, &ServiceStore::declared(&plasmavmc_records::layout::LAYOUT)).await?;
        let ec2 = config.ec2.as_ref().map(|ec2| Ec2::start(&api, ec2, &context)).transpose()?;
        let started = serve(api, &config);
        Ok(match port.zip(ec2) {
            Some((port, ec2)) => started.open(port, GrpcServer::new().http(ec2.routes(), &[])),
            None => started,
        })
    }
}

/// Binds the EC2 API's port.
async fn bind_ec2_port(config: &Ec2Config, context: &Context) -> Result<OpenPort, StartError> {
    let default_tls = if context.tls.is_some() { OpenTls::Server } else { OpenTls::Off };
    let tls = config.tls.unwrap_or(default_tls);
    let port = OpenPort::bind("ec2.listen", config.listen, tls, TlsVersion::V1_2, context).await?;
    port.with_tls_at("ec2.tls_listen", config.tls_listen, context).await
}

/// Starts all components on a store that is not open yet, and returns the API handler.
pub(crate) async fn start(
    config: &Config,
    context: &Context,
    store: &ServiceStore,
) -> Result<Api, StartError> {
    let projects = Projects::follow(&config.metadata, context);
    let guard =
        photon_records::store_guard::<DesiredState>(config.metadata.clone(), NAMESPACE, &config.data_dir)
            .create_dir(config.node.is_some() || config.data_dir != Config::default().data_dir)
            .with_registry(&config.registry.endpoints);
    photon_projects::attach_guarded(guard, backends::open, store.clone(), context);
    photon_registry::announce(&config.registry, ServiceInfo::control_api(PlasmaVmc::NAME, context), context)?;
    let verdicts = Verdicts::follow(&config.registry, PlasmaVmc::NAME, context)?;
    let hosts = Hosts::follow(store, Arc::new(move |node: &str| verdicts.has(node)));
    let isolation = context.feature_gate(PROJECT_ISOLATION);
    let editor = Editor::new(store.clone(), hosts.clone())
        .with_gate(isolation.clone())
        .with_features(context.feature_gate(INSTANCE_PROTECTION))
        .with_lifecycle_features(context.feature_gate(FAILOVER_CAPACITY))
        .with_restore_features(context.feature_gate(RELEASE_0_5))
        .with_owners_gate(context.feature_gate(OWNERS));
    let account = config.images.as_ref().map(|images| ImagesAccount::new(images, config.tls.ca.as_deref()));
    let images = Images::new(account.clone(), &config.data_dir)?;
    system_storage::start(config, account.clone(), context)?;
    let networks = Networks::new(&config.networks, context)?;
    let reconciler = match &config.node {
        Some(node) => {
            let editor = editor.clone();
            let images = images.clone();
            let networks = networks.clone();
            let deps = ReconcilerDeps { node, config, editor, images, networks, context };
            Some(Reconciler::start(deps).await?)
        }
        None => None,
    };
    let guests = Guests::follow(store, hosts);
    let peers = Peers::new(context);
    let detached_tasks = DetachedTasks::new(context.tasks.clone());
    let location = InstanceLocation::new(config);
    let backups = Targets::new(store.clone(), config, account);
    context.spawn_watcher("backup servers", report_servers(backups.clone(), networks.clone()));
    let checks =
        Arc::new(Checks::start(store, guests.clone(), networks.clone(), reconciler.clone(), config, context));
    let api = Api {
        editor,
        guests,
        lists: InstanceLists::default(),
        projects,
        images,
        downloads: Downloads::new(&config.data_dir),
        networks,
        reconciler,
        peers,
        detached: detached_tasks,
        location,
        backups,
        concurrency: Concurrency::default(),
        isolation,
        changed_projects: ChangedProjects::default(),
        checks,
    };
    api.start_cleanups(context);
    Ok(api)
}

/// Builds the gRPC server for the service's main port.
pub(crate) fn serve(api: Api, config: &Config) -> Started {
    let projects = Arc::new(api.projects.clone());
    Started::new(grpc_server(api, config.server.message_size_max())).tokens(projects)
}

fn grpc_server(api: Api, message_bytes_max: usize) -> GrpcServer {
    let api = Arc::new(api);
    let checks = Arc::clone(&api.checks);
    let server = photon_checks::serve(GrpcServer::new(), checks, api.projects.clone())
        .descriptors(FILE_DESCRIPTOR_SET)
        .streams(STREAMS)
        .finishing(FINISHING)
        .service(InstancesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(InterfacesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(OperationsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ConsolesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ImagesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(KeyPairsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(VolumesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(SnapshotsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(GroupsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(TemplatesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(BackupsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ImportsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(TransfersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(UsageServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(CatalogServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ClonesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(FailoverServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .internal(GroupReferencesServer::from_arc(Arc::clone(&api)))
        .internal(UsagePeersServer::from_arc(Arc::clone(&api)))
        .internal(GuestsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .internal(DiskArchivesServer::from_arc(Arc::clone(&api)))
        .internal(ReplicasServer::from_arc(Arc::clone(&api)))
        .internal(CopiesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(MachinesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ProjectsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max));
    api.serve_declarations(server)
}
