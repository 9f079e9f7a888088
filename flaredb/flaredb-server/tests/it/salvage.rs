//! `snapshot save --data-dir` on the directories of killed processes, and the restore of its files.

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use flaredb_client::{RdbClient, Swap};
use flaredb_engine::{Engine, Options, RegionId};
use flaredb_proto::v1::NamespaceMode;
use flaredb_server::Config;
use futures::TryStreamExt as _;
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::{
    cloud::{Cloud, create_namespace, free_address, wait_for},
    damaged_files::{files, fingerprint, overwrite},
};

const FLAREDB: &str = env!("CARGO_BIN_EXE_flaredb");
/// Incompressible values, so that tests can find them in data files.
const MARKERS: [&str; 2] = ["Zq7#kP2!vX9@mB4$", "Hw3%nT8&cR5*jL6^"];

/// The version and value of each key in the namespace `notes`.
type Records = BTreeMap<String, (u64, Bytes)>;

struct Fixture {
    cloud: Cloud,
    config: Config,
    client: RdbClient,
    records: Records,
}

fn spawn(cloud: &Cloud, config: &Config) -> Child {
    let file = cloud.write(&format!("{}.json", config.node.id), &serde_json::to_string(config).unwrap());
    let log = fs::File::create(cloud.path(&format!("{}.log", config.node.id))).unwrap();
    let mut command = Command::new(FLAREDB);
    command.arg("serve").arg("--config").arg(file).env_clear().kill_on_drop(true).stderr(log);
    command.spawn().unwrap()
}

fn key(number: u32) -> String {
    format!("/notes/{number:02}")
}

/// A value that fills a block of a table.
fn large_value(marker: &str) -> Vec<u8> {
    let noise = || (0..9_000).map(|_| rand::random::<u8>());
    noise().chain(marker.bytes()).chain(noise()).collect()
}

impl Fixture {
    /// Starts node 1 of a cluster with `members`, without waiting for it.
    fn start(members: &[SocketAddr]) -> (Self, Child) {
        let cloud = Cloud::new();
        let config = cloud.config(1, members[0], members);
        let client = cloud.client_for_endpoints(vec![config.node.endpoint.clone()]);
        let node = spawn(&cloud, &config);
        (Self { cloud, config, client, records: Records::new() }, node)
    }

    async fn create_namespaces(&self) {
        wait_for("there is a leader", async || self.client.get("default", "k").await.ok()).await;
        create_namespace(&self.client, "notes", NamespaceMode::Strong).await;
        create_namespace(&self.client, "sessions", NamespaceMode::Eventual).await;
        self.client.raw_put("sessions", "s", "v").await.unwrap();
    }

    /// Returns a running node that has ten records in its tables and no longer in its log. Record 5 has the
    /// first marker.
    async fn with_tables() -> (Self, Child) {
        let (mut fixture, mut node) = Self::start(&[free_address()]);
        fixture.create_namespaces().await;
        for number in 0..10 {
            fixture.put(number, large_value(if number == 5 { MARKERS[0] } else { "" })).await;
        }
        // This write stores the commit of the last record, so that one flush covers all ten.
        fixture.client.raw_put("sessions", "s", "w").await.unwrap();
        node.kill().await.unwrap();
        let mut config = fixture.config.clone();
        config.storage.checkpoint_interval_ms = 50;
        config.storage.log_entries_kept = 0;
        node = spawn(&fixture.cloud, &config);
        fixture.wait_until_serving().await;
        wait_for("the log is purged", async || {
            let status = fixture.client.cluster().status().await.ok()?.regions.pop()?;
            (status.purged_index == status.last_log_index).then_some(())
        })
        .await;
        // This write follows the purge in the log, so the purge is on disk too.
        fixture.client.raw_put("sessions", "t", "v").await.unwrap();
        node.kill().await.unwrap();
        node = spawn(&fixture.cloud, &fixture.config);
        fixture.wait_until_serving().await;
        (fixture, node)
    }

    async fn wait_until_serving(&self) {
        wait_for("the node serves", async || self.client.get("notes", "k").await.ok()).await;
    }

    fn dir(&self) -> PathBuf {
        self.config.node.data_dir.clone()
    }

    async fn put(&mut self, number: u32, value: impl Into<Bytes>) {
        let value = value.into();
        let expected = self.records.get(&key(number)).map_or(0, |(version, _)| *version);
        let swap = self.client.cas_put("notes", key(number), value.clone(), expected).await.unwrap();
        let Swap::Done(version) = swap else { panic!("{swap:?}") };
        self.records.insert(key(number), (version, value));
    }

    async fn delete(&mut self, number: u32) {
        let (version, _) = self.records.remove(&key(number)).unwrap();
        let swap = self.client.cas_delete("notes", key(number), version).await.unwrap();
        assert!(matches!(swap, Swap::Done(_)), "{swap:?}");
    }

    /// Runs `snapshot save --data-dir` after `prefix`, and returns its exit code, stdout and stderr.
    async fn run_save(&self, prefix: &[&str], dir: &Path, file: &Path) -> (i32, String, String) {
        let mut command = Command::new("env");
        command.args(prefix).args([FLAREDB, "snapshot", "save", "--output", "json"]);
        let output = command.arg(file).arg("--data-dir").arg(dir).output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    /// Saves the replica in `dir`, and returns the losses and the records of a cluster restored from the file.
    async fn salvage(&self, dir: &Path) -> (Vec<Value>, Records) {
        let file = self.cloud.path("saved");
        let before = fingerprint(dir);
        let (code, stdout, stderr) = self.run_save(&[], dir, &file).await;
        assert!(fingerprint(dir) == before, "the directory has changed");
        assert!(!self.cloud.path(".saved.scratch").exists());
        let losses: Vec<Value> = serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{stderr}"));
        assert_eq!(code, if losses.is_empty() { 0 } else { 2 }, "{stderr}");
        (losses, restore(&file).await)
    }

    async fn assert_complete(&self, dir: &Path) {
        let (losses, records) = self.salvage(dir).await;
        assert!(losses.is_empty(), "{losses:?}");
        assert!(records == self.records, "{:?}", self.wrong_keys(&records));
    }

    fn wrong_keys(&self, records: &Records) -> Vec<String> {
        (0..100).map(key).filter(|key| records.get(key) != self.records.get(key)).collect()
    }
}

async fn restore(file: &Path) -> Records {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let mut command = Command::new(FLAREDB);
    command.args(["snapshot", "restore"]).arg(file).env_clear().env("FLAREDB_ENDPOINTS", &node.endpoint);
    command.env("FLAREDB_CA", cloud.path("ca.crt")).env("FLAREDB_TOKEN", cloud.admin_token());
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let client = cloud.client([&node]);
    let found: Vec<_> = client.scan_prefix("notes", "").try_collect().await.unwrap();
    let namespace = client.namespaces().describe("notes").await.unwrap();
    let bytes: usize = found.iter().map(|record| record.key.len() + record.value.len()).sum();
    assert_eq!((namespace.keys, namespace.bytes), (found.len() as u64, bytes as u64));
    let swap = client.cas_put("notes", "/notes/new", "v", 0).await.unwrap();
    assert!(matches!(swap, Swap::Done(version) if version > 1 << 40), "{swap:?}");
    create_namespace(&client, "new", NamespaceMode::Strong).await;
    assert_eq!(client.scan_prefix("new", "").try_collect::<Vec<_>>().await.unwrap(), []);
    node.stop().await;
    let records = found.into_iter();
    records
        .map(|record| (String::from_utf8(record.key.into()).unwrap(), (record.version, record.value)))
        .collect()
}

fn kinds(losses: &[Value]) -> Vec<&str> {
    losses.iter().map(|loss| loss["kind"].as_str().unwrap()).collect()
}

fn table_with(dir: &Path, text: &str) -> PathBuf {
    // This deletes the files that an interrupted compaction has left.
    drop(Engine::open(&dir.join("state"), Options::default()).unwrap());
    let has_text = |path: &PathBuf| {
        let is_table = path.extension().is_some_and(|kind| kind == "sst");
        is_table && fs::read(path).unwrap().windows(text.len()).any(|window| window == text.as_bytes())
    };
    files(&dir.join("state")).into_iter().find(has_text).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_and_learner_have_every_acknowledged_write() {
    let members = [free_address(), free_address()];
    let (mut fixture, survivor) = Fixture::start(&members);
    let voter = spawn(&fixture.cloud, &fixture.cloud.config(2, members[1], &members));
    let learner_config = fixture.cloud.config(3, free_address(), &[]);
    let learner = spawn(&fixture.cloud, &learner_config);
    fixture.create_namespaces().await;
    fixture.client.cluster().add(3, &learner_config.node.endpoint, true).await.unwrap();
    for number in [1, 2, 3, 1] {
        fixture.put(number, "value").await;
    }
    fixture.delete(2).await;
    let learner_client = fixture.cloud.client_for_endpoints(vec![learner_config.node.endpoint.clone()]);
    wait_for("the learner has the writes", async || learner_client.get("notes", "k").await.ok()).await;
    // The learner may have applied the last write before its own log had it.
    fixture.client.raw_put("sessions", "t", MARKERS[0]).await.unwrap();
    let has_marker = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap_or_default();
        bytes.windows(MARKERS[0].len()).any(|window| window == MARKERS[0].as_bytes())
    };
    let learner_log = learner_config.node.data_dir.join("raft/log");
    let is_written = async || {
        let mut segments = files(&learner_log).into_iter();
        segments.find(|path| path.extension().is_some_and(|kind| kind == "raftlog") && has_marker(path))
    };
    wait_for("the learner's log has the writes", is_written).await;
    for mut node in [voter, survivor, learner] {
        node.kill().await.unwrap();
    }

    fixture.assert_complete(&fixture.dir()).await;
    fixture.assert_complete(&learner_config.node.data_dir).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsuitable_directories_are_refused() {
    let (fixture, mut node) = Fixture::start(&[free_address()]);
    fixture.create_namespaces().await;
    let file = fixture.cloud.path("saved");
    let assert_refused = async |dir: &Path, file: &Path, message: &str| {
        let (code, _, stderr) = fixture.run_save(&[], dir, file).await;
        assert!(code == 1 && stderr.contains(message), "{code}: {stderr}");
        assert!(!file.exists());
    };
    assert_refused(&fixture.dir(), &file, "a running node uses").await;
    node.kill().await.unwrap();
    assert_refused(&fixture.dir(), &fixture.dir().join("raft/saved"), "cannot be written inside").await;
    assert_refused(&fixture.dir().join("absent"), &file, "cannot use").await;
    assert_refused(&fixture.dir().join("raft"), &file, "holds no readable replica").await;
    let label = r#"{"node_id": 1, "cluster": "photon", "service": "chainfire"}"#;
    fs::write(fixture.dir().join("identity.json"), label).unwrap();
    assert_refused(&fixture.dir(), &file, "holds no readable replica of flaredb").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn read_only_mount_is_saved() {
    let (mut fixture, mut node) = Fixture::with_tables().await;
    fixture.put(10, "logged").await;
    node.kill().await.unwrap();
    let dir = fixture.dir();
    let file = fixture.cloud.path("saved");
    let script = r#"mount --bind -o ro "$0" "$0" && ! touch "$0/new" && exec "$@""#;
    let prefix = ["unshare", "--mount", "sh", "-c", script, dir.to_str().unwrap()];

    let (code, _, stderr) = fixture.run_save(&prefix, &dir, &file).await;

    assert_eq!(code, 0, "{stderr}");
    assert!(restore(&file).await == fixture.records);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_block_and_missing_table_are_listed() {
    let (mut fixture, mut node) = Fixture::with_tables().await;
    fixture.put(10, "logged").await;
    node.kill().await.unwrap();
    let table = table_with(&fixture.dir(), MARKERS[0]);
    assert!(overwrite(&fixture.dir().join("state"), MARKERS[0], 1));

    let (losses, records) = fixture.salvage(&fixture.dir()).await;

    assert_eq!(fixture.wrong_keys(&records), [key(5)]);
    let range = |loss: &Value| ["namespace", "first_key", "last_key"].map(|field| loss[field].clone());
    assert_eq!(kinds(&losses), ["records"]);
    assert_eq!(range(&losses[0]), ["notes", &key(4), &key(6)]);

    fs::remove_file(table).unwrap();
    let (losses, records) = fixture.salvage(&fixture.dir()).await;

    assert_eq!(Vec::from_iter(records.into_keys()), [key(10)]);
    assert_eq!(kinds(&losses), ["records"]);
    assert_eq!(range(&losses[0]), ["notes", &key(0), &key(9)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_depend_on_a_lost_record_are_replayed() {
    let (mut fixture, mut node) = Fixture::with_tables().await;
    fixture.put(20, "before").await;
    fixture.delete(5).await;
    for value in ["first", "second"] {
        fixture.put(21, value).await;
    }
    node.kill().await.unwrap();
    assert!(overwrite(&fixture.dir().join("state"), MARKERS[0], 1));

    let (losses, records) = fixture.salvage(&fixture.dir()).await;

    assert_eq!(fixture.wrong_keys(&records), [""; 0]);
    assert_eq!(kinds(&losses), ["records", "replayed"]);
    assert_eq!(losses[1]["first_key"], key(21));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_damage_costs_only_unflushed_writes_after_it() {
    let (mut fixture, mut node) = Fixture::with_tables().await;
    fixture.put(10, "before").await;
    fixture.put(11, MARKERS[1]).await;
    fixture.put(12, "after").await;
    fixture.put(13, "last").await;
    node.kill().await.unwrap();
    let log = fixture.dir().join("raft/log");
    let intact: Vec<_> = files(&log).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();

    assert!(overwrite(&log, MARKERS[0], 1));
    fixture.assert_complete(&fixture.dir()).await;

    intact.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
    assert!(overwrite(&log, MARKERS[1], 1));
    // A node sets its damaged log aside while it waits for its peers.
    fs::rename(&log, log.with_extension("damaged")).unwrap();
    fs::create_dir(&log).unwrap();
    let (losses, records) = fixture.salvage(&fixture.dir()).await;
    assert_eq!(kinds(&losses), ["newest-writes"]);
    assert_eq!(fixture.wrong_keys(&records), [11, 12, 13].map(key));

    fs::remove_dir_all(fixture.dir().join("raft")).unwrap();
    let (losses, records) = fixture.salvage(&fixture.dir()).await;
    assert_eq!(kinds(&losses), ["newest-writes"]);
    assert_eq!(fixture.wrong_keys(&records), [10, 11, 12, 13].map(key));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archives_are_read_with_their_own_log_or_the_nodes() {
    let (mut fixture, mut node) = Fixture::with_tables().await;
    fixture.put(10, "logged").await;
    node.kill().await.unwrap();
    let archive = fixture.dir().join("damaged/1");
    fs::create_dir_all(&archive).unwrap();
    for part in ["state", "raft"] {
        fs::rename(fixture.dir().join(part), archive.join(part)).unwrap();
        fixture.assert_complete(&archive).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn complete_log_replaces_a_damaged_database() {
    let (mut fixture, mut node) = Fixture::start(&[free_address()]);
    fixture.create_namespaces().await;
    fixture.put(1, large_value(MARKERS[0])).await;
    node.kill().await.unwrap();
    let flushing_node = fixture.cloud.start(fixture.config.clone()).await.unwrap();
    fixture.wait_until_serving().await;
    flushing_node.stop().await;
    let state = fixture.dir().join("state");
    wait_for("the database is closed", async || Engine::open(&state, Options::default()).ok()).await;
    assert!(overwrite(&state, MARKERS[0], 1));

    fixture.assert_complete(&fixture.dir()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_outlive_the_manifest_and_the_list_of_namespaces() {
    let (mut fixture, mut node) = Fixture::with_tables().await;
    fixture.put(10, "logged").await;
    node.kill().await.unwrap();
    let data_table = table_with(&fixture.dir(), MARKERS[0]);
    let state = fixture.dir().join("state");
    let manifest = state.join(fs::read_to_string(state.join("CURRENT")).unwrap().trim());
    fs::File::options().write(true).open(manifest).unwrap().set_len(100).unwrap();

    let (losses, records) = fixture.salvage(&fixture.dir()).await;

    assert_eq!(kinds(&losses), ["everything"]);
    assert_eq!(fixture.wrong_keys(&records), [""; 0]);

    files(&state).iter().filter(|path| **path != data_table).for_each(|path| fs::remove_file(path).unwrap());
    let (losses, records) = fixture.salvage(&fixture.dir()).await;

    assert_eq!(kinds(&losses), ["everything"]);
    assert_eq!(fixture.wrong_keys(&records), [""; 0]);
}

/// Writes the state in `dir` as a snapshot from the leader whose installation has just begun.
fn move_state_to_spool(dir: &Path) -> PathBuf {
    let engine = Engine::open(&dir.join("state"), Options::default()).unwrap();
    let region = engine.region(RegionId(1)).unwrap();
    let snapshot = region.snapshot().unwrap();
    let rows = snapshot.read(&[], usize::MAX).unwrap().data;
    let frame =
        |bytes: &[u8]| [u32::try_from(bytes.len()).unwrap(), crc32fast::hash(bytes)].map(u32::to_le_bytes);
    let position = &snapshot.applied().host;
    let spool = dir.join("raft/incoming/region-1.sealed");
    fs::write(&spool, [&frame(&rows).concat()[..], &rows, position, &frame(position).concat()].concat())
        .unwrap();
    drop(region.install().unwrap());
    region.flush().unwrap();
    spool
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn received_snapshot_is_installed_before_the_replay() {
    let (mut fixture, mut node) = Fixture::with_tables().await;
    fixture.put(10, "logged").await;
    node.kill().await.unwrap();
    let spool = move_state_to_spool(&fixture.dir());

    fixture.assert_complete(&fixture.dir()).await;

    fs::write(spool, "damaged").unwrap();
    let (code, _, stderr) = fixture.run_save(&[], &fixture.dir(), &fixture.cloud.path("none")).await;
    assert!(code == 1 && stderr.contains("holds no readable replica"), "{stderr}");
}
