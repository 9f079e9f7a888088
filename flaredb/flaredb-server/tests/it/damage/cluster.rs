//! A cluster of real processes, which remembers the acknowledged writes.

use std::{collections::BTreeMap, env, fs, net::SocketAddr, path::PathBuf, time::Duration};

use bytes::Bytes;
use flaredb_client::{Error, RdbClient, Swap};
use flaredb_proto::v1::NamespaceMode;
use flaredb_server::Config;
use futures::{TryStreamExt as _, future::try_join_all};
use photon_testkit::TIMEOUT;
use tokio::{
    process::Command,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    cloud::{Cloud, create_namespace, free_address, wait_for},
    read_faults::{self, EIO, ReadFault},
};

const PLANTED_BUG: &str = "PHOTON_PLANTED_BUG";
const RESTART_DELAY: Duration = Duration::from_millis(50);

/// Runs the process of one node.
struct Supervisor {
    stop: CancellationToken,
    /// Returns the exit code of a process that is not restarted.
    task: JoinSet<Option<i32>>,
}

async fn supervise(mut command: Command, restarts: bool, stop: CancellationToken) -> Option<i32> {
    loop {
        let mut child = command.spawn().unwrap();
        let Some(status) = stop.run_until_cancelled(child.wait()).await else {
            child.kill().await.unwrap();
            return None;
        };
        if !restarts {
            return status.unwrap().code();
        }
        sleep(RESTART_DELAY).await;
    }
}

pub(super) struct Cluster {
    nodes: BTreeMap<usize, Supervisor>,
    pub(super) cloud: Cloud,
    configs: Vec<Config>,
    /// The version of every acknowledged key.
    pub(super) acknowledged: BTreeMap<String, u64>,
}

impl Cluster {
    pub(super) async fn start(size: usize, configure: impl FnMut(&mut Config)) -> Self {
        let cloud = Cloud::new();
        read_faults::compile(&cloud.path("failed_reads.so")).await;
        let members: Vec<SocketAddr> = (0..size).map(|_| free_address()).collect();
        let mut configs: Vec<Config> =
            (1..).zip(&members).map(|(id, address)| cloud.config(id, *address, &members)).collect();
        configs.iter_mut().for_each(configure);
        let mut cluster = Self { nodes: BTreeMap::new(), cloud, configs, acknowledged: BTreeMap::new() };
        for node in 0..size {
            cluster.spawn(node);
        }
        let client = cluster.client();
        wait_for("the cluster has formed", async || client.get("default", "k").await.ok()).await;
        create_namespace(&client, "notes", NamespaceMode::Strong).await;
        cluster.assert_complete().await;
        cluster
    }

    /// Starts a node. In a cluster, it is restarted whenever it exits.
    pub(super) fn spawn(&mut self, node: usize) {
        let config = serde_json::to_string(&self.configs[node]).unwrap();
        let config = self.cloud.write(&format!("{node}.json"), &config);
        let log = self.cloud.write(&format!("{node}.log"), "");
        let log = fs::File::options().append(true).open(log).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.arg("serve").arg("--config").arg(config).env_clear().kill_on_drop(true).stderr(log);
        self.read_fault(node).preload(&self.cloud.path("failed_reads.so"), &mut command);
        command.envs(env::var_os(PLANTED_BUG).map(|bug| (PLANTED_BUG, bug)));
        let stop = CancellationToken::new();
        let mut task = JoinSet::new();
        task.spawn(supervise(command, self.configs.len() > 1, stop.clone()));
        self.nodes.insert(node, Supervisor { stop, task });
    }

    pub(super) async fn kill(&mut self, node: usize) {
        let supervisor = self.nodes.remove(&node).unwrap();
        supervisor.stop.cancel();
        supervisor.task.join_all().await;
    }

    pub(super) async fn kill_all(&mut self) {
        while let Some(node) = self.nodes.keys().next().copied() {
            self.kill(node).await;
        }
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Waits for a single node to fail, and returns its log.
    pub(super) async fn wait_for_failure(&mut self, node: usize) -> String {
        let supervisor = self.nodes.remove(&node).unwrap();
        assert_eq!(timeout(TIMEOUT, supervisor.task.join_all()).await.unwrap(), [Some(1)]);
        self.log(node)
    }

    pub(super) fn read_fault(&self, node: usize) -> ReadFault {
        ReadFault(self.cloud.path(&format!("{node}.fail")))
    }

    /// Fails reads of the tables and log files whose paths contain `pattern`. No file changes.
    pub(super) fn fail_reads(&self, node: usize, pattern: &str) {
        self.read_fault(node).fail(pattern, EIO);
    }

    pub(super) fn end_read_errors(&self, node: usize) {
        self.read_fault(node).end();
    }

    pub(super) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.cloud.path(&format!("{node}.log"))).unwrap_or_default()
    }

    pub(super) fn path(&self, node: usize, relative: &str) -> PathBuf {
        self.configs[node].node.data_dir.join(relative)
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.nodes.keys().map(|node| self.configs[*node].node.endpoint.clone()).collect()
    }

    pub(super) fn client(&self) -> RdbClient {
        self.cloud.client_for_endpoints(self.endpoints())
    }

    pub(super) fn node_client(&self, node: usize) -> RdbClient {
        self.cloud.client_for_endpoints(vec![self.configs[node].node.endpoint.clone()])
    }

    /// Runs `flaredb`, and returns whether it succeeded and its output.
    pub(super) async fn cli(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.args(args).env_clear().env("FLAREDB_ENDPOINTS", self.endpoints().join(","));
        command.env("FLAREDB_CA", self.cloud.path("ca.crt")).env("FLAREDB_TOKEN", self.cloud.admin_token());
        let output = command.output().await.unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    pub(super) fn acknowledge(&mut self, key: String, version: u64) {
        assert!(self.acknowledged.values().all(|earlier| *earlier < version), "version {version} is not new");
        self.acknowledged.insert(key, version);
    }

    /// Writes `count` new keys, and returns the last.
    pub(super) async fn write(&mut self, count: usize, value: &str) -> String {
        self.write_values(vec![Bytes::from(value.to_owned()); count]).await
    }

    /// Writes a new key for each value, and returns the last.
    pub(super) async fn write_values(&mut self, values: Vec<Bytes>) -> String {
        let client = self.client();
        wait_for("there is a leader", async || client.get("notes", "k").await.ok()).await;
        let mut key = String::new();
        for value in values {
            key = format!("key-{:05}", self.acknowledged.len());
            let put = async || client.cas_put("notes", key.clone(), value.clone(), 0).await;
            let version = match put().await {
                Ok(Swap::Done(version)) => version,
                // The leader changed. A conflict then shows that the first attempt took effect.
                Err(Error::Indeterminate { .. }) => {
                    match wait_for("the outcome", async || put().await.ok()).await {
                        Swap::Done(version) | Swap::Conflict { version, .. } => version,
                    }
                }
                result => panic!("{key}: {result:?}"),
            };
            self.acknowledge(key.clone(), version);
        }
        key
    }

    pub(super) async fn missing_keys(&self, node: usize) -> Vec<String> {
        let client = self.node_client(node);
        let scan = async || client.scan_prefix("notes", "").try_collect::<Vec<_>>().await.ok();
        let mut missing = self.acknowledged.clone();
        for record in wait_for("the node serves", scan).await {
            let key = std::str::from_utf8(&record.key).unwrap();
            assert!(
                missing.remove(key).is_none_or(|version| version == record.version),
                "{key} has another version"
            );
        }
        missing.into_keys().collect()
    }

    /// Checks that every running node has all acknowledged writes, and that their hashes are equal.
    pub(super) async fn assert_complete(&self) {
        let clients: Vec<RdbClient> = self.nodes.keys().map(|node| self.node_client(*node)).collect();
        for client in &clients {
            wait_for("the node serves", async || client.get("notes", "k").await.ok()).await;
        }
        let hashes = wait_for("the replicas are at one index", async || {
            let hashes =
                try_join_all(clients.iter().map(async |client| client.maintenance().state_hash().await));
            let hashes = timeout(TIMEOUT, hashes).await.ok()?.ok()?;
            hashes.iter().all(|(index, _)| *index == hashes[0].0).then_some(hashes)
        })
        .await;
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "the replicas differ");
        for node in self.nodes.keys() {
            assert_eq!(self.missing_keys(*node).await, [""; 0], "node {node} lost writes");
        }
    }

    /// Waits until a node's tables hold all acknowledged writes.
    pub(super) async fn wait_for_flush(&self, node: usize) {
        let client = self.node_client(node);
        let region = async || client.cluster().status().await.ok()?.regions.pop();
        let written = wait_for("the node responds", &region).await.last_log_index;
        wait_for("the state is flushed", async || (region().await?.flushed_index >= written).then_some(()))
            .await;
    }

    pub(super) async fn quarantine_reason(&self, node: usize) -> String {
        let client = self.node_client(node);
        let reason = async || {
            Some(client.cluster().status().await.ok()?.quarantined).filter(|reason| !reason.is_empty())
        };
        wait_for("the replica is quarantined", reason).await
    }
}

impl Drop for Cluster {
    #[allow(clippy::print_stderr, reason = "a failed test shows the logs")]
    fn drop(&mut self) {
        let logs = (0..self.configs.len()).map(|node| self.log(node));
        for log in logs.filter(|_| std::thread::panicking()) {
            eprintln!("{log}");
        }
    }
}
