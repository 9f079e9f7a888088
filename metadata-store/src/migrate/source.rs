//! ChainFire's side of a move, or etcd's: by nothing but etcd's v3 API.
//!
//! Beside the gate there are keys outside of the service's prefix: the lock, what its holder reports, whether the move is
//! paused, and how far the way back is, which is there as long as the records can go back.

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

/// Where a move keeps its own keys.
const FOLDER: &str = "/metadata-moves";
/// Records that are removed at once.
const REMOVED_MAX: i64 = 10_000;

/// The cluster that the records leave.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) client: Client,
    pub(super) namespace: Namespace,
    /// Where the gate says that the records are.
    flaredb: Vec<String>,
}

/// The gate is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Closed {
    /// Whose.
    pub(super) service: String,
    /// Since which revision.
    pub(super) revision: i64,
    /// The revision of FlareDB's up to which everything is here as well, and the one of here that says so; `None`: the
    /// records cannot go back any more.
    pub(super) way_back: Option<(u64, i64)>,
}

impl Source {
    pub(super) fn new(client: Client, namespace: Namespace, flaredb: Vec<String>) -> Source {
        Source { client, namespace, flaredb }
    }

    /// A key of the move's.
    pub(super) fn own_key(&self, name: &str) -> String {
        format!("{FOLDER}/{}/{name}", self.namespace.name)
    }

    pub(super) fn lock_key(&self) -> String {
        self.own_key("lock")
    }

    fn way_back_key(&self) -> Bytes {
        self.own_key("back").into()
    }

    /// The newest revision, as somebody reads it who may read the service's records and nothing of the others'.
    pub(super) async fn revision(&self) -> Result<i64, MigrateError> {
        let own = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec());
        Ok(self.client.revision_at(&own).await?)
    }

    /// What the gate and the way back say, at one moment.
    pub(super) async fn gate(&self) -> Result<Option<Closed>, MigrateError> {
        let reads = vec![read(gate::key(&self.namespace), false), read(self.way_back_key(), false)];
        let answer = self.client.txn(TxnRequest { success: reads, ..TxnRequest::default() }).await?;
        let mut found = found(answer).into_iter();
        let (gate, way_back) = (found.next().flatten(), found.next().flatten());
        Ok(gate.map(|gate| Closed {
            service: self.namespace.name.to_owned(),
            revision: gate.mod_revision,
            way_back: way_back.map(|record| (number(&record.value), record.mod_revision)),
        }))
    }

    /// The records as of a revision (0: now), behind a key, page by page.
    pub(super) fn pages(
        &self,
        revision: i64,
        after: &[u8],
        haste: Priority,
    ) -> impl Stream<Item = Result<Vec<Leaf>, MigrateError>> + Send + use<> {
        let limit = haste.page_records();
        let (start, end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let start = if after.is_empty() { start } else { [after, &[0]].concat().into() };
        let (client, gate) = (self.client.clone(), gate::key(&self.namespace));
        let first = PageRequest { range: KeyRange::new(start, end.clone()), limit, revision };
        stream::try_unfold(Some(first), move |request| {
            let (client, gate, end) = (client.clone(), gate.clone(), end.clone());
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

    /// Every record as of a revision (0: now).
    pub(super) fn records(
        &self,
        revision: i64,
        haste: Priority,
    ) -> impl Stream<Item = Result<Leaf, MigrateError>> + use<> {
        self.pages(revision, b"", haste).map_ok(|page| stream::iter(page).map(Ok)).try_flatten()
    }

    /// How many records there are, and the newest revision.
    pub(super) async fn count(&self) -> Result<(u64, u64), MigrateError> {
        let (key, range_end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        let answer = self.client.range(request).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        Ok((u64::try_from(answer.count).unwrap_or(0), u64::try_from(revision).unwrap_or(0)))
    }

    /// A record as it is now.
    pub(super) async fn record(&self, key: Bytes) -> Result<Option<Leaf>, MigrateError> {
        let mut read = self.client.range(RangeRequest { key, ..RangeRequest::default() }).await?;
        Ok(read.kvs.pop().map(leaf))
    }

    /// What happens from a revision on.
    pub(super) async fn changes(
        &self,
        from: i64,
    ) -> Result<impl Stream<Item = Result<Revision, MigrateError>> + use<>, MigrateError> {
        let range = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec());
        let changes = self.client.watch(WatchRequest { range, from, prev_kv: false }).await?;
        Ok(changes.map_err(MigrateError::from))
    }

    /// Puts the gate: from its revision on, the service writes nothing here. Returns whether it did; otherwise the gate is there
    /// already, or the move is paused.
    pub(super) async fn close(&self, lock: &Lock) -> Result<bool, MigrateError> {
        let place = Location { backend: Backend::Flaredb, endpoints: self.flaredb.clone() };
        let gate = gate::key(&self.namespace);
        let writes = vec![put(gate.clone(), gate::encode(&place)), put(self.way_back_key(), "0".into())];
        let compares = vec![at_revision(gate, 0), self.goes_on()];
        Ok(self.write(lock, compares, writes).await?.is_some())
    }

    /// Writes what was changed in FlareDB up to a revision of there (`None`: not all of it yet). Returns the revision of here
    /// that says so; `None`: the way back has been given up, or is another one by now.
    pub(super) async fn bring(
        &self,
        lock: &Lock,
        closed: &Closed,
        at: i64,
        changes: Vec<RequestOp>,
        revision: Option<u64>,
    ) -> Result<Option<i64>, MigrateError> {
        let gate = at_revision(gate::key(&self.namespace), closed.revision);
        let compares = vec![gate, at_revision(self.way_back_key(), at)];
        let told = revision.map(|revision| put(self.way_back_key(), revision.to_string().into()));
        self.write(lock, compares, changes.into_iter().chain(told).collect()).await
    }

    /// Takes the gate away: the service works here again.
    pub(super) async fn reopen(&self, lock: &Lock) -> Result<(), MigrateError> {
        let writes = vec![delete(gate::key(&self.namespace)), delete(self.way_back_key())];
        self.write(lock, Vec::new(), writes).await.map(drop)
    }

    /// From now on the records cannot go back. Whoever brings them back notices.
    pub(super) async fn forget_way_back(&self) -> Result<(), MigrateError> {
        let key = self.way_back_key();
        self.client.delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await?;
        Ok(())
    }

    /// Removes the records, and leaves the gate.
    pub(super) async fn clear(&self, lock: &Lock) -> Result<(), MigrateError> {
        let gate = gate::key(&self.namespace);
        let (start, end) = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec()).into_request();
        let behind: Bytes = [&gate[..], &[0]].concat().into();
        for (start, end) in [(start, gate.clone()), (behind, end)] {
            while let Some(last) = self.last_of(start.clone(), end.clone()).await? {
                let range_end = [&last[..], &[0]].concat().into();
                let delete = DeleteRangeRequest { key: start.clone(), range_end, prev_kv: false };
                let delete = RequestOp { request: Some(Request::RequestDeleteRange(delete)) };
                self.write(lock, vec![closed(gate.clone())], vec![delete]).await?;
            }
        }
        Ok(())
    }

    /// The last key of as many as are removed at once.
    async fn last_of(&self, key: Bytes, range_end: Bytes) -> Result<Option<Bytes>, MigrateError> {
        let request =
            RangeRequest { key, range_end, limit: REMOVED_MAX, keys_only: true, ..RangeRequest::default() };
        Ok(self.client.range(request).await?.kvs.pop().map(|last| last.key))
    }

    /// Writes as the holder of the lock, if the compares hold; returns the revision.
    pub(super) async fn write(
        &self,
        lock: &Lock,
        mut compare: Vec<Compare>,
        success: Vec<RequestOp>,
    ) -> Result<Option<i64>, MigrateError> {
        compare.push(lock.compare());
        let failure = vec![read(self.lock_key().into(), true)];
        let answer = self.client.txn(TxnRequest { compare, success, failure }).await?;
        if answer.succeeded {
            return Ok(answer.header.map(|header| header.revision));
        }
        let holder = found(answer).into_iter().next().flatten();
        let own = holder.is_some_and(|holder| lock.is_made_at(holder.create_revision));
        if own { Ok(None) } else { Err(MigrateError::LockLost) }
    }
}

/// That a key is there, whenever it was written.
pub(super) fn closed(key: Bytes) -> Compare {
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
    put_under(0, key, value)
}

/// A put that lives by a lease; 0: by none.
pub(super) fn put_under(lease: i64, key: Bytes, value: Bytes) -> RequestOp {
    RequestOp {
        request: Some(Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })),
    }
}

pub(super) fn delete(key: Bytes) -> RequestOp {
    let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

/// What each read of a transaction found.
pub(super) fn found(answer: TxnResponse) -> Vec<Option<KeyValue>> {
    let found = answer.responses.into_iter().map(|response| match response.response {
        Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
        _ => None,
    });
    found.collect()
}

fn leaf(record: KeyValue) -> Leaf {
    let KeyValue { key, value, mod_revision, lease, .. } = record;
    Leaf { key, version: u64::try_from(mod_revision).unwrap_or(0), value, leased: lease != 0 }
}

fn number(text: &[u8]) -> u64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}
