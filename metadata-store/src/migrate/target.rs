//! FlareDB's side of a move.

use bytes::Bytes;
use flaredb_client::{Error, RdbClient, ScanRequest, WatchResponse};
use flaredb_proto::v1::{
    self, BeginImportRequest, EndImportRequest, ImportRequest, ImportedRevision, LeaveRequest, Record,
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::{MigrateError, digest::Leaf, lock::Lock, throttle::Priority};
use crate::Namespace;

/// The cluster that the records go to.
#[derive(Debug, Clone)]
pub(super) struct Target {
    client: RdbClient,
    namespace: Namespace,
    /// Where the namespace says that the records come from.
    chainfire: Vec<String>,
}

impl Target {
    pub(super) fn new(client: RdbClient, namespace: Namespace, chainfire: Vec<String>) -> Target {
        Target { client, namespace, chainfire }
    }

    /// The namespace, if there is one.
    pub(super) async fn describe(&self) -> Result<Option<v1::Namespace>, MigrateError> {
        match self.client.namespaces().describe(self.namespace.name).await {
            Ok(namespace) => Ok(Some(namespace)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Begins to take in records as of a revision of the source, or goes on with that. What was there before is forgotten if
    /// it was opened at the revision that is named, which is that of records that have gone back.
    pub(super) async fn begin(
        &self,
        lock: &Lock,
        revision: i64,
        anew: bool,
        opened_at: u64,
    ) -> Result<v1::Namespace, MigrateError> {
        let request = BeginImportRequest {
            namespace: self.namespace.name.to_owned(),
            key_prefix: self.namespace.prefix.into(),
            epoch: lock.epoch(),
            endpoints: self.chainfire.clone(),
            revision: u64::try_from(revision).unwrap_or(0),
            anew,
            opened_at,
        };
        Ok(self.client.moves().begin_import(request).await?)
    }

    /// Takes in records; `copied`: these were the last.
    pub(super) async fn take_records(
        &self,
        lock: &Lock,
        records: Vec<Leaf>,
        copied: bool,
    ) -> Result<v1::Namespace, MigrateError> {
        let record = |Leaf { key, version, value, .. }| Record { key, value, version };
        let records = records.into_iter().map(record).collect();
        self.import(lock, ImportRequest { records, copied, ..ImportRequest::default() }).await
    }

    /// Takes in whole revisions.
    pub(super) async fn take_revisions(
        &self,
        lock: &Lock,
        revisions: Vec<ImportedRevision>,
    ) -> Result<v1::Namespace, MigrateError> {
        self.import(lock, ImportRequest { revisions, ..ImportRequest::default() }).await
    }

    async fn import(&self, lock: &Lock, request: ImportRequest) -> Result<v1::Namespace, MigrateError> {
        let namespace = self.namespace.name.to_owned();
        let request = ImportRequest { namespace, epoch: lock.epoch(), ..request };
        Ok(self.client.moves().import(request).await?)
    }

    /// Opens the namespace, which holds everything up to a revision of the source.
    pub(super) async fn open(&self, lock: &Lock, revision: i64) -> Result<(), MigrateError> {
        let request = EndImportRequest {
            namespace: self.namespace.name.to_owned(),
            epoch: lock.epoch(),
            revision: u64::try_from(revision).unwrap_or(0),
        };
        self.client.moves().end_import(request).await?;
        Ok(())
    }

    /// Closes the namespace, under the epoch of whoever moves the records.
    pub(super) async fn leave(&self) -> Result<(), MigrateError> {
        let namespace = self.client.namespaces().describe(self.namespace.name).await?;
        let request = LeaveRequest {
            namespace: namespace.name,
            epoch: namespace.r#move.map_or(0, |known| known.epoch),
            endpoints: self.chainfire.clone(),
        };
        self.client.moves().leave(request).await?;
        Ok(())
    }

    /// Every record as of a revision.
    pub(super) fn records(
        &self,
        revision: u64,
        haste: Priority,
    ) -> impl Stream<Item = Result<Leaf, MigrateError>> + use<> {
        let client = self.client.clone();
        let limit = haste.page_records();
        let first = ScanRequest { revision, limit, ..self.scan(Bytes::new(), Bytes::new()) };
        let pages = stream::try_unfold(Some(first), move |request| {
            let client = client.clone();
            async move {
                let Some(request) = request else { return Ok::<_, MigrateError>(None) };
                let page = client.scan_page(request.clone()).await?;
                let next = ScanRequest { start_key: page.next_key, revision: page.revision, ..request };
                Ok(Some((page.records, (!next.start_key.is_empty()).then_some(next))))
            }
        });
        pages.map_ok(|page| stream::iter(page.into_iter().map(leaf)).map(Ok)).try_flatten()
    }

    /// A record as it is now.
    pub(super) async fn record(&self, key: Bytes) -> Result<Option<Leaf>, MigrateError> {
        let end = [&key[..], &[0]].concat().into();
        Ok(self.client.scan_page(self.scan(key, end)).await?.records.pop().map(leaf))
    }

    fn scan(&self, start_key: Bytes, end_key: Bytes) -> ScanRequest {
        let namespace = self.namespace.name.to_owned();
        ScanRequest { namespace, start_key, end_key, moving: true, ..ScanRequest::default() }
    }

    /// What happens from a revision on.
    pub(super) async fn changes(
        &self,
        from: u64,
    ) -> Result<impl Stream<Item = Result<WatchResponse, Error>> + use<>, MigrateError> {
        Ok(self.client.watch(self.namespace.name, self.namespace.prefix, from).await?)
    }
}

fn leaf(record: Record) -> Leaf {
    Leaf { key: record.key, version: record.version, value: record.value, leased: false }
}
