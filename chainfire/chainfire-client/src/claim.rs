//! Claims: keys that a single holder owns until its lease expires.

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request as Op,
    response_op::Response as OpResponse,
};

use crate::{Client, Error};

fn compare_equal(key: &Bytes, target: CompareTarget, union: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.clone(),
        target_union: Some(union),
        ..Compare::default()
    }
}

fn single_op(request: Op) -> Vec<RequestOp> {
    vec![RequestOp { request: Some(request) }]
}

impl Client {
    /// Claims an unclaimed key for `holder` under `lease`. Returns the current holder, whether or not the
    /// claim succeeded.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the lease does not exist, or any other [`Error`].
    pub async fn claim(&self, key: &str, holder: &str, lease: i64) -> Result<String, Error> {
        let key = Bytes::from(key.to_owned());
        let value = Bytes::from(holder.to_owned());
        let request = TxnRequest {
            compare: vec![compare_equal(&key, CompareTarget::Version, TargetUnion::Version(0))],
            success: single_op(Op::RequestPut(PutRequest {
                key: key.clone(),
                value,
                lease,
                ..PutRequest::default()
            })),
            failure: single_op(Op::RequestRange(RangeRequest { key, ..RangeRequest::default() })),
        };
        let response = self.txn_repeatable(request).await?;
        let existing = response.responses.into_iter().find_map(|response| match response.response {
            Some(OpResponse::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        Ok(existing.map_or_else(
            || holder.to_owned(),
            |existing| String::from_utf8_lossy(&existing.value).into_owned(),
        ))
    }

    /// Releases the claim on `key` if `holder` holds it.
    pub async fn give_up(&self, key: &str, holder: &str) -> Result<(), Error> {
        let key = Bytes::from(key.to_owned());
        let request = TxnRequest {
            compare: vec![compare_equal(
                &key,
                CompareTarget::Value,
                TargetUnion::Value(holder.to_owned().into()),
            )],
            success: single_op(Op::RequestDeleteRange(DeleteRangeRequest {
                key,
                ..DeleteRangeRequest::default()
            })),
            failure: Vec::new(),
        };
        self.txn_repeatable(request).await.map(drop)
    }
}
