//! Nodes that come back with an empty disk while others are down or die, and a node that dies again and again while it
//! installs a snapshot.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::StreamExt as _;
use metadata_store::{MetadataStore, Namespace};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::task::JoinSet;

use super::{Run, say};
use crate::{
    bulk_load::BulkLoad,
    cloud::{Cloud, Layout, is_ready},
    etcd::{Etcd, Ports, free_ports},
    wait::wait_for,
};

const NODES: usize = 3;
const WRITERS: u64 = 8;
/// Rounds in which a disk is replaced: for each change, and by name.
const FEW_DISKS: u32 = 4;
const MANY_DISKS: u32 = 100;
/// The same for kills.
const FEW_KILLS: u32 = 3;
const MANY_KILLS: u32 = 20;
const PROGRESS_AT_MOST: Duration = Duration::from_secs(60);
/// A node that was away for a moment needs a snapshot.
const SHORT_LOG: &str = "\n[storage]\nlog_entries_kept = 100\ncheckpoint_interval_ms = 500\n";
const SERVICE: Namespace = Namespace { name: "fiberlb", prefix: "/fiberlb/" };
const FILLED: &str = "filled";
/// More entries than the log keeps, and a snapshot that takes a while.
const RECORDS: u64 = 600;
const VALUE_BYTES: usize = 64 << 10;

/// A few disks of FlareDB's nodes.
pub(super) async fn flaredb_loses_nothing_when_disks_are_replaced(run: Run) -> Result<()> {
    replace_flaredbs(run, FEW_DISKS).await
}

/// A few disks of ChainFire's nodes.
pub(super) async fn chainfire_loses_nothing_when_disks_are_replaced(run: Run) -> Result<()> {
    replace_chainfires(run, FEW_DISKS).await
}

/// Many disks of FlareDB's nodes.
pub(super) async fn flaredb_loses_nothing_when_a_hundred_disks_are_replaced(run: Run) -> Result<()> {
    replace_flaredbs(run, MANY_DISKS).await
}

/// Many disks of ChainFire's nodes.
pub(super) async fn chainfire_loses_nothing_when_a_hundred_disks_are_replaced(run: Run) -> Result<()> {
    replace_chainfires(run, MANY_DISKS).await
}

/// A few kills.
pub(super) async fn node_outlives_kills_while_it_installs_a_snapshot(run: Run) -> Result<()> {
    kill_in_installations(run, FEW_KILLS).await
}

/// Many kills.
pub(super) async fn node_outlives_twenty_kills_while_it_installs_a_snapshot(run: Run) -> Result<()> {
    kill_in_installations(run, MANY_KILLS).await
}

/// Three nodes with their disks.
trait Machines {
    /// The data folder of a node.
    fn disk(&self, node: usize) -> PathBuf;
    fn kill(&mut self, node: usize) -> Result<()>;
    fn start(&mut self, node: usize) -> Result<()>;
    /// Waits until all have caught up; fails if one has ended.
    async fn ready(&mut self) -> Result<()>;
}

struct FlareDbs {
    cloud: Cloud,
    folder: PathBuf,
}

impl Machines for FlareDbs {
    fn disk(&self, node: usize) -> PathBuf {
        self.folder.join(format!("flaredb-{}", node + 1))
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

struct ChainFires {
    nodes: Etcd,
    ports: Vec<Ports>,
    folder: PathBuf,
}

impl Machines for ChainFires {
    fn disk(&self, node: usize) -> PathBuf {
        self.folder.join(format!("chainfire-{}", node + 1))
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
            wait_for("a node that is ready", PROGRESS_AT_MOST, ready).await?;
        }
        Ok(())
    }
}

async fn replace_flaredbs(run: Run, rounds: u32) -> Result<()> {
    let layout = Layout {
        nodes: NODES,
        dns: false,
        services: &[SERVICE.name],
        storage: SHORT_LOG,
        ..Layout::default()
    };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let store = cloud.store(SERVICE).await?;
    replace_disks(FlareDbs { cloud, folder: run.folder }, store, rounds, run.seed).await
}

async fn replace_chainfires(run: Run, rounds: u32) -> Result<()> {
    let ports = free_ports(NODES)?;
    let nodes = Etcd::start_chainfire(&run.folder, &ports).await?;
    nodes.configure(&run.folder, SHORT_LOG)?;
    let store = nodes.store(SERVICE).await?;
    replace_disks(ChainFires { nodes, ports, folder: run.folder }, store, rounds, run.seed).await
}

/// Replaces one disk after the other under writers; every acknowledged write is there afterwards.
async fn replace_disks(
    mut machines: impl Machines,
    store: Arc<dyn MetadataStore>,
    rounds: u32,
    seed: u64,
) -> Result<()> {
    let writers = Writers::start(&store);
    let mut random = StdRng::seed_from_u64(seed);
    for round in 0..rounds {
        writers.run_on(random.random_range(20..200)).await?;
        let replaced = replace_disk(&mut machines, &writers, &mut random).await;
        replaced.with_context(|| format!("in round {round}"))?;
    }
    let written = writers.everything_is_there(&*store).await?;
    say(&format!("{rounds} disks were replaced, and {written} acknowledged writes are there"));
    Ok(())
}

async fn replace_disk(machines: &mut impl Machines, writers: &Writers, random: &mut StdRng) -> Result<()> {
    let mut nodes = [0, 1, 2];
    nodes.shuffle(random);
    let [emptied, other, third] = nodes;
    if random.random_bool(0.5) {
        // What is acknowledged from now on, the other node does not have.
        machines.kill(other)?;
        writers.run_on(random.random_range(1..50)).await?;
        machines.kill(third)?;
        empty(machines, emptied)?;
        machines.start(other)?;
        rest(random).await;
        machines.start(third)?;
    } else {
        empty(machines, emptied)?;
        rest(random).await;
        machines.kill(other)?;
        rest(random).await;
        machines.start(other)?;
    }
    machines.ready().await
}

/// Puts an empty disk in place of a node's own.
fn empty(machines: &mut impl Machines, node: usize) -> Result<()> {
    machines.kill(node)?;
    let disk = machines.disk(node);
    fs::remove_dir_all(&disk).with_context(|| format!("{} cannot be emptied", disk.display()))?;
    machines.start(node)
}

/// Lets some time pass, now and then enough for an election.
async fn rest(random: &mut StdRng) {
    tokio::time::sleep(Duration::from_millis(random.random_range(0..1500))).await;
}

/// Writers of new records that know what was acknowledged.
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
            // Who is told nothing may go on: nobody counts on that write.
            if store.create(&key, Bytes::from(format!("{key:?}"))).await.is_ok() {
                self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).insert(key);
            }
        }
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

impl Writers {
    fn start(store: &Arc<dyn MetadataStore>) -> Self {
        let (shared, mut tasks) = (Arc::new(Shared::default()), JoinSet::new());
        for writer in 0..WRITERS {
            let (shared, store) = (Arc::clone(&shared), Arc::clone(store));
            tasks.spawn(async move { shared.write(&*store, writer).await });
        }
        Self { tasks, shared }
    }

    /// Waits until so many more writes were acknowledged.
    async fn run_on(&self, writes: usize) -> Result<()> {
        let wanted = self.shared.count() + writes;
        let reached = async || (self.shared.count() >= wanted).then_some(());
        wait_for("more acknowledged writes", PROGRESS_AT_MOST, reached).await
    }

    /// Ends them, and looks for every acknowledged write; returns how many there were.
    async fn everything_is_there(mut self, store: &dyn MetadataStore) -> Result<usize> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        let (mut found, mut next) = (BTreeSet::new(), None);
        loop {
            let page = store.scan(SERVICE.prefix, 0, next.as_ref()).await?;
            found.extend(page.records.into_iter().map(|record| record.key));
            next = page.next;
            if next.is_none() {
                break;
            }
        }
        let acknowledged = self.shared.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        let lost: Vec<&String> = acknowledged.difference(&found).collect();
        ensure!(lost.is_empty(), "{} acknowledged writes are lost, {:?} first", lost.len(), lost.first());
        Ok(acknowledged.len())
    }
}

/// Kills a node in the middle of so many installations; it starts again each time, and has everything in the end.
async fn kill_in_installations(run: Run, kills: u32) -> Result<()> {
    let layout = Layout { nodes: NODES, dns: false, storage: SHORT_LOG, ..Layout::default() };
    let mut cloud = Cloud::start(&run.folder, layout).await?;
    cloud.create_namespace(FILLED).await?;
    let client = cloud.rdb().await?;
    let node = (cloud.leader().await? + 1) % NODES;
    let installing = run.folder.join(format!("flaredb-{}/raft/incoming/region-1.sealed", node + 1));
    let mut random = StdRng::seed_from_u64(run.seed);
    let (mut killed, mut records) = (0, 0);
    while killed < kills {
        cloud.kill_9(node)?;
        let numbers = records..records + RECORDS;
        records = numbers.end;
        BulkLoad { namespace: FILLED, numbers, value_bytes: VALUE_BYTES, batch: 1 }.write(&client).await?;
        cloud.start_node(node)?;
        while killed < kills && begins(&cloud, node, &installing).await? {
            tokio::time::sleep(Duration::from_millis(random.random_range(0..200))).await;
            cloud.kill_9(node)?;
            killed += u32::from(installing.exists());
            cloud.start_node(node)?;
        }
        cloud.ready().await?;
    }
    // The node is needed for a quorum.
    let leader = cloud.leader().await?;
    cloud.kill_9(if leader == node { (node + 1) % NODES } else { leader })?;
    let (mut scan, mut found) = (client.scan_prefix(FILLED, b""), 0);
    while let Some(record) = scan.next().await {
        record?;
        found += 1;
    }
    ensure!(found == records, "{found} of {records} records are there");
    say(&format!("a node was killed in {killed} installations, and has {records} records"));
    Ok(())
}

/// Waits until a node installs a snapshot; false if it is ready without one, or has installed it.
async fn begins(cloud: &Cloud, node: usize, installing: &std::path::Path) -> Result<bool> {
    let port = cloud.admin_port(node);
    let decided = async || match installing.exists() {
        true => Some(true),
        false => is_ready(port).await.then_some(false),
    };
    wait_for("a node that installs a snapshot", PROGRESS_AT_MOST, decided).await
}
