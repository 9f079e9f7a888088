//! The test environment: a CA, certificates, tokens, in-process nodes, and clients for each role.

use std::{net::SocketAddr, ops::Deref};

use flaredb_client::{ClientConfig, RdbClient, Tls};
use flaredb_proto::v1::{CreateNamespaceRequest, NamespaceMode};
use flaredb_server::{
    Config, FlareDb,
    config::{InitialMember, NodeConfig},
};
use photon_runtime::{ClientTls, Process, StartError, TlsConfig, Token, client::BearerToken};
use photon_testkit::authority::Authority;
use tonic::{service::interceptor::InterceptedService, transport::Channel};

pub(crate) use photon_testkit::{free_address, wait_for};

/// A connection with credentials.
pub(crate) type Caller = InterceptedService<Channel, BearerToken>;

pub(crate) struct Cloud {
    authority: Authority,
    server_tls: TlsConfig,
    admin: Token,
    viewer: Token,
}

impl Deref for Cloud {
    type Target = Authority;

    fn deref(&self) -> &Authority {
        &self.authority
    }
}

/// An in-process node and its endpoint.
pub(crate) struct RunningNode {
    pub(crate) process: Process,
    pub(crate) endpoint: String,
}

fn member(id: u64, address: SocketAddr) -> InitialMember {
    InitialMember { id, endpoint: format!("https://{address}") }
}

impl Cloud {
    pub(crate) fn new() -> Self {
        let authority = Authority::new();
        let server_tls = authority.tls("flaredb");
        let cloud = Self { authority, server_tls, admin: Token::generate(), viewer: Token::generate() };
        let tokens = [(&cloud.admin, "admin"), (&cloud.viewer, "viewer")].map(|(token, role)| {
            let sha256 = token.sha256_hex();
            format!("[[token]]\nname = \"{role}\"\nsha256 = \"{sha256}\"\nrole = \"{role}\"\n")
        });
        cloud.write("tokens.toml", &tokens.concat());
        cloud
    }

    /// Returns the configuration of a node at `address`, with `members` as the cluster's initial members.
    pub(crate) fn config(&self, id: u64, address: SocketAddr, members: &[SocketAddr]) -> Config {
        let mut config = Config::default();
        config.server.listen = address;
        config.tls = self.server_tls.clone();
        config.auth.tokens_file = Some(self.path("tokens.toml"));
        let data_dir = self.path(&format!("node{id}"));
        config.node = NodeConfig { id, endpoint: format!("https://{address}"), data_dir };
        config.cluster.initial_members = (1..).zip(members).map(|(id, peer)| member(id, *peer)).collect();
        config
    }

    pub(crate) async fn start(&self, config: Config) -> Result<RunningNode, StartError> {
        let endpoint = config.node.endpoint.clone();
        Ok(RunningNode { process: Process::start::<FlareDb>(config).await?, endpoint })
    }

    /// Starts a single-node cluster and waits until it is ready.
    pub(crate) async fn start_single_node(&self) -> RunningNode {
        let address = free_address();
        let node = self.start(self.config(1, address, &[address])).await.unwrap();
        wait_for("the node is ready", async || node.process.health().readiness().is_ready().then_some(()))
            .await;
        node
    }

    pub(crate) fn operator(&self) -> ClientTls {
        ClientTls { token: Some(self.admin.clone()), ..self.anonymous() }
    }

    pub(crate) fn viewer(&self) -> ClientTls {
        ClientTls { token: Some(self.viewer.clone()), ..self.anonymous() }
    }

    /// Returns a client for `nodes` with the admin token.
    pub(crate) fn client<'a>(&self, nodes: impl IntoIterator<Item = &'a RunningNode>) -> RdbClient {
        self.client_for_endpoints(nodes.into_iter().map(|node| node.endpoint.clone()).collect())
    }

    pub(crate) fn client_for_endpoints(&self, endpoints: Vec<String>) -> RdbClient {
        self.client_with_token(endpoints, &self.admin)
    }

    pub(crate) fn client_with_token(&self, endpoints: Vec<String>, token: &Token) -> RdbClient {
        let config = ClientConfig {
            endpoints,
            tls: Some(Tls { ca: self.ca.cert_pem.clone().into(), identity: None }),
            token: Some(token.expose().to_owned()),
            ..ClientConfig::default()
        };
        RdbClient::new(config).unwrap()
    }

    pub(crate) fn viewer_token(&self) -> &str {
        self.viewer.expose()
    }

    pub(crate) fn admin_token(&self) -> &str {
        self.admin.expose()
    }
}

impl RunningNode {
    /// Connects to the node with these credentials.
    pub(crate) async fn caller(&self, credentials: &ClientTls) -> Caller {
        let channel = credentials.endpoint(&self.endpoint).unwrap().connect().await.unwrap();
        InterceptedService::new(channel, credentials.bearer())
    }

    pub(crate) async fn stop(self) {
        self.process.stop().await.unwrap();
    }
}

pub(crate) async fn namespace_names(client: &RdbClient) -> Vec<String> {
    let namespaces = client.namespaces().list().await.unwrap();
    namespaces.into_iter().map(|namespace| namespace.name).collect()
}

/// Creates a namespace without a key prefix or quota.
pub(crate) async fn create_namespace(client: &RdbClient, name: &str, mode: NamespaceMode) {
    let request = CreateNamespaceRequest {
        name: name.to_owned(),
        mode: mode.into(),
        ..CreateNamespaceRequest::default()
    };
    client.namespaces().create(request).await.unwrap();
}
