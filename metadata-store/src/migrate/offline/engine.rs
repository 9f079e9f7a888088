//! FlareDB or an embedded store in an offline copy. Both apply the engine's import commands.
//!
//! Each claim takes a new epoch, which fences off an earlier copy to the same store.

use std::{
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use flaredb_client::{Error, RdbClient, ScanRequest};
use flaredb_proto::v1::{
    self, BeginImportRequest, EndImportRequest, ImportRequest, LeaveRequest, Move, Record,
    flare_request::Command, r#move::State as MoveState,
};

use super::{CopyError, Side, State};
#[cfg(feature = "embedded")]
use crate::embedded::RawStore;
use crate::{
    Location, Namespace, StoreError,
    migrate::{MigrateError, digest::Leaf},
};

/// Access to a namespace that may be closed to its service.
#[async_trait]
pub(super) trait Engine: Send + Sync + 'static {
    async fn describe(&self, name: &str) -> Result<Option<v1::Namespace>, CopyError>;

    /// Returns a page of records at or after `start`. It is empty if the namespace does not exist.
    async fn records(&self, name: &str, start: Bytes) -> Result<Vec<Record>, CopyError>;

    async fn execute(&self, command: Command) -> Result<(), CopyError>;
}

pub(super) struct EngineSide<E> {
    engine: E,
    namespace: Namespace,
    /// The epoch of this copy's claim.
    epoch: AtomicU64,
}

impl<E: Engine> EngineSide<E> {
    pub(super) fn new(engine: E, namespace: Namespace) -> Self {
        Self { engine, namespace, epoch: AtomicU64::new(0) }
    }

    async fn last_move(&self) -> Result<Option<Move>, CopyError> {
        Ok(self.engine.describe(self.namespace.name).await?.and_then(|namespace| namespace.r#move))
    }

    async fn import(&self, records: Vec<Record>, copied: bool) -> Result<(), CopyError> {
        let request = ImportRequest {
            namespace: self.namespace.name.to_owned(),
            epoch: self.epoch.load(Ordering::Relaxed),
            records,
            copied,
            ..ImportRequest::default()
        };
        self.engine.execute(Command::Import(request)).await
    }
}

#[async_trait]
impl<E: Engine> Side for EngineSide<E> {
    async fn state(&self) -> Result<State, CopyError> {
        let Some(last) = self.last_move().await? else { return Ok(State::Active) };
        Ok(match last.state() {
            MoveState::Here => State::Active,
            MoveState::Arriving => State::Receiving(Location::from_redirect(&last.endpoints)),
            MoveState::Gone => State::Retired(Location::from_redirect(&last.endpoints)),
        })
    }

    async fn revision(&self) -> Result<u64, CopyError> {
        Ok(self.engine.describe(self.namespace.name).await?.map_or(0, |namespace| namespace.revision))
    }

    async fn read(&self, after: &[u8]) -> Result<Vec<Leaf>, CopyError> {
        let start = if after.is_empty() { Bytes::new() } else { [after, &[0]].concat().into() };
        let records = self.engine.records(self.namespace.name, start).await?;
        let leaf = |Record { key, value, version }| Leaf { key, version, value, leased: false };
        Ok(records.into_iter().map(leaf).collect())
    }

    async fn claim(&self, source: &Location, revision: u64) -> Result<(), CopyError> {
        let last = self.last_move().await?.unwrap_or_default();
        let epoch = last.epoch + 1;
        self.epoch.store(epoch, Ordering::Relaxed);
        let request = BeginImportRequest {
            namespace: self.namespace.name.to_owned(),
            key_prefix: self.namespace.prefix.into(),
            epoch,
            endpoints: source.to_redirect(),
            revision,
            anew: true,
            opened_at: last.opened_at,
        };
        self.engine.execute(Command::BeginImport(request)).await
    }

    async fn write(&self, records: Vec<Leaf>) -> Result<(), CopyError> {
        let record = |Leaf { key, version, value, .. }| Record { key, value, version };
        self.import(records.into_iter().map(record).collect(), false).await
    }

    async fn retire(&self, target: &Location) -> Result<(), CopyError> {
        if let State::Retired(other) = self.state().await?
            && !other.is_same_store(target)
        {
            return Err(CopyError::StaleSource(other));
        }
        let request = LeaveRequest {
            namespace: self.namespace.name.to_owned(),
            epoch: self.last_move().await?.map_or(0, |last| last.epoch),
            endpoints: target.to_redirect(),
        };
        self.engine.execute(Command::Leave(request)).await
    }

    async fn activate(&self, revision: u64) -> Result<(), CopyError> {
        self.import(Vec::new(), true).await?;
        let request = EndImportRequest {
            namespace: self.namespace.name.to_owned(),
            epoch: self.epoch.load(Ordering::Relaxed),
            revision,
        };
        self.engine.execute(Command::EndImport(request)).await
    }
}

#[async_trait]
impl Engine for RdbClient {
    async fn describe(&self, name: &str) -> Result<Option<v1::Namespace>, CopyError> {
        if_found(self.namespaces().describe(name).await)
    }

    async fn records(&self, name: &str, mut start: Bytes) -> Result<Vec<Record>, CopyError> {
        loop {
            let namespace = name.to_owned();
            let request = ScanRequest { namespace, start_key: start, moving: true, ..ScanRequest::default() };
            let Some(page) = if_found(self.scan_page(request).await)? else { return Ok(Vec::new()) };
            if !page.records.is_empty() || page.next_key.is_empty() {
                return Ok(page.records);
            }
            start = page.next_key;
        }
    }

    async fn execute(&self, command: Command) -> Result<(), CopyError> {
        let result = match command {
            Command::BeginImport(request) => self.moves().begin_import(request).await,
            Command::Import(request) => self.moves().import(request).await,
            Command::EndImport(request) => self.moves().end_import(request).await,
            Command::Leave(request) => self.moves().leave(request).await,
            _ => return Err(StoreError::invalid("command", "another kind", "a migration step").into()),
        };
        result.map_err(MigrateError::from)?;
        Ok(())
    }
}

fn if_found<T>(result: Result<T, Error>) -> Result<Option<T>, CopyError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(MigrateError::from(error).into()),
    }
}

#[cfg(feature = "embedded")]
#[async_trait]
impl Engine for RawStore {
    async fn describe(&self, name: &str) -> Result<Option<v1::Namespace>, CopyError> {
        Ok(self.namespace(name))
    }

    async fn records(&self, name: &str, start: Bytes) -> Result<Vec<Record>, CopyError> {
        Ok(self.scan(name, start).await?)
    }

    async fn execute(&self, command: Command) -> Result<(), CopyError> {
        Ok(self.change_namespace(command).await?)
    }
}

#[cfg(feature = "embedded")]
pub(super) async fn embedded(
    dir: &Path,
    namespace: Namespace,
    timeout: Duration,
) -> Result<Box<dyn Side>, CopyError> {
    let store = RawStore::open(dir, namespace, timeout).await?;
    if dir.join(crate::maintenance::FENCE_FILE).exists() {
        return Err(CopyError::Restoring);
    }
    Ok(Box::new(EngineSide::new(store, namespace)))
}

#[cfg(not(feature = "embedded"))]
pub(super) async fn embedded(
    dir: &Path,
    _namespace: Namespace,
    _timeout: Duration,
) -> Result<Box<dyn Side>, CopyError> {
    let source = "this program is built without the embedded backend; use the full photon binary".into();
    Err(crate::OpenError::Folder { path: dir.to_owned(), source }.into())
}
