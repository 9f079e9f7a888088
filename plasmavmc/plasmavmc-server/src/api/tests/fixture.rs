//! The test fixture: an API-only server, and a compute node that exists only as records.

use std::{collections::BTreeMap, fs, net::SocketAddr, ops::Deref, path::PathBuf, sync::Mutex};

use metadata_store::{Entity, MetadataConfig, encode};
use photon_runtime::{Context, Process, Service, StartError, Started};
pub(super) use photon_testkit::members::MEMBERS;
use photon_testkit::{
    api::{ApiServer, ServerFiles},
    members::MemberTokens,
};
use plasmavmc_placement::Resources;
use plasmavmc_proto::v1::{
    instances_client::InstancesClient, operations_client::OperationsClient, volumes_client::VolumesClient,
};
use tokio::task::JoinSet;
use tonic::{Streaming, transport::Channel};

use super::*;
use crate::{
    Config, Ec2Config, NetworksConfig, PlasmaVmc,
    api::ec2::Ec2,
    config::PoolConfig,
    editor::{Author, Change, Editor},
    hosts::Hosts,
    metadata::{
        ServiceStore,
        records::{GuestRecord, HostRecord, NodeRecord},
    },
    networks::tests::prismnet::{FakePrismNet, serve},
    reconciler::metrics::InstanceMetrics,
    reports::Reports,
    server,
    usage::NodeUsage,
    volumes::Volumes,
};

/// The store and EC2 endpoint of each started server, by data directory.
static STARTED: Mutex<BTreeMap<PathBuf, (ServiceStore, Option<Ec2>)>> = Mutex::new(BTreeMap::new());

/// PlasmaVMC with the fixed tokens of `MEMBERS` instead of a token database.
#[derive(Debug)]
struct WithMembers;

impl Service for WithMembers {
    const NAME: &'static str = PlasmaVmc::NAME;
    type Config = Config;

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let store = ServiceStore::default();
        let api = server::start(&config, &context, &store).await?;
        let ec2 = config.ec2.as_ref().map(|ec2| Ec2::start(&api, ec2, &context)).transpose()?;
        fs::create_dir_all(&config.data_dir)?;
        // Register the metrics that a real node would export.
        let metrics = InstanceMetrics {
            node: NODE_NAME.into(),
            data_dir: config.data_dir.clone(),
            reports: Reports::default(),
            hosts: api.editor.hosts().clone(),
            images: api.images.clone(),
        };
        drop(metrics.register(&context.metrics));
        let usage = NodeUsage::example(&config.data_dir);
        context.metrics.register_unprefixed(|registry| registry.register_collector(Box::new(usage)));
        let pool = PoolConfig { path: config.data_dir.join("unmounted"), ..PoolConfig::default() };
        let volumes =
            Volumes::new(&config.data_dir)?.with_pools(NODE_NAME, &[("fast".to_owned(), pool)].into())?;
        volumes.pools().start_monitor(&context, api.editor.hosts().clone(), NODE_NAME.to_owned(), TIMEOUT);
        STARTED.lock().unwrap().insert(config.data_dir.clone(), (store, ec2));
        Ok(server::serve(api, &config).tokens(Arc::new(MemberTokens::default())))
    }
}

/// A running API-only server, with a simulated compute node and an operator token.
pub(super) struct TestServer {
    api: ApiServer,
    pub(super) store: ServiceStore,
    pub(super) ec2: Option<Ec2>,
    pub(super) prismnet: Arc<FakePrismNet>,
    _prismnet_task: JoinSet<()>,
}

impl Deref for TestServer {
    type Target = ApiServer;

    fn deref(&self) -> &ApiServer {
        &self.api
    }
}

impl TestServer {
    pub(super) async fn start() -> Self {
        Self::start_with_ec2(None).await
    }

    /// Starts a server, optionally with the EC2 API. The EC2 port is not opened.
    pub(super) async fn start_with_ec2(ec2: Option<Ec2Config>) -> Self {
        let files = ServerFiles::create();
        let (prismnet, api, prismnet_task) = serve(&["office"]).await;
        let config = Config {
            auth: files.write_tokens(),
            metadata: MetadataConfig { data_dir: Some(files.path("metadata")), ..MetadataConfig::default() },
            networks: NetworksConfig { api },
            ec2,
            data_dir: files.path("data"),
            ..Config::default()
        };
        let data_dir = config.data_dir.clone();
        let process = Process::start::<WithMembers>(config).await.unwrap();
        let (store, ec2) = STARTED.lock().unwrap().remove(&data_dir).unwrap();
        let endpoint = format!("http://{}", process.grpc_address());
        let api = ApiServer::connect(process, files).await;
        let server = Self { api, store, ec2, prismnet, _prismnet_task: prismnet_task };
        server.register_node(endpoint).await;
        server
    }

    /// The address of the metrics endpoint.
    pub(super) fn admin_address(&self) -> SocketAddr {
        self.process.admin_address()
    }

    pub(super) async fn stop(self) {
        drop(self.ec2);
        self.api.stop().await;
    }

    /// Writes the simulated node's capacity and API URL, and waits until the server lists the node.
    async fn register_node(&self, api: String) {
        let capacity = Resources { cpus: 4, memory_mib: 8_192, disk_gib: 100 };
        self.put(keys::host(NODE_NAME), &HostRecord { capacity, api, ..HostRecord::default() }).await;
        self.put(keys::node(NODE_NAME), &NodeRecord { reported_unix_ms: 1, ..Default::default() }).await;
        let mut nodes = v1::machines_client::MachinesClient::new(self.channel.clone());
        let poll = async {
            loop {
                let response = nodes.list_machines(with_token(&self.admin, v1::ListMachinesRequest {})).await;
                if response.unwrap().into_inner().machines.iter().any(|node| node.reported_unix_ms > 0) {
                    return;
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, poll).await.unwrap();
    }

    /// Writes the node's report on an instance.
    pub(super) async fn report(&self, instance: &str, (generation, state): (u64, GuestState), reason: &str) {
        let reason = reason.to_owned();
        let percent = 40;
        let guest = GuestRecord {
            platform: None,
            refusal: None,
            generation,
            state,
            reason,
            percent,
            since_unix_ms: 5,
            is_unresponsive: false,
        };
        self.put(keys::guest(NODE_NAME, instance.parse().unwrap()), &guest).await;
    }

    async fn put<E: Entity>(&self, key: String, record: &E) {
        let writes = vec![Write::Put { key, value: encode(record).unwrap() }];
        self.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    }

    /// Commits a change to the default project, as another process would.
    pub(super) async fn edit<C: Change>(&self, change: &C) -> C::Output {
        let editor = Editor::new(self.store.clone(), Hosts::follow(&self.store, Arc::new(|_| false)));
        let author = Author { is_operator: false, name: NODE_NAME.to_owned() };
        editor.edit("default", &author, change).await.unwrap().0
    }

    pub(super) fn instances(&self) -> InstancesClient<Channel> {
        InstancesClient::new(self.channel.clone())
    }

    pub(super) fn operations(&self) -> OperationsClient<Channel> {
        OperationsClient::new(self.channel.clone())
    }

    pub(super) fn volumes(&self) -> VolumesClient<Channel> {
        VolumesClient::new(self.channel.clone())
    }

    /// Creates an instance in the caller's project, that boots from a volume of 1 GiB.
    pub(super) async fn launch(&self, token: &Token, name: &str) -> Operation {
        let request = v1::CreateVolumeRequest { size_bytes: GIB, ..Default::default() };
        let volume = self.volumes().create_volume(with_token(token, request)).await.unwrap().into_inner();
        let request = CreateInstanceRequest { has_no_interface: true, ..boot_from_volume(&volume.id, name) };
        self.instances().create_instance(with_token(token, request)).await.unwrap().into_inner()
    }

    pub(super) async fn instance(&self, token: &Token, id_or_name: &str) -> Result<Instance, Status> {
        let request = v1::GetInstanceRequest { instance: id_or_name.to_owned(), ..Default::default() };
        Ok(self.instances().get_instance(with_token(token, request)).await?.into_inner())
    }

    pub(super) async fn watch(&self, token: &Token, id: &str) -> Result<Streaming<Operation>, Status> {
        let request = with_token(token, v1::WatchOperationRequest { id: id.to_owned() });
        Ok(self.operations().watch_operation(request).await?.into_inner())
    }

    pub(super) async fn cancel(&self, token: &Token, id: &str) -> Result<Operation, Status> {
        let request = with_token(token, v1::CancelOperationRequest { id: id.to_owned() });
        Ok(self.operations().cancel_operation(request).await?.into_inner())
    }

    pub(super) async fn set_power(&self, token: &Token, instance: &str, is_on: bool) -> Operation {
        let instance = instance.to_owned();
        let result = match is_on {
            true => {
                let request = v1::StartInstanceRequest { instance, ..Default::default() };
                self.instances().start_instance(with_token(token, request)).await
            }
            false => {
                let request = v1::StopInstanceRequest { instance, ..Default::default() };
                self.instances().stop_instance(with_token(token, request)).await
            }
        };
        result.unwrap().into_inner()
    }
}
