//! Tests of the gRPC API against a complete process: authorization, and how changes interact.

mod addresses;
mod certificates;
mod changes;
mod declarations;
mod policies;

use std::ops::Deref;

use fiberlb_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        self, GetLoadBalancerRequest, ListenerSpec, LoadBalancerSpec, MemberSpec, PoolSpec,
        listeners_client::ListenersClient, load_balancers_client::LoadBalancersClient,
        members_client::MembersClient, policies_client::PoliciesClient, pools_client::PoolsClient,
        projects_client::ProjectsClient,
    },
};
use metadata_store::MetadataConfig;
use photon_runtime::{Process, Token, rpc_paths};
use photon_testkit::{
    api::{ApiServer, ServerFiles, WithMembers, with_token},
    members::MEMBERS,
};
use tonic::{Code, Status, transport::Channel};

use crate::{Config, FiberLb};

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
            sealing_keys_file: Some(files.write_sealing_keys()),
            metadata: MetadataConfig { data_dir: Some(files.path("metadata")), ..MetadataConfig::default() },
            data_dir: files.path("data"),
            ..Config::default()
        };
        let process = Process::start::<WithMembers<FiberLb>>(config).await.unwrap();
        Self(ApiServer::connect(process, files).await)
    }

    async fn stop(self) {
        self.0.stop().await;
    }

    fn balancers(&self) -> LoadBalancersClient<Channel> {
        LoadBalancersClient::new(self.channel.clone())
    }

    fn listeners(&self) -> ListenersClient<Channel> {
        ListenersClient::new(self.channel.clone())
    }

    fn pools(&self) -> PoolsClient<Channel> {
        PoolsClient::new(self.channel.clone())
    }

    fn policies(&self) -> PoliciesClient<Channel> {
        PoliciesClient::new(self.channel.clone())
    }

    fn members(&self) -> MembersClient<Channel> {
        MembersClient::new(self.channel.clone())
    }

    fn projects(&self) -> ProjectsClient<Channel> {
        ProjectsClient::new(self.channel.clone())
    }

    /// Creates a load balancer in the caller's project.
    async fn create(&self, token: &Token, spec: LoadBalancerSpec) -> Result<v1::LoadBalancer, Status> {
        let request = v1::CreateLoadBalancerRequest { spec: Some(spec), ..Default::default() };
        Ok(self.balancers().create_load_balancer(with_token(token, request)).await?.into_inner())
    }

    /// Returns the default project's counts of load balancers, listeners, pools and members.
    async fn usage(&self) -> [u64; 4] {
        let project =
            self.projects().get_project(with_token(&self.admin, v1::GetProjectRequest::default())).await;
        let project = project.unwrap().into_inner();
        [project.load_balancers, project.listeners, project.pools, project.members]
    }
}

fn named(name: &str) -> Option<String> {
    Some(name.to_owned())
}

/// Returns the spec of a load balancer with one listener and a pool of `members` members.
fn balancer_spec(name: &str, port: u32, members: u8) -> LoadBalancerSpec {
    let member = |last_octet: u8| MemberSpec {
        address: Some(format!("10.0.0.{last_octet}")),
        protocol_port: Some(8080),
        ..MemberSpec::default()
    };
    let members = (1..=members).map(member).collect();
    let pool = PoolSpec { name: named(name), members, ..PoolSpec::default() };
    let listener =
        ListenerSpec { protocol_port: Some(port), default_pool: named(name), ..ListenerSpec::default() };
    LoadBalancerSpec { name: named(name), listeners: vec![listener], pools: vec![pool], ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn rpcs_reject_unknown_tokens_and_writes_by_viewers() {
    let node = Node::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert_eq!(rpcs.len(), 66, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        node.assert_requires_token(&path).await;
        let expected = match rpc.method.as_str() {
            "ListLoadBalancers"
            | "ListListeners"
            | "ListPools"
            | "ListCertificates"
            | "ListAddressPools"
            | "GetProject"
            | "GetBudgets"
            | "ListHostNames"
            | "AwaitVersion"
            | "GetAcmeCa"
            | "ListPublicAddresses" => Code::Ok,
            // These need a resource name, which the request omits.
            "GetLoadBalancer"
            | "GetLoadBalancerStatus"
            | "GetLoadBalancerStats"
            | "GetLoadBalancerUsage"
            | "CheckRequest"
            | "GetAccessLog"
            | "GetMemberStats"
            | "GetListener"
            | "GetPool"
            | "GetCertificate"
            | "GetPolicy"
            | "ListPolicies"
            | "ListAccessRules"
            | "GetMember"
            | "CheckMember"
            | "ListMembers" => Code::InvalidArgument,
            _ => Code::PermissionDenied,
        };
        assert_eq!(node.status_code(&path, Some(viewer), "").await, expected, "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_of_other_projects_are_hidden() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let web = node.create(editor, balancer_spec("web", 80, 1)).await.unwrap();
    for rpc in rpc_paths(FILE_DESCRIPTOR_SET).unwrap() {
        let path = rpc.path();
        let expected = match rpc.method.as_str() {
            "ListMachines" | "CordonMachine" | "RemoveMachine" | "LimitProject" | "CloseProject"
            | "CreateAddressPool" | "UpdateAddressPool" | "ChangeAddressPool" | "DeleteAddressPool"
            | "GetNodeTraffic" | "ReadHistory" | "SetBudgets" | "EnableAcme" | "DisableAcme"
            | "SetPublicAddress" => Code::PermissionDenied,
            // These are not scoped to a project.
            "AwaitVersion" | "ListAddressPools" | "GetAcmeCa" | "ListPublicAddresses" => continue,
            _ => Code::NotFound,
        };
        assert_eq!(node.status_code(&path, Some(other), "default").await, expected, "{path}");
    }
    let get = |token, project: &str| {
        let request = GetLoadBalancerRequest { project: project.to_owned(), load_balancer: web.id.clone() };
        with_token(token, request)
    };
    assert_eq!(node.balancers().get_load_balancer(get(other, "")).await.unwrap_err().code(), Code::NotFound);
    for token in [viewer, editor, &node.admin] {
        let balancer = node.balancers().get_load_balancer(get(token, "")).await.unwrap().into_inner();
        assert_eq!(balancer.project_id, "default");
        assert_eq!(balancer.updated_by, "eve");
    }
    let list = |token| with_token(token, v1::ListLoadBalancersRequest::default());
    let response = node.balancers().list_load_balancers(list(other)).await.unwrap().into_inner();
    assert!(response.load_balancers.is_empty());
    // The other project can use the same name, and operators find its load balancer by id alone.
    let same_name =
        node.create(other, LoadBalancerSpec { name: named("web"), ..Default::default() }).await.unwrap();
    let request = GetLoadBalancerRequest { project: String::new(), load_balancer: same_name.id };
    let balancer =
        node.balancers().get_load_balancer(with_token(&node.admin, request)).await.unwrap().into_inner();
    assert_eq!(balancer.project_id, "other");
    let response = node.balancers().list_load_balancers(list(&node.admin)).await.unwrap().into_inner();
    assert_eq!(response.load_balancers.len(), 2);
    node.stop().await;
}
