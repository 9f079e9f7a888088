//! Overloads a cluster with ten times the clients it can serve. Throughput must hold, excess requests must be
//! rejected with `RESOURCE_EXHAUSTED`, and memory must stay bounded. This is a measurement, so it needs a
//! dedicated host.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use flaredb_proto::v1::{CommitRequest, Write, kv_cas_client::KvCasClient, write};
use photon_runtime::client::BearerToken;
use tokio::task::JoinSet;
use tonic::{Code, service::interceptor::InterceptedService, transport::Channel};

use super::{Run, print_note};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    process,
};

const NODES: usize = 3;
const NAMESPACE: &str = "overload";
/// The number of concurrent writes that a node accepts.
const CAPACITY: u64 = 256;
const STORAGE_CONFIG: &str = "\n[storage]\nproposals_max = 256\n";
const OVERLOAD_CLIENTS: u64 = 10 * CAPACITY;
const CONNECTIONS: u64 = 64;
const VALUE: &[u8] = &[b'v'; 256];
const KEYS: u64 = 100_000;
const RETRY_DELAY: Duration = Duration::from_millis(100);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const RECOVERY: Duration = Duration::from_secs(5);
/// The required throughput, as a percentage of the baseline.
const UNDER_LOAD_PERCENT: u64 = 80;
const AFTERWARDS_PERCENT: u64 = 90;
/// The memory that a node may add for connection and request buffers under overload.
const GROWTH_BYTES_MAX: u64 = 512 << 20;

type KvClient = KvCasClient<InterceptedService<Channel, BearerToken>>;

pub(super) async fn tenfold_overload_is_shed_without_losing_throughput(run: Run) -> Result<()> {
    overload(run, Duration::from_secs(10), Duration::from_secs(60)).await
}

async fn overload(run: Run, baseline_time: Duration, overload_time: Duration) -> Result<()> {
    let layout = Layout { nodes: NODES, dns: false, flaredb_config: STORAGE_CONFIG, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let connections = connect_to_leader(&cloud).await?;
    // Warm up, so that the initial growth of buffers and caches is not measured.
    let _warm = run_phase(&cloud, &connections, CAPACITY, baseline_time).await?;
    let before = run_phase(&cloud, &connections, CAPACITY, baseline_time).await?;
    let during = run_phase(&cloud, &connections, OVERLOAD_CLIENTS, overload_time).await?;
    tokio::time::sleep(RECOVERY).await;
    let after = run_phase(&cloud, &connections, CAPACITY, baseline_time).await?;
    for (label, phase) in [("before", &before), ("during", &during), ("after", &after)] {
        print_note(&phase.summary(label));
    }
    let baseline = before.rate.max(1);
    ensure!(during.refused > 0, "no request was rejected");
    ensure!(
        during.other_errors == 0,
        "{} calls failed with other errors: {:?}",
        during.other_errors,
        during.first_error
    );
    budget::check(
        during.rate * 100 >= baseline * UNDER_LOAD_PERCENT,
        &format!("only {} of {baseline} writes/s were served", during.rate),
    )?;
    budget::check(
        after.rate * 100 >= baseline * AFTERWARDS_PERCENT,
        &format!("only {} of {baseline} writes/s afterwards", after.rate),
    )?;
    let growth = during.resident_bytes_max.saturating_sub(before.resident_bytes_max);
    ensure!(growth <= GROWTH_BYTES_MAX, "a node grew by {} MiB", growth >> 20);
    Ok(())
}

/// Creates clients of the leader, each with its own connection.
async fn connect_to_leader(cloud: &Cloud) -> Result<Vec<KvClient>> {
    let leader = cloud.leader().await?;
    (0..CONNECTIONS).map(|_| cloud.kv_cas_at(leader, cloud.operator()?.token.clone())).collect()
}

/// The measurements of one load phase.
#[derive(Debug, Default)]
struct Phase {
    clients: u64,
    rate: u64,
    refused: u64,
    other_errors: u64,
    first_error: Option<String>,
    resident_bytes_max: u64,
}

impl Phase {
    fn summary(&self, label: &str) -> String {
        format!(
            "{label}: {} clients, {} writes/s served, {} refused with RESOURCE_EXHAUSTED, at most {} MiB resident",
            self.clients,
            self.rate,
            self.refused,
            self.resident_bytes_max >> 20
        )
    }
}

/// The counters that the clients of a phase share.
#[derive(Default)]
struct Counts {
    stop: AtomicBool,
    served: AtomicU64,
    refused: AtomicU64,
    other_errors: AtomicU64,
    first_error: std::sync::OnceLock<String>,
}

async fn run_phase(
    cloud: &Cloud,
    connections: &[KvClient],
    clients: u64,
    duration: Duration,
) -> Result<Phase> {
    let counts = Arc::new(Counts::default());
    let mut tasks = JoinSet::new();
    for (number, connection) in (0..clients).zip(connections.iter().cycle()) {
        tasks.spawn(Arc::clone(&counts).write_loop(connection.clone(), number));
    }
    let started = Instant::now();
    let mut resident_bytes_max = 0;
    while started.elapsed() < duration {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        for node in cloud.processes() {
            resident_bytes_max = resident_bytes_max.max(process::resident_bytes(node.pid())?);
        }
    }
    let served = counts.served.load(Ordering::Relaxed);
    let ms = started.elapsed().as_millis();
    counts.stop.store(true, Ordering::Relaxed);
    while let Some(result) = tasks.join_next().await {
        result?;
    }
    Ok(Phase {
        clients,
        rate: served * 1000 / u64::try_from(ms).context("the duration overflows")?.max(1),
        refused: counts.refused.load(Ordering::Relaxed),
        other_errors: counts.other_errors.load(Ordering::Relaxed),
        first_error: counts.first_error.get().cloned(),
        resident_bytes_max,
    })
}

impl Counts {
    async fn write_loop(self: Arc<Self>, mut connection: KvClient, client: u64) {
        let mut number = client;
        while !self.stop.load(Ordering::Relaxed) {
            number += OVERLOAD_CLIENTS;
            match connection.commit(put(number % KEYS)).await {
                Ok(_) => drop(self.served.fetch_add(1, Ordering::Relaxed)),
                Err(status) if status.code() == Code::ResourceExhausted => {
                    self.refused.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(status) => {
                    self.other_errors.fetch_add(1, Ordering::Relaxed);
                    self.first_error.get_or_init(|| status.to_string());
                }
            }
        }
    }
}

fn put(number: u64) -> CommitRequest {
    let op = Some(write::Op::Put(Bytes::from_static(VALUE)));
    CommitRequest {
        namespace: NAMESPACE.to_owned(),
        writes: vec![Write { key: format!("key/{number}").into(), op }],
        ..CommitRequest::default()
    }
}
