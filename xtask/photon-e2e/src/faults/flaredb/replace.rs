//! Replaces a dead node of a cluster with a large data set while clients read and write. The empty new node
//! must catch up from a snapshot and the log, and memory use must stay bounded.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use flaredb_client::RdbClient;
use tokio::task::JoinSet;

use super::{Flaredb, STRONG};
use crate::{
    bulk_load::{BulkLoad, commit, put},
    faults::{
        cluster::{Cluster, DiskKind, url},
        subject::Subject as _,
    },
    wait::wait_for,
};

const VALUE_BYTES: usize = 4 << 10;
const BATCH: u64 = 64;
const WRITERS: u32 = 8;
const PACE: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(10);
const HASH_TIMEOUT: Duration = Duration::from_secs(120);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
const RESIDENT_BYTES_MAX: u64 = 512 << 20;

/// Writes `records` records of 4 KiB, kills a node and replaces it.
pub(in crate::faults) async fn run(dir: &Path, records: u64, print: &mut dyn FnMut(&str)) -> Result<()> {
    let mut cluster = Cluster::start(dir, DiskKind::Large).await?;
    Flaredb::initialize(&cluster).await?;
    let client = cluster.client(&cluster.members(), TIMEOUT)?;
    let started = Instant::now();
    let bulk_load =
        BulkLoad { namespace: STRONG, numbers: 0..records, value_bytes: VALUE_BYTES, batch: BATCH };
    bulk_load.write(&client).await?;
    let mib = (records * u64::try_from(VALUE_BYTES)?) >> 20;
    print(&format!(
        "{mib} MiB were written in {} s; {}",
        started.elapsed().as_secs(),
        check_peak_memory(&cluster)?
    ));
    let load = Load::start(&cluster)?;
    let summary = replace(&mut cluster, CATCH_UP_TIMEOUT).await?;
    let load_summary = load.stop().await?;
    print(&summary);
    print(&format!("{load_summary}; {}", check_peak_memory(&cluster)?));
    print(&format!("all replicas have the same hash: {}", ensure_hashes_match(&cluster).await?));
    Ok(())
}

/// Checks and describes each node's peak resident memory.
pub(super) fn check_peak_memory(cluster: &Cluster<Flaredb>) -> Result<String> {
    let peaks: Vec<u64> =
        cluster.members().into_iter().map(|slot| cluster.resident_bytes_max(slot)).collect::<Result<_>>()?;
    let peaks_mib: Vec<_> = peaks.iter().map(|bytes| (bytes >> 20).to_string()).collect();
    let summary = format!("at most {} MiB resident (VmHWM)", peaks_mib.join(", "));
    ensure!(peaks.iter().all(|&bytes| bytes <= RESIDENT_BYTES_MAX), "{summary}");
    Ok(summary)
}

/// Kills a follower and replaces it with an empty node.
pub(super) async fn replace(cluster: &mut Cluster<Flaredb>, catch_up_timeout: Duration) -> Result<String> {
    let (leader, _) = cluster.leader().await?;
    let dead = cluster.members().into_iter().find(|&slot| slot != leader).context("there is no follower")?;
    let old_id = cluster.id(dead)?;
    let exit = cluster.kill_9(dead)?;
    let started = Instant::now();
    let slot = cluster.spare()?;
    cluster.vacate(dead)?;
    let id = cluster.provision(slot, &[])?;
    let admin = cluster.admin()?;
    let is_compacted = async || {
        cluster.replica_status(leader).await.is_ok_and(|status| status.purged_index > Some(0)).then_some(())
    };
    wait_for("the log to be compacted", CATCH_UP_TIMEOUT, is_compacted).await?;
    let target_index = cluster.replica_status(leader).await?.committed_index;
    let endpoint = url(slot);
    let try_add = async || admin.cluster().add(id, &endpoint, true).await.ok().map(drop);
    wait_for("the new node to be added", CATCH_UP_TIMEOUT, try_add).await?;
    let has_caught_up = async || {
        cluster
            .replica_status(slot)
            .await
            .is_ok_and(|status| status.applied_index >= target_index)
            .then_some(())
    };
    wait_for("the new node to catch up", catch_up_timeout, has_caught_up).await?;
    let catch_up_time = started.elapsed();
    let try_promote = async || admin.cluster().promote(id).await.ok().map(drop);
    wait_for("the new node to be promoted", CATCH_UP_TIMEOUT, try_promote).await?;
    let promotion_time = started.elapsed();
    let try_remove = async || admin.cluster().remove(old_id).await.ok().map(drop);
    wait_for("the dead node to be removed", CATCH_UP_TIMEOUT, try_remove).await?;
    let purged = cluster.replica_status(slot).await?.purged_index;
    ensure!(purged > Some(0), "the new node got the whole log and no snapshot");
    Ok(format!(
        "node {old_id}: {exit}; node {id} took its place empty, held a snapshot and the log up to entry {target_index} after \
         {:.1} s, and voted after {:.1} s",
        catch_up_time.as_secs_f64(),
        promotion_time.as_secs_f64()
    ))
}

/// Clients that read and write throughout the replacement.
struct Load {
    stop: Arc<AtomicBool>,
    failures: Arc<AtomicU64>,
    writers: JoinSet<Result<u64>>,
}

impl Load {
    fn start(cluster: &Cluster<Flaredb>) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let failures = Arc::new(AtomicU64::new(0));
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let client = cluster.client(&cluster.members(), TIMEOUT)?;
            writers.spawn(read_and_write(client, writer, Arc::clone(&stop), Arc::clone(&failures)));
        }
        Ok(Self { stop, failures, writers })
    }

    async fn stop(mut self) -> Result<String> {
        self.stop.store(true, Ordering::SeqCst);
        let mut written = 0;
        while let Some(result) = self.writers.join_next().await {
            written += result??;
        }
        let failures = self.failures.load(Ordering::SeqCst);
        Ok(format!("{written} writes and reads meanwhile, of which {failures} were retried"))
    }
}

async fn read_and_write(
    client: RdbClient,
    writer: u32,
    stop: Arc<AtomicBool>,
    failures: Arc<AtomicU64>,
) -> Result<u64> {
    let mut written = 0;
    while !stop.load(Ordering::SeqCst) {
        let key = format!("load/{writer}/{}", written % 1000);
        let value = format!("{written}");
        let committed = commit(&client, STRONG, vec![put(key.clone(), value.clone().into())]).await?;
        failures.fetch_add(committed.failures.into(), Ordering::SeqCst);
        let mut read = client.get(STRONG, key.clone()).await;
        if read.is_err() {
            failures.fetch_add(1, Ordering::SeqCst);
            read = client.get(STRONG, key).await;
        }
        let record = read.context("a read failed twice")?.record.context("a record is lost")?;
        ensure!(record.value == value, "{:?} was read where {value} was written", record.value);
        written += 1;
        tokio::time::sleep(PACE).await;
    }
    Ok(written)
}

async fn ensure_hashes_match(cluster: &Cluster<Flaredb>) -> Result<String> {
    let mut hashes = Vec::new();
    for slot in cluster.members() {
        hashes.push(cluster.client(&[slot], HASH_TIMEOUT)?.maintenance().state_hash().await?);
    }
    let (index, hash) = hashes.first().context("there are no replicas")?;
    ensure!(hashes.iter().all(|other| other.1 == *hash), "replicas differ: {hashes:?}");
    Ok(format!("{:02x?} at {index}", hash.get(..4).unwrap_or_default()))
}
