//! Access to an embedded store's engine regardless of its namespace's state. Offline copies use it directly.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use flaredb_engine::{Region, ScanRange};
use flaredb_proto::v1::{self, flare_request::Command};

use super::{read::ReadLimiter, writer::Writer};
use crate::{Namespace, OpenError, StoreError};

pub(crate) struct RawStore {
    pub(super) region: Region,
    pub(super) reads: ReadLimiter,
    pub(super) writer: Writer,
}

impl RawStore {
    pub(crate) async fn open(dir: &Path, namespace: Namespace, timeout: Duration) -> Result<Self, OpenError> {
        let path = dir.to_owned();
        let open_error = |source| OpenError::Folder { path: dir.to_owned(), source };
        let result = tokio::task::spawn_blocking(move || super::open_region(&path)).await;
        let region = result.map_err(|error| open_error(error.into()))?.map_err(open_error)?;
        let writer =
            Writer::start(region.clone(), namespace, timeout).map_err(|error| open_error(error.into()))?;
        Ok(Self { region, reads: ReadLimiter::new(timeout), writer })
    }

    pub(crate) fn namespace(&self, name: &str) -> Option<v1::Namespace> {
        self.region.namespace(name).map(Into::into)
    }

    /// Returns the first non-empty page of records at or after `start`.
    pub(crate) async fn scan(&self, name: &str, mut start: Bytes) -> Result<Vec<v1::Record>, StoreError> {
        let Some(id) = self.region.namespace(name).map(|info| info.id) else { return Ok(Vec::new()) };
        let records = loop {
            let region = self.region.clone();
            let range = ScanRange { start, value_bytes_max: usize::MAX, ..ScanRange::default() };
            let page = self.reads.run(move || region.scan(id, range)).await?;
            match page.next {
                Some(next) if page.records.is_empty() => start = next,
                _ => break page.records,
            }
        };
        let records = records.into_iter().map(|record| v1::Record {
            key: record.key,
            value: record.value,
            version: record.version,
        });
        Ok(records.collect())
    }

    pub(crate) async fn change_namespace(&self, command: Command) -> Result<(), StoreError> {
        self.writer.change_namespace(command).await
    }
}
