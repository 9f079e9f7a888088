//! An in-process test cluster whose nodes can be stopped, lose power and restart.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use bytes::Bytes;
use flaredb_raft::{
    CheckpointConfig, FatalHook, Group, InitializeError, LogConfig, Metrics, Node, NodeConfig, OpenError,
    ProposeError, Role, Timing,
};
use futures::future::try_join_all;
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle};
use tonic::transport::server::TcpIncoming;

use crate::journal::Journal;
pub(crate) use photon_testkit::wait_for;

pub(crate) const REGION: u64 = 1;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Binds an unused port on a loopback address that is unique to this process. The leader keeps calling a
/// killed node's port, so another test's node that reused it would join the wrong cluster.
async fn listen() -> TcpListener {
    // Under plain `cargo test`, all tests share the address.
    static USED: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    loop {
        let listener =
            TcpListener::bind(SocketAddr::from(([127, 128 | high, middle, low], 0))).await.unwrap();
        if USED.lock().unwrap().insert(listener.local_addr().unwrap()) {
            return listener;
        }
    }
}

pub(crate) struct RunningNode {
    pub(crate) node: Node,
    pub(crate) group: Group,
    pub(crate) metrics: Metrics,
    stop: Option<oneshot::Sender<()>>,
    server: JoinHandle<()>,
}

/// The state of a node that survives restarts.
pub(crate) struct NodeState {
    pub(crate) journal: Journal,
    pub(crate) address: SocketAddr,
    dir: PathBuf,
}

/// The nodes of a test cluster, by ID.
pub(crate) struct Cluster {
    id: &'static str,
    dir: TempDir,
    pub(crate) node_states: BTreeMap<u64, NodeState>,
    pub(crate) running: BTreeMap<u64, RunningNode>,
    entries_kept: u64,
    adjust: fn(&mut NodeConfig),
}

impl Cluster {
    /// Starts nodes without initializing their membership.
    pub(crate) async fn uninitialized(nodes: std::ops::RangeInclusive<u64>) -> Self {
        Self::named("test", nodes, 10_000).await
    }

    pub(crate) async fn named(
        id: &'static str,
        nodes: std::ops::RangeInclusive<u64>,
        entries_kept: u64,
    ) -> Self {
        Self::with_config(id, nodes, entries_kept, |_config| {}).await
    }

    /// Starts uninitialized nodes, applying `adjust` to each one's configuration.
    pub(crate) async fn with_config(
        id: &'static str,
        nodes: std::ops::RangeInclusive<u64>,
        entries_kept: u64,
        adjust: fn(&mut NodeConfig),
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node_states = BTreeMap::new();
        let running = BTreeMap::new();
        let mut cluster = Self { id, dir, node_states, running, entries_kept, adjust };
        for node in nodes {
            cluster.add(node).await;
        }
        cluster
    }

    /// Starts nodes and initializes one region with all of them as members.
    pub(crate) async fn start(nodes: std::ops::RangeInclusive<u64>) -> Self {
        let cluster = Self::uninitialized(nodes).await;
        cluster.initialize().await;
        cluster
    }

    pub(crate) async fn initialize(&self) {
        let bootstraps =
            self.running.values().map(|running| running.group.form(self.members().into_iter().collect()));
        try_join_all(bootstraps).await.unwrap();
        // A leader that serves reads has committed its first entry.
        self.group(self.leader().await).read_index().await.unwrap();
    }

    pub(crate) fn members(&self) -> Vec<(u64, String)> {
        self.node_states.iter().map(|(id, state)| (*id, state.address.to_string())).collect()
    }

    pub(crate) async fn add(&mut self, id: u64) {
        let listener = listen().await;
        let address = listener.local_addr().unwrap();
        let dir = self.dir.path().join(id.to_string());
        self.node_states.insert(id, NodeState { journal: Journal::default(), address, dir });
        self.run(id, listener).await.unwrap();
    }

    fn config(&self, id: u64) -> NodeConfig {
        let mut config = NodeConfig {
            timing: Timing {
                heartbeat: Duration::from_millis(100),
                election_min: Duration::from_millis(300),
                election_max: Duration::from_millis(500),
                append_stall_timeout: Duration::from_secs(1),
                ..Timing::default()
            },
            log: LogConfig {
                segment_bytes: 1 << 20,
                retained_bytes: 8 << 20,
                prefill_bytes: 0,
                cache_bytes_max: 64 << 10,
                ..LogConfig::default()
            },
            checkpoint: CheckpointConfig { entries_kept: self.entries_kept, ..CheckpointConfig::default() },
            fatal: FatalHook::new(|error| panic!("fatal: {error}")),
            ..NodeConfig::new(self.id, id, self.node_states[&id].dir.clone())
        };
        (self.adjust)(&mut config);
        config
    }

    async fn run(&mut self, id: u64, listener: TcpListener) -> Result<(), OpenError> {
        let config = self.config(id);
        let metrics = config.metrics.clone();
        let node = Node::open(config).await?;
        let group = node.region(REGION, Arc::new(self.node_states[&id].journal.clone())).await?;
        // Without `TCP_NODELAY`, a response may wait 40 ms for the ACK of the previous one.
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tonic::transport::Server::builder().add_service(node.service());
        let serving = server.serve_with_incoming_shutdown(incoming, async {
            drop(stopped.await);
        });
        #[expect(clippy::disallowed_methods, reason = "joined when the node is stopped")]
        let server = tokio::spawn(async { serving.await.unwrap() });
        self.running.insert(id, RunningNode { node, group, metrics, stop: Some(stop), server });
        Ok(())
    }

    /// Simulates a crash: connections break without notice, and unflushed state is lost.
    pub(crate) async fn kill(&mut self, id: u64) {
        let mut running = self.running.remove(&id).unwrap();
        running.server.abort();
        drop(running.stop.take());
        running.node.shutdown().await;
        self.node_states[&id].journal.lose_unflushed();
    }

    /// Kills a node and returns its configuration.
    pub(crate) async fn kill_and_get_config(&mut self, id: u64) -> NodeConfig {
        self.kill(id).await;
        self.config(id)
    }

    /// Replaces the disk of a stopped node by an empty one.
    pub(crate) fn replace_disk(&mut self, id: u64) {
        let state = self.node_states.get_mut(&id).unwrap();
        state.journal = Journal::default();
        std::fs::remove_dir_all(&state.dir).unwrap();
    }

    /// Starts bootstrapping or joining the region on a node, as a server does at startup.
    pub(crate) fn spawn_form(&self, id: u64) -> JoinHandle<Result<(), InitializeError>> {
        #[expect(clippy::disallowed_methods, reason = "the task ends when its node stops")]
        tokio::spawn(self.group(id).form(self.members().into_iter().collect()))
    }

    pub(crate) async fn restart(&mut self, id: u64) {
        let address = self.node_states[&id].address;
        let listener = wait_for("the address is free", async || TcpListener::bind(address).await.ok()).await;
        self.run(id, listener).await.unwrap();
    }

    /// Restarts a stopped node at a new address and returns that address.
    pub(crate) async fn restart_at_new_address(&mut self, id: u64) -> String {
        let listener = listen().await;
        let address = listener.local_addr().unwrap();
        self.node_states.get_mut(&id).unwrap().address = address;
        self.run(id, listener).await.unwrap();
        address.to_string()
    }

    pub(crate) fn group(&self, id: u64) -> &Group {
        &self.running[&id].group
    }

    /// Waits until all running nodes agree on a leader, and returns its ID.
    pub(crate) async fn leader(&self) -> u64 {
        wait_for("there is a leader", async || {
            let is_leader = |id: &u64| self.group(*id).status().role == Role::Leader;
            let leader = self.running.keys().copied().find(is_leader)?;
            let agreeing_nodes =
                self.running.keys().filter(|id| self.group(**id).status().leader == Some(leader));
            (agreeing_nodes.count() == self.running.len()).then_some(leader)
        })
        .await
    }

    /// Proposes a command to the leader, retrying only if it was definitely rejected.
    pub(crate) async fn propose(&self, command: impl Into<Bytes>) -> Result<Bytes, ProposeError> {
        let command = command.into();
        let started = Instant::now();
        loop {
            let leader = self.leader().await;
            match self.group(leader).propose(command.clone()).await {
                Err(ProposeError::NotLeader { .. } | ProposeError::Unavailable) => {
                    assert!(started.elapsed() < TIMEOUT, "no leader accepted the proposal");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                result => return result,
            }
        }
    }

    pub(crate) fn commands(&self, id: u64) -> Vec<Bytes> {
        self.node_states[&id].journal.commands()
    }

    /// Waits until all running nodes have applied the same commands, and returns them.
    pub(crate) async fn wait_for_convergence(&self) -> Vec<Bytes> {
        let leader = self.leader().await;
        let index = self.group(leader).read_index().await.unwrap();
        let started = Instant::now();
        loop {
            let nodes: Vec<_> = self.running.values().map(|running| running.group.status()).collect();
            if nodes.iter().all(|node| node.applied_index >= index) {
                break;
            }
            assert!(started.elapsed() < TIMEOUT, "not all nodes have applied {index}: {nodes:#?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let commands = self.commands(leader);
        for id in self.running.keys() {
            assert_eq!(self.commands(*id), commands, "node {id} differs from node {leader}");
        }
        commands
    }

    pub(crate) async fn shutdown(mut self) {
        for (_, mut running) in std::mem::take(&mut self.running) {
            running.server.abort();
            drop(running.stop.take());
            running.node.shutdown().await;
        }
    }
}
