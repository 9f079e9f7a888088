//! Who gets what answer from a whole process, and what changes do to each other.

mod addresses;
mod certificates;
mod changes;
mod policies;

use std::{
    fs,
    sync::{Arc, LazyLock},
    time::Duration,
};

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
    AuthConfig, Context, MemberRole, Principal, Process, Role, Service, StartError, Started, Token,
    TokenSource, TokensUnread, add_sealing_key, auth::add_token, rpc_paths,
};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::{Code, Request, Status, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};

use crate::{Config, FiberLb};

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

/// FiberLB that knows these members, without a database that has them.
#[derive(Debug)]
struct WithMembers;

impl TokenSource for WithMembers {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        let known = MEMBERS.iter().find(|(token, _)| token.sha256_hex() == sha256_hex);
        Ok(known.map(|(_, principal)| principal.clone()))
    }
}

impl Service for WithMembers {
    const NAME: &'static str = FiberLb::NAME;
    type Config = Config;

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        Ok(FiberLb::start(config, context).await?.tokens(Arc::new(WithMembers)))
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
        let message = GetLoadBalancerRequest { project: project.to_owned(), ..Default::default() };
        let request = match token {
            Some(token) => by(token, message),
            None => Request::new(message),
        };
        let codec = tonic_prost::ProstCodec::<GetLoadBalancerRequest, ()>::default();
        let answered = grpc.unary(request, PathAndQuery::try_from(path).unwrap(), codec).await;
        answered.err().map_or(Code::Ok, |status| status.code())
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
        Ok(self.balancers().create_load_balancer(by(token, request)).await?.into_inner())
    }

    /// What the first project has: load balancers, listeners, pools and members.
    async fn held(&self) -> [u64; 4] {
        let project = self.projects().get_project(by(&self.admin, v1::GetProjectRequest::default())).await;
        let project = project.unwrap().into_inner();
        [project.load_balancers, project.listeners, project.pools, project.members]
    }
}

fn by<T>(token: &Token, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
}

fn named(name: &str) -> Option<String> {
    Some(name.to_owned())
}

/// A load balancer that listens at a port and sends requests to so many members.
fn web(name: &str, port: u32, members: u8) -> LoadBalancerSpec {
    let member = |last: u8| MemberSpec {
        address: Some(format!("10.0.0.{last}")),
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
async fn every_call_is_refused_to_strangers_and_changes_are_to_viewers() {
    let node = Node::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert_eq!(rpcs.len(), 48, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        assert_eq!(node.code(&path, None, "").await, Code::Unauthenticated, "{path}");
        let stranger = Token::generate();
        assert_eq!(node.code(&path, Some(&stranger), "").await, Code::Unauthenticated, "{path}");
        let expected = match rpc.method.as_str() {
            "ListLoadBalancers" | "ListListeners" | "ListPools" | "ListCertificates" | "ListAddressPools"
            | "GetProject" | "GetBudgets" | "ListHostNames" | "AwaitVersion" => Code::Ok,
            // They name nothing.
            "GetLoadBalancer"
            | "GetLoadBalancerStatus"
            | "GetLoadBalancerStats"
            | "GetAccessLog"
            | "GetMemberStats"
            | "GetListener"
            | "GetPool"
            | "GetCertificate"
            | "GetPolicy"
            | "ListPolicies"
            | "GetMember"
            | "ListMembers" => Code::InvalidArgument,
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
    let web = node.create(editor, web("web", 80, 1)).await.unwrap();
    for rpc in rpc_paths(FILE_DESCRIPTOR_SET).unwrap() {
        let path = rpc.path();
        let expected = match rpc.method.as_str() {
            "ListMachines" | "RemoveMachine" | "LimitProject" | "CloseProject" | "CreateAddressPool"
            | "UpdateAddressPool" | "DeleteAddressPool" | "GetNodeTraffic" | "SetBudgets" => {
                Code::PermissionDenied
            }
            // They know no projects.
            "AwaitVersion" | "ListAddressPools" => continue,
            _ => Code::NotFound,
        };
        assert_eq!(node.code(&path, Some(other), "default").await, expected, "{path}");
    }
    let get = |token, project: &str| {
        let request = GetLoadBalancerRequest { project: project.to_owned(), load_balancer: web.id.clone() };
        by(token, request)
    };
    assert_eq!(node.balancers().get_load_balancer(get(other, "")).await.unwrap_err().code(), Code::NotFound);
    for token in [viewer, editor, &node.admin] {
        let found = node.balancers().get_load_balancer(get(token, "")).await.unwrap().into_inner();
        assert_eq!((found.project_id.as_str(), found.updated_by.as_str()), ("default", "eve"));
    }
    let list = |token| by(token, v1::ListLoadBalancersRequest::default());
    let listed = node.balancers().list_load_balancers(list(other)).await.unwrap().into_inner();
    assert!(listed.load_balancers.is_empty());
    // A load balancer of its own has the same name, and operators find it without its project.
    let own =
        node.create(other, LoadBalancerSpec { name: named("web"), ..Default::default() }).await.unwrap();
    let request = GetLoadBalancerRequest { project: String::new(), load_balancer: own.id };
    let found = node.balancers().get_load_balancer(by(&node.admin, request)).await.unwrap().into_inner();
    assert_eq!(found.project_id, "other");
    let listed = node.balancers().list_load_balancers(list(&node.admin)).await.unwrap().into_inner();
    assert_eq!(listed.load_balancers.len(), 2);
    node.stop().await;
}
