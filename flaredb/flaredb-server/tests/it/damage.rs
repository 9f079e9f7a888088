//! Real processes whose files are damaged: no write is lost silently, and no version repeats.

mod any_file;

use std::{collections::BTreeMap, fs, net::SocketAddr, path::PathBuf};

use flaredb_client::{Error, RdbClient, Swap};
use flaredb_proto::v1::NamespaceMode;
use flaredb_server::Config;
use futures::TryStreamExt as _;
use photon_testkit::TIMEOUT;
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::{
    cloud::{Cloud, create_namespace, free_address, wait_for},
    damaged_files::{files, overwrite},
};

/// An incompressible value, so that tests can find it in data files.
const MARKER: &str = "Zq7#kP2!vX9@mB4$";

struct Cluster {
    nodes: BTreeMap<usize, Child>,
    cloud: Cloud,
    configs: Vec<Config>,
    /// The version of every acknowledged key.
    acknowledged: BTreeMap<String, u64>,
}

impl Cluster {
    async fn start(size: usize, configure: fn(&mut Config)) -> Self {
        let cloud = Cloud::new();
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

    fn spawn(&mut self, node: usize) {
        let config = serde_json::to_string(&self.configs[node]).unwrap();
        let config = self.cloud.write(&format!("{node}.json"), &config);
        let log = fs::File::create(self.cloud.path(&format!("{node}.log"))).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.arg("serve").arg("--config").arg(config).env_clear().kill_on_drop(true).stderr(log);
        self.nodes.insert(node, command.spawn().unwrap());
    }

    async fn kill(&mut self, node: usize) {
        self.nodes.remove(&node).unwrap().kill().await.unwrap();
    }

    /// Waits for a node to fail, and returns its log.
    async fn wait_for_failure(&mut self, node: usize) -> String {
        let mut child = self.nodes.remove(&node).unwrap();
        assert_eq!(timeout(TIMEOUT, child.wait()).await.unwrap().unwrap().code(), Some(1));
        self.log(node)
    }

    fn log(&self, node: usize) -> String {
        fs::read_to_string(self.cloud.path(&format!("{node}.log"))).unwrap_or_default()
    }

    fn path(&self, node: usize, relative: &str) -> PathBuf {
        self.configs[node].node.data_dir.join(relative)
    }

    fn endpoints(&self) -> Vec<String> {
        self.nodes.keys().map(|node| self.configs[*node].node.endpoint.clone()).collect()
    }

    fn client(&self) -> RdbClient {
        self.cloud.client_for_endpoints(self.endpoints())
    }

    fn node_client(&self, node: usize) -> RdbClient {
        self.cloud.client_for_endpoints(vec![self.configs[node].node.endpoint.clone()])
    }

    /// Runs `flaredb`, and returns whether it succeeded and its output.
    async fn cli(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.args(args).env_clear().env("FLAREDB_ENDPOINTS", self.endpoints().join(","));
        command.env("FLAREDB_CA", self.cloud.path("ca.crt")).env("FLAREDB_TOKEN", self.cloud.admin_token());
        let output = command.output().await.unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    fn acknowledge(&mut self, key: String, version: u64) {
        assert!(self.acknowledged.values().all(|earlier| *earlier < version), "version {version} is not new");
        self.acknowledged.insert(key, version);
    }

    /// Writes `count` new keys, and returns the last.
    async fn write(&mut self, count: usize, value: &str) -> String {
        let client = self.client();
        wait_for("there is a leader", async || client.get("notes", "k").await.ok()).await;
        let mut key = String::new();
        for _ in 0..count {
            key = format!("key-{:05}", self.acknowledged.len());
            match client.cas_put("notes", key.clone(), value.to_owned(), 0).await.unwrap() {
                Swap::Done(version) => self.acknowledge(key.clone(), version),
                conflict => panic!("{key}: {conflict:?}"),
            }
        }
        key
    }

    async fn missing_keys(&self, node: usize) -> Vec<String> {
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
    async fn assert_complete(&self) {
        let clients: Vec<RdbClient> = self.nodes.keys().map(|node| self.node_client(*node)).collect();
        let hashes = wait_for("the replicas are at one index", async || {
            let mut hashes = Vec::new();
            for client in &clients {
                hashes.push(timeout(TIMEOUT, client.maintenance().state_hash()).await.ok()?.ok()?);
            }
            hashes.iter().all(|(index, _)| *index == hashes[0].0).then_some(hashes)
        })
        .await;
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "the replicas differ");
        for node in self.nodes.keys() {
            assert_eq!(self.missing_keys(*node).await, [""; 0], "node {node} lost writes");
        }
    }

    /// Waits until a node's tables hold all acknowledged writes.
    async fn wait_for_flush(&self, node: usize) {
        let client = self.node_client(node);
        wait_for("the state is flushed", async || {
            let region = client.cluster().status().await.ok()?.regions.pop()?;
            (region.flushed_index == region.last_log_index).then_some(())
        })
        .await;
    }

    async fn damage_table(&self, node: usize) {
        self.wait_for_flush(node).await;
        assert!(overwrite(&self.path(node, "state"), MARKER, 1));
    }

    async fn quarantine_reason(&self, node: usize) -> String {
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

fn flush_often(config: &mut Config) {
    config.storage.checkpoint_interval_ms = 300;
}

fn scrub_often(config: &mut Config) {
    config.storage.audit_interval_ms = 200;
}

#[tokio::test]
async fn single_node_refuses_a_damaged_log_until_the_loss_is_accepted() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    cluster.write(5, "before").await;
    cluster.write(20, MARKER).await;
    cluster.kill(0).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 512));

    for _start in 0..2 {
        cluster.spawn(0);
        let log = cluster.wait_for_failure(0).await;
        assert!(log.contains("Restore a backup") && log.contains("accept-data-loss"), "{log}");
    }

    fs::write(cluster.path(0, "accept-data-loss"), "").unwrap();
    cluster.spawn(0);
    cluster.write(1, "after").await;
    assert_eq!(cluster.missing_keys(0).await.len(), 20);
}

#[tokio::test]
async fn single_node_skips_versions_only_after_a_bad_final_batch() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    let intact_key = cluster.write(3, "before").await;
    cluster.kill(0).await;
    cluster.spawn(0);
    let lost_key = cluster.write(1, MARKER).await;
    let lost_version = cluster.acknowledged[&lost_key];
    assert_eq!(lost_version, cluster.acknowledged[&intact_key] + 1);

    cluster.kill(0).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 512));
    cluster.spawn(0);

    cluster.write(1, "after").await;
    assert_eq!(cluster.missing_keys(0).await, [lost_key]);
    let watch = cluster.client().watch("notes", "", lost_version + 1).await;
    assert!(matches!(watch, Err(Error::TooOld { .. })), "a watcher that saw the lost write must reload");
    let (_, report) = cluster.cli(&["doctor", "--output", "json"]).await;
    assert!(report.contains("raft/log/discarded-"), "{report}");
}

#[tokio::test]
async fn scrub_finds_a_damaged_log_before_anything_is_lost() {
    let mut cluster = Cluster::start(1, scrub_often).await;
    cluster.write(5, MARKER).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 1));

    assert!(cluster.quarantine_reason(0).await.contains("the Raft log is corrupt"));
    assert!(!cluster.cli(&["doctor"]).await.0);
    cluster.wait_for_flush(0).await;

    cluster.kill(0).await;
    fs::write(cluster.path(0, "accept-data-loss"), "").unwrap();
    cluster.spawn(0);
    cluster.assert_complete().await;
}

#[tokio::test]
async fn single_node_refuses_a_damaged_table() {
    let mut cluster = Cluster::start(1, flush_often).await;
    cluster.write(1, MARKER).await;
    cluster.damage_table(0).await;
    cluster.kill(0).await;

    cluster.spawn(0);

    let log = cluster.wait_for_failure(0).await;
    assert!(log.contains(".sst") && log.contains("Restore a backup"), "{log}");
    assert!(!cluster.path(0, "damaged").exists());
}

#[tokio::test]
async fn single_node_keeps_the_tables_that_a_damaged_manifest_omits() {
    let mut cluster = Cluster::start(1, |config| {
        flush_often(config);
        config.storage.log_entries_kept = 1;
    })
    .await;
    let is_manifest = |path: &PathBuf| path.to_string_lossy().contains("MANIFEST");
    let manifest = files(&cluster.path(0, "state")).into_iter().rfind(is_manifest).unwrap();
    let outdated = fs::read(&manifest).unwrap();
    cluster.write(3, MARKER).await;
    wait_for("the log is purged", async || {
        let region = cluster.client().cluster().status().await.ok()?.regions.pop()?;
        (region.purged_index + 1 >= region.last_log_index).then_some(())
    })
    .await;
    // The purge reaches the disk before this write does.
    cluster.write(1, "later").await;
    cluster.kill(0).await;
    fs::write(manifest, outdated).unwrap();

    for _start in 0..2 {
        cluster.spawn(0);
        assert!(cluster.wait_for_failure(0).await.contains("Restore a backup"));
    }

    assert!(overwrite(&cluster.path(0, "tables-before-start"), MARKER, 1), "the table is gone");
}

#[tokio::test]
async fn damaged_voter_keeps_the_quorum_until_it_can_be_rebuilt() {
    let mut cluster = Cluster::start(3, scrub_often).await;
    cluster.kill(2).await;
    cluster.write(3, MARKER).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 1));

    assert!(cluster.quarantine_reason(0).await.contains("rebuilds it"));
    cluster.write(3, "meanwhile").await;

    cluster.spawn(2);
    cluster.wait_for_failure(0).await;
    cluster.spawn(0);
    cluster.assert_complete().await;
}

#[tokio::test]
async fn leader_with_a_damaged_table_is_rebuilt_and_snapshots_still_work() {
    let mut cluster = Cluster::start(3, |config| {
        flush_often(config);
        config.storage.audit_interval_ms = 2_000;
    })
    .await;
    cluster.write(1, MARKER).await;
    wait_for("node 1 leads", async || cluster.client().cluster().transfer_leader(1).await.ok()).await;
    cluster.damage_table(0).await;

    let snapshot = cluster.cloud.path("snapshot");
    let (is_saved, output) = cluster.cli(&["snapshot", "save", snapshot.to_str().unwrap()]).await;
    assert!(is_saved, "{output}");

    assert!(cluster.wait_for_failure(0).await.contains("block checksum mismatch"));
    cluster.spawn(0);
    cluster.assert_complete().await;
    let (_, report) = cluster.cli(&["doctor", "--output", "json"]).await;
    assert!(report.contains("a damaged replica was replaced"), "{report}");
}
