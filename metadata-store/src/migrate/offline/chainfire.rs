//! ChainFire or etcd in an offline copy. The gate is the fence, and every write compares the migration lock.

use std::pin::pin;

use async_trait::async_trait;
use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{Compare, RequestOp},
};
use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};

use super::{CopyError, Side, State};
use crate::{
    Location, StoreError,
    chainfire::{gate, transaction::at_revision},
    migrate::{
        digest::Leaf,
        lock::Lock,
        source::{Source, delete, key_exists, put},
        throttle::Priority,
    },
};

/// The gate's value. Services read it as a [`Location`].
#[derive(Serialize, Deserialize)]
struct Gate {
    #[serde(flatten)]
    location: Location,
    #[serde(default)]
    receiving: bool,
}

pub(super) struct ChainFireSide {
    keys: Source,
    lock: Lock,
    gate: Bytes,
}

impl ChainFireSide {
    pub(super) fn new(keys: Source, lock: Lock) -> Self {
        Self { gate: gate::key(&keys.namespace), keys, lock }
    }

    async fn commit(&self, compares: Vec<Compare>, writes: Vec<RequestOp>) -> Result<(), CopyError> {
        let revision = self.keys.write(&self.lock, compares, writes).await?;
        let changed = || StoreError::unavailable("another process wrote to the target").into();
        revision.map(drop).ok_or_else(changed)
    }

    async fn put_gate(&self, compares: Vec<Compare>, gate: Gate) -> Result<(), CopyError> {
        let value = serde_json::to_vec(&gate).map_err(StoreError::unavailable)?;
        self.commit(compares, vec![put(self.gate.clone(), value.into())]).await
    }
}

#[async_trait]
impl Side for ChainFireSide {
    async fn state(&self) -> Result<State, CopyError> {
        if self.keys.gate().await?.is_some_and(|gate| gate.rollback_position.is_some()) {
            return Err(CopyError::Migrating);
        }
        let Some(record) = self.keys.record(self.gate.clone()).await? else { return Ok(State::Active) };
        if record.value == crate::maintenance::fence_value() {
            return Err(CopyError::Restoring);
        }
        let corrupt = |error| StoreError::corrupt(String::from_utf8_lossy(&self.gate), error);
        let gate: Gate = serde_json::from_slice(&record.value).map_err(corrupt)?;
        Ok(if gate.receiving { State::Receiving(gate.location) } else { State::Retired(gate.location) })
    }

    async fn revision(&self) -> Result<u64, CopyError> {
        Ok(self.keys.revision().await?.unsigned_abs())
    }

    async fn read(&self, after: &[u8]) -> Result<Vec<Leaf>, CopyError> {
        let mut pages = pin!(self.keys.pages(0, after, Priority::High));
        while let Some(page) = pages.try_next().await? {
            // A page that held only the gate is empty.
            if !page.is_empty() {
                return Ok(page);
            }
        }
        Ok(Vec::new())
    }

    async fn claim(&self, source: &Location, _revision: u64) -> Result<(), CopyError> {
        let compare = match self.state().await? {
            State::Active => {
                let prefix = self.keys.namespace.prefix.as_bytes().to_vec();
                let (key, range_end) = KeyRange::prefix(prefix).into_request();
                Compare { range_end, ..at_revision(key, 0) }
            }
            State::Receiving(_) | State::Retired(_) => key_exists(self.gate.clone()),
        };
        self.put_gate(vec![compare], Gate { location: source.clone(), receiving: true }).await?;
        Ok(self.keys.clear(&self.lock).await?)
    }

    async fn write(&self, records: Vec<Leaf>) -> Result<(), CopyError> {
        let writes = records.into_iter().map(|record| put(record.key, record.value)).collect();
        self.commit(vec![key_exists(self.gate.clone())], writes).await
    }

    async fn retire(&self, target: &Location) -> Result<(), CopyError> {
        self.put_gate(Vec::new(), Gate { location: target.clone(), receiving: false }).await
    }

    async fn activate(&self, _revision: u64) -> Result<(), CopyError> {
        self.commit(vec![key_exists(self.gate.clone())], vec![delete(self.gate.clone())]).await
    }

    async fn hold(&self) -> CopyError {
        self.lock.until_lost().await.into()
    }

    async fn close(self: Box<Self>) {
        if let Err(error) = self.lock.release().await {
            tracing::warn!(%error, "could not release the migration lock; it will expire");
        }
    }
}
