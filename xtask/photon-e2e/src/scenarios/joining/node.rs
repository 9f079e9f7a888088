//! Simulated nodes on which the scenarios run `photon` as an operator would.

use std::{
    collections::BTreeSet,
    fs,
    ops::{Deref, DerefMut},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::{
    WatchCreateRequest, WatchRequest, WatchResponse, watch_client::WatchClient, watch_request::RequestUnion,
};
use photon_runtime::{ClientTls, client::CredentialFiles};
use serde_json::Value;
use tokio_stream::StreamExt as _;
use tonic::{Streaming, transport::Channel};

use crate::{
    cloud::binary,
    faults::network::{End, Network, address},
    namespace::Namespace,
    process::{Process, ensure_running, kill_and_wait, output, spawn},
    scenarios::{networks::testbed::mount_private_netns_dir, print_note},
    wait::{Timeout, wait_for},
};

const START_TIMEOUT: Duration = Duration::from_secs(90);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(40);
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// What `photon up` prints once everything is ready.
const READY_MESSAGE: &str = "PhotonCloud is up after ";
/// Runs a program with a private BPF file system, so that nodes do not share pinned programs.
const WITH_PRIVATE_BPFFS: &str = "mount -t bpf bpf /sys/fs/bpf && exec \"$0\" \"$@\"";
/// The address in every test DNS record.
const RECORD_ADDRESS: &str = "192.0.2.1";
pub(super) const ZONE: &str = "example.org";

/// The role that a join token grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeRole {
    Voter,
    Worker,
}

/// The nodes of one network, named `m1`, `m2` and so on.
pub(super) struct Nodes {
    all: Vec<Node>,
    _network: Network,
}

impl Deref for Nodes {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.all
    }
}

impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut [Node] {
        &mut self.all
    }
}

impl Nodes {
    /// Creates `count` stopped nodes. `lifetime` overrides the default certificate lifetime.
    pub(super) fn new(dir: &Path, count: usize, lifetime: Option<Duration>) -> Result<Self> {
        mount_private_netns_dir()?;
        let network = Network::new(count)?;
        let all = (0..count).map(|slot| Node::new(dir, &network, slot, lifetime));
        Ok(Self { all: all.collect::<Result<_>>()?, _network: network })
    }

    /// Starts a new cloud on the first node.
    pub(super) async fn bootstrap(&mut self) -> Result<()> {
        let address = self[0].address.clone();
        self[0].up(&["--address", &address, "--name", "m1"]).await
    }

    /// Joins node `slot` with a token created on node `operator`.
    pub(super) async fn join(&mut self, slot: usize, role: NodeRole, operator: usize) -> Result<()> {
        let token = self[operator].create_join_token(role)?;
        let name = self[slot].name.clone();
        self[slot].up(&["--join", &token, "--name", &name]).await
    }

    /// Creates a DNS record on node `operator`, and waits until every running node serves it.
    pub(super) async fn publish(&self, name: &str, operator: usize) -> Result<()> {
        self[operator].photon(&["dns", "record", "create", ZONE, name, "A", RECORD_ADDRESS])?;
        self.wait_until_resolved(name).await
    }

    /// Waits until every running node resolves `name`.
    pub(super) async fn wait_until_resolved(&self, name: &str) -> Result<()> {
        for node in self.iter().filter(|node| node.up.is_some()) {
            let description = format!("{} to resolve {name}", node.name);
            wait_for(&description, READY_TIMEOUT, async || node.resolves(name).then_some(())).await?;
        }
        Ok(())
    }

    /// Stops all nodes gracefully, in reverse order.
    pub(super) async fn shut_down(&mut self) -> Result<()> {
        for node in self.iter_mut().rev() {
            node.shut_down().await?;
        }
        Ok(())
    }
}

pub(super) struct Node {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) namespace: Namespace,
    pub(super) dir: PathBuf,
    /// The command prefix that runs a program on this node.
    wrapper: Vec<String>,
    lifetime: Option<Duration>,
    /// `photon up`, while it runs.
    up: Option<Process>,
    /// The length of the log before the current start.
    logged_bytes: usize,
}

impl Node {
    fn new(dir: &Path, network: &Network, slot: usize, lifetime: Option<Duration>) -> Result<Self> {
        let name = format!("m{}", slot + 1);
        let dir = dir.join(&name);
        fs::create_dir(&dir)?;
        let address = address(End::Node(slot)).to_string();
        let namespace = Namespace::named(network.namespace(slot)?)?;
        let home = format!("HOME={}", dir.display());
        let environment = ["env", "--ignore-environment", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", &home];
        let wrapper = [&network.wrapper(slot)?[..], &environment.map(str::to_owned)].concat();
        Ok(Self { name, address, namespace, dir, wrapper, lifetime, up: None, logged_bytes: 0 })
    }

    /// Builds the command line that runs `photon` on this node, with an optional environment variable.
    fn command_line(&self, variable: Option<String>, args: &[&str]) -> Result<Vec<String>> {
        let photon = binary("photon")?.display().to_string();
        let unshare = ["unshare", "--mount", "sh", "-c", WITH_PRIVATE_BPFFS, &photon];
        let rest = unshare.iter().chain(args).map(|&arg| arg.to_owned());
        Ok(self.wrapper.iter().cloned().chain(variable).chain(rest).collect())
    }

    /// Builds a `photon` command with a timeout.
    pub(super) fn command(&self, args: &[&str]) -> Result<Command> {
        let mut command = Command::new("timeout");
        command.arg(START_TIMEOUT.as_secs().to_string()).args(self.command_line(None, args)?);
        Ok(command)
    }

    pub(super) fn photon(&self, args: &[&str]) -> Result<String> {
        output(&mut self.command(args)?)
    }

    fn json(&self, args: &[&str]) -> Result<Value> {
        Ok(serde_json::from_str(&self.photon(&[&["--output", "json"], args].concat())?)?)
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Returns the path of a file in the node's PKI directory.
    pub(super) fn pki(&self, name: &str) -> PathBuf {
        self.data_dir().join("pki").join(name)
    }

    pub(super) fn create_join_token(&self, role: NodeRole) -> Result<String> {
        let voter: &[_] = if role == NodeRole::Voter { &["--voter"] } else { &[] };
        let response = self.json(&[&["token", "create", "--join"], voter].concat())?;
        Ok(response["token"].as_str().context("no token was printed")?.to_owned())
    }

    /// Runs `photon up` and waits until it is ready.
    pub(super) async fn up(&mut self, args: &[&str]) -> Result<()> {
        self.start(args)?;
        self.wait_until_up().await
    }

    /// Runs `photon up` without waiting.
    pub(super) fn start(&mut self, args: &[&str]) -> Result<()> {
        let log = self.dir.join("up.log");
        let data = self.data_dir().display().to_string();
        let lifetime = self
            .lifetime
            .map(|lifetime| format!("PHOTON_JOIN__JOIN__CERTIFICATE_LIFETIME_S={}", lifetime.as_secs()));
        let args = self.command_line(lifetime, &[&["up", "--data", &data][..], args].concat())?;
        self.logged_bytes = fs::read(&log).map_or(0, |contents| contents.len());
        self.up = Some(spawn(&args, &log)?);
        Ok(())
    }

    pub(super) async fn wait_until_up(&mut self) -> Result<()> {
        let up = self.up.as_mut().context("the node was not started")?;
        let timeout = Timeout::new("a node to be up", START_TIMEOUT);
        loop {
            let log = fs::read_to_string(self.dir.join("up.log"))?.split_off(self.logged_bytes);
            if let Some((_, rest)) = log.split_once(READY_MESSAGE) {
                print_note(&format!(
                    "{} was up after {}",
                    self.name,
                    rest.lines().next().unwrap_or_default()
                ));
                return Ok(());
            }
            ensure_running(up).with_context(|| self.name.clone())?;
            timeout.tick().await.with_context(|| format!("{}: {log}", self.name))?;
        }
    }

    /// Stops the node gracefully if it is running.
    pub(super) async fn shut_down(&mut self) -> Result<()> {
        let Some(mut up) = self.up.take() else { return Ok(()) };
        up.send_sigterm()?;
        let status =
            wait_for("a node to shut down", SHUTDOWN_TIMEOUT, async || up.ended().ok().flatten()).await?;
        ensure!(status.success(), "{} exited with {status}: {}", self.name, up.log_tail());
        Ok(())
    }

    /// Kills every process on the node, and waits for them to exit.
    pub(super) async fn kill(&mut self) -> Result<()> {
        let mut processes = self.namespace.processes()?;
        self.up.take().context("the node is not running")?.kill_9()?;
        // A process may start another before it is killed.
        while !processes.is_empty() {
            kill_and_wait(&processes).await?;
            processes = self.namespace.processes()?;
        }
        Ok(())
    }

    /// Waits until `photon status` shows the given numbers of nodes and voters, and every process is ready.
    pub(super) async fn wait_until_ready(&self, nodes: usize, voters: usize) -> Result<()> {
        let timeout = Timeout::new("all nodes to be ready", READY_TIMEOUT);
        loop {
            let status = self.json(&["status"]);
            if status.as_ref().is_ok_and(|status| ready_counts(status) == Some((nodes, voters, voters))) {
                return Ok(());
            }
            timeout.tick().await.with_context(|| format!("{status:?}"))?;
        }
    }

    /// Returns the names of the voters in `photon node list`.
    pub(super) fn voters(&self) -> Result<Vec<String>> {
        let nodes = self.json(&["node", "list"])?;
        let voters = nodes.as_array().into_iter().flatten().filter(|node| node["voter"] == true);
        Ok(voters.filter_map(|node| Some(node["name"].as_str()?.to_owned())).collect())
    }

    pub(super) fn resolves(&self, name: &str) -> bool {
        let server = format!("@{}", self.address);
        let name = format!("{name}.{ZONE}");
        let result =
            output(Command::new("dig").args([&server, "-p", "5300", "+short", "+tries=1", "+time=1", &name]));
        result.is_ok_and(|response| response.trim() == RECORD_ADDRESS)
    }

    /// Connects to a voter's ChainFire with this node's current FlashDNS certificate.
    pub(super) async fn connect_to_chainfire(&self, voter: &Node) -> Result<Channel> {
        let identity = Some((self.pki("flashdns-1.crt"), self.pki("flashdns-1.key")));
        let credentials =
            ClientTls::read(&CredentialFiles { ca: Some(self.pki("ca.crt")), identity, token: None })?;
        Ok(credentials.endpoint(&format!("https://{}:2379", voter.address))?.connect().await?)
    }

    /// Checks that joining fails with `message` and leaves no credentials behind.
    pub(super) fn expect_join_rejected(&self, join: &[&str], message: &str) -> Result<()> {
        let data = self.data_dir().display().to_string();
        self.expect_failure(&[&["up", "--data", &data, "--join"][..], join].concat(), message)?;
        let leftovers = ["pki", "machine.json"]
            .map(|name| self.data_dir().join(name))
            .into_iter()
            .find(|file| file.exists());
        ensure!(leftovers.is_none(), "{leftovers:?} is left behind");
        Ok(())
    }

    /// Checks that a command fails with `message` on stderr.
    pub(super) fn expect_failure(&self, args: &[&str], message: &str) -> Result<()> {
        let result = self.command(args)?.output()?;
        let stderr = String::from_utf8_lossy(&result.stderr).into_owned();
        ensure!(
            !result.status.success() && stderr.contains(message),
            "expected the error {message:?}, got {stderr:?}"
        );
        Ok(())
    }
}

/// Watches one key. The watch is not resumed if its connection closes.
pub(super) async fn watch(channel: Channel, key: &str) -> Result<Streaming<WatchResponse>> {
    let create = WatchCreateRequest { key: key.to_owned().into(), ..WatchCreateRequest::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut responses = WatchClient::new(channel).watch(requests).await?.into_inner();
    ensure!(responses.message().await?.is_some_and(|response| response.created), "the watch was not created");
    Ok(responses)
}

/// Returns the numbers of hosts, FlareDB nodes and ChainFire nodes in a status, or `None` unless every
/// process is ready.
fn ready_counts(status: &Value) -> Option<(usize, usize, usize)> {
    let rows = status.as_array().filter(|rows| rows.iter().all(|row| row["health"] == "ready"))?;
    let hosts: BTreeSet<_> =
        rows.iter().filter_map(|row| Some(row["endpoint"].as_str()?.rsplit_once(':')?.0)).collect();
    let nodes = |service| {
        let is_server = |name: &str| name.starts_with(service) && !name.starts_with("chainfire-agent");
        rows.iter().filter(|row| row["process"].as_str().is_some_and(is_server)).count()
    };
    Some((hosts.len(), nodes("flaredb"), nodes("chainfire")))
}
