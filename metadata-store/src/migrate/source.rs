//! The ChainFire or etcd side of a migration. It uses only the etcd v3 API.
//!
//! Besides the gate, a migration has four keys outside the service's prefix: the lock, the progress report,
//! the pause flag, and the rollback position, which exists for as long as a rollback is possible.

use bytes::Bytes;
use chainfire_client::{Client, PageRequest, Revision, WatchRequest};
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
        request_op::Request, response_op::Response,
    },
    mvccpb::KeyValue,
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};

use super::{MigrateError, digest::Leaf, lock::Lock, throttle::Priority};
use crate::{
    Backend, Location, Namespace,
    chainfire::{
        gate,
        transaction::{at_revision, read},
    },
};

/// The prefix of the migration's own keys.
const MIGRATION_PREFIX: &str = crate::layout::MIGRATIONS.path;
/// Maximum number of records deleted per transaction.
const DELETE_BATCH_MAX: i64 = 10_000;

/// The cluster from which the records are migrated.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) client: Client,
    pub(super) namespace: Namespace,
    /// The endpoints to which the gate redirects.
    flaredb_endpoints: Vec<String>,
}

/// An existing gate and its rollback position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GateInfo {
    pub(super) service: String,
    /// The revision that wrote the gate.
    pub(super) revision: i64,
    /// The last FlareDB revision replicated back, and the ChainFire revision that recorded it. `None` once a
    /// rollback is no longer possible.
    pub(super) rollback_position: Option<(u64, i64)>,
}

impl Source {
    pub(super) fn new(client: Client, namespace: Namespace, flaredb_endpoints: Vec<String>) -> Source {
        Source { client, namespace, flaredb_endpoints }
    }

    pub(super) fn migration_key(&self, name: &str) -> String {
        format!("{MIGRATION_PREFIX}{}/{name}", self.namespace.name)
    }

    pub(super) fn lock_key(&self) -> String {
        self.migration_key("lock")
    }

    fn rollback_key(&self) -> Bytes {
        self.migration_key("back").into()
    }

    /// Returns the current revision. Needs read permission only on the service's prefix.
    pub(super) async fn revision(&self) -> Result<i64, MigrateError> {
        let range = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec());
        Ok(self.client.revision_at(&range).await?)
    }

    /// Reads the gate and the rollback position atomically.
    pub(super) async fn gate(&self) -> Result<Option<GateInfo>, MigrateError> {
        let reads = vec![read(gate::key(&self.namespace), false), read(self.rollback_key(), false)];
        let response = self.client.txn(TxnRequest { success: reads, ..TxnRequest::default() }).await?;
        let mut records = read_results(response).into_iter();
        let gate = records.next().flatten();
        let rollback_position = records.next().flatten();
        Ok(gate.map(|gate| GateInfo {
            service: self.namespace.name.to_owned(),
            revision: gate.mod_revision,
            rollback_position: rollback_position
                .map(|record| (parse_revision(&record.value), record.mod_revision)),
        }))
    }

    /// Streams pages of the records after the key `after`, at `revision` (0 for the latest).
    pub(super) fn pages(
        &self,
        revision: i64,
        after: &[u8],
        priority: Priority,
    ) -> impl Stream<Item = Result<Vec<Leaf>, MigrateError>> + Send + use<> {
        let limit = priority.page_records();
        let (start, end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let start = if after.is_empty() { start } else { [after, &[0]].concat().into() };
        let client = self.client.clone();
        let gate = gate::key(&self.namespace);
        let first = PageRequest { range: KeyRange::new(start, end.clone()), limit, revision };
        stream::try_unfold(Some(first), move |request| {
            let client = client.clone();
            let gate = gate.clone();
            let end = end.clone();
            async move {
                let Some(request) = request else { return Ok(None) };
                let page = client.page(request).await?;
                let range = page.next.map(|next| KeyRange::new(next, end));
                let next = range.map(|range| PageRequest { range, limit, revision: page.revision });
                let records = page.records.into_iter().filter(|record| record.key != gate);
                Ok(Some((records.map(leaf).collect(), next)))
            }
        })
    }

    /// Reads the latest records from the key `start`, and returns them with the start of the next page.
    pub(super) async fn current_page(
        &self,
        start: Bytes,
        priority: Priority,
    ) -> Result<(Vec<Leaf>, Option<Bytes>), MigrateError> {
        let (first, end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let range = KeyRange::new(start.max(first), end);
        let page =
            self.client.page(PageRequest { range, limit: priority.page_records(), revision: 0 }).await?;
        let gate = gate::key(&self.namespace);
        let records = page.records.into_iter().filter(|record| record.key != gate);
        Ok((records.map(leaf).collect(), page.next))
    }

    /// Streams all records at `revision` (0 for the latest).
    pub(super) fn records(
        &self,
        revision: i64,
        priority: Priority,
    ) -> impl Stream<Item = Result<Leaf, MigrateError>> + use<> {
        self.pages(revision, b"", priority).map_ok(|page| stream::iter(page).map(Ok)).try_flatten()
    }

    /// Returns the number of keys under the service's prefix, including the gate, and the current revision.
    pub(super) async fn count(&self) -> Result<(u64, u64), MigrateError> {
        let (key, range_end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        let response = self.client.range(request).await?;
        let revision = response.header.map_or(0, |header| header.revision);
        Ok((u64::try_from(response.count).unwrap_or(0), u64::try_from(revision).unwrap_or(0)))
    }

    /// Reads a record at the latest revision.
    pub(super) async fn record(&self, key: Bytes) -> Result<Option<Leaf>, MigrateError> {
        let mut response = self.client.range(RangeRequest { key, ..RangeRequest::default() }).await?;
        Ok(response.kvs.pop().map(leaf))
    }

    /// Watches the service's prefix from revision `from`.
    pub(super) async fn changes(
        &self,
        from: i64,
    ) -> Result<impl Stream<Item = Result<Revision, MigrateError>> + use<>, MigrateError> {
        let range = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec());
        let changes = self.client.watch(WatchRequest { range, from, prev_kv: false }).await?;
        Ok(changes.map_err(MigrateError::from))
    }

    /// Writes the gate, which blocks the service's writes. Returns false if the gate already exists or the
    /// migration is paused.
    pub(super) async fn close(&self, lock: &Lock) -> Result<bool, MigrateError> {
        let location = Location { backend: Backend::Flaredb, endpoints: self.flaredb_endpoints.clone() };
        let gate = gate::key(&self.namespace);
        let writes = vec![put(gate.clone(), gate::encode(&location)), put(self.rollback_key(), "0".into())];
        let compares = vec![at_revision(gate, 0), self.not_paused()];
        Ok(self.write(lock, compares, writes).await?.is_some())
    }

    /// Writes changes from FlareDB, and advances the rollback position to `revision` if given. Returns the
    /// transaction's revision, or `None` if the gate or the position has changed or been deleted.
    pub(super) async fn write_back(
        &self,
        lock: &Lock,
        gate_info: &GateInfo,
        recorded_at: i64,
        changes: Vec<RequestOp>,
        revision: Option<u64>,
    ) -> Result<Option<i64>, MigrateError> {
        let gate = at_revision(gate::key(&self.namespace), gate_info.revision);
        let compares = vec![gate, at_revision(self.rollback_key(), recorded_at)];
        let put_position = revision.map(|revision| put(self.rollback_key(), revision.to_string().into()));
        self.write(lock, compares, changes.into_iter().chain(put_position).collect()).await
    }

    /// Removes the gate, so that the service uses ChainFire again.
    pub(super) async fn reopen(&self, lock: &Lock) -> Result<(), MigrateError> {
        let writes = vec![delete(gate::key(&self.namespace)), delete(self.rollback_key())];
        self.write(lock, Vec::new(), writes).await.map(drop)
    }

    /// Deletes the rollback position, which also makes reverse replication stop.
    pub(super) async fn disable_rollback(&self) -> Result<(), MigrateError> {
        let key = self.rollback_key();
        self.client.delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await?;
        Ok(())
    }

    /// Deletes all records except the gate.
    pub(super) async fn clear(&self, lock: &Lock) -> Result<(), MigrateError> {
        let gate = gate::key(&self.namespace);
        let (start, end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let after_gate: Bytes = [&gate[..], &[0]].concat().into();
        for (start, end) in [(start, gate.clone()), (after_gate, end)] {
            while let Some(last) = self.last_key_of_batch(start.clone(), end.clone()).await? {
                let range_end = [&last[..], &[0]].concat().into();
                let delete = DeleteRangeRequest { key: start.clone(), range_end, prev_kv: false };
                let delete = RequestOp { request: Some(Request::RequestDeleteRange(delete)) };
                self.write(lock, vec![key_exists(gate.clone())], vec![delete]).await?;
            }
        }
        Ok(())
    }

    /// Returns the last key of the next batch to delete.
    async fn last_key_of_batch(&self, key: Bytes, range_end: Bytes) -> Result<Option<Bytes>, MigrateError> {
        let request = RangeRequest {
            key,
            range_end,
            limit: DELETE_BATCH_MAX,
            keys_only: true,
            ..RangeRequest::default()
        };
        Ok(self.client.range(request).await?.kvs.pop().map(|last| last.key))
    }

    /// Runs a transaction fenced by the lock. Returns its revision, or `None` if one of the given compares
    /// failed.
    pub(super) async fn write(
        &self,
        lock: &Lock,
        mut compare: Vec<Compare>,
        success: Vec<RequestOp>,
    ) -> Result<Option<i64>, MigrateError> {
        compare.push(lock.compare());
        let failure = vec![read(self.lock_key().into(), true)];
        let response = self.client.txn(TxnRequest { compare, success, failure }).await?;
        if response.succeeded {
            return Ok(response.header.map(|header| header.revision));
        }
        let holder = read_results(response).into_iter().next().flatten();
        let holds_lock = holder.is_some_and(|holder| lock.was_created_at(holder.create_revision));
        if holds_lock { Ok(None) } else { Err(MigrateError::LockLost) }
    }
}

/// A compare that holds if the key exists.
pub(super) fn key_exists(key: Bytes) -> Compare {
    use chainfire_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
    Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Mod.into(),
        key,
        target_union: Some(TargetUnion::ModRevision(0)),
        ..Compare::default()
    }
}

pub(super) fn put(key: Bytes, value: Bytes) -> RequestOp {
    put_with_lease(0, key, value)
}

/// A put attached to `lease` (0 for no lease).
pub(super) fn put_with_lease(lease: i64, key: Bytes, value: Bytes) -> RequestOp {
    RequestOp {
        request: Some(Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })),
    }
}

pub(super) fn delete(key: Bytes) -> RequestOp {
    let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

/// Returns the record, if any, from each read in a transaction.
pub(super) fn read_results(txn_response: TxnResponse) -> Vec<Option<KeyValue>> {
    let records = txn_response.responses.into_iter().map(|response| match response.response {
        Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
        _ => None,
    });
    records.collect()
}

fn leaf(record: KeyValue) -> Leaf {
    let KeyValue { key, value, mod_revision, lease, .. } = record;
    Leaf { key, version: u64::try_from(mod_revision).unwrap_or(0), value, leased: lease != 0 }
}

fn parse_revision(text: &[u8]) -> u64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}
