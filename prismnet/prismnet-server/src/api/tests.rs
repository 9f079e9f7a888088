//! Tests of the gRPC API against a running server: authorization, and interactions between changes.

mod explanations;
mod groups;
mod networks;
mod ports;
mod routers;

use std::{
    fs,
    sync::{Arc, LazyLock},
    time::Duration,
};

use metadata_store::MetadataConfig;
use photon_runtime::{
    AuthConfig, Context, Principal, Process, Role, Service, StartError, Started, Token, TokenSource,
    TokensUnread, auth::add_token, rpc_paths,
};
use photon_testkit::members::MEMBERS;
use prismnet_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        self, GetNetworkRequest, NetworkSpec, PortSpec, SubnetSpec, networks_client::NetworksClient,
        ports_client::PortsClient, projects_client::ProjectsClient, subnets_client::SubnetsClient,
    },
};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::{Code, Request, Status, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};

use crate::{Config, PrismNet};

const TIMEOUT: Duration = Duration::from_secs(60);

/// PlasmaVMC's identity. In production it authenticates with a certificate.
static PLASMAVMC: LazyLock<(Token, Principal)> = LazyLock::new(|| {
    let service = "plasmavmc".to_owned();
    let node = "1".to_owned();
    (Token::generate(), Principal::Service { service, node })
});

/// PrismNET with `MEMBERS` and `PLASMAVMC` built in, so that no project database is needed.
#[derive(Debug)]
struct WithMembers;

impl TokenSource for WithMembers {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        let entry = MEMBERS.iter().chain([&*PLASMAVMC]).find(|(token, _)| token.sha256_hex() == sha256_hex);
        Ok(entry.map(|(_, principal)| principal.clone()))
    }
}

impl Service for WithMembers {
    const NAME: &'static str = PrismNet::NAME;
    type Config = Config;

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        Ok(PrismNet::start(config, context).await?.tokens(Arc::new(WithMembers)))
    }
}

/// A running API-only server, and an operator's token.
struct Node {
    process: Process,
    channel: Channel,
    admin: Token,
    _dir: TempDir,
}

impl Node {
    async fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let admin = Token::generate();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("tokens.toml"), add_token("", "ada", &admin, Role::Admin).unwrap()).unwrap();
        let config = Config {
            auth: AuthConfig { tokens_file: Some(path("tokens.toml")), ..AuthConfig::default() },
            metadata: MetadataConfig { data_dir: Some(path("metadata")), ..MetadataConfig::default() },
            data_dir: path("data"),
            ..Config::default()
        };
        let process = Process::start::<WithMembers>(config).await.unwrap();
        let endpoint = format!("http://{}", process.grpc_address());
        let channel = Channel::from_shared(endpoint).unwrap().connect().await.unwrap();
        let mut readiness = process.health().watch();
        timeout(TIMEOUT, readiness.wait_for(|readiness| readiness.is_ready())).await.unwrap().unwrap();
        Self { process, channel, admin, _dir: dir }
    }

    async fn stop(self) {
        let Self { process, channel, .. } = self;
        // Shutdown waits for open connections.
        drop(channel);
        process.stop().await.unwrap();
    }

    /// Calls an RPC with only the project field set, and returns the status code.
    async fn status_code(&self, path: &str, token: Option<&Token>, project: &str) -> Code {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        // The project is the first field of all requests that have one.
        let message = GetNetworkRequest { project: project.to_owned(), ..Default::default() };
        let request = match token {
            Some(token) => with_token(token, message),
            None => Request::new(message),
        };
        let codec = tonic_prost::ProstCodec::<GetNetworkRequest, ()>::default();
        let result = grpc.unary(request, PathAndQuery::try_from(path).unwrap(), codec).await;
        result.err().map_or(Code::Ok, |status| status.code())
    }

    fn networks(&self) -> NetworksClient<Channel> {
        NetworksClient::new(self.channel.clone())
    }

    fn subnets(&self) -> SubnetsClient<Channel> {
        SubnetsClient::new(self.channel.clone())
    }

    fn ports(&self) -> PortsClient<Channel> {
        PortsClient::new(self.channel.clone())
    }

    fn projects(&self) -> ProjectsClient<Channel> {
        ProjectsClient::new(self.channel.clone())
    }

    /// Creates a network with one subnet in the caller's project.
    async fn network(&self, token: &Token, spec: NetworkSpec, cidr: &str) -> Result<v1::Network, Status> {
        let subnet = SubnetSpec { cidr: cidr.to_owned(), ..SubnetSpec::default() };
        let request =
            v1::CreateNetworkRequest { project: String::new(), spec: Some(spec), subnets: vec![subnet] };
        Ok(self.networks().create_network(with_token(token, request)).await?.into_inner())
    }

    /// Creates a port in the caller's project.
    async fn port(&self, token: &Token, network: &str, spec: PortSpec) -> Result<v1::Port, Status> {
        let network = network.to_owned();
        let request = v1::CreatePortRequest { network, spec: Some(spec), ..Default::default() };
        Ok(self.ports().create_port(with_token(token, request)).await?.into_inner())
    }

    async fn delete_port(&self, token: &Token, port: &str) -> Result<(), Status> {
        let request = v1::DeletePortRequest { port: port.to_owned(), ..Default::default() };
        self.ports().delete_port(with_token(token, request)).await.map(drop)
    }

    /// Returns the default project's usage of a quota resource.
    async fn used(&self, resource: &str) -> u64 {
        let project =
            self.projects().get_project(with_token(&self.admin, v1::GetProjectRequest::default())).await;
        let quotas = project.unwrap().into_inner().quotas;
        quotas.iter().find(|quota| quota.resource == resource).unwrap().used
    }
}

fn with_token<T>(token: &Token, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
}

fn network_named(name: &str) -> NetworkSpec {
    NetworkSpec { name: Some(name.to_owned()), ..NetworkSpec::default() }
}

/// Unwraps an error into its code and message.
fn expect_error<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_rpcs_require_token_and_viewers_cannot_write() {
    let node = Node::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert_eq!(rpcs.len(), 67, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        assert_eq!(node.status_code(&path, None, "").await, Code::Unauthenticated, "{path}");
        let unknown_token = Token::generate();
        assert_eq!(node.status_code(&path, Some(&unknown_token), "").await, Code::Unauthenticated, "{path}");
        let expected = match rpc.method.as_str() {
            "ListMachines" | "GetEncryption" | "GetAccessPolicy" => Code::PermissionDenied,
            "GetProject" | "GetDefaults" | "AwaitVersion" => Code::Ok,
            list if list.starts_with("List") => Code::Ok,
            // These requests name no resource.
            get if get.starts_with("Get") || get == "Why" => Code::InvalidArgument,
            _ => Code::PermissionDenied,
        };
        assert_eq!(node.status_code(&path, Some(viewer), "").await, expected, "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_projects_resources_are_invisible() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let office = node.network(editor, network_named("office"), "10.0.0.0/24").await.unwrap();
    let port = node.port(editor, "office", PortSpec::default()).await.unwrap();
    for rpc in rpc_paths(FILE_DESCRIPTOR_SET).unwrap() {
        let path = rpc.path();
        let expected = match rpc.method.as_str() {
            "ListMachines" | "RemoveMachine" | "LimitProject" | "CloseProject" | "PlugPort"
            | "UnplugPort" | "Trace" | "CreateVip" | "DeleteVip" | "ResolveMembers" | "ProbeOverlay" => {
                Code::PermissionDenied
            }
            // These RPCs take no project.
            "AwaitVersion" | "HearMachine" | "GetDefaults" => continue,
            "SetDefaults" | "GetAccessPolicy" | "UpdateAccessPolicy" | "ReportBalancers"
            | "GetEncryption" | "SetEncryption" => {
                assert_eq!(node.status_code(&path, Some(other), "").await, Code::PermissionDenied);
                continue;
            }
            _ => Code::NotFound,
        };
        assert_eq!(node.status_code(&path, Some(other), "default").await, expected, "{path}");
    }
    let get = |token, project: &str| {
        with_token(token, GetNetworkRequest { project: project.to_owned(), network: office.id.clone() })
    };
    assert_eq!(node.networks().get_network(get(other, "")).await.unwrap_err().code(), Code::NotFound);
    for token in [viewer, editor, &node.admin] {
        let response = node.networks().get_network(get(token, "")).await.unwrap().into_inner();
        assert_eq!((response.project_id.as_str(), response.updated_by.as_str()), ("default", "eve"));
        // Only operators see the VNI.
        assert_eq!(response.vni == 0, token.expose() != node.admin.expose());
    }
    assert_eq!(node.port(other, &office.id, PortSpec::default()).await.unwrap_err().code(), Code::NotFound);
    assert_eq!(node.delete_port(other, &port.id).await.unwrap_err().code(), Code::NotFound);

    // Another project can reuse the name and addresses, and operators find its network by ID alone.
    let other_network = node.network(other, network_named("office"), "10.0.0.0/24").await.unwrap();
    let request = GetNetworkRequest { project: String::new(), network: other_network.id.clone() };
    let response = node.networks().get_network(with_token(&node.admin, request)).await.unwrap().into_inner();
    assert_eq!(response.project_id, "other");
    for (token, expected) in
        [(other, vec![&other_network.id]), (&node.admin, vec![&office.id, &other_network.id])]
    {
        let networks =
            node.networks().list_networks(with_token(token, v1::ListNetworksRequest::default())).await;
        let networks = networks.unwrap().into_inner().networks;
        assert_eq!(networks.iter().map(|network| &network.id).collect::<Vec<_>>(), expected);
    }
    node.stop().await;
}
