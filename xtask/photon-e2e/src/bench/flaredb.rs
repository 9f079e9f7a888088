//! Compares FlareDB with etcd, using the same keys, values and numbers of clients and nodes. Both sync to
//! disk before they respond.
//!
//! Both use TLS for clients and mutual TLS between nodes, with the same certificates, because FlareDB
//! requires it. FlareDB also checks a bearer token on every call; etcd does not. All clients run in this
//! process, share at most 16 connections and know every node. `flaredb-client` sends requests to the leader,
//! while etcd clients are spread over all nodes, as etcd's own client does. Every get reads an existing
//! record.
//!
//! The rows with generated clients call FlareDB exactly as etcd is called, over the same kind of connections.
//!
//! One row has no peer: it compares FlareDB's puts beside many unrelated watches with its puts beside none.

mod generated;
mod limits;
pub(super) mod size;
mod sync_latency;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use flaredb_client::{RdbClient, Swap};
use flaredb_proto::v1::{CommitRequest, Write, write::Op as WriteOp};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::{JoinSet, block_in_place};

use super::{
    EndpointSelection, Measurement, Options, Row,
    etcd::{self, EtcdConnector},
    load::{self, Client},
    start,
    workload::{
        CONNECTIONS, Operation, OwnKeys, Round, VALUE_BYTES, assign_connections, batch, is_write, key, usage,
    },
};
use crate::{
    cloud::{Cloud, Layout},
    etcd::Etcd,
    process::Process,
};

/// The FlareDB namespace that holds the benchmark's records.
pub(super) const NAMESPACE: &str = "bench";

const OPERATIONS: [(Operation, &str); 5] = [
    (Operation::Put, "put"),
    (Operation::Get, "get linearizable"),
    (Operation::Swap, "compare and swap"),
    (Operation::Mix, "mix 90 % get 10 % put"),
    (Operation::Batch, "batch of 32 puts"),
];

const GENERATED_OPERATIONS: [(Operation, &str); 4] = [
    (Operation::Put, "put, generated clients"),
    (Operation::Get, "get, generated clients"),
    (Operation::Swap, "compare and swap, generated clients"),
    (Operation::Batch, "batch of 32 puts, generated clients"),
];

const UNRELATED_WATCHES: usize = 1_000;
const PUT_BESIDE_WATCHES: &str = "put beside 1,000 unrelated watches";

struct Comparison {
    flaredb: Cloud,
    etcd: Etcd,
    connector: EtcdConnector,
    seconds: u64,
    /// The directory that holds both clusters' data.
    data_dir: PathBuf,
}

/// Measures the selected operations, alternating between the two clusters.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let mut rows = Vec::new();
    if start::NAME.contains(&options.filter) {
        rows.push(start::measure(dir.path(), options.rounds).await?);
    }
    let selected = select(&OPERATIONS, options);
    let selected_generated = select(&GENERATED_OPERATIONS, options);
    let measures_watches = PUT_BESIDE_WATCHES.contains(&options.filter);
    if selected.is_empty() && selected_generated.is_empty() && !measures_watches {
        return Ok(rows);
    }
    block_in_place(|| limits::measure_latency_limits(dir.path(), options))?;
    let comparison = Comparison::start(dir.path(), options).await?;
    for (operation, name, clients) in selected {
        rows.push(comparison.measure_row(operation, name, clients, options.rounds).await?);
    }
    for &(operation, name, clients) in &selected_generated {
        rows.push(comparison.measure_generated_row(operation, name, clients, options).await?);
    }
    for clients in options.clients.iter().filter(|_| !selected_generated.is_empty()) {
        let connector = comparison.flaredb_connector(options.endpoints).await?;
        limits::measure_call_limit(&connector, *clients, options.seconds).await?;
    }
    for clients in options.clients.iter().filter(|_| measures_watches) {
        rows.push(comparison.measure_watches_row(*clients, options.rounds).await?);
    }
    Ok(rows)
}

/// Returns each operation that matches the filter, with each number of clients.
fn select(
    operations: &[(Operation, &'static str)],
    options: &Options,
) -> Vec<(Operation, &'static str, u32)> {
    let mut selected = Vec::new();
    for &(operation, name) in operations.iter().filter(|(_, name)| name.contains(&options.filter)) {
        selected.extend(options.clients.iter().map(|clients| (operation, name, *clients)));
    }
    selected
}

impl Comparison {
    /// Starts both clusters and preloads the keys.
    async fn start(dir: &Path, options: &Options) -> Result<Self> {
        let layout = Layout { nodes: options.nodes, dns: false, ..Layout::default() };
        let flaredb = Cloud::start(&dir.join("flaredb"), layout).await?;
        flaredb.create_namespace(NAMESPACE).await?;
        let etcd = Etcd::start(dir, options.nodes, Some(&flaredb.certificates(options.nodes))).await?;
        let connector = EtcdConnector::for_cluster(&etcd, options.endpoints).await?;
        let comparison =
            Self { flaredb, etcd, connector, seconds: options.seconds, data_dir: dir.to_owned() };
        comparison.fill().await?;
        Ok(comparison)
    }

    async fn measure_row(&self, operation: Operation, name: &str, clients: u32, rounds: u32) -> Result<Row> {
        let mut our_samples = Vec::new();
        let mut peer_samples = Vec::new();
        for number in 0..rounds {
            tracing::info!(op = name, clients, round = number, "measuring");
            let round = Round { operation, clients, number };
            peer_samples.push(self.run_etcd_round(round).await?);
            our_samples.push(self.run_flaredb_round(round).await?);
        }
        Ok(Row::from_rounds(name, &etcd::peer_name()?, clients, &our_samples, &peer_samples))
    }

    async fn measure_generated_row(
        &self,
        operation: Operation,
        name: &str,
        clients: u32,
        options: &Options,
    ) -> Result<Row> {
        let pids = pids(self.flaredb.processes());
        let mut our_samples = Vec::new();
        let mut peer_samples = Vec::new();
        // A round's number names its private keys, which must differ from those of the other rows.
        for number in options.rounds..2 * options.rounds {
            tracing::info!(op = name, clients, round = number, "measuring");
            let round = Round { operation, clients, number };
            peer_samples.push(self.run_etcd_round(round).await?);
            let stubs = generated::clients(&self.flaredb_connector(options.endpoints).await?, round).await?;
            our_samples.push(load::run(stubs, self.seconds, || usage(&self.data_dir, &pids)).await?);
        }
        Ok(Row::from_rounds(name, &etcd::peer_name()?, clients, &our_samples, &peer_samples))
    }

    /// Connects to FlareDB's nodes by the same rules as to etcd's.
    async fn flaredb_connector(&self, endpoints: EndpointSelection) -> Result<EtcdConnector> {
        let urls = self.flaredb.database_urls();
        let leader = urls[self.flaredb.leader().await?].clone();
        Ok(EtcdConnector { urls, leader, credentials: self.flaredb.operator()?, endpoints })
    }

    async fn measure_watches_row(&self, clients: u32, rounds: u32) -> Result<Row> {
        let mut with_watches = Vec::new();
        let mut without_watches = Vec::new();
        for number in 0..rounds {
            tracing::info!(op = PUT_BESIDE_WATCHES, clients, round = number, "measuring");
            let round = Round { operation: Operation::Put, clients, number };
            without_watches.push(self.run_flaredb_round(round).await?);
            let mut watches = self.open_unrelated_watches().await?;
            with_watches.push(self.run_flaredb_round(round).await?);
            if let Some(result) = watches.try_join_next() {
                result??;
                bail!("a watch ended during the round");
            }
            watches.shutdown().await;
        }
        Ok(Row::from_rounds(PUT_BESIDE_WATCHES, "no watches", clients, &with_watches, &without_watches))
    }

    /// Opens watches on prefixes that the workload never writes. Each task reads one's progress notifications.
    async fn open_unrelated_watches(&self) -> Result<JoinSet<Result<()>>> {
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS {
            connections.push(self.flaredb.rdb().await?);
        }
        let mut tasks = JoinSet::new();
        for (number, client) in connections.iter().cycle().take(UNRELATED_WATCHES).enumerate() {
            let mut watch = client.watch(NAMESPACE, format!("/watched/{number}/"), 0).await?;
            tasks.spawn(async move {
                while let Some(response) = watch.try_next().await? {
                    ensure!(response.events.is_empty(), "an unrelated watch received an event");
                }
                Ok(())
            });
        }
        Ok(tasks)
    }

    /// Writes every key of the workload to both clusters.
    async fn fill(&self) -> Result<()> {
        self.connector.fill().await?;
        let round = Round { operation: Operation::Batch, clients: 1, number: 0 };
        let Some(client) = self.flaredb_clients(round).await?.pop() else { return Ok(()) };
        let writes = stream::iter(etcd::batches()).map(|first| client.batch(first));
        writes.buffer_unordered(etcd::FILL_CONCURRENCY).try_collect().await
    }

    async fn run_etcd_round(&self, round: Round) -> Result<Measurement> {
        let clients = self.connector.clients(round).await?;
        let pids = pids(self.etcd.processes());
        load::run(clients, self.seconds, || usage(&self.data_dir, &pids)).await
    }

    async fn run_flaredb_round(&self, round: Round) -> Result<Measurement> {
        let clients = self.flaredb_clients(round).await?;
        let pids = pids(self.flaredb.processes());
        load::run(clients, self.seconds, || usage(&self.data_dir, &pids)).await
    }

    async fn flaredb_clients(&self, round: Round) -> Result<Vec<FlareDbLoadClient>> {
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS.min(round.clients) {
            let client = self.flaredb.rdb().await?;
            // The first call discovers the leader, which any long-lived client already knows.
            client.get(NAMESPACE, key(0)).await?;
            connections.push(client);
        }
        let client = |(client, keys)| FlareDbLoadClient {
            operation: round.operation,
            keys,
            value: Bytes::from(vec![b'v'; VALUE_BYTES]),
            client,
        };
        Ok(assign_connections(&connections, round).map(client).collect())
    }
}

fn pids<'a>(processes: impl Iterator<Item = &'a Process>) -> Vec<u32> {
    processes.map(Process::pid).collect()
}

#[derive(Debug)]
struct FlareDbLoadClient {
    operation: Operation,
    keys: OwnKeys,
    value: Bytes,
    client: RdbClient,
}

impl Client for FlareDbLoadClient {
    async fn operate(&mut self, number: u64) -> Result<()> {
        match self.operation {
            Operation::Put => self.commit([number].into_iter()).await,
            Operation::Get => self.get(number).await,
            Operation::Mix if is_write(number) => self.commit([number].into_iter()).await,
            Operation::Mix => self.get(number).await,
            Operation::Swap | Operation::ReadAndSwap => self.swap(number).await,
            Operation::Batch => self.batch(number).await,
        }
    }
}

impl FlareDbLoadClient {
    async fn batch(&self, number: u64) -> Result<()> {
        self.commit(batch(number)).await
    }

    async fn commit(&self, numbers: impl Iterator<Item = u64>) -> Result<()> {
        let writes = numbers.map(|number| put(number, self.value.clone())).collect();
        let request = CommitRequest { namespace: NAMESPACE.to_owned(), writes, ..Default::default() };
        self.client.commit(request).await?;
        Ok(())
    }

    async fn get(&self, number: u64) -> Result<()> {
        let response = self.client.get(NAMESPACE, key(number)).await?;
        ensure!(response.record.is_some(), "FlareDB did not find an existing record");
        Ok(())
    }

    async fn swap(&mut self, number: u64) -> Result<()> {
        let (key, expected) = self.keys.pick(number);
        match self.client.cas_put(NAMESPACE, key.clone(), self.value.clone(), expected).await? {
            Swap::Done(version) => self.keys.set_version(key, version),
            Swap::Conflict { .. } => bail!("FlareDB rejected an uncontended swap"),
        }
        Ok(())
    }
}

/// Builds a put for the workload key with this number.
pub(super) fn put(number: u64, value: Bytes) -> Write {
    Write { key: key(number).into(), op: Some(WriteOp::Put(value)) }
}
