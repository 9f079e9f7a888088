//! Stateless request validation, with the same rules as etcd.

use std::collections::BTreeSet;

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, range_request::SortOrder,
        range_request::SortTarget, request_op::Request as Op,
    },
};

use crate::{
    internal::command::Request,
    refusal::{
        DUPLICATE_KEY, EMPTY_KEY, INVALID_SORT_OPTION, KEY_NOT_FOUND, LEASE_PROVIDED, Refusal, TOO_MANY_OPS,
        VALUE_PROVIDED,
    },
    view::range_of,
};

/// Maximum number of compares or operations in each list of a transaction. Nested transactions get what their
/// parents leave of it. This limit is the same on every node, regardless of configuration.
pub const TXN_OPS_MAX: usize = 2_048;
/// The limit for a nested transaction, which also bounds the nesting depth.
const NESTED_OPS_MAX: usize = 127;

/// Rejects a malformed command before it is proposed; applying it would reject it too. Also enforces the
/// node's `txn_ops_max`, capped at [`TXN_OPS_MAX`].
///
/// # Errors
/// The error that etcd returns for the same request.
pub fn check(request: &Request, txn_ops_max: usize) -> Result<(), Refusal> {
    match request {
        Request::Put(put) => check_put(put),
        Request::DeleteRange(delete) => check_delete(delete),
        Request::Txn(txn) => check_txn(txn, txn_ops_max),
        _ => Ok(()),
    }
}

/// Whether no branch of a transaction writes, so that it can be served without a proposal.
pub fn is_read_only(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
        Some(Op::RequestPut(_) | Op::RequestDeleteRange(_)) => false,
        Some(Op::RequestTxn(txn)) => is_read_only(txn),
        Some(Op::RequestRange(_)) | None => true,
    })
}

fn has_key(key: &Bytes) -> Result<(), Refusal> {
    if key.is_empty() { Err(EMPTY_KEY) } else { Ok(()) }
}

pub(crate) fn check_range(range: &RangeRequest) -> Result<(), Refusal> {
    has_key(&range.key)?;
    let is_valid =
        SortOrder::try_from(range.sort_order).is_ok() && SortTarget::try_from(range.sort_target).is_ok();
    if is_valid { Ok(()) } else { Err(INVALID_SORT_OPTION) }
}

pub(crate) fn check_put(put: &PutRequest) -> Result<(), Refusal> {
    has_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(VALUE_PROVIDED);
    }
    if put.ignore_lease && put.lease != 0 { Err(LEASE_PROVIDED) } else { Ok(()) }
}

pub(crate) fn check_delete(delete: &DeleteRangeRequest) -> Result<(), Refusal> {
    has_key(&delete.key)
}

pub(crate) fn check_txn(txn: &TxnRequest, ops_max: usize) -> Result<(), Refusal> {
    check_ops(txn, ops_max.min(TXN_OPS_MAX))?;
    writes(&txn.success)?;
    writes(&txn.failure)?;
    Ok(())
}

fn check_ops(txn: &TxnRequest, ops_max: usize) -> Result<(), Refusal> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let remaining = ops_max.checked_sub(ops).ok_or(TOO_MANY_OPS)?;
    txn.compare.iter().try_for_each(|compare| has_key(&compare.key))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match &op.request {
        Some(Op::RequestRange(range)) => check_range(range),
        Some(Op::RequestPut(put)) => check_put(put),
        Some(Op::RequestDeleteRange(delete)) => check_delete(delete),
        Some(Op::RequestTxn(txn)) => check_ops(txn, remaining.min(NESTED_OPS_MAX)),
        None => Err(KEY_NOT_FOUND),
    })
}

/// The keys and ranges that a list of operations may write.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    deletes: Vec<KeyRange>,
}

impl Writes {
    fn put(&mut self, key: &Bytes) -> Result<(), Refusal> {
        self.not_deleted(key)?;
        if self.puts.insert(key.clone()) { Ok(()) } else { Err(DUPLICATE_KEY) }
    }

    fn not_deleted(&self, key: &[u8]) -> Result<(), Refusal> {
        if self.deletes.iter().any(|range| range.contains(key)) { Err(DUPLICATE_KEY) } else { Ok(()) }
    }

    /// Adds a nested transaction's writes. Its two branches may overlap, because only one runs.
    fn nest(&mut self, success: Self, failure: Self) -> Result<(), Refusal> {
        let puts: BTreeSet<Bytes> = success.puts.union(&failure.puts).cloned().collect();
        let deletes = success.deletes.into_iter().chain(failure.deletes);
        puts.iter().try_for_each(|key| self.not_deleted(key))?;
        if puts.iter().any(|key| self.puts.contains(key)) {
            return Err(DUPLICATE_KEY);
        }
        for range in deletes {
            if self.puts.iter().any(|key| range.contains(key)) {
                return Err(DUPLICATE_KEY);
            }
            self.deletes.push(range);
        }
        self.puts.extend(puts);
        Ok(())
    }
}

/// Collects the writes of `ops`. Fails if two operations could write the same key, unless both are deletes.
fn writes(ops: &[RequestOp]) -> Result<Writes, Refusal> {
    let mut all = Writes::default();
    for op in ops {
        if let Some(Op::RequestDeleteRange(delete)) = &op.request {
            all.deletes.push(range_of(&delete.key, &delete.range_end));
        }
    }
    for op in ops {
        if let Some(Op::RequestTxn(txn)) = &op.request {
            all.nest(writes(&txn.success)?, writes(&txn.failure)?)?;
        }
    }
    for op in ops {
        if let Some(Op::RequestPut(put)) = &op.request {
            all.put(&put.key)?;
        }
    }
    Ok(all)
}
