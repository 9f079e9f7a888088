//! Tests of the gRPC API against a running server: authorization, and interactions between changes.

mod declarations;
mod explanations;
mod groups;
mod networks;
mod ports;
mod routers;

use std::ops::Deref;

use metadata_store::MetadataConfig;
use photon_runtime::{Process, Token, rpc_paths};
use photon_testkit::{
    api::{ApiServer, ServerFiles, WithMembers, with_token},
    members::{MEMBERS, PLASMAVMC},
};
use prismnet_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        self, GetNetworkRequest, NetworkSpec, PortSpec, SubnetSpec, networks_client::NetworksClient,
        ports_client::PortsClient, projects_client::ProjectsClient, subnets_client::SubnetsClient,
    },
};
use tonic::{Code, Status, transport::Channel};

use crate::{Config, PrismNet};

/// A running server.
struct Node(ApiServer);

impl Deref for Node {
    type Target = ApiServer;

    fn deref(&self) -> &ApiServer {
        &self.0
    }
}

impl Node {
    async fn start() -> Self {
        let files = ServerFiles::create();
        let config = Config {
            auth: files.write_tokens(),
            metadata: MetadataConfig { data_dir: Some(files.path("metadata")), ..MetadataConfig::default() },
            data_dir: files.path("data"),
            ..Config::default()
        };
        let process = Process::start::<WithMembers<PrismNet>>(config).await.unwrap();
        Self(ApiServer::connect(process, files).await)
    }

    async fn stop(self) {
        self.0.stop().await;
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
    assert_eq!(rpcs.len(), 73, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        node.assert_requires_token(&path).await;
        let expected = match rpc.method.as_str() {
            "ListMachines" | "GetEncryption" | "GetAccessPolicy" | "ListPortChanges" => {
                Code::PermissionDenied
            }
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
            | "UnplugPort" | "Trace" | "CreateVip" | "DeleteVip" | "ResolveMembers" | "CheckMembers"
            | "ProbeOverlay" => Code::PermissionDenied,
            // These RPCs take no project.
            "AwaitVersion" | "HearMachine" | "GetDefaults" => continue,
            "SetDefaults"
            | "GetAccessPolicy"
            | "UpdateAccessPolicy"
            | "ReportBalancers"
            | "ReportBackupServers"
            | "SetPortHolders"
            | "FindMissingPorts"
            | "ListPortChanges"
            | "GetEncryption"
            | "SetEncryption" => {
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
