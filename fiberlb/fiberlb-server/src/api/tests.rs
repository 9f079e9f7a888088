//! Tests of the gRPC API against a complete process: authorization, and how changes interact.

mod addresses;
mod certificates;
mod changes;
mod policies;

use std::{fs, sync::Arc, time::Duration};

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
use photon_runtime::{
    AuthConfig, Context, Process, Role, Service, StartError, Started, Token, add_sealing_key,
    auth::add_token, rpc_paths,
};
use photon_testkit::members::{MEMBERS, MemberTokens};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::{Code, Request, Status, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};

use crate::{Config, FiberLb};

const TIMEOUT: Duration = Duration::from_secs(60);

/// FiberLB that authenticates `MEMBERS` without a project database.
#[derive(Debug)]
struct WithMembers;

impl Service for WithMembers {
    const NAME: &'static str = FiberLb::NAME;
    type Config = Config;

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        Ok(FiberLb::start(config, context).await?.tokens(Arc::new(MemberTokens::default())))
    }
}

/// A running process that serves only the API, and an operator's token.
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
        fs::write(path("sealing.toml"), add_sealing_key("", "tests").unwrap()).unwrap();
        fs::write(path("tokens.toml"), add_token("", "ada", &admin, Role::Admin).unwrap()).unwrap();
        let config = Config {
            auth: AuthConfig { tokens_file: Some(path("tokens.toml")), ..AuthConfig::default() },
            sealing_keys_file: Some(path("sealing.toml")),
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

    /// Calls the RPC at `path` with only the project set, and returns the status code.
    async fn status_code(&self, path: &str, token: Option<&Token>, project: &str) -> Code {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        // The project is the first field of all requests that have one.
        let message = GetLoadBalancerRequest { project: project.to_owned(), ..Default::default() };
        let request = match token {
            Some(token) => with_token(token, message),
            None => Request::new(message),
        };
        let codec = tonic_prost::ProstCodec::<GetLoadBalancerRequest, ()>::default();
        let result = grpc.unary(request, PathAndQuery::try_from(path).unwrap(), codec).await;
        result.err().map_or(Code::Ok, |status| status.code())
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

fn with_token<T>(token: &Token, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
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
    assert_eq!(rpcs.len(), 57, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        assert_eq!(node.status_code(&path, None, "").await, Code::Unauthenticated, "{path}");
        let unknown_token = Token::generate();
        assert_eq!(node.status_code(&path, Some(&unknown_token), "").await, Code::Unauthenticated, "{path}");
        let expected = match rpc.method.as_str() {
            "ListLoadBalancers" | "ListListeners" | "ListPools" | "ListCertificates" | "ListAddressPools"
            | "GetProject" | "GetBudgets" | "ListHostNames" | "AwaitVersion" | "GetAcmeCa" => Code::Ok,
            // These need a resource name, which the request omits.
            "GetLoadBalancer"
            | "GetLoadBalancerStatus"
            | "GetLoadBalancerStats"
            | "GetLoadBalancerUsage"
            | "GetAccessLog"
            | "GetMemberStats"
            | "GetListener"
            | "GetPool"
            | "GetCertificate"
            | "GetPolicy"
            | "ListPolicies"
            | "ListAccessRules"
            | "GetMember"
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
            "ListMachines" | "RemoveMachine" | "LimitProject" | "CloseProject" | "CreateAddressPool"
            | "UpdateAddressPool" | "DeleteAddressPool" | "GetNodeTraffic" | "ReadHistory" | "SetBudgets"
            | "EnableAcme" | "DisableAcme" => Code::PermissionDenied,
            // These are not scoped to a project.
            "AwaitVersion" | "ListAddressPools" | "GetAcmeCa" => continue,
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
