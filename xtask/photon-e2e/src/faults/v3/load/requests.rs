//! Register operations on etcd's API. A key's version is its last revision, and a swap is a transaction that
//! compares it.

use std::sync::Arc;

use chainfire_client::{Client, Error};
use chainfire_proto::{
    etcdserverpb::{
        DeleteRangeRequest, PutRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
        request_op, response_op,
    },
    mvccpb::KeyValue,
};
use photon_runtime::errors::chain;
use rand::{RngExt as _, rngs::StdRng};

use super::{
    super::{get_request, put, swap, watch_stream::to_u64},
    error_outcome,
};
use crate::faults::{
    history::{Action, Outcome},
    load::{Shared, strong::Requests},
};

/// Sends requests through the client library.
#[derive(Debug)]
pub(super) struct RoutedRequests {
    router: Client,
    /// One client per slot, pinned to that slot's node.
    nodes: Arc<Vec<Client>>,
}

impl RoutedRequests {
    pub(super) fn new(router: Client, nodes: Arc<Vec<Client>>) -> Self {
        Self { router, nodes }
    }
}

impl Requests for RoutedRequests {
    async fn execute(&mut self, shared: &Shared, key: &str, action: &Action, rng: &mut StdRng) -> Outcome {
        if *action != Action::Get {
            return write(&self.router, key, action).await;
        }
        // Some reads use the client library's own routing.
        let uses_router = rng.random_bool(0.2);
        let node = self.nodes.get(shared.random_slot(rng)).filter(|_| !uses_router);
        get(node.unwrap_or(&self.router), key).await
    }
}

/// Reads a key.
pub(super) async fn get(client: &Client, key: &str) -> Outcome {
    match client.range(get_request(key)).await {
        Ok(response) => {
            let revision = revision(response.header.as_ref());
            let (version, value) = version_and_value(response.kvs.first());
            Outcome::Found(version, value, revision)
        }
        // A read has no side effects, so an unknown outcome counts as a failure.
        Err(error) => Outcome::Failed(chain(&error).to_string()),
    }
}

/// Sends a put, swap, delete or two-key write.
pub(super) async fn write(client: &Client, key: &str, action: &Action) -> Outcome {
    let expected = |version: &u64| i64::try_from(*version).unwrap_or(i64::MAX);
    match action {
        Action::Swap(version, value) => {
            swap_outcome(client.txn(swap(key, expected(version), put(key, value))).await)
        }
        Action::Delete(version) => swap_outcome(client.txn(swap(key, expected(version), delete(key))).await),
        Action::Put(value) => {
            let request = PutRequest {
                key: key.to_owned().into(),
                value: value.clone().into(),
                ..PutRequest::default()
            };
            write_outcome(client.put(request).await.map(|response| response.header))
        }
        Action::Pair(other, value) => {
            let success = vec![put(key, value), put(other, value)];
            let request = TxnRequest { success, ..TxnRequest::default() };
            write_outcome(client.txn(request).await.map(|response| response.header))
        }
        Action::Get | Action::List | Action::SwapAll(_) => {
            Outcome::Failed("unsupported operation".to_owned())
        }
    }
}

fn delete(key: &str) -> RequestOp {
    let delete = DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() };
    RequestOp { request: Some(request_op::Request::RequestDeleteRange(delete)) }
}

/// The store's revision in a response header.
pub(super) fn revision(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| to_u64(header.revision))
}

fn version_and_value(record: Option<&KeyValue>) -> (u64, String) {
    record.map_or_else(Default::default, |record| {
        (to_u64(record.mod_revision), String::from_utf8_lossy(&record.value).into_owned())
    })
}

/// Maps the result of an unconditional write to an outcome.
pub(super) fn write_outcome(response: Result<Option<ResponseHeader>, Error>) -> Outcome {
    match response {
        Ok(header) => Outcome::Done(revision(header.as_ref())),
        Err(error) => error_outcome(&error),
    }
}

fn swap_outcome(response: Result<TxnResponse, Error>) -> Outcome {
    match response {
        Ok(TxnResponse { header, succeeded: true, .. }) => Outcome::Done(revision(header.as_ref())),
        Ok(TxnResponse { responses, .. }) => {
            match responses.into_iter().next().and_then(|first| first.response) {
                Some(response_op::Response::ResponseRange(RangeResponse { kvs, .. })) => {
                    Outcome::Conflict(version_and_value(kvs.first()).0)
                }
                other => Outcome::Unknown(format!("a failed transaction returned {other:?}")),
            }
        }
        Err(error) => error_outcome(&error),
    }
}
