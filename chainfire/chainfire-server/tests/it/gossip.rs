//! Gossip between a server and an agent: membership, verdicts and key rotation.

use std::fs;

use chainfire_client::registry::Verdict;
use chainfire_proto::{
    etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient},
    v1::{
        AddKeyRequest, ListKeysRequest, MembersRequest, RemoveKeyRequest, State, UseKeyRequest,
        gossip_client::GossipClient,
    },
};
use chainfire_server::{Agent, GossipConfig, agent::AgentConfig};
use photon_runtime::{ClientTls, OpenTls, Process, Role, Token, auth::add_token, client::BearerToken};
use photon_testkit::monitoring;
use tonic::{Code, service::interceptor::InterceptedService, transport::Channel};

use crate::cloud::{Cloud, Running, free_address, wait_for};

type AuthGossipClient = GossipClient<InterceptedService<Channel, BearerToken>>;

/// A server, an agent that has joined it, and administrator credentials for both.
struct Pair {
    server: Running,
    agent: Process,
    administrator: ClientTls,
    key_file: std::path::PathBuf,
}

impl Pair {
    async fn start(cloud: &Cloud) -> Self {
        let token = Token::generate();
        let tokens = cloud.path("tokens.toml");
        fs::write(&tokens, add_token("", "ada", &token, Role::Admin).unwrap()).unwrap();
        let gossip = |name: &str, join| {
            let key_file = cloud.path(&format!("{name}.keys"));
            // 32 bytes in base64.
            fs::write(&key_file, "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n").unwrap();
            let listen = Some("127.0.0.1:0".parse().unwrap());
            GossipConfig { listen, join, key_file, name: name.to_owned(), ..GossipConfig::default() }
        };
        let address = free_address();
        let mut config = cloud.config(1, address, &[address]);
        config.auth.tokens_file = Some(tokens.clone());
        config.client.tls = OpenTls::Off;
        config.gossip = gossip("db1", vec![]);
        let server = cloud.start(config).await.unwrap();
        server.ready().await;
        let administrator = ClientTls { token: Some(token), ..cloud.anonymous() };
        let db1 = members(&mut gossip_client(&administrator, address)).await;
        let mut agent = AgentConfig { tls: cloud.tls("chainfire-agent"), ..AgentConfig::default() };
        agent.auth.tokens_file = Some(tokens);
        agent.gossip = gossip("web1", vec![db1[0].1.parse().unwrap()]);
        let key_file = agent.gossip.key_file.clone();
        let agent = Process::start::<Agent>(agent).await.unwrap();
        Self { server, agent, administrator, key_file }
    }

    fn server(&self) -> AuthGossipClient {
        gossip_client(&self.administrator, self.server.config.server.listen)
    }

    fn agent(&self) -> AuthGossipClient {
        gossip_client(&self.administrator, self.agent.grpc_address())
    }
}

fn gossip_client(credentials: &ClientTls, address: std::net::SocketAddr) -> AuthGossipClient {
    let channel = credentials.endpoint(&format!("https://{address}")).unwrap().connect_lazy();
    GossipClient::new(InterceptedService::new(channel, credentials.bearer()))
}

/// The name, address and state of each member that a node knows.
async fn members(node: &mut AuthGossipClient) -> Vec<(String, String, State)> {
    let response = node.members(MembersRequest {}).await.unwrap().into_inner();
    response
        .members
        .iter()
        .map(|member| (member.name.clone(), member.address.clone(), member.state()))
        .collect()
}

async fn wait_for_state(node: AuthGossipClient, name: &str, expected: State) {
    wait_for(&format!("{name} is {expected:?}"), async || {
        let member_list = members(&mut node.clone()).await;
        member_list
            .iter()
            .any(|(member_name, _, state)| member_name == name && *state == expected)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_and_agent_discover_each_other_and_detect_leave() {
    let cloud = Cloud::new();
    let pair = Pair::start(&cloud).await;
    wait_for_state(pair.server(), "web1", State::Alive).await;
    wait_for_state(pair.agent(), "db1", State::Alive).await;
    let clients = cloud.channel(&pair.server.config, &cloud.anonymous());
    let response = GossipClient::new(clients.clone()).members(MembersRequest {}).await.unwrap().into_inner();
    let web1 = response.members.iter().find(|member| member.name == "web1").unwrap();
    assert_eq!(web1.addresses, [pair.agent.grpc_address().to_string()]);
    assert_eq!(web1.services, ["chainfire-agent"]);
    assert!(web1.since_ms > 0 && web1.generation > 0);
    let error = GossipClient::new(clients).list_keys(ListKeysRequest {}).await.unwrap_err();
    assert_eq!(error.code(), Code::Unauthenticated, "key operations are denied on the client port");
    monitoring::check("chainfire", pair.server.process.admin_address());
    pair.agent.stop().await.unwrap();
    wait_for_state(gossip_client(&pair.administrator, pair.server.config.server.listen), "web1", State::Left)
        .await;
    pair.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_clears_its_own_verdict() {
    let cloud = Cloud::new();
    let pair = Pair::start(&cloud).await;
    let mut kv = KvClient::new(cloud.channel(&pair.server.config, &cloud.anonymous()));
    let key = Verdict::key_of("db1");
    // An old verdict would expire.
    let verdict = Verdict { node: "db1".to_owned(), since_ms: u64::MAX, judge: "db2".to_owned() };
    let value = serde_json::to_vec(&verdict).unwrap().into();
    kv.put(PutRequest { key: key.clone().into(), value, ..PutRequest::default() }).await.unwrap();
    wait_for("the verdict is cleared", async || {
        let request = RangeRequest { key: key.clone().into(), ..RangeRequest::default() };
        kv.clone().range(request).await.unwrap().into_inner().kvs.is_empty().then_some(())
    })
    .await;
    pair.agent.stop().await.unwrap();
    pair.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_rotation_requires_admin_and_is_persisted() {
    let cloud = Cloud::new();
    let pair = Pair::start(&cloud).await;
    wait_for_state(pair.agent(), "db1", State::Alive).await;
    let old = pair.agent().list_keys(ListKeysRequest {}).await.unwrap().into_inner().ids;
    let key = AddKeyRequest { key: vec![2; 32].into() };
    let denied_error =
        gossip_client(&cloud.member(), pair.agent.grpc_address()).add_key(key.clone()).await.unwrap_err();
    assert_eq!(denied_error.code(), Code::PermissionDenied);
    let both = pair.agent().add_key(key.clone()).await.unwrap().into_inner().ids;
    pair.server().add_key(key).await.unwrap();
    let new = both.iter().find(|id| !old.contains(id)).unwrap().clone();
    let in_use_error = pair.agent().remove_key(RemoveKeyRequest { id: old[0].clone() }).await.unwrap_err();
    assert_eq!(in_use_error.code(), Code::FailedPrecondition, "{in_use_error:?}");
    for mut node in [pair.agent(), pair.server()] {
        node.use_key(UseKeyRequest { id: new.clone() }).await.unwrap();
    }
    for mut node in [pair.agent(), pair.server()] {
        let remaining =
            node.remove_key(RemoveKeyRequest { id: old[0].clone() }).await.unwrap().into_inner().ids;
        assert_eq!(remaining, std::slice::from_ref(&new));
    }
    wait_for_state(pair.server(), "web1", State::Alive).await;
    // `[2; 32]` in base64.
    let contents = fs::read_to_string(&pair.key_file).unwrap();
    assert_eq!(contents, "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=\n");
    pair.agent.stop().await.unwrap();
    pair.server.stop().await;
}
