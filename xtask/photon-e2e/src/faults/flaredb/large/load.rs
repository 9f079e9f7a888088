//! Clients that get, overwrite, scan and watch random records. A write never changes a record's value.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use flaredb_client::{CommitRequest, RdbClient, idempotency_id};
use futures::TryStreamExt as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{bulk_load::objects, faults::flaredb::STRONG};

/// The number of clients of each operation, per connection.
const CLIENTS: [(Operation, usize); 4] =
    [(Operation::Get, 64), (Operation::Put, 8), (Operation::Scan, 1), (Operation::Watch, 1)];
/// Leaves CPU time for the nodes, which share the host.
const PACE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Get,
    Put,
    Scan,
    Watch,
}

pub(super) struct Load {
    stop: CancellationToken,
    /// Each returns its latencies.
    clients: JoinSet<Result<(Operation, Vec<Duration>)>>,
}

impl Load {
    pub(super) fn start(connections: &[RdbClient], records: u64, seed: u64) -> Self {
        let stop = CancellationToken::new();
        let mut seeds = StdRng::seed_from_u64(seed);
        let mut clients = JoinSet::new();
        for (operation, count) in CLIENTS {
            for client in connections.iter().cycle().take(count * connections.len()) {
                clients.spawn(operation.repeat(client.clone(), records, seeds.random(), stop.clone()));
            }
        }
        Self { stop, clients }
    }

    /// Fails if any operation has failed, and otherwise describes the latencies.
    pub(super) async fn stop(mut self) -> Result<String> {
        self.stop.cancel();
        let mut by_operation: BTreeMap<_, Vec<_>> = BTreeMap::new();
        while let Some(result) = self.clients.join_next().await {
            let (operation, latencies) = result??;
            by_operation.entry(operation).or_default().extend(latencies);
        }
        let mut summaries = Vec::new();
        for (operation, mut latencies) in by_operation {
            latencies.sort_unstable();
            let count = latencies.len();
            let max_ms = latencies.last().context("a client never started")?.as_millis();
            let median_ms = latencies[count / 2].as_millis();
            summaries
                .push(format!("{operation:?} {count} times, median {median_ms} ms, at most {max_ms} ms"));
        }
        Ok(summaries.join("; "))
    }
}

impl Operation {
    async fn repeat(
        self,
        client: RdbClient,
        records: u64,
        seed: u64,
        stop: CancellationToken,
    ) -> Result<(Self, Vec<Duration>)> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut latencies = Vec::new();
        while !stop.is_cancelled() {
            let number = rng.random_range(0..records);
            let started = Instant::now();
            self.run(&client, number).await.with_context(|| format!("{self:?} of record {number}"))?;
            latencies.push(started.elapsed());
            let is_bulk = matches!(self, Self::Scan | Self::Watch);
            sleep(if is_bulk { 10 * PACE } else { PACE }).await;
        }
        Ok((self, latencies))
    }

    async fn run(self, client: &RdbClient, number: u64) -> Result<()> {
        match self {
            Self::Get => objects::get(client, STRONG, number).await?,
            Self::Put => {
                let request = CommitRequest {
                    namespace: STRONG.to_owned(),
                    writes: vec![objects::put(number)],
                    idempotency_id: idempotency_id(),
                    ..CommitRequest::default()
                };
                client.commit(request).await?;
            }
            Self::Scan => {
                let key = objects::key(number);
                let prefix = &key.as_bytes()[..key.len() - "0000.jpg".len()];
                client.scan_prefix(STRONG, prefix).try_next().await?.context("the scan found nothing")?;
            }
            Self::Watch => {
                let revision = client.get(STRONG, objects::key(number)).await?.revision;
                let from = revision - number % revision.min(10_000);
                client.watch(STRONG, "", from).await?.try_next().await?.context("the watch ended")?;
            }
        }
        Ok(())
    }
}
