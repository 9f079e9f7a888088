//! Selects a transaction's branches. All comparisons, nested ones too, see the state before any operation.

use std::collections::VecDeque;

use chainfire_proto::etcdserverpb::{
    RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse, request_op::Request as Op,
    response_op::Response,
};

use crate::{StoreError, compare, view::View};

/// The compare results of a transaction and its nested transactions, in execution order.
pub(crate) type Path = VecDeque<bool>;

/// Evaluates all compares that determine which branches run.
pub(crate) fn find(view: &mut impl View, txn: &TxnRequest) -> Result<Path, StoreError> {
    let mut path = Path::new();
    walk(view, txn, &mut path)?;
    Ok(path)
}

fn walk(view: &mut impl View, txn: &TxnRequest, path: &mut Path) -> Result<(), StoreError> {
    let mut holds = true;
    for compare in &txn.compare {
        if !compare::holds(view, compare)? {
            holds = false;
            break;
        }
    }
    path.push_back(holds);
    for op in branch(txn, holds) {
        if let Some(Op::RequestTxn(txn)) = &op.request {
            walk(view, txn, path)?;
        }
    }
    Ok(())
}

/// The success or failure branch.
pub(crate) fn branch(txn: &TxnRequest, holds: bool) -> &[RequestOp] {
    if holds { &txn.success } else { &txn.failure }
}

/// The operations of the selected branches, flattened in execution order.
pub(crate) fn ops<'t>(txn: &'t TxnRequest, path: &Path) -> Vec<&'t Op> {
    let mut path = path.clone();
    let mut ops = Vec::new();
    collect(txn, &mut path, &mut ops);
    ops
}

fn collect<'t>(txn: &'t TxnRequest, path: &mut Path, ops: &mut Vec<&'t Op>) {
    let holds = path.pop_front().unwrap_or_default();
    for op in branch(txn, holds).iter().filter_map(|op| op.request.as_ref()) {
        match op {
            Op::RequestTxn(txn) => collect(txn, path, ops),
            op => ops.push(op),
        }
    }
}

/// Executes the selected branches in order. The responses are nested like the transaction.
pub(crate) fn execute(
    txn: &TxnRequest,
    path: &mut Path,
    perform: &mut dyn FnMut(&Op) -> Result<Response, StoreError>,
) -> Result<TxnResponse, StoreError> {
    let succeeded = path.pop_front().unwrap_or_default();
    let mut responses = Vec::new();
    for op in branch(txn, succeeded).iter().filter_map(|op| op.request.as_ref()) {
        let response = match op {
            Op::RequestTxn(txn) => {
                let nested = execute(txn, path, perform)?;
                // As in etcd, a nested response has an empty header.
                Response::ResponseTxn(TxnResponse { header: Some(ResponseHeader::default()), ..nested })
            }
            op => perform(op)?,
        };
        responses.push(ResponseOp { response: Some(response) });
    }
    Ok(TxnResponse { header: None, succeeded, responses })
}
