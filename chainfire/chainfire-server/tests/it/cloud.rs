//! A cloud for one test: a CA, certificates, nodes that run in this process, and etcd clients.

use std::{net::SocketAddr, ops::Deref};

use chainfire_proto::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, StatusRequest, cluster_client::ClusterClient,
    kv_client::KvClient, maintenance_client::MaintenanceClient, watch_client::WatchClient,
};
use chainfire_server::{
    ChainFire, Config,
    config::{InitialMember, NodeConfig},
};
use photon_runtime::{
    ClientTls, OpenTls, Process, StartError, TlsConfig,
    pki::{self, Validity},
};
use photon_testkit::authority::Authority;
use tonic::{Status, transport::Channel};

pub(crate) use photon_testkit::{TIMEOUT, free_address, wait_for};

pub(crate) struct Cloud {
    authority: Authority,
    own: TlsConfig,
}

impl Deref for Cloud {
    type Target = Authority;

    fn deref(&self) -> &Authority {
        &self.authority
    }
}

/// A running node and a channel to its client port.
pub(crate) struct Running {
    pub(crate) process: Process,
    pub(crate) config: Config,
    pub(crate) channel: Channel,
}

impl Cloud {
    pub(crate) fn new() -> Self {
        let authority = Authority::new();
        let own = authority.tls("chainfire");
        Self { authority, own }
    }

    /// The configuration of a node with peer address `address` and these initial members.
    pub(crate) fn config(&self, id: u64, address: SocketAddr, members: &[SocketAddr]) -> Config {
        let mut config = Config::default();
        config.server.listen = address;
        config.tls = self.own.clone();
        config.client.listen = free_address();
        let data_dir = self.path(&format!("node{id}"));
        config.node = NodeConfig { id, endpoint: format!("https://{address}"), data_dir };
        let member = |(id, at): (u64, &SocketAddr)| InitialMember { id, endpoint: format!("https://{at}") };
        config.cluster.initial_members = (1..).zip(members).map(member).collect();
        config.storage.space_low_bytes = 0;
        config
    }

    pub(crate) async fn start(&self, config: Config) -> Result<Running, StartError> {
        let process = Process::start::<ChainFire>(config.clone()).await?;
        let channel = self.channel(&config, &self.member());
        Ok(Running { process, config, channel })
    }

    /// A lazy channel to the node's client port.
    pub(crate) fn channel(&self, config: &Config, credentials: &ClientTls) -> Channel {
        let scheme = if config.client.tls == OpenTls::Off { "http" } else { "https" };
        let url = format!("{scheme}://{}", config.client.listen);
        credentials.endpoint(&url).unwrap().connect_lazy()
    }

    /// Starts a single-node cluster.
    pub(crate) async fn single(&self) -> Running {
        self.single_with(|_| {}).await
    }

    /// Starts a single-node cluster with a modified configuration.
    pub(crate) async fn single_with(&self, configure: impl FnOnce(&mut Config)) -> Running {
        let address = free_address();
        let mut config = self.config(1, address, &[address]);
        configure(&mut config);
        let running = self.start(config).await.unwrap();
        running.ready().await;
        running
    }

    /// Starts a three-node cluster. The leader comes first.
    pub(crate) async fn three(&self) -> Vec<Running> {
        let members = [free_address(), free_address(), free_address()];
        let mut nodes = Vec::new();
        for (id, address) in (1..).zip(members) {
            nodes.push(self.start(self.config(id, address, &members)).await.unwrap());
        }
        for node in &nodes {
            node.ready().await;
        }
        let leader = nodes[0].leader().await;
        nodes.sort_by_key(|node| node.config.node.id != leader);
        nodes
    }

    /// Issues a client certificate for a user.
    pub(crate) fn person(&self, name: &str) -> ClientTls {
        let certificate = pki::issue_to_person(&self.ca, name, Validity::days(1).unwrap()).unwrap();
        ClientTls {
            identity_pem: Some((certificate.cert_pem.into(), certificate.key_pem.into())),
            ..self.anonymous()
        }
    }

    /// Client credentials with a service certificate from this cloud's CA.
    pub(crate) fn member(&self) -> ClientTls {
        self.service("flashdns")
    }
}

impl Running {
    pub(crate) async fn ready(&self) {
        let ready = async || self.process.health().readiness().is_ready().then_some(());
        wait_for("the node is ready", ready).await;
    }

    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }

    pub(crate) fn watch(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel.clone())
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    /// Waits until this node knows a leader and returns its ID.
    pub(crate) async fn leader(&self) -> u64 {
        wait_for("there is a leader", async || {
            let status = self.maintenance().status(StatusRequest {}).await.ok()?;
            Some(status.into_inner().leader).filter(|leader| *leader > 0)
        })
        .await
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<i64, Status> {
        let key = key.to_owned().into();
        let value = value.to_owned().into();
        let response = self.kv().put(PutRequest { key, value, ..PutRequest::default() }).await?;
        Ok(response.into_inner().header.unwrap().revision)
    }

    pub(crate) async fn range(&self, key: &str, range_end: &str) -> Result<RangeResponse, Status> {
        let key = key.to_owned().into();
        let range_end = range_end.to_owned().into();
        let response = self.kv().range(RangeRequest { key, range_end, ..RangeRequest::default() }).await?;
        Ok(response.into_inner())
    }

    /// The value of a key.
    pub(crate) async fn get(&self, key: &str) -> Option<String> {
        let record = self.range(key, "").await.unwrap().kvs.into_iter().next()?;
        Some(String::from_utf8(record.value.into()).unwrap())
    }

    pub(crate) async fn stop(self) {
        self.process.stop().await.unwrap();
    }
}
