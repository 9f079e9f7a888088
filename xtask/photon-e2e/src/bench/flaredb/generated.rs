//! Load clients that use FlareDB's generated stubs as the etcd clients use etcd's: one unary call per operation.

use anyhow::{Result, ensure};
use flaredb_proto::v1::{CasRequest, CommitRequest, GetRequest, kv_cas_client::KvCasClient};
use photon_runtime::client::BearerToken;
use tonic::{service::interceptor::InterceptedService, transport::Channel};

use super::{NAMESPACE, native::put};
use crate::bench::{
    etcd::EtcdConnector,
    load::Client,
    workload::{Operation, OwnKeys, Round, assign_connections, batch, is_write, key, value},
};

pub(super) struct GeneratedClient {
    operation: Operation,
    keys: OwnKeys,
    stub: KvCasClient<InterceptedService<Channel, BearerToken>>,
}

pub(super) async fn clients(connector: &EtcdConnector, round: Round) -> Result<Vec<GeneratedClient>> {
    let channels = connector.channels(round.clients).await?;
    let client = |(channel, keys)| GeneratedClient {
        operation: round.operation,
        keys,
        stub: KvCasClient::with_interceptor(channel, connector.credentials.bearer()),
    };
    Ok(assign_connections(&channels, round).map(client).collect())
}

impl Client for GeneratedClient {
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

impl GeneratedClient {
    async fn commit(&mut self, numbers: impl Iterator<Item = u64>) -> Result<()> {
        let writes = numbers.map(put).collect();
        let request = CommitRequest { namespace: NAMESPACE.to_owned(), writes, ..Default::default() };
        ensure!(self.stub.commit(request).await?.get_ref().success, "an unconditional batch was refused");
        Ok(())
    }

    async fn get(&mut self, number: u64) -> Result<()> {
        let request = GetRequest { namespace: NAMESPACE.to_owned(), key: key(number).into() };
        ensure!(self.stub.get(request).await?.get_ref().found, "FlareDB did not find an existing record");
        Ok(())
    }

    async fn swap(&mut self, number: u64) -> Result<()> {
        let (key, expected_version) = self.keys.pick(number);
        let request = CasRequest {
            namespace: NAMESPACE.to_owned(),
            key: key.clone().into(),
            value: value(),
            expected_version,
            ..CasRequest::default()
        };
        let response = self.stub.compare_and_swap(request).await?.into_inner();
        ensure!(response.success, "FlareDB rejected an uncontended swap");
        self.keys.set_version(key, response.new_version);
        Ok(())
    }
}
