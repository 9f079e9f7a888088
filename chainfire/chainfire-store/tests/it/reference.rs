//! A naive reference model of etcd's store, with a full in-memory map for each revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request as Op,
        response_op::Response,
    },
    mvccpb::KeyValue,
};
use chainfire_store::refusal::{self, Refusal};

pub(crate) type State = BTreeMap<Bytes, KeyValue>;

/// A key, its new record and its previous record.
pub(crate) type Change = (Bytes, Option<KeyValue>, Option<KeyValue>);

/// The records at a revision and that revision's changes.
#[derive(Clone, Default)]
pub(crate) struct RevisionState {
    pub(crate) state: State,
    pub(crate) changes: Vec<Change>,
}

/// The model of an etcd store.
pub(crate) struct Reference {
    /// Indexed by revision. Index 0 is a placeholder.
    pub(crate) history: Vec<RevisionState>,
    pub(crate) compacted: i64,
    pub(crate) leases: BTreeSet<i64>,
}

fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

fn range_of(key: &Bytes, range_end: &Bytes) -> KeyRange {
    KeyRange::new(key.clone(), range_end.clone())
}

fn records_in<'s>(state: &'s State, range: &'s KeyRange) -> impl Iterator<Item = &'s KeyValue> {
    state.values().filter(|kv| range.contains(&kv.key))
}

impl Reference {
    pub(crate) fn new() -> Self {
        Self { history: vec![RevisionState::default(); 2], compacted: 0, leases: BTreeSet::new() }
    }

    pub(crate) fn revision(&self) -> i64 {
        i64::try_from(self.history.len()).unwrap() - 1
    }

    pub(crate) fn current_state(&self) -> &State {
        &self.history.last().unwrap().state
    }

    /// The keys attached to a lease.
    pub(crate) fn keys_of(&self, lease: i64) -> Vec<Bytes> {
        self.current_state().values().filter(|kv| kv.lease == lease).map(|kv| kv.key.clone()).collect()
    }

    fn begin(&self) -> RevisionState {
        RevisionState { state: self.current_state().clone(), changes: Vec::new() }
    }

    fn finish(&mut self, pending: RevisionState) {
        if !pending.changes.is_empty() {
            self.history.push(pending);
        }
    }

    pub(crate) fn put(&mut self, put: &PutRequest) -> Result<PutResponse, Refusal> {
        self.can_put(put)?;
        let mut pending = self.begin();
        let response = self.do_put(&mut pending, put);
        self.finish(pending);
        Ok(response)
    }

    fn can_put(&self, put: &PutRequest) -> Result<(), Refusal> {
        if (put.ignore_value || put.ignore_lease) && !self.current_state().contains_key(&put.key) {
            return Err(refusal::KEY_NOT_FOUND);
        }
        if put.lease != 0 && !self.leases.contains(&put.lease) {
            Err(refusal::LEASE_NOT_FOUND)
        } else {
            Ok(())
        }
    }

    fn do_put(&self, pending: &mut RevisionState, put: &PutRequest) -> PutResponse {
        let revision = self.revision() + 1;
        let previous = pending.state.get(&put.key).cloned();
        let old = previous.clone().unwrap_or(KeyValue { create_revision: revision, ..KeyValue::default() });
        let kv = KeyValue {
            key: put.key.clone(),
            create_revision: old.create_revision,
            mod_revision: revision,
            version: old.version + 1,
            value: if put.ignore_value { old.value } else { put.value.clone() },
            lease: if put.ignore_lease { old.lease } else { put.lease },
        };
        pending.state.insert(put.key.clone(), kv.clone());
        pending.changes.push((put.key.clone(), Some(kv), previous.clone()));
        PutResponse { header: header(revision), prev_kv: previous.filter(|_| put.prev_kv) }
    }

    pub(crate) fn delete(&mut self, delete: &DeleteRangeRequest) -> DeleteRangeResponse {
        let mut pending = self.begin();
        let response = self.do_delete(&mut pending, delete);
        self.finish(pending);
        response
    }

    fn do_delete(&self, pending: &mut RevisionState, delete: &DeleteRangeRequest) -> DeleteRangeResponse {
        let range = range_of(&delete.key, &delete.range_end);
        let removed: Vec<KeyValue> = records_in(&pending.state, &range).cloned().collect();
        for kv in &removed {
            pending.state.remove(&kv.key);
            pending.changes.push((kv.key.clone(), None, Some(kv.clone())));
        }
        let deleted = i64::try_from(removed.len()).unwrap();
        let current_revision = self.revision() + i64::from(!pending.changes.is_empty());
        DeleteRangeResponse {
            header: header(current_revision),
            deleted,
            prev_kvs: if delete.prev_kv { removed } else { Vec::new() },
        }
    }

    pub(crate) fn range(&self, range: &RangeRequest) -> Result<RangeResponse, Refusal> {
        self.range_in(self.current_state(), self.revision(), range)
    }

    fn range_in(
        &self,
        current: &State,
        revision: i64,
        request: &RangeRequest,
    ) -> Result<RangeResponse, Refusal> {
        let state = match request.revision {
            ..=0 => current,
            future if future > self.revision() => return Err(refusal::FUTURE_REVISION),
            old if old < self.compacted => return Err(refusal::COMPACTED),
            old => &self.history[usize::try_from(old).unwrap()].state,
        };
        let range = range_of(&request.key, &request.range_end);
        let mut kvs: Vec<KeyValue> = records_in(state, &range).cloned().collect();
        let count = i64::try_from(kvs.len()).unwrap();
        let in_bounds =
            |number: i64, min: i64, max: i64| (min == 0 || min <= number) && (max == 0 || number <= max);
        kvs.retain(|kv| {
            in_bounds(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && in_bounds(kv.create_revision, request.min_create_revision, request.max_create_revision)
        });
        // Ties stay in ascending key order in both sort directions.
        if request.sort_order() == SortOrder::Descend {
            kvs.reverse();
        }
        match request.sort_target() {
            SortTarget::Key => kvs.sort_by_key(|kv| kv.key.clone()),
            SortTarget::Version => kvs.sort_by_key(|kv| kv.version),
            SortTarget::Create => kvs.sort_by_key(|kv| kv.create_revision),
            SortTarget::Mod => kvs.sort_by_key(|kv| kv.mod_revision),
            SortTarget::Value => kvs.sort_by_key(|kv| kv.value.clone()),
        }
        if request.sort_order() == SortOrder::Descend {
            kvs.reverse();
        }
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let more = kvs.len() > limit && !request.count_only;
        kvs.truncate(if request.count_only { 0 } else { limit });
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        Ok(RangeResponse { header: header(revision), kvs, more, count })
    }

    pub(crate) fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse, Refusal> {
        writes(&txn.success)?;
        writes(&txn.failure)?;
        self.can_txn(txn)?;
        let mut pending = self.begin();
        let response = self.do_txn(&mut pending, txn)?;
        self.finish(pending);
        Ok(TxnResponse { header: header(self.revision()), ..response })
    }

    fn branch<'t>(&self, txn: &'t TxnRequest) -> &'t [RequestOp] {
        if txn.compare.iter().all(|compare| self.holds(compare)) { &txn.success } else { &txn.failure }
    }

    fn can_txn(&self, txn: &TxnRequest) -> Result<(), Refusal> {
        self.branch(txn).iter().try_for_each(|op| match op.request.as_ref().unwrap() {
            Op::RequestPut(put) => self.can_put(put),
            Op::RequestRange(range) => self.range(range).map(drop),
            Op::RequestDeleteRange(_) => Ok(()),
            Op::RequestTxn(txn) => self.can_txn(txn),
        })
    }

    fn do_txn(&self, pending: &mut RevisionState, txn: &TxnRequest) -> Result<TxnResponse, Refusal> {
        let succeeded = txn.compare.iter().all(|compare| self.holds(compare));
        let mut responses = Vec::new();
        for op in self.branch(txn) {
            let response = match op.request.as_ref().unwrap() {
                Op::RequestPut(put) => Response::ResponsePut(self.do_put(pending, put)),
                Op::RequestRange(range) => {
                    let current_revision = self.revision() + i64::from(!pending.changes.is_empty());
                    Response::ResponseRange(self.range_in(&pending.state, current_revision, range)?)
                }
                Op::RequestDeleteRange(delete) => {
                    Response::ResponseDeleteRange(self.do_delete(pending, delete))
                }
                Op::RequestTxn(txn) => {
                    let nested = self.do_txn(pending, txn)?;
                    Response::ResponseTxn(TxnResponse { header: header(0), ..nested })
                }
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: None, succeeded, responses })
    }

    fn holds(&self, compare: &Compare) -> bool {
        let range = range_of(&compare.key, &compare.range_end);
        let mut records = records_in(self.current_state(), &range).peekable();
        if records.peek().is_none() {
            return compare.target() != CompareTarget::Value && holds_for(compare, &KeyValue::default());
        }
        records.all(|kv| holds_for(compare, kv))
    }

    /// Revokes a lease if it exists.
    pub(crate) fn revoke(&mut self, lease: i64) {
        if !self.leases.remove(&lease) {
            return;
        }
        let mut pending = self.begin();
        for key in self.keys_of(lease) {
            let previous = pending.state.remove(&key);
            pending.changes.push((key, None, previous));
        }
        self.finish(pending);
    }
}

fn holds_for(compare: &Compare, kv: &KeyValue) -> bool {
    let order = match compare.target_union.as_ref().unwrap() {
        TargetUnion::Version(number) => kv.version.cmp(number),
        TargetUnion::CreateRevision(number) => kv.create_revision.cmp(number),
        TargetUnion::ModRevision(number) => kv.mod_revision.cmp(number),
        TargetUnion::Lease(number) => kv.lease.cmp(number),
        TargetUnion::Value(value) => kv.value.cmp(value),
    };
    match compare.result() {
        CompareResult::Equal => order.is_eq(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
    }
}

/// Collects the put keys and deleted ranges. Fails if two operations touch a key that one of them puts.
fn writes(ops: &[RequestOp]) -> Result<(Vec<Bytes>, Vec<KeyRange>), Refusal> {
    let mut puts: Vec<Bytes> = Vec::new();
    let mut deletes: Vec<KeyRange> = Vec::new();
    for op in ops {
        let (own_puts, own_deletes) = match op.request.as_ref().unwrap() {
            Op::RequestPut(put) => (vec![put.key.clone()], Vec::new()),
            Op::RequestDeleteRange(delete) => (Vec::new(), vec![range_of(&delete.key, &delete.range_end)]),
            Op::RequestRange(_) => continue,
            Op::RequestTxn(txn) => {
                let then = writes(&txn.success)?;
                let otherwise = writes(&txn.failure)?;
                ([then.0, otherwise.0].concat(), [then.1, otherwise.1].concat())
            }
        };
        let overlaps = |keys: &[Bytes], ranges: &[KeyRange]| {
            keys.iter().any(|key| ranges.iter().any(|range| range.contains(key)))
        };
        let is_duplicate = own_puts.iter().any(|key| puts.contains(key));
        if is_duplicate || overlaps(&own_puts, &deletes) || overlaps(&puts, &own_deletes) {
            return Err(refusal::DUPLICATE_KEY);
        }
        puts.extend(own_puts);
        deletes.extend(own_deletes);
    }
    Ok((puts, deletes))
}
