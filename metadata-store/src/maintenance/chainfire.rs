//! Operator access to ChainFire. The fence is a migration gate that points at ChainFire itself, which
//! services of every release treat as an outage.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use chainfire_client::{Client, PageRequest};
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
};

use super::RestoreTarget;
use crate::{
    Backend, ChainFireStore, Credentials, Location, Namespace, OpenError, Record, StoreError, Write,
    chainfire::{self, gate, transaction},
    wire,
};

const PAGE_RECORDS_MAX: u32 = 256;

/// The state of a service's key prefix in ChainFire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum GateState {
    /// The service can read and write there.
    Open,
    /// A restore has fenced the service off.
    Fenced,
    /// A migration is in its cutover, and can still be rolled back.
    Migrating,
    /// A migration to FlareDB is complete.
    Migrated,
    /// The records were copied to a store other than FlareDB.
    Copied,
}

/// One service's keys in ChainFire.
#[derive(Debug, Clone)]
pub struct ChainFireAdmin {
    client: Client,
    namespace: Namespace,
}

impl ChainFireAdmin {
    /// Connects to the cluster.
    pub async fn connect(
        endpoints: Vec<String>,
        timeout: Duration,
        credentials: Credentials,
        namespace: Namespace,
    ) -> Result<Self, OpenError> {
        let client = chainfire::connect(endpoints, timeout, credentials).await?;
        Ok(Self { client, namespace })
    }

    /// The records as the service sees them.
    pub fn store(&self) -> ChainFireStore {
        ChainFireStore::over(self.client.clone(), self.namespace)
    }

    /// Reads the gate and the rollback position at one revision.
    pub async fn gate_state(&self) -> Result<GateState, StoreError> {
        let rollback_key = format!("/metadata-moves/{}/back", self.namespace.name);
        let keys = [self.gate_key(), rollback_key.into()];
        let success = keys.map(|key| transaction::read(key, false)).into();
        let request = TxnRequest { success, ..TxnRequest::default() };
        let response = self.client.txn_repeatable(request).await.map_err(StoreError::unavailable)?;
        let mut records = response.responses.into_iter().map(|read| match read.response {
            Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
            _ => None,
        });
        let gate = records.next().flatten();
        let can_roll_back = records.next().flatten().is_some();
        Ok(match gate {
            None => GateState::Open,
            Some(gate) if gate.value == fence_value() => GateState::Fenced,
            Some(_) if can_roll_back => GateState::Migrating,
            Some(gate) => match serde_json::from_slice(&gate.value) {
                Ok(Location { backend: Backend::Flaredb, .. }) => GateState::Migrated,
                _ => GateState::Copied,
            },
        })
    }

    fn gate_key(&self) -> Bytes {
        gate::key(&self.namespace)
    }

    fn is_fenced(&self) -> Compare {
        Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Value.into(),
            key: self.gate_key(),
            target_union: Some(TargetUnion::Value(fence_value())),
            ..Compare::default()
        }
    }

    async fn commit_if(&self, compare: Compare, success: Vec<RequestOp>) -> Result<bool, StoreError> {
        let request = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        match self.client.txn_repeatable(request).await {
            Ok(response) => Ok(response.succeeded),
            Err(error) if error.is_definite() => Err(StoreError::unavailable(error)),
            Err(error) => Err(StoreError::Indeterminate { id: None, source: error.into() }),
        }
    }
}

#[async_trait]
impl RestoreTarget for ChainFireAdmin {
    async fn fence(&self) -> Result<(), StoreError> {
        let is_open = transaction::at_revision(self.gate_key(), 0);
        self.commit_if(is_open, vec![put(self.gate_key(), fence_value())]).await?;
        match self.gate_state().await? {
            GateState::Fenced => Ok(()),
            _ => Err(StoreError::unavailable("the records were migrated out of ChainFire")),
        }
    }

    async fn read(&self, from: Bytes) -> Result<Vec<Record>, StoreError> {
        let (first, end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let gate = self.gate_key();
        let mut start = first.max(from);
        loop {
            let range = KeyRange::new(start, end.clone());
            let request = PageRequest { range, limit: PAGE_RECORDS_MAX, revision: 0 };
            let page = self.client.page(request).await.map_err(StoreError::unavailable)?;
            let mut records = Vec::new();
            for record in page.records.into_iter().filter(|record| record.key != gate) {
                records.push(wire::record(&record.key, record.value, record.mod_revision.unsigned_abs())?);
            }
            match page.next {
                Some(next) if records.is_empty() => start = next,
                _ => return Ok(records),
            }
        }
    }

    async fn write(&self, writes: Vec<Write>) -> Result<(), StoreError> {
        let mut operations = Vec::new();
        for write in writes {
            self.namespace.check_key(write.key())?;
            operations.push(match write {
                Write::Put { key, value } => put(key.into(), value),
                Write::Delete { key } => delete(key.into()),
            });
        }
        if self.commit_if(self.is_fenced(), operations).await? {
            return Ok(());
        }
        Err(StoreError::unavailable("another process has lifted the restore's fence"))
    }

    async fn release(&self) -> Result<(), StoreError> {
        let revision = self.client.revision().await.map_err(StoreError::unavailable)?;
        self.client.compact(revision).await.map_err(StoreError::unavailable)?;
        self.commit_if(self.is_fenced(), vec![delete(self.gate_key())]).await.map(drop)
    }
}

/// Services quote the endpoint in their errors, and never connect to it.
pub(crate) fn fence_value() -> Bytes {
    let endpoints = vec!["(fenced until `photon restore` finishes)".to_owned()];
    gate::encode(&Location { backend: Backend::Chainfire, endpoints })
}

fn put(key: Bytes, value: Bytes) -> RequestOp {
    let request = PutRequest { key, value, ..PutRequest::default() };
    RequestOp { request: Some(Request::RequestPut(request)) }
}

fn delete(key: Bytes) -> RequestOp {
    let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    RequestOp { request: Some(Request::RequestDeleteRange(request)) }
}
