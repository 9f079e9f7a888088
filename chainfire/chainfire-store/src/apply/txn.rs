//! Applies transactions: validates every operation first, then executes them all at one revision.

use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        RangeRequest, TxnRequest, TxnResponse, range_request::SortTarget, request_op::Request as Op,
        response_op::Response,
    },
};
use flaredb_engine::Revision;

use super::{ApplyContext, ApplyResult, keys::COMMAND_BYTES_MAX};
use crate::{
    StoreError,
    check::{TXN_OPS_MAX, check_txn},
    internal::{Caller, outcome::Outcome},
    number::header,
    pages::is_page,
    refusal::{KEY_NOT_FOUND, NO_SPACE, REQUEST_TOO_LARGE},
    txn_path,
    view::{self, CountOptions, Extent},
};

impl ApplyContext<'_, '_> {
    pub(super) fn txn(&mut self, caller: &Caller, txn: &TxnRequest) -> ApplyResult {
        check_txn(txn, TXN_OPS_MAX)?;
        self.may_txn(caller, txn)?;
        if self.has_no_space() && has_put(txn) {
            return Err(NO_SPACE.into());
        }
        let mut path = txn_path::find(&mut self.view(None), txn)?;
        let ops = txn_path::ops(txn, &path);
        self.validate_ops(&ops)?;
        self.check_txn_gates(&ops, txn)?;
        let mut revision = self.begin_revision()?;
        let response = txn_path::execute(txn, &mut path, &mut |op| self.perform(&mut revision, op))?;
        self.transaction.finish(&revision);
        Ok(Outcome::Txn(TxnResponse { header: header(self.revision()), ..response }))
    }

    /// Fails if any of the operations would be rejected.
    fn validate_ops(&mut self, ops: &[&Op]) -> Result<(), StoreError> {
        let mut budget = Extent { records: self.key_limit, bytes: COMMAND_BYTES_MAX };
        // Format 1 also counted data that is not in the response.
        let counts_all = self.transaction.format() < 2;
        for op in ops {
            match op {
                Op::RequestRange(range) => {
                    self.check_readable(range.revision)?;
                    let counted =
                        if counts_all { CountOptions::ALL } else { CountOptions::for_request(range) };
                    self.charge_budget(&mut budget, range, counted)?;
                }
                Op::RequestPut(put) => self.validate_put(put, ops.len())?,
                Op::RequestDeleteRange(delete) => {
                    let key = delete.key.clone();
                    let range_end = delete.range_end.clone();
                    let counted = CountOptions { values: counts_all || delete.prev_kv, ..CountOptions::ALL };
                    self.charge_budget(
                        &mut budget,
                        &RangeRequest { key, range_end, ..RangeRequest::default() },
                        counted,
                    )?;
                }
                Op::RequestTxn(_) => {}
            }
        }
        Ok(())
    }

    /// Rejects writes under a gate that the transaction does not compare.
    fn check_txn_gates(&self, ops: &[&Op], txn: &TxnRequest) -> Result<(), StoreError> {
        ops.iter().try_for_each(|op| match op {
            Op::RequestPut(put) => self.check_gates(&KeyRange::One(put.key.clone()), &txn.compare),
            Op::RequestDeleteRange(delete) => {
                self.check_gates(&view::range_of(&delete.key, &delete.range_end), &txn.compare)
            }
            Op::RequestRange(_) | Op::RequestTxn(_) => Ok(()),
        })
    }

    /// Subtracts a range's size from the remaining budget. Single keys and counts are free.
    fn charge_budget(
        &mut self,
        budget: &mut Extent,
        range: &RangeRequest,
        counted: CountOptions,
    ) -> Result<(), StoreError> {
        if range.range_end.is_empty() || range.count_only {
            return Ok(());
        }
        let keys = view::range_of(&range.key, &range.range_end);
        let extent = view::extent(&mut self.view(None), &keys, range.revision, counted, *budget)?;
        let records = budget.records.checked_sub(extent.records).ok_or(REQUEST_TOO_LARGE)?;
        let bytes = budget.bytes.checked_sub(extent.bytes).ok_or(REQUEST_TOO_LARGE)?;
        *budget = Extent { records, bytes };
        Ok(())
    }

    fn perform(&mut self, revision: &mut Revision, op: &Op) -> Result<Response, StoreError> {
        match op {
            Op::RequestRange(range) => Ok(Response::ResponseRange(self.range_in(revision, range)?)),
            Op::RequestPut(put) => Ok(Response::ResponsePut(self.do_put(revision, put)?)),
            Op::RequestDeleteRange(delete) => {
                Ok(Response::ResponseDeleteRange(self.do_delete(revision, delete)?))
            }
            Op::RequestTxn(_) => Err(KEY_NOT_FOUND.into()),
        }
    }
}

impl CountOptions {
    const ALL: Self = Self { records_max: usize::MAX, values: true };

    /// The parts of a range that its response includes.
    fn for_request(range: &RangeRequest) -> Self {
        let limit = usize::try_from(range.limit).unwrap_or(usize::MAX);
        let records_max = if is_page(range) { limit } else { usize::MAX };
        // Sorting by value reads the values even with `keys_only`.
        Self { records_max, values: !range.keys_only || range.sort_target() == SortTarget::Value }
    }
}

fn has_put(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Op::RequestPut(_)) => true,
        Some(Op::RequestTxn(txn)) => has_put(txn),
        _ => false,
    })
}
