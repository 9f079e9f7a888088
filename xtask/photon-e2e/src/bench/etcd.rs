//! Load clients for the etcd v3 API, used against both etcd and ChainFire.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest,
    compare::{CompareResult, CompareTarget, TargetUnion},
    kv_client::KvClient,
    request_op::Request,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use photon_runtime::client::ClientTls;
use tonic::transport::Channel;

use super::{
    EndpointSelection,
    load::Client,
    results::note_program,
    workload::{
        CONNECTIONS, FILL_CONCURRENCY, Operation, OwnKeys, Round, all_batches, assign_connections, batch,
        is_write, key, value,
    },
};
use crate::etcd::Etcd;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates clients for one cluster.
#[derive(Debug)]
pub(super) struct EtcdConnector {
    /// Each node's URL.
    pub(super) urls: Vec<String>,
    /// The leader's URL.
    pub(super) leader: String,
    pub(super) credentials: ClientTls,
    /// The nodes to use when there are several clients.
    pub(super) endpoints: EndpointSelection,
}

/// Notes the version of the `etcd` in `PATH`, and returns its name for the result rows.
pub(super) fn peer_name() -> Result<String> {
    note_program("etcd", "etcd", "--version")?;
    Ok("etcd".to_owned())
}

impl EtcdConnector {
    /// Waits for the cluster to elect a leader and records its endpoints.
    pub(super) async fn for_cluster(etcd: &Etcd, endpoints: EndpointSelection) -> Result<Self> {
        let credentials = etcd.credentials().clone();
        Ok(Self { urls: etcd.urls(), leader: etcd.leader().await?, credentials, endpoints })
    }

    /// Creates the clients for a round.
    pub(super) async fn clients(&self, round: Round) -> Result<Vec<EtcdLoadClient>> {
        let client =
            |(channel, keys)| EtcdLoadClient { operation: round.operation, kv: KvClient::new(channel), keys };
        let channels = self.channels(round.clients).await?;
        Ok(assign_connections(&channels, round).map(client).collect())
    }

    /// Opens the connections that `clients` clients share. A single client connects to the leader.
    pub(super) async fn channels(&self, clients: u32) -> Result<Vec<Channel>> {
        let uses_all_nodes = clients > 1 && self.endpoints == EndpointSelection::All;
        let urls = if uses_all_nodes { self.urls.clone() } else { vec![self.leader.clone()] };
        let mut channels = Vec::new();
        for (_, url) in (0..CONNECTIONS.min(clients)).zip(urls.iter().cycle()) {
            channels.push(self.credentials.endpoint(url)?.timeout(CALL_TIMEOUT).connect().await?);
        }
        Ok(channels)
    }

    /// Writes every key of the workload.
    pub(super) async fn fill(&self) -> Result<()> {
        let round = Round { operation: Operation::Batch, clients: 1, number: 0 };
        let client = self.clients(round).await?.pop().context("expected one client")?;
        let writes = stream::iter(all_batches()).map(|first| client.batch(first));
        writes.buffer_unordered(FILL_CONCURRENCY).try_collect().await
    }
}

#[derive(Debug)]
pub(super) struct EtcdLoadClient {
    operation: Operation,
    kv: KvClient<Channel>,
    keys: OwnKeys,
}

impl Client for EtcdLoadClient {
    async fn operate(&mut self, number: u64) -> Result<()> {
        match self.operation {
            Operation::Put => self.put(number).await,
            Operation::Get => self.get(number).await,
            Operation::Mix if is_write(number) => self.put(number).await,
            Operation::Mix => self.get(number).await,
            Operation::Swap => self.swap(number, Vec::new()).await,
            Operation::ReadAndSwap => self.read_and_swap(number).await,
            Operation::Batch => self.batch(number).await,
        }
    }
}

impl EtcdLoadClient {
    /// Creates a client that only sends puts.
    pub(super) fn writer(channel: Channel) -> Self {
        let operation = Operation::Put;
        let keys = OwnKeys::new(String::new());
        Self { operation, kv: KvClient::new(channel), keys }
    }

    pub(super) async fn put(&self, number: u64) -> Result<()> {
        self.kv.clone().put(put_request(key(number))).await?;
        Ok(())
    }

    async fn get(&self, number: u64) -> Result<()> {
        let count = self.kv.clone().range(range_request(key(number))).await?.into_inner().kvs.len();
        ensure!(count == 1, "expected one record for an existing key, found {count}");
        Ok(())
    }

    /// Writes several keys atomically.
    async fn batch(&self, number: u64) -> Result<()> {
        let put = |number| operation(Request::RequestPut(put_request(key(number))));
        let request = TxnRequest { success: batch(number).map(put).collect(), ..TxnRequest::default() };
        let response = self.kv.clone().txn(request).await?.into_inner();
        ensure!(response.succeeded, "an unconditional batch was refused");
        Ok(())
    }

    async fn read_and_swap(&mut self, number: u64) -> Result<()> {
        let (key, _) = self.keys.pick(number);
        self.swap(number, vec![operation(Request::RequestRange(range_request(key)))]).await
    }

    /// Compares and swaps one of this client's keys. The operations in `success` run first in the same
    /// transaction.
    async fn swap(&mut self, number: u64, mut success: Vec<RequestOp>) -> Result<()> {
        let (key, expected_revision) = self.keys.pick(number);
        let expected_revision = i64::try_from(expected_revision).context("revision out of range")?;
        success.push(operation(Request::RequestPut(put_request(key.clone()))));
        let compare = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone().into(),
            target_union: Some(TargetUnion::ModRevision(expected_revision)),
            ..Compare::default()
        };
        let request = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        let response = self.kv.txn(request).await?.into_inner();
        ensure!(response.succeeded, "an uncontended swap failed");
        let revision = response.header.map_or(0, |header| header.revision);
        self.keys.set_version(key, u64::try_from(revision).context("a negative revision")?);
        Ok(())
    }
}

fn put_request(key: Vec<u8>) -> PutRequest {
    PutRequest { key: key.into(), value: value(), ..PutRequest::default() }
}

fn range_request(key: Vec<u8>) -> RangeRequest {
    RangeRequest { key: key.into(), ..RangeRequest::default() }
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}
