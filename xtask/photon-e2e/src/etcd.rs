//! Clusters that serve the etcd v3 API, for scenarios, benchmarks and third-party tools.
//!
//! A cluster runs either etcd or ChainFire behind the same interface.

mod chainfire;
mod peer;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use chainfire_client::{Client, ClientConfig, Tls};
use chainfire_proto::etcdserverpb::{StatusRequest, maintenance_client::MaintenanceClient};
use metadata_store::{Backend, Credentials, MetadataConfig, MetadataStore, Namespace};
use nix::sys::signal::Signal;
use photon_runtime::client::{ClientTls, CredentialFiles};

use self::chainfire::ClientPort;
use crate::{
    ports,
    process::{Process, kill_and_describe},
    wait::Timeout,
};

const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The lifetime of an idle auth token. It is short because third-party tests wait for tokens to expire.
const TOKEN_TTL_S: u32 = 2;

/// The TLS files of a cluster's nodes.
#[derive(Clone, Debug)]
pub(crate) struct Certificates {
    /// The CA's certificate.
    pub(crate) ca: PathBuf,
    /// Each node's certificate and key. Any further nodes reuse the last pair.
    pub(crate) nodes: Vec<(PathBuf, PathBuf)>,
}

impl Certificates {
    fn of_node(&self, index: usize) -> Option<&(PathBuf, PathBuf)> {
        self.nodes.get(index).or_else(|| self.nodes.last())
    }
}

/// A running etcd or ChainFire cluster. Its processes are killed on drop.
#[derive(Debug)]
pub(crate) struct Etcd {
    nodes: Vec<Node>,
    credentials: ClientTls,
}

#[derive(Debug)]
struct Node {
    url: String,
    program: String,
    arguments: Vec<String>,
    log: PathBuf,
    running: Option<Process>,
}

/// A node's listen ports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub(crate) client: u16,
    pub(crate) peer: u16,
    /// Serves `/readyz`. Used only by ChainFire.
    pub(crate) admin: u16,
}

/// Allocates free ports for `nodes` nodes.
pub(crate) fn free_ports(nodes: usize) -> Result<Vec<Ports>> {
    let ports = ports::free(3 * nodes)?;
    let ports = ports.as_chunks::<3>().0.iter();
    Ok(ports.map(|port| Ports { client: port[0], peer: port[1], admin: port[2] }).collect())
}

impl Etcd {
    /// Starts etcd under `dir` and waits for a leader. Uses plaintext unless certificates are given.
    pub(crate) async fn start(dir: &Path, nodes: usize, certificates: Option<&Certificates>) -> Result<Self> {
        let cluster = Self::launch(dir, &free_ports(nodes)?, certificates)?;
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Like [`Etcd::start`] with TLS, for a cluster that retains a minute of history, as a busy FlareDB does.
    pub(crate) async fn start_compacting(
        dir: &Path,
        nodes: usize,
        certificates: &Certificates,
    ) -> Result<Self> {
        let mut nodes = peer::nodes(dir, &free_ports(nodes)?, Some(certificates));
        for node in &mut nodes {
            let flags = ["--auto-compaction-mode=periodic", "--auto-compaction-retention=1m"];
            node.arguments.extend(flags.map(str::to_owned));
        }
        let cluster = Self::run(nodes, client_tls(Some(certificates))?)?;
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Starts etcd on `ports` without waiting for a leader.
    pub(crate) fn launch(dir: &Path, ports: &[Ports], certificates: Option<&Certificates>) -> Result<Self> {
        Self::run(peer::nodes(dir, ports, certificates), client_tls(certificates)?)
    }

    /// Starts ChainFire under `dir` with plaintext client ports, and waits for a leader.
    pub(crate) async fn start_chainfire(dir: &Path, ports: &[Ports]) -> Result<Self> {
        let certificates = chainfire::certificates(dir)?;
        let nodes = chainfire::nodes(dir, ports, &certificates, ClientPort::Plain)?;
        let cluster = Self::run(nodes, ClientTls::default())?;
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Starts ChainFire under `dir` with TLS client ports, and waits for a leader.
    pub(crate) async fn start_chainfire_with_tls(
        dir: &Path,
        ports: &[Ports],
        certificates: &Certificates,
    ) -> Result<Self> {
        let nodes = chainfire::nodes(dir, ports, certificates, ClientPort::Tls)?;
        let cluster = Self::run(nodes, client_tls(Some(certificates))?)?;
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Starts a ChainFire cluster and an etcd cluster, returned in that order, and waits for both leaders.
    /// They share certificates, and use TLS for clients and mutual TLS between nodes.
    pub(crate) async fn start_both(dir: &Path, nodes: usize) -> Result<(Self, Self)> {
        let certificates = chainfire::certificates(dir)?;
        let chainfire_cluster =
            Self::start_chainfire_with_tls(dir, &free_ports(nodes)?, &certificates).await?;
        Ok((chainfire_cluster, Self::start(dir, nodes, Some(&certificates)).await?))
    }

    fn run(nodes: Vec<Node>, credentials: ClientTls) -> Result<Self> {
        let mut cluster = Self { nodes, credentials };
        for node in 0..cluster.nodes.len() {
            cluster.start_node(node)?;
        }
        Ok(cluster)
    }

    /// Appends TOML to every ChainFire node's configuration. It takes effect on the next start.
    pub(crate) fn configure(&self, dir: &Path, extra_toml: &str) -> Result<()> {
        (1..=self.nodes.len()).try_for_each(|id| chainfire::configure(dir, id, extra_toml))
    }

    /// Starts a stopped node.
    pub(crate) fn start_node(&mut self, node: usize) -> Result<()> {
        let node = self.nodes.get_mut(node).context("there is no such node")?;
        node.running = Some(Process::start(&node.program, &node.arguments, &node.log)?);
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill_node(&mut self, node: usize) -> Result<()> {
        let node = self.nodes.get_mut(node).context("there is no such node")?;
        node.running.take().context("the node is not running")?.kill_9()
    }

    /// Kills all nodes with SIGKILL, restarts them and waits for a leader.
    pub(crate) async fn crash(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.running.take().context("a node is not running")?.kill_9()?;
        }
        for node in 0..self.nodes.len() {
            self.start_node(node)?;
        }
        self.leader().await.map(drop)
    }

    /// Kills the leader with SIGKILL. Returns its index and a description of its exit.
    pub(crate) async fn kill_leader(&mut self) -> Result<(usize, String)> {
        let index = self.leader_index().await?;
        let mut process = self.nodes[index].running.take().context("the leader is not running")?;
        Ok((index, kill_and_describe(&mut process)?))
    }

    /// Waits for a leader and returns its index.
    pub(crate) async fn leader_index(&self) -> Result<usize> {
        let leader = self.leader().await?;
        self.nodes.iter().position(|node| node.url == leader).context("the leader is not a known node")
    }

    /// Sends a signal to a node.
    pub(crate) fn signal(&self, node: usize, signal: Signal) -> Result<()> {
        let process = self.nodes.get(node).and_then(|node| node.running.as_ref());
        process.context("the node is not running")?.signal(signal)
    }

    /// Each node's client URL.
    pub(crate) fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.url.clone()).collect()
    }

    /// All running processes.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.nodes.iter().filter_map(|node| node.running.as_ref())
    }

    /// Waits until every node knows the leader, and returns the leader's client URL.
    pub(crate) async fn leader(&self) -> Result<String> {
        wait_for_leader(&self.credentials, &self.urls()).await.with_context(|| {
            let log_tail = self.processes().next().map(Process::log_tail).unwrap_or_default();
            format!("the first node's log ends with:\n{log_tail}")
        })
    }

    /// The TLS settings for clients of this cluster.
    pub(crate) fn credentials(&self) -> &ClientTls {
        &self.credentials
    }

    /// Connects a client that knows all nodes.
    pub(crate) async fn client(&self) -> Result<Client> {
        let tls = self.credentials.ca_pem().map(|ca| Tls { ca: ca.to_vec(), identity: None });
        let config = ClientConfig {
            endpoints: self.urls(),
            tls,
            request_timeout: CALL_TIMEOUT,
            ..ClientConfig::default()
        };
        Ok(Client::connect(config).await?)
    }

    /// Opens a service's metadata store in this cluster.
    pub(crate) async fn store(&self, namespace: Namespace) -> Result<Arc<dyn MetadataStore>> {
        let config = MetadataConfig {
            backend: Backend::Chainfire,
            endpoints: self.urls(),
            ..MetadataConfig::default()
        };
        let ca_pem = self.credentials.ca_pem().map(<[u8]>::to_vec);
        let credentials = Credentials { ca_pem, ..Credentials::default() };
        Ok(metadata_store::open(&config, namespace, credentials).await?)
    }
}

/// Returns client TLS settings that trust the certificates' CA.
fn client_tls(certificates: Option<&Certificates>) -> Result<ClientTls> {
    let ca = certificates.map(|files| files.ca.clone());
    Ok(ClientTls::read(&CredentialFiles { ca, ..Default::default() })?)
}

/// Waits until every node at `urls` knows the leader, and returns the leader's client URL.
pub(crate) async fn wait_for_leader(credentials: &ClientTls, urls: &[String]) -> Result<String> {
    let timeout = Timeout::new("a leader", LEADER_TIMEOUT);
    loop {
        if let Some(leader) = leader_now(credentials, urls).await {
            return Ok(leader);
        }
        timeout.tick().await?;
    }
}

async fn leader_now(credentials: &ClientTls, urls: &[String]) -> Option<String> {
    let mut leader = None;
    for url in urls {
        let channel = credentials.endpoint(url).ok()?.timeout(STATUS_TIMEOUT).connect().await.ok()?;
        let status = MaintenanceClient::new(channel).status(StatusRequest {}).await.ok()?.into_inner();
        if status.leader == 0 {
            return None;
        }
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            leader = Some(url.clone());
        }
    }
    leader
}
