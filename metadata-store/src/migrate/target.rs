//! The FlareDB side of a migration.

use bytes::Bytes;
use flaredb_client::{Error, RdbClient, ScanRequest, WatchResponse};
use flaredb_proto::{
    limits::KEY_BYTES_MAX,
    v1::{self, BeginImportRequest, EndImportRequest, ImportRequest, ImportedRevision, LeaveRequest, Record},
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::{MigrateError, digest::Leaf, lock::Lock, throttle::Priority};
use crate::Namespace;

/// The cluster to which the records are migrated.
#[derive(Debug, Clone)]
pub(super) struct Target {
    client: RdbClient,
    namespace: Namespace,
    /// The endpoints to which the namespace redirects while it is closed.
    chainfire_endpoints: Vec<String>,
}

impl Target {
    pub(super) fn new(client: RdbClient, namespace: Namespace, chainfire_endpoints: Vec<String>) -> Target {
        Target { client, namespace, chainfire_endpoints }
    }

    /// Returns the namespace if it exists.
    pub(super) async fn describe(&self) -> Result<Option<v1::Namespace>, MigrateError> {
        match self.client.namespaces().describe(self.namespace.name).await {
            Ok(namespace) => Ok(Some(namespace)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Starts or resumes an import at a source revision. Records left from a rollback are discarded only if
    /// the namespace was last opened at `opened_at`.
    pub(super) async fn begin(
        &self,
        lock: &Lock,
        revision: i64,
        restart: bool,
        opened_at: u64,
    ) -> Result<v1::Namespace, MigrateError> {
        let request = BeginImportRequest {
            namespace: self.namespace.name.to_owned(),
            key_prefix: self.namespace.prefix.into(),
            epoch: lock.epoch(),
            endpoints: self.chainfire_endpoints.clone(),
            revision: u64::try_from(revision).unwrap_or(0),
            anew: restart,
            opened_at,
        };
        Ok(self.client.moves().begin_import(request).await?)
    }

    /// Imports records. `copied` marks the end of the initial copy.
    pub(super) async fn import_records(
        &self,
        lock: &Lock,
        records: Vec<Leaf>,
        copied: bool,
    ) -> Result<v1::Namespace, MigrateError> {
        let record = |Leaf { key, version, value, .. }| Record { key, value, version };
        let records = records.into_iter().map(record).collect();
        self.import(lock, ImportRequest { records, copied, ..ImportRequest::default() }).await
    }

    pub(super) async fn import_revisions(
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

    /// Opens the namespace, which must hold all changes up to the source's `revision`.
    pub(super) async fn open(&self, lock: &Lock, revision: i64) -> Result<(), MigrateError> {
        let request = EndImportRequest {
            namespace: self.namespace.name.to_owned(),
            epoch: lock.epoch(),
            revision: u64::try_from(revision).unwrap_or(0),
        };
        self.client.moves().end_import(request).await?;
        Ok(())
    }

    /// Closes the namespace, using the current migrator's epoch.
    pub(super) async fn leave(&self) -> Result<(), MigrateError> {
        let namespace = self.client.namespaces().describe(self.namespace.name).await?;
        let request = LeaveRequest {
            namespace: namespace.name,
            epoch: namespace.r#move.map_or(0, |last_move| last_move.epoch),
            endpoints: self.chainfire_endpoints.clone(),
        };
        self.client.moves().leave(request).await?;
        Ok(())
    }

    /// Streams all records at `revision`.
    pub(super) fn records(
        &self,
        revision: u64,
        priority: Priority,
    ) -> impl Stream<Item = Result<Leaf, MigrateError>> + use<> {
        let limit = priority.page_records();
        self.scan(ScanRequest { revision, limit, ..self.scan_request(Bytes::new(), Bytes::new()) })
    }

    /// Streams the records from `start` to before `end`. Each page is read at the latest revision.
    pub(super) fn current_records(
        &self,
        mut start: Bytes,
        end: Option<Bytes>,
        priority: Priority,
    ) -> impl Stream<Item = Result<Leaf, MigrateError>> + use<> {
        let mut end = end.unwrap_or_default();
        // ChainFire's keys may be longer than FlareDB accepts. The shortened bounds select the same records.
        start.truncate(KEY_BYTES_MAX + 1);
        end.truncate(KEY_BYTES_MAX + 1);
        self.scan(ScanRequest { limit: priority.page_records(), ..self.scan_request(start, end) })
    }

    fn scan(&self, first: ScanRequest) -> impl Stream<Item = Result<Leaf, MigrateError>> + use<> {
        let client = self.client.clone();
        let pages = stream::try_unfold(Some(first), move |request| {
            let client = client.clone();
            async move {
                let Some(request) = request else { return Ok::<_, MigrateError>(None) };
                let page = client.scan_page(request.clone()).await?;
                let next = ScanRequest { start_key: page.next_key, ..request };
                Ok(Some((page.records, (!next.start_key.is_empty()).then_some(next))))
            }
        });
        pages.map_ok(|page| stream::iter(page.into_iter().map(leaf)).map(Ok)).try_flatten()
    }

    /// Reads a record at the latest revision.
    pub(super) async fn record(&self, key: Bytes) -> Result<Option<Leaf>, MigrateError> {
        let end = [&key[..], &[0]].concat().into();
        let mut page = self.client.scan_page(self.scan_request(key, end)).await?;
        Ok(page.records.pop().map(leaf))
    }

    fn scan_request(&self, start_key: Bytes, end_key: Bytes) -> ScanRequest {
        let namespace = self.namespace.name.to_owned();
        ScanRequest { namespace, start_key, end_key, moving: true, ..ScanRequest::default() }
    }

    /// Watches the namespace from revision `from`.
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
