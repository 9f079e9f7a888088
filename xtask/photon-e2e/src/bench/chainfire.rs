//! Compares ChainFire with etcd, using the same etcd v3 client for both. Both use TLS for clients and mutual
//! TLS between nodes, with the same certificates.
//!
//! The workload is shared with the FlareDB benchmark. Each watcher has its own stream, and a put is sent only
//! after every watcher has received the previous one.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::{
    EndpointSelection, Measurement, Options, Row,
    etcd::{EtcdConnector, peer_name},
    load, watchers,
    workload::{Operation, Round, usage},
};
use crate::{etcd::Etcd, process::Process};

const OPERATIONS: [(Operation, &str); 3] = [
    (Operation::Put, "put"),
    (Operation::Get, "get linearizable"),
    (Operation::ReadAndSwap, "get and swap in a txn"),
];
/// The numbers of watchers on a single key to measure.
const WATCHERS: [u32; 2] = [100, 1_000];
const WATCH: &str = "watch, put to receipt";

/// One cluster under load.
struct Cluster {
    connector: EtcdConnector,
    pids: Vec<u32>,
    _servers: Etcd,
}

struct Comparison {
    chainfire: Cluster,
    etcd: Cluster,
    seconds: u64,
    /// The directory that holds both clusters' data.
    data_dir: PathBuf,
}

/// Measures the selected operations, alternating between the two clusters.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let comparison = Comparison::start(dir.path(), options).await?;
    let Options { filter, clients, rounds, .. } = options;
    let mut rows = Vec::new();
    for (operation, name) in OPERATIONS.into_iter().filter(|(_, name)| name.contains(filter.as_str())) {
        for clients in clients {
            rows.push(comparison.measure_row(Some(operation), name, *clients, *rounds).await?);
        }
    }
    for watchers in WATCHERS.into_iter().filter(|_| WATCH.contains(filter.as_str())) {
        rows.push(comparison.measure_row(None, WATCH, watchers, *rounds).await?);
    }
    Ok(rows)
}

impl Comparison {
    async fn start(dir: &Path, options: &Options) -> Result<Self> {
        let (chainfire, etcd) = Etcd::start_both(dir, options.nodes).await?;
        let chainfire = Cluster::prepare(chainfire, options).await?;
        let etcd = Cluster::prepare(etcd, options).await?;
        Ok(Self { chainfire, etcd, seconds: options.seconds, data_dir: dir.to_owned() })
    }

    /// Runs all rounds and returns their medians. Measures watch fan-out if `operation` is `None`.
    async fn measure_row(
        &self,
        operation: Option<Operation>,
        name: &str,
        clients: u32,
        rounds: u32,
    ) -> Result<Row> {
        let mut our_samples = Vec::new();
        let mut peer_samples = Vec::new();
        for number in 0..rounds {
            tracing::info!(op = name, clients, round = number, "measuring");
            peer_samples.push(self.run_round(&self.etcd, operation, clients, number).await?);
            our_samples.push(self.run_round(&self.chainfire, operation, clients, number).await?);
        }
        Ok(Row::from_rounds(name, &peer_name()?, clients, &our_samples, &peer_samples))
    }

    async fn run_round(
        &self,
        cluster: &Cluster,
        operation: Option<Operation>,
        clients: u32,
        number: u32,
    ) -> Result<Measurement> {
        let usage = || usage(&self.data_dir, &cluster.pids);
        let Some(operation) = operation else {
            return watchers::run(&cluster.connector, clients, self.seconds, usage).await;
        };
        let load_clients = cluster.connector.clients(Round { operation, clients, number }).await?;
        load::run(load_clients, self.seconds, usage).await
    }
}

impl Cluster {
    /// Connects to a running cluster and writes all of the workload's keys.
    async fn prepare(servers: Etcd, options: &Options) -> Result<Self> {
        let connector =
            EtcdConnector::for_cluster(&servers, options.endpoints.unwrap_or(EndpointSelection::All)).await?;
        connector.fill().await?;
        let pids = servers.processes().map(Process::pid).collect();
        Ok(Self { connector, pids, _servers: servers })
    }
}
