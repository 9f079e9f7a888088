//! Wait queues for locks and elections (etcd's concurrency recipes).
//!
//! Each waiter creates a key under the lock's name, attached to its lease. The oldest key holds the lock. A
//! waiter waits only for its predecessor, so a release unblocks one waiter. The create revision increases
//! from holder to holder, which makes it a fencing token.

use std::sync::Arc;

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request as Op,
        response_op::Response as OpResponse,
    },
    mvccpb::KeyValue,
};
use chainfire_store::{
    internal::{Caller, command::Request as Proposal, outcome::Outcome},
    refusal,
};
use flaredb_node::reads;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tonic::Status;

use crate::{
    api::Api,
    status::{self, unexpected},
};

/// TTL of the lease granted to a caller that supplies none. Matches etcd.
const LEASE_TTL_S: i64 = 60;

/// A waiter's entry in a lock or election queue.
#[derive(Debug, Clone)]
pub(crate) struct QueueEntry {
    /// The key, which exists while the waiter is queued or holds the lock.
    pub(crate) key: Bytes,
    /// The revision that created the key.
    pub(crate) revision: i64,
    /// The lease that the key is attached to.
    pub(crate) lease: i64,
    /// False if this lease already had an entry.
    pub(crate) is_new: bool,
}

fn put(key: Bytes, value: Bytes, lease: i64) -> RequestOp {
    let put = PutRequest { key, value, lease, ..PutRequest::default() };
    RequestOp { request: Some(Op::RequestPut(put)) }
}

fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    }
}

/// The key range of a queue.
fn prefix(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

/// A request for the queue's oldest entry or, given `before`, for the newest entry created at or before that
/// revision.
fn by_creation(name: &[u8], before: Option<i64>) -> RangeRequest {
    let (key, range_end) = prefix(name).into_request();
    let order = if before.is_some() { SortOrder::Descend } else { SortOrder::Ascend };
    RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        max_create_revision: before.unwrap_or_default(),
        ..RangeRequest::default()
    }
}

impl Api {
    async fn commit(&self, caller: Caller, txn: TxnRequest) -> Result<TxnResponse, Status> {
        match self.propose(caller, Proposal::Txn(txn)).await? {
            Outcome::Txn(response) => Ok(response),
            _ => Err(unexpected("a transaction")),
        }
    }

    /// Appends an entry to the queue. If the lease already has one, it keeps its position and gets the new
    /// value.
    pub(crate) async fn enqueue(
        &self,
        caller: Caller,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<QueueEntry, Status> {
        let lease = match lease {
            0 => self.grant(caller.clone(), LeaseGrantRequest { ttl: LEASE_TTL_S, id: 0 }).await?.id,
            lease => lease,
        };
        let key = Bytes::from([name, format!("/{lease:x}").as_bytes()].concat());
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let get = RequestOp { request: Some(Op::RequestRange(get)) };
        let txn = TxnRequest {
            compare: vec![created_at(&key, 0)],
            success: vec![put(key.clone(), value.clone(), lease)],
            failure: vec![get],
        };
        let response = self.commit(caller.clone(), txn).await?;
        let Some(revision) = create_revision(&response) else { return Err(unexpected("a transaction")) };
        let entry = QueueEntry { key, revision, lease, is_new: response.succeeded };
        if !response.succeeded && !value.is_empty() {
            self.update_entry(caller, &entry, value).await?;
        }
        Ok(entry)
    }

    /// Updates an entry's value. Returns the new revision, or `None` if the entry no longer exists.
    pub(crate) async fn update_entry(
        &self,
        caller: Caller,
        entry: &QueueEntry,
        value: Bytes,
    ) -> Result<Option<i64>, Status> {
        let txn = TxnRequest {
            compare: vec![created_at(&entry.key, entry.revision)],
            success: vec![put(entry.key.clone(), value, entry.lease)],
            failure: Vec::new(),
        };
        let response = self.commit(caller, txn).await?;
        Ok(response.header.map(|header| header.revision).filter(|_| response.succeeded))
    }

    /// Removes an entry and returns the resulting revision.
    pub(crate) async fn dequeue(&self, caller: Caller, entry: &QueueEntry) -> Result<i64, Status> {
        let delete = DeleteRangeRequest { key: entry.key.clone(), ..DeleteRangeRequest::default() };
        let txn = TxnRequest {
            compare: vec![created_at(&entry.key, entry.revision)],
            success: vec![RequestOp { request: Some(Op::RequestDeleteRange(delete)) }],
            failure: Vec::new(),
        };
        let response = self.commit(caller, txn).await?;
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Waits until all earlier entries are gone. Fails if the entry itself was deleted with its lease.
    pub(crate) async fn wait_until_first(
        &self,
        caller: &Caller,
        name: &[u8],
        entry: &QueueEntry,
    ) -> Result<(), Status> {
        let mut changes = self.changes.subscribe();
        let mut predecessor: Option<KeyValue> = None;
        // Ensure that the local replica has applied the entry itself.
        self.read_index().await?;
        loop {
            changes.mark_unchanged();
            if let Some(kv) = &predecessor
                && self.still_exists(kv).await?
            {
                self.wait_for_change(&mut changes).await?;
                continue;
            }
            predecessor = self.read_one(caller, by_creation(name, Some(entry.revision - 1))).await?;
            if predecessor.is_none() {
                break;
            }
        }
        self.read_index().await?;
        let own_record =
            KeyValue { key: entry.key.clone(), create_revision: entry.revision, ..KeyValue::default() };
        // The lock is acquired only if the lease is still alive.
        if self.still_exists(&own_record).await? {
            Ok(())
        } else {
            Err(status::refused(refusal::LEASE_NOT_FOUND))
        }
    }

    async fn wait_for_change(&self, changes: &mut watch::Receiver<()>) -> Result<(), Status> {
        tokio::select! {
            changed = self.stop.run_until_cancelled(changes.changed()) => match changed {
                Some(Ok(())) => Ok(()),
                _ => Err(status::refused(refusal::STOPPED)),
            },
            error = self.quarantine.wait_for_stall() => Err(status::quarantined(&error)),
        }
    }

    /// Whether the key still exists with the same create revision.
    async fn still_exists(&self, kv: &KeyValue) -> Result<bool, Status> {
        let stored = reads::lookup(|| self.store.record(&kv.key)).await.map_err(status::unreadable)?;
        Ok(stored.is_some_and(|stored| stored.create_revision == kv.create_revision))
    }

    /// The entry that currently holds the lock or leadership.
    pub(crate) async fn current_holder(
        &self,
        caller: &Caller,
        name: &[u8],
    ) -> Result<Option<KeyValue>, Status> {
        self.read_one(caller, by_creation(name, None)).await
    }

    /// Reads a single record. Uses the caller's current permissions, which may have changed while it waited.
    async fn read_one(&self, caller: &Caller, range: RangeRequest) -> Result<Option<KeyValue>, Status> {
        let caller = Caller { auth_revision: self.auth()?.revision(), ..caller.clone() };
        Ok(self.read(move |store| store.range(&caller, &range)).await?.kvs.pop())
    }

    /// Acquires a waiter slot. Waiters count against this node's watch limit.
    pub(crate) fn acquire_waiter_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        self.watches.enter_owned().map_err(|_busy| status::refused(refusal::TOO_MANY_REQUESTS))
    }
}

/// The create revision of the key that the transaction wrote or read.
fn create_revision(response: &TxnResponse) -> Option<i64> {
    match response.responses.first()?.response.as_ref()? {
        OpResponse::ResponsePut(put) => Some(put.header.as_ref()?.revision),
        OpResponse::ResponseRange(range) => Some(range.kvs.first()?.create_revision),
        _ => None,
    }
}

/// Removes a queue entry on drop if its waiter is cancelled before acquiring the lock.
pub(crate) struct WaiterGuard {
    api: Api,
    caller: Caller,
    entry: Option<QueueEntry>,
}

impl WaiterGuard {
    /// Guards the entry only if it is new. An existing entry belongs to an earlier call, which may already
    /// hold the lock.
    pub(crate) fn new(api: &Api, caller: &Caller, entry: &QueueEntry) -> Self {
        Self {
            api: api.clone(),
            caller: caller.clone(),
            entry: Some(entry.clone()).filter(|entry| entry.is_new),
        }
    }

    /// Keeps the entry, once the lock is acquired.
    pub(crate) fn disarm(mut self) {
        self.entry = None;
    }
}

impl Drop for WaiterGuard {
    fn drop(&mut self) {
        let Some(entry) = self.entry.take() else { return };
        let api = self.api.clone();
        let caller = self.caller.clone();
        let tasks = Arc::clone(&self.api.node).tasks.clone();
        tasks.spawn("abandoned turn", async move {
            if let Err(status) = api.dequeue(caller, &entry).await {
                tracing::debug!(%status, "failed to remove a lock queue entry; it expires with its lease");
            }
        });
    }
}
