//! The server process: what is opened, what is started, and in which order.

use std::{path::Path, sync::Arc};

use metadata_store::ConfigIssue;
use photon_projects::Projects;
use photon_registry::{About, Verdicts};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, OpenTls, Service, StartError, Started, Tls, TlsVersion,
    config::{check_address, check_folder},
    feature_level::PROJECT_ISOLATION,
};
use plasmavmc_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        backups_server::BackupsServer, consoles_server::ConsolesServer, copies_server::CopiesServer,
        groups_server::GroupsServer, guests_server::GuestsServer, images_server::ImagesServer,
        instances_server::InstancesServer, key_pairs_server::KeyPairsServer, machines_server::MachinesServer,
        operations_server::OperationsServer, projects_server::ProjectsServer,
        snapshots_server::SnapshotsServer, templates_server::TemplatesServer,
        transfers_server::TransfersServer, volumes_server::VolumesServer,
    },
};

use crate::{
    api::{self, Api, Concurrency, DetachedTasks, InstanceLocation, Peers, ec2::Ec2},
    backups::Targets,
    config::{Config, Ec2Config},
    desired_state::DesiredState,
    editor::Editor,
    hosts::Hosts,
    images::Images,
    metadata::{NAMESPACE, ServiceStore, backends},
    networks::Networks,
    reconciler::{Parts, Reconciler},
    status::Guests,
    system_storage,
};

/// They last for as long as somebody looks.
const STREAMS: &[&str] = &[
    "/photon.plasmavmc.v1.Operations/WatchOperation",
    "/photon.plasmavmc.v1.Consoles/ReadConsole",
    "/photon.plasmavmc.v1.Consoles/OpenConsole",
    "/photon.plasmavmc.v1.Consoles/OpenScreen",
    "/photon.plasmavmc.v1.Copies/ReceiveGuest",
    "/photon.plasmavmc.v1.Transfers/CreateBackup",
    "/photon.plasmavmc.v1.Transfers/ExportVolume",
    "/photon.plasmavmc.v1.Transfers/CaptureImage",
    "/photon.plasmavmc.v1.Transfers/MoveVolume",
];

/// An image takes as long as it is large, and a program as long as it likes.
const FINISHING: &[&str] = &[
    "/photon.plasmavmc.v1.Images/ImportImage",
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
        config.metadata.validate().map_err(of_metadata)
    }

    fn examine(config: &Config, _own: Option<&Tls>) -> Result<Vec<String>, StartError> {
        if let Some(node) = &config.node {
            node.machine()?;
        }
        if let Some(ec2) = &config.ec2 {
            check_address("ec2.listen", ec2.listen)?;
        }
        check_folder("data_dir", &config.data_dir)?;
        if let Some(folder) = &config.metadata.data_dir {
            check_folder("metadata.data_dir", folder)?;
        }
        config.metadata.examine().map_err(of_metadata)?;
        Ok(Vec::new())
    }

    fn takeover_folder(config: &Config) -> Option<&Path> {
        config.node.as_ref().map(|_node| config.data_dir.as_path())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let port = match &config.ec2 {
            Some(ec2) => Some(open_port(ec2, &context).await?),
            None => None,
        };
        let api = start(&config, &context, &ServiceStore::default()).await?;
        let ec2 = config.ec2.as_ref().map(|ec2| Ec2::start(&api, ec2, &context)).transpose()?;
        let started = serve(api, &config);
        Ok(match port.zip(ec2) {
            Some((port, ec2)) => started.open(port, GrpcServer::new().http(ec2.routes(), &[])),
            None => started,
        })
    }
}

/// Opens the port of EC2's API.
async fn open_port(config: &Ec2Config, context: &Context) -> Result<OpenPort, StartError> {
    let usual = if context.tls.is_some() { OpenTls::Server } else { OpenTls::Off };
    let tls = config.tls.unwrap_or(usual);
    let port = OpenPort::bind("ec2.listen", config.listen, tls, TlsVersion::V1_2, context).await?;
    port.with_tls_at("ec2.tls_listen", config.tls_listen, context).await
}

/// Starts everything over a store that is not open yet; returns what calls are answered from.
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
    photon_registry::announce(&config.registry, About::control_api(PlasmaVmc::NAME, context), context)?;
    let verdicts = Verdicts::follow(&config.registry, PlasmaVmc::NAME, context)?;
    let hosts = Hosts::follow(store, Arc::new(move |node: &str| verdicts.has(node)));
    let isolation = context.feature_gate(PROJECT_ISOLATION);
    let editor = Editor::new(store.clone(), hosts.clone()).with_gate(isolation.clone());
    let images = Images::new(config.images.as_ref(), &config.data_dir)?;
    if config.images.is_some() {
        let (remains, stopping) = (api::clear(images.clone(), store.clone()), context.tasks.shutdown());
        context.tasks.spawn("image remains", async move {
            // It ends with the process.
            let _stopped = stopping.run_until_cancelled(remains).await;
        });
    }
    system_storage::start(config, context)?;
    let networks = Networks::new(&config.networks, context)?;
    let reconciler = match &config.node {
        Some(node) => {
            let (editor, images, networks) = (editor.clone(), images.clone(), networks.clone());
            let parts = Parts { node, config, editor, images, networks, context };
            Some(Reconciler::start(parts).await?)
        }
        None => None,
    };
    let (guests, peers) = (Guests::follow(store, hosts), Peers::new(context));
    let (errands, spot) = (DetachedTasks::new(context.tasks.clone()), InstanceLocation::new(config));
    Ok(Api {
        editor,
        guests,
        projects,
        images,
        networks,
        reconciler,
        peers,
        errands,
        spot,
        backups: Targets::new(store.clone(), config),
        concurrency: Concurrency::default(),
        isolation,
    })
}

/// What the process serves on its own port.
pub(crate) fn serve(api: Api, config: &Config) -> Started {
    let projects = Arc::new(api.projects.clone());
    Started::new(grpc(api, config.server.message_size_max())).tokens(projects)
}

fn of_metadata(issue: ConfigIssue) -> ConfigError {
    ConfigError::invalid(format!("metadata.{}", issue.field), issue.found, issue.accepted)
}

fn grpc(api: Api, message_bytes_max: usize) -> GrpcServer {
    let api = Arc::new(api);
    GrpcServer::new()
        .descriptors(FILE_DESCRIPTOR_SET)
        .streams(STREAMS)
        .finishing(FINISHING)
        .service(InstancesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(OperationsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ConsolesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ImagesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(KeyPairsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(VolumesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(SnapshotsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(GroupsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(TemplatesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(BackupsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(TransfersServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .internal(GuestsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .internal(CopiesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(MachinesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(message_bytes_max))
        .service(ProjectsServer::from_arc(api).max_decoding_message_size(message_bytes_max))
}
