//! Restarts nodes with an empty disk while others are down or die, and repeatedly kills a node while it
//! installs a snapshot.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::StreamExt as _;
use metadata_store::{MetadataStore, Namespace};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::task::JoinSet;

use super::{Run, print_note};
use crate::{
    bulk_load::BulkLoad,
    cloud::{Cloud, Layout, is_ready},
    etcd::{Etcd, Ports, free_ports},
    wait::wait_for,
};

const NODES: usize = 3;
const WRITERS: u64 = 8;
/// The number of disk replacements in the short and the long scenarios.
const FEW_DISKS: u32 = 4;
const MANY_DISKS: u32 = 100;
/// The number of kills in the short and the long scenario.
const FEW_KILLS: u32 = 3;
const MANY_KILLS: u32 = 20;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps the log so short that a node needs a snapshot after even a brief outage.
const SHORT_LOG: &str = "\n[storage]\nlog_entries_kept = 100\ncheckpoint_interval_ms = 500\n";
const SERVICE: Namespace = Namespace { name: "fiberlb", prefix: "/fiberlb/" };
const BULK_NAMESPACE: &str = "filled";
/// More entries than the log retains, and enough data for a snapshot to take a while.
const RECORDS: u64 = 600;
const VALUE_BYTES: usize = 64 << 10;

pub(super) async fn flaredb_loses_nothing_when_disks_are_replaced(run: Run) -> Result<()> {
    replace_flaredb_disks(run, FEW_DISKS).await
}

pub(super) async fn chainfire_loses_nothing_when_disks_are_replaced(run: Run) -> Result<()> {
    replace_chainfire_disks(run, FEW_DISKS).await
}

pub(super) async fn flaredb_loses_nothing_when_a_hundred_disks_are_replaced(run: Run) -> Result<()> {
    replace_flaredb_disks(run, MANY_DISKS).await
}

pub(super) async fn chainfire_loses_nothing_when_a_hundred_disks_are_replaced(run: Run) -> Result<()> {
    replace_chainfire_disks(run, MANY_DISKS).await
}

pub(super) async fn node_survives_kills_during_snapshot_install(run: Run) -> Result<()> {
    kill_during_installs(run, FEW_KILLS).await
}

pub(super) async fn node_survives_twenty_kills_during_snapshot_install(run: Run) -> Result<()> {
    kill_during_installs(run, MANY_KILLS).await
}

/// Controls a three-node cluster.
trait ClusterControl {
    fn data_dir(&self, node: usize) -> PathBuf;
    fn kill(&mut self, node: usize) -> Result<()>;
    fn start(&mut self, node: usize) -> Result<()>;
    /// Waits until all nodes have caught up. Fails if one has exited.
    async fn ready(&mut self) -> Result<()>;
}

struct FlareDbCluster {
    cloud: Cloud,
    dir: PathBuf,
}

impl ClusterControl for FlareDbCluster {
    fn data_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("flaredb-{}", node + 1))
    }

    fn kill(&mut self, node: usize) -> Result<()> {
        self.cloud.kill_9(node)
    }

    fn start(&mut self, node: usize) -> Result<()> {
        self.cloud.start_node(node)
    }

    async fn ready(&mut self) -> Result<()> {
        self.cloud.ready().await
    }
}

struct ChainFireCluster {
    nodes: Etcd,
    ports: Vec<Ports>,
    dir: PathBuf,
}

impl ClusterControl for ChainFireCluster {
    fn data_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("chainfire-{}", node + 1))
    }

    fn kill(&mut self, node: usize) -> Result<()> {
        self.nodes.kill_node(node)
    }

    fn start(&mut self, node: usize) -> Result<()> {
        self.nodes.start_node(node)
    }

    async fn ready(&mut self) -> Result<()> {
        for ports in &self.ports {
            let ready = async || is_ready(ports.admin).await.then_some(());
            wait_for("a node to be ready", PROGRESS_TIMEOUT, ready).await?;
        }
        Ok(())
    }
}

async fn replace_flaredb_disks(run: Run, rounds: u32) -> Result<()> {
    let layout = Layout {
        nodes: NODES,
        dns: false,
        services: &[SERVICE.name],
        flaredb_config: SHORT_LOG,
        ..Layout::default()
    };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let store = cloud.store(SERVICE).await?;
    replace_disks(FlareDbCluster { cloud, dir: run.dir }, store, rounds, run.seed).await
}

async fn replace_chainfire_disks(run: Run, rounds: u32) -> Result<()> {
    let ports = free_ports(NODES)?;
    let nodes = Etcd::start_chainfire(&run.dir, &ports).await?;
    nodes.configure(&run.dir, SHORT_LOG)?;
    let store = nodes.store(SERVICE).await?;
    replace_disks(ChainFireCluster { nodes, ports, dir: run.dir }, store, rounds, run.seed).await
}

/// Replaces disks one at a time under write load, then checks that every acknowledged write survived.
async fn replace_disks(
    mut cluster: impl ClusterControl,
    store: Arc<dyn MetadataStore>,
    rounds: u32,
    seed: u64,
) -> Result<()> {
    let writers = Writers::start(&store);
    let mut rng = StdRng::seed_from_u64(seed);
    for round in 0..rounds {
        writers.wait_for_writes(rng.random_range(20..200)).await?;
        let result = replace_disk(&mut cluster, &writers, &mut rng).await;
        result.with_context(|| format!("in round {round}"))?;
    }
    let write_count = writers.stop_and_verify(&*store).await?;
    print_note(&format!("{rounds} disks were replaced, and {write_count} acknowledged writes survived"));
    Ok(())
}

async fn replace_disk(cluster: &mut impl ClusterControl, writers: &Writers, rng: &mut StdRng) -> Result<()> {
    let mut nodes = [0, 1, 2];
    nodes.shuffle(rng);
    let [victim, other, third] = nodes;
    if rng.random_bool(0.5) {
        // `other` misses the writes acknowledged from here on.
        cluster.kill(other)?;
        writers.wait_for_writes(rng.random_range(1..50)).await?;
        cluster.kill(third)?;
        wipe(cluster, victim)?;
        cluster.start(other)?;
        sleep_randomly(rng).await;
        cluster.start(third)?;
    } else {
        wipe(cluster, victim)?;
        sleep_randomly(rng).await;
        cluster.kill(other)?;
        sleep_randomly(rng).await;
        cluster.start(other)?;
    }
    cluster.ready().await
}

/// Restarts a node with an empty data directory.
fn wipe(cluster: &mut impl ClusterControl, node: usize) -> Result<()> {
    cluster.kill(node)?;
    let disk = cluster.data_dir(node);
    fs::remove_dir_all(&disk).with_context(|| format!("{} cannot be emptied", disk.display()))?;
    cluster.start(node)
}

/// Sleeps for a random time that is sometimes long enough for an election.
async fn sleep_randomly(rng: &mut StdRng) {
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..1500))).await;
}

/// Background writers that create records and track which were acknowledged.
struct Writers {
    tasks: JoinSet<()>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    acknowledged: Mutex<BTreeSet<String>>,
}

impl Shared {
    async fn write(&self, store: &dyn MetadataStore, writer: u64) {
        for number in 0_u64.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let key = format!("{}{writer}/{number}", SERVICE.prefix);
            // Ignore failures: an unacknowledged write may or may not exist.
            if store.create(&key, Bytes::from(format!("{key:?}"))).await.is_ok() {
                self.acknowledged.lock().insert(key);
            }
        }
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().len()
    }
}

impl Writers {
    fn start(store: &Arc<dyn MetadataStore>) -> Self {
        let shared = Arc::new(Shared::default());
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            let shared = Arc::clone(&shared);
            let store = Arc::clone(store);
            tasks.spawn(async move { shared.write(&*store, writer).await });
        }
        Self { tasks, shared }
    }

    /// Waits until `writes` more writes are acknowledged.
    async fn wait_for_writes(&self, writes: usize) -> Result<()> {
        let target = self.shared.count() + writes;
        let is_reached = async || (self.shared.count() >= target).then_some(());
        wait_for("more acknowledged writes", PROGRESS_TIMEOUT, is_reached).await
    }

    /// Stops the writers, checks that every acknowledged write exists, and returns their number.
    async fn stop_and_verify(mut self, store: &dyn MetadataStore) -> Result<usize> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(result) = self.tasks.join_next().await {
            result?;
        }
        let mut stored_keys = BTreeSet::new();
        let mut records = store.stream_under(SERVICE.prefix);
        while let Some(record) = records.try_next().await? {
            stored_keys.insert(record.key);
        }
        let acknowledged = self.shared.acknowledged.lock();
        let lost: Vec<&String> = acknowledged.difference(&stored_keys).collect();
        ensure!(lost.is_empty(), "{} acknowledged writes are lost, {:?} first", lost.len(), lost.first());
        Ok(acknowledged.len())
    }
}

/// Kills and restarts a node during `kills` snapshot installations. It must end up with all the data.
async fn kill_during_installs(run: Run, kills: u32) -> Result<()> {
    let layout = Layout { nodes: NODES, dns: false, flaredb_config: SHORT_LOG, ..Layout::default() };
    let mut cloud = Cloud::start(&run.dir, layout).await?;
    cloud.create_namespace(BULK_NAMESPACE).await?;
    let client = cloud.rdb().await?;
    let node = (cloud.leader().await? + 1) % NODES;
    let snapshot_file = run.dir.join(format!("flaredb-{}/raft/incoming/region-1.sealed", node + 1));
    let mut rng = StdRng::seed_from_u64(run.seed);
    let mut kill_count = 0;
    let mut records = 0;
    while kill_count < kills {
        cloud.kill_9(node)?;
        let numbers = records..records + RECORDS;
        records = numbers.end;
        BulkLoad { namespace: BULK_NAMESPACE, numbers, value_bytes: VALUE_BYTES, batch: 1 }
            .write(&client)
            .await?;
        cloud.start_node(node)?;
        while kill_count < kills && wait_for_install_start(&cloud, node, &snapshot_file).await? {
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..200))).await;
            cloud.kill_9(node)?;
            kill_count += u32::from(snapshot_file.exists());
            cloud.start_node(node)?;
        }
        cloud.ready().await?;
    }
    // Kill another node, so that the quorum depends on this one.
    let leader = cloud.leader().await?;
    cloud.kill_9(if leader == node { (node + 1) % NODES } else { leader })?;
    let mut scan = client.scan_prefix(BULK_NAMESPACE, b"");
    let mut count = 0;
    while let Some(record) = scan.next().await {
        record?;
        count += 1;
    }
    ensure!(count == records, "{count} of {records} records exist");
    print_note(&format!("a node was killed in {kill_count} installations, and has {records} records"));
    Ok(())
}

/// Waits until a node starts to install a snapshot. Returns false if it becomes ready first.
async fn wait_for_install_start(cloud: &Cloud, node: usize, snapshot_file: &std::path::Path) -> Result<bool> {
    let port = cloud.admin_port(node);
    let poll = async || match snapshot_file.exists() {
        true => Some(true),
        false => is_ready(port).await.then_some(false),
    };
    wait_for("a node to install a snapshot", PROGRESS_TIMEOUT, poll).await
}
