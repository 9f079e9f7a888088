//! Register operations on a Strong namespace, using the client library's compare-and-swap and batches.

use std::sync::Arc;

use bytes::Bytes;
use flaredb_client::{CommitRequest, Error, RdbClient, Read, Swap, Write, idempotency_id, write};
use rand::{RngExt as _, rngs::StdRng};

use super::{super::STRONG, classify_error};
use crate::faults::{
    history::{Action, Outcome},
    load::{Shared, strong::Requests},
};

/// Sends requests through the client library.
#[derive(Debug)]
pub(super) struct RoutedRequests {
    router: RdbClient,
    /// One client per slot, pinned to that slot's node.
    nodes: Arc<Vec<RdbClient>>,
}

impl RoutedRequests {
    pub(super) fn new(router: RdbClient, nodes: Arc<Vec<RdbClient>>) -> Self {
        Self { router, nodes }
    }
}

impl Requests for RoutedRequests {
    async fn execute(&mut self, shared: &Shared, key: &str, action: &Action, rng: &mut StdRng) -> Outcome {
        match action {
            Action::Get => {
                // Some reads use the client library's own routing.
                let uses_router = rng.random_bool(0.2);
                let slot = shared.random_slot(rng);
                let node = self.nodes.get(slot).filter(|_| !uses_router);
                read_outcome(node.unwrap_or(&self.router).get(STRONG, key.to_owned()).await)
            }
            // Only the service workloads use these operations.
            Action::List | Action::SwapAll(_) => Outcome::Failed("unsupported operation".to_owned()),
            Action::Swap(expected, value) => {
                swap_outcome(self.router.cas_put(STRONG, key, value.as_str(), *expected).await)
            }
            Action::Delete(expected) => swap_outcome(self.router.cas_delete(STRONG, key, *expected).await),
            Action::Put(value) => self.commit(&[(key, value.as_str())], rng).await,
            Action::Pair(other, value) => {
                self.commit(&[(key, value.as_str()), (other, value.as_str())], rng).await
            }
        }
    }
}

impl RoutedRequests {
    /// Half of the writes carry an idempotency ID, which lets the client library resolve unknown outcomes.
    async fn commit(&self, writes: &[(&str, &str)], rng: &mut StdRng) -> Outcome {
        let put = |(key, value): &(&str, &str)| Write {
            key: (*key).to_owned().into(),
            op: Some(write::Op::Put((*value).to_owned().into())),
        };
        let idempotency_id = if rng.random_bool(0.5) { idempotency_id() } else { Bytes::new() };
        let request = CommitRequest {
            namespace: STRONG.to_owned(),
            writes: writes.iter().map(put).collect(),
            idempotency_id,
            ..CommitRequest::default()
        };
        match self.router.commit(request).await {
            Ok(revision) => Outcome::Done(revision),
            Err(error) => error_outcome(&error),
        }
    }
}

pub(super) fn read_outcome(read: Result<Read, Error>) -> Outcome {
    match read {
        Ok(Read { record: Some(record), revision }) => {
            Outcome::Found(record.version, String::from_utf8_lossy(&record.value).into_owned(), revision)
        }
        Ok(Read { record: None, revision }) => Outcome::Found(0, String::new(), revision),
        // A read has no side effects, so an unknown outcome counts as a failure.
        Err(error) => Outcome::Failed(classify_error(&error).1),
    }
}

fn swap_outcome(swap: Result<Swap, Error>) -> Outcome {
    match swap {
        Ok(Swap::Done(revision)) => Outcome::Done(revision),
        Ok(Swap::Conflict { version, .. }) => Outcome::Conflict(version),
        Err(error) => error_outcome(&error),
    }
}

fn error_outcome(error: &Error) -> Outcome {
    match classify_error(error) {
        (true, message) => Outcome::Unknown(message),
        (false, message) => Outcome::Failed(message),
    }
}
