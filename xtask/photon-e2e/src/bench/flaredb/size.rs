//! The cost of gets and puts in a large database, relative to their cost with 100,000 records. Keys are chosen
//! uniformly from all records, which is the worst case for the caches.

use anyhow::Result;
use flaredb_client::{CommitRequest, RdbClient};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::NAMESPACE;
use crate::{
    bench::{
        Options, Row,
        load::{self, Client, KEYS, settle},
        workload::{CONNECTIONS, Operation, usage},
    },
    bulk_load::objects,
    cloud::{Cloud, Layout},
};

/// Gets come first, because puts fill the caches.
const OPERATIONS: [(Operation, &str); 2] = [(Operation::Get, "get"), (Operation::Put, "put")];

pub(in crate::bench) async fn measure(options: &Options, large_records: u64) -> Result<Vec<Row>> {
    let selected: Vec<_> =
        OPERATIONS.into_iter().filter(|(_, name)| name.contains(&options.filter)).collect();
    if selected.is_empty() {
        return Ok(Vec::new());
    }
    let dir = tempfile::tempdir()?;
    let cloud =
        Cloud::start(dir.path(), Layout { nodes: options.nodes, dns: false, ..Layout::default() }).await?;
    cloud.create_namespace(NAMESPACE).await?;
    let pids = cloud.database_pids();
    let mut seeds = StdRng::seed_from_u64(0);
    let mut small = Vec::new();
    let mut large = Vec::new();
    for (numbers, results) in [(0..KEYS, &mut small), (KEYS..large_records, &mut large)] {
        let records = numbers.end;
        tracing::info!(records, "filling the namespace");
        objects::write(&cloud.rdb().await?, NAMESPACE, numbers).await?;
        settle(&pids).await?;
        for &(operation, name) in &selected {
            for &count in &options.clients {
                let mut samples = Vec::new();
                for _ in 0..options.rounds {
                    let clients = connect(&cloud, count).await?.into_iter().map(|client| RandomClient {
                        client,
                        operation,
                        records,
                        rng: StdRng::from_rng(&mut seeds),
                    });
                    samples.push(
                        load::run(clients.collect(), options.seconds, || usage(dir.path(), &pids)).await?,
                    );
                }
                results.push((format!("{name}, {records} records"), count, samples));
            }
        }
    }
    let mut rows = Vec::new();
    for ((name, count, large), (.., small)) in large.iter().zip(&small) {
        rows.push(Row::from_rounds(name, "100,000 records", *count, large, small));
    }
    Ok(rows)
}

/// Returns `count` clients that share connections to the leader.
async fn connect(cloud: &Cloud, count: u32) -> Result<Vec<RdbClient>> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS.min(count) {
        let client = cloud.rdb().await?;
        put(&client, 0).await?;
        connections.push(client);
    }
    Ok(connections.into_iter().cycle().take(usize::try_from(count)?).collect())
}

async fn put(client: &RdbClient, number: u64) -> Result<()> {
    let writes = vec![objects::put(number)];
    client.commit(CommitRequest { namespace: NAMESPACE.to_owned(), writes, ..Default::default() }).await?;
    Ok(())
}

/// Draws its own keys. The load generator's are too few, and the same in every round.
struct RandomClient {
    client: RdbClient,
    operation: Operation,
    records: u64,
    rng: StdRng,
}

impl Client for RandomClient {
    async fn operate(&mut self, _key: u64) -> Result<()> {
        let number = self.rng.random_range(0..self.records);
        match self.operation {
            Operation::Get => objects::get(&self.client, NAMESPACE, number).await,
            _ => put(&self.client, number).await,
        }
    }
}
