//! Checks that CPU contention causes no spurious elections.
//!
//! These scenarios are not in the gate: a shared host can stall for longer than the election timeout, which
//! justifies an election.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{JoinHandle, available_parallelism, spawn},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use chainfire_client::Client;
use chainfire_proto::etcdserverpb::{PutRequest, RangeRequest};
use tokio::task::JoinSet;

use super::{Run, print_note, writers::Writers};
use crate::{
    cloud::{Cloud, Layout},
    etcd::{Etcd, free_ports},
};

const NODES: usize = 3;
const WRITERS: u64 = 16;
const LOOPS_PER_CORE: usize = 2;
const LONG: Duration = Duration::from_secs(600);
const SHORT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Retains the entire history.
const STORAGE_CONFIG: &str = "\n[storage]\nhistory_revisions_max = 100000000\n";

/// The Raft term must not change under write load and CPU contention.
pub(super) async fn flaredb_has_no_spurious_election_in_ten_minutes(run: Run) -> Result<()> {
    check_term_is_stable(run, LONG).await
}

pub(super) async fn flaredb_has_no_spurious_election_in_30_seconds(run: Run) -> Result<()> {
    check_term_is_stable(run, SHORT).await
}

async fn check_term_is_stable(run: Run, duration: Duration) -> Result<()> {
    let layout = Layout { nodes: NODES, dns: false, flaredb_config: STORAGE_CONFIG, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let leader = cloud.leader().await?;
    let writers = Writers::start(&cloud, WRITERS, run.seed).await?;
    writers.wait_for_writes(1).await?;
    let cpu_load = CpuLoad::start()?;
    let started = Instant::now();
    let term = cloud.term().await?;
    let mut polls = 0_u64;
    while started.elapsed() < duration {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current_term = cloud.term().await?;
        let elapsed_s = started.elapsed().as_secs_f64();
        ensure!(
            current_term == term,
            "after {elapsed_s:.1} s, a spurious election changed the term from {term} to {current_term}"
        );
        polls += 1;
    }
    print_note(&format!(
        "node {leader} led in term {term} for {} s beside {} busy loops on {} cores ({polls} polls)",
        started.elapsed().as_secs(),
        cpu_load.loops.len(),
        cpu_load.loops.len() / LOOPS_PER_CORE
    ));
    drop(cpu_load);
    writers.stop_and_verify(&cloud).await
}

pub(super) async fn chainfire_has_no_spurious_election_in_ten_minutes(run: Run) -> Result<()> {
    let cluster = Etcd::start_chainfire(&run.dir, &free_ports(NODES)?).await?;
    let client = cluster.client().await?;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(put_until_error(client.clone(), writer));
    }
    let cpu_load = CpuLoad::start()?;
    let started = Instant::now();
    let term = raft_term(&client).await?;
    while started.elapsed() < LONG {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current_term = raft_term(&client).await?;
        let elapsed_s = started.elapsed().as_secs_f64();
        ensure!(
            current_term == term,
            "after {elapsed_s:.1} s, a spurious election changed the term from {term} to {current_term}"
        );
        if let Some(result) = writers.try_join_next() {
            result??;
        }
    }
    print_note(&format!(
        "one leader in term {term} for {} s beside {} busy loops; revision {}",
        started.elapsed().as_secs(),
        cpu_load.loops.len(),
        client.revision().await?
    ));
    Ok(())
}

async fn put_until_error(client: Client, writer: u64) -> Result<()> {
    for number in 0_u64.. {
        let key = format!("/busy/{writer}/{}", number % 100);
        let value = number.to_string();
        client.put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }).await?;
    }
    Ok(())
}

/// Returns the Raft term in the header of a linearizable read.
async fn raft_term(client: &Client) -> Result<u64> {
    let response = client.range(RangeRequest { key: "/busy".into(), ..RangeRequest::default() }).await?;
    Ok(response.header.context("the response has no header")?.raft_term)
}

/// Threads that spin until this value is dropped.
struct CpuLoad {
    stop: Arc<AtomicBool>,
    loops: Vec<JoinHandle<()>>,
}

impl CpuLoad {
    fn start() -> Result<Self> {
        let cores = available_parallelism().context("cannot determine the number of cores")?.get();
        let stop = Arc::new(AtomicBool::new(false));
        let spin = |stop: Arc<AtomicBool>| {
            move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            }
        };
        let loops = (0..cores * LOOPS_PER_CORE).map(|_| spawn(spin(Arc::clone(&stop)))).collect();
        Ok(Self { stop, loops })
    }
}

impl Drop for CpuLoad {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.loops.drain(..) {
            if thread.join().is_err() {
                tracing::warn!("a busy loop panicked");
            }
        }
    }
}
