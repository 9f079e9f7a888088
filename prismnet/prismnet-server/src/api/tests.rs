//! Who gets what answer from a whole process, and what changes do to each other.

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
    AuthConfig, Context, MemberRole, Principal, Process, Role, Service, StartError, Started, Token,
    TokenSource, TokensUnread, auth::add_token, rpc_paths,
};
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

/// A viewer and an editor of the first project, and an editor of another one.
static MEMBERS: LazyLock<[(Token, Principal); 3]> = LazyLock::new(|| {
    let member = |name: &str, project: &str, role| {
        let (name, project) = (name.to_owned(), project.to_owned());
        (Token::generate(), Principal::Member { name, project, role })
    };
    [
        member("vic", "default", MemberRole::Viewer),
        member("eve", "default", MemberRole::Editor),
        member("max", "other", MemberRole::Editor),
    ]
});

/// PlasmaVMC, which has a certificate elsewhere.
static MACHINES: LazyLock<(Token, Principal)> = LazyLock::new(|| {
    let (service, node) = ("plasmavmc".to_owned(), "1".to_owned());
    (Token::generate(), Principal::Service { service, node })
});

/// PrismNET that knows these callers, without a database that has them.
#[derive(Debug)]
struct WithMembers;

impl TokenSource for WithMembers {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        let known = MEMBERS.iter().chain([&*MACHINES]).find(|(token, _)| token.sha256_hex() == sha256_hex);
        Ok(known.map(|(_, principal)| principal.clone()))
    }
}

impl Service for WithMembers {
    const NAME: &'static str = PrismNet::NAME;
    type Config = Config;

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        Ok(PrismNet::start(config, context).await?.tokens(Arc::new(WithMembers)))
    }
}

/// A running process that serves the API alone, and an operator's token.
struct Node {
    process: Process,
    channel: Channel,
    admin: Token,
    _folder: TempDir,
}

impl Node {
    async fn start() -> Self {
        let (folder, admin) = (TempDir::new().unwrap(), Token::generate());
        let path = |name: &str| folder.path().join(name);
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
        Self { process, channel, admin, _folder: folder }
    }

    async fn stop(self) {
        let Self { process, channel, .. } = self;
        // The process waits for whoever is connected.
        drop(channel);
        process.stop().await.unwrap();
    }

    /// What a call is answered with that names a project and nothing else.
    async fn code(&self, path: &str, token: Option<&Token>, project: &str) -> Code {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        // The project is the first field of all requests that have one.
        let message = GetNetworkRequest { project: project.to_owned(), ..Default::default() };
        let request = match token {
            Some(token) => by(token, message),
            None => Request::new(message),
        };
        let codec = tonic_prost::ProstCodec::<GetNetworkRequest, ()>::default();
        let answered = grpc.unary(request, PathAndQuery::try_from(path).unwrap(), codec).await;
        answered.err().map_or(Code::Ok, |status| status.code())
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
        Ok(self.networks().create_network(by(token, request)).await?.into_inner())
    }

    /// Creates a port in the caller's project.
    async fn port(&self, token: &Token, network: &str, spec: PortSpec) -> Result<v1::Port, Status> {
        let network = network.to_owned();
        let request = v1::CreatePortRequest { network, spec: Some(spec), ..Default::default() };
        Ok(self.ports().create_port(by(token, request)).await?.into_inner())
    }

    async fn delete_port(&self, token: &Token, port: &str) -> Result<(), Status> {
        let request = v1::DeletePortRequest { port: port.to_owned(), ..Default::default() };
        self.ports().delete_port(by(token, request)).await.map(drop)
    }

    /// How many the first project has of a kind, by its name in quotas.
    async fn used(&self, resource: &str) -> u64 {
        let project = self.projects().get_project(by(&self.admin, v1::GetProjectRequest::default())).await;
        let quotas = project.unwrap().into_inner().quotas;
        quotas.iter().find(|quota| quota.resource == resource).unwrap().used
    }
}

fn by<T>(token: &Token, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
}

fn named(name: &str) -> NetworkSpec {
    NetworkSpec { name: Some(name.to_owned()), ..NetworkSpec::default() }
}

/// The code and the words of a refusal.
fn refused<T: std::fmt::Debug>(answered: Result<T, Status>) -> (Code, String) {
    let status = answered.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_is_refused_to_strangers_and_changes_are_to_viewers() {
    let node = Node::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert_eq!(rpcs.len(), 67, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        assert_eq!(node.code(&path, None, "").await, Code::Unauthenticated, "{path}");
        let stranger = Token::generate();
        assert_eq!(node.code(&path, Some(&stranger), "").await, Code::Unauthenticated, "{path}");
        let expected = match rpc.method.as_str() {
            "ListMachines" | "GetEncryption" | "GetAccessPolicy" => Code::PermissionDenied,
            "GetProject" | "GetDefaults" | "AwaitVersion" => Code::Ok,
            list if list.starts_with("List") => Code::Ok,
            // They name nothing.
            get if get.starts_with("Get") || get == "Why" => Code::InvalidArgument,
            _ => Code::PermissionDenied,
        };
        assert_eq!(node.code(&path, Some(viewer), "").await, expected, "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_belongs_to_another_project_is_not_there() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let office = node.network(editor, named("office"), "10.0.0.0/24").await.unwrap();
    let port = node.port(editor, "office", PortSpec::default()).await.unwrap();
    for rpc in rpc_paths(FILE_DESCRIPTOR_SET).unwrap() {
        let path = rpc.path();
        let expected = match rpc.method.as_str() {
            "ListMachines" | "RemoveMachine" | "LimitProject" | "CloseProject" | "PlugPort"
            | "UnplugPort" | "Trace" | "CreateVip" | "DeleteVip" | "ResolveMembers" | "ProbeOverlay" => {
                Code::PermissionDenied
            }
            // They know no projects.
            "AwaitVersion" | "HearMachine" | "GetDefaults" => continue,
            "SetDefaults" | "GetAccessPolicy" | "UpdateAccessPolicy" | "ReportBalancers"
            | "GetEncryption" | "SetEncryption" => {
                assert_eq!(node.code(&path, Some(other), "").await, Code::PermissionDenied);
                continue;
            }
            _ => Code::NotFound,
        };
        assert_eq!(node.code(&path, Some(other), "default").await, expected, "{path}");
    }
    let get = |token, project: &str| {
        by(token, GetNetworkRequest { project: project.to_owned(), network: office.id.clone() })
    };
    assert_eq!(node.networks().get_network(get(other, "")).await.unwrap_err().code(), Code::NotFound);
    for token in [viewer, editor, &node.admin] {
        let found = node.networks().get_network(get(token, "")).await.unwrap().into_inner();
        assert_eq!((found.project_id.as_str(), found.updated_by.as_str()), ("default", "eve"));
        // Its number is the operators' business.
        assert_eq!(found.vni == 0, token.expose() != node.admin.expose());
    }
    assert_eq!(node.port(other, &office.id, PortSpec::default()).await.unwrap_err().code(), Code::NotFound);
    assert_eq!(node.delete_port(other, &port.id).await.unwrap_err().code(), Code::NotFound);

    // A network of its own has the same name and the same addresses, and operators find it without its project.
    let own = node.network(other, named("office"), "10.0.0.0/24").await.unwrap();
    let request = GetNetworkRequest { project: String::new(), network: own.id.clone() };
    let found = node.networks().get_network(by(&node.admin, request)).await.unwrap().into_inner();
    assert_eq!(found.project_id, "other");
    for (token, expected) in [(other, vec![&own.id]), (&node.admin, vec![&office.id, &own.id])] {
        let listed = node.networks().list_networks(by(token, v1::ListNetworksRequest::default())).await;
        let listed = listed.unwrap().into_inner().networks;
        assert_eq!(listed.iter().map(|network| &network.id).collect::<Vec<_>>(), expected);
    }
    node.stop().await;
}
