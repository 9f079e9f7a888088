//! Load clients that use `flaredb-client`, as our services do.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use flaredb_client::{RdbClient, Swap};
use flaredb_proto::v1::{CommitRequest, Write, write::Op as WriteOp};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::JoinSet;

use super::NAMESPACE;
use crate::{
    bench::{
        load::Client,
        workload::{
            CONNECTIONS, FILL_CONCURRENCY, Operation, OwnKeys, Round, all_batches, assign_connections, batch,
            is_write, key, value,
        },
    },
    cloud::Cloud,
};

const UNRELATED_WATCHES: usize = 1_000;

/// Generates a commit's idempotency id.
pub(super) type IdGenerator = fn() -> Bytes;

#[derive(Debug)]
pub(super) struct NativeClient {
    operation: Operation,
    new_id: IdGenerator,
    keys: OwnKeys,
    client: RdbClient,
}

/// Creates the clients for a round.
pub(super) async fn clients(cloud: &Cloud, round: Round, new_id: IdGenerator) -> Result<Vec<NativeClient>> {
    let connections = connect(cloud, round.clients).await?;
    let client = |(client, keys)| NativeClient { operation: round.operation, new_id, keys, client };
    Ok(assign_connections(&connections, round).map(client).collect())
}

/// Opens the connections that `clients` clients share.
pub(super) async fn connect(cloud: &Cloud, clients: u32) -> Result<Vec<RdbClient>> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS.min(clients) {
        let client = cloud.rdb().await?;
        // A write discovers the leader, which any long-lived client already knows.
        let writes = vec![put(0)];
        client
            .commit(CommitRequest { namespace: NAMESPACE.to_owned(), writes, ..Default::default() })
            .await?;
        connections.push(client);
    }
    Ok(connections)
}

/// Writes every key of the workload.
pub(super) async fn fill(cloud: &Cloud) -> Result<()> {
    let round = Round { operation: Operation::Batch, clients: 1, number: 0 };
    let client = clients(cloud, round, Bytes::new).await?.pop().context("expected one client")?;
    let writes = stream::iter(all_batches()).map(|first| client.commit(batch(first)));
    writes.buffer_unordered(FILL_CONCURRENCY).try_collect().await
}

/// Opens watches on prefixes that the workload never writes. Each task reads one's progress notifications.
pub(super) async fn open_unrelated_watches(cloud: &Cloud) -> Result<JoinSet<Result<()>>> {
    let connections = connect(cloud, CONNECTIONS).await?;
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

impl Client for NativeClient {
    async fn operate(&mut self, number: u64) -> Result<()> {
        match self.operation {
            Operation::Put => self.commit([number].into_iter()).await,
            Operation::Mix if is_write(number) => self.commit([number].into_iter()).await,
            Operation::Get | Operation::Mix => self.get(number).await,
            Operation::Swap | Operation::ReadAndSwap => self.swap(number).await,
            Operation::Batch => self.commit(batch(number)).await,
        }
    }
}

impl NativeClient {
    async fn commit(&self, numbers: impl Iterator<Item = u64>) -> Result<()> {
        let request = CommitRequest {
            namespace: NAMESPACE.to_owned(),
            writes: numbers.map(put).collect(),
            idempotency_id: (self.new_id)(),
            ..Default::default()
        };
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
        match self.client.cas_put(NAMESPACE, key.clone(), value(), expected).await? {
            Swap::Done(version) => self.keys.set_version(key, version),
            Swap::Conflict { .. } => bail!("FlareDB rejected an uncontended swap"),
        }
        Ok(())
    }
}

/// Builds a put for the workload key with this number.
pub(super) fn put(number: u64) -> Write {
    Write { key: key(number).into(), op: Some(WriteOp::Put(value())) }
}
