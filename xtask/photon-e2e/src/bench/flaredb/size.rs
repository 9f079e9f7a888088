//! The cost of gets and puts in a large database, relative to their cost with 100,000 records and to an earlier
//! build. Keys are chosen uniformly from all records, which is the worst case for the caches.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result};
use flaredb_client::{CommitRequest, RdbClient};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{
    NAMESPACE,
    builds::{Build, Builds},
    native, rows,
    trial::Trial,
};
use crate::{
    bench::{
        Measurement, Options, Row,
        load::{Client, KEYS},
        workload::Operation,
    },
    bulk_load::objects,
    cloud::Cloud,
    wait::wait_for,
};

/// Gets come first, because puts fill the caches.
const OPERATIONS: [(Operation, &str); 2] = [(Operation::Get, "get"), (Operation::Put, "put")];

/// Applies only while the database is filled. Otherwise the measured puts would pay for compacting the history of
/// the fill.
const FILL_CONFIG: &str =
    "\n[storage]\nhistory_revisions_max = 1\nhistory_age_min_ms = 0\nhistory_check_ms = 1000\n";
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(1_800);

pub(in crate::bench) async fn measure(options: &Options, builds: &Builds, records: u64) -> Result<Vec<Row>> {
    let mut names = Vec::new();
    let mut trials = Vec::new();
    for (operation, name) in OPERATIONS.into_iter().filter(|(_, name)| name.contains(&options.filter)) {
        for &clients in &options.clients {
            names.push(format!("{name}, {records} records"));
            trials.push(Trial::new(options, operation, clients));
        }
    }
    if trials.is_empty() {
        return Ok(Vec::new());
    }
    let ours = run_trials(&builds.current, options.nodes, records, &trials).await?;
    let mut peers =
        vec![("100,000 records", run_trials(&builds.current, options.nodes, KEYS, &trials).await?)];
    if let Some(previous) = &builds.previous {
        peers.push((previous.name, run_trials(previous, options.nodes, records, &trials).await?));
    }
    let mut all_rows = Vec::new();
    for (index, trial) in trials.iter().enumerate() {
        let theirs: Vec<_> =
            peers.iter().map(|(peer, rounds)| ((*peer).to_owned(), rounds[index].clone())).collect();
        all_rows.extend(rows(&names[index], trial.clients, &ours[index], &theirs));
    }
    Ok(all_rows)
}

/// Fills a new cluster, and returns the rounds of each trial on it.
async fn run_trials(
    build: &Build,
    nodes: usize,
    records: u64,
    trials: &[Trial],
) -> Result<Vec<Vec<Measurement>>> {
    let dir = tempfile::tempdir()?;
    tracing::info!(records, server = build.name, "filling the namespace");
    let mut cloud = build.start(dir.path(), nodes, FILL_CONFIG).await?;
    fill(&cloud, records).await?;
    for node in 0..nodes {
        cloud.stop_node(node)?;
        let file = cloud.config_file(node);
        fs::write(&file, fs::read_to_string(&file)?.replace(FILL_CONFIG, ""))?;
    }
    build.start_nodes(&mut cloud, nodes).await?;
    let mut seeds = StdRng::seed_from_u64(0);
    let mut results = Vec::new();
    for trial in trials {
        tracing::info!(records, server = build.name, op = ?trial.operation, "measuring");
        let connections = native::connect(&cloud, trial.clients).await?.into_iter().cycle();
        let clients = connections.take(usize::try_from(trial.clients)?).map(|client| RandomClient {
            client,
            operation: trial.operation,
            records,
            rng: StdRng::from_rng(&mut seeds),
        });
        results.push(trial.run_settled(dir.path(), &cloud.database_pids(), clients.collect()).await?);
    }
    Ok(results)
}

/// Writes the records, and waits until their history is compacted.
async fn fill(cloud: &Cloud, records: u64) -> Result<()> {
    let client = cloud.rdb().await?;
    objects::write(&client, NAMESPACE, 0..records).await?;
    let is_compacted = async || {
        let namespace = client.namespaces().describe(NAMESPACE).await.ok()?;
        let is_deleting = namespace.forgetting.is_some_and(|cursor| cursor.revision > 0);
        (namespace.oldest_revision >= namespace.revision && !is_deleting).then_some(())
    };
    wait_for("the history to be compacted", COMPACTION_TIMEOUT, is_compacted).await.context("after the fill")
}

/// Draws its own keys. The load generator's are too few.
struct RandomClient {
    client: RdbClient,
    operation: Operation,
    records: u64,
    rng: StdRng,
}

impl Client for RandomClient {
    async fn operate(&mut self, _key: u64) -> Result<()> {
        let number = self.rng.random_range(0..self.records);
        if self.operation == Operation::Get {
            return objects::get(&self.client, NAMESPACE, number).await;
        }
        let writes = vec![objects::put(number)];
        let request = CommitRequest { namespace: NAMESPACE.to_owned(), writes, ..Default::default() };
        self.client.commit(request).await?;
        Ok(())
    }
}
