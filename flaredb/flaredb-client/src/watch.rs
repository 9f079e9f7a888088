//! Watches, which deliver each revision under a prefix complete, exactly once and in order, across reconnects
//! and leader changes.
//!
//! The stream tracks the first undelivered revision and resumes there on each new connection. It reconnects
//! with bounded, jittered backoff for as long as it is polled. Callers can judge freshness from the server's
//! progress notifications. The stream ends only on an error that reconnecting cannot fix.
//!
//! A cluster restored from a backup may be behind the delivered revisions. Servers then reject the
//! resumption. If a server accepts it, the client detects the rollback from its progress notifications.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use flaredb_proto::{
    v1::{ScanRequest, WatchRequest, WatchResponse},
    validate,
};
use futures::{Stream, stream};
use photon_dial::{Route, describe_status, pause};
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use crate::{
    Error, IntoBytes, RdbClient, check,
    client::{CallPolicy, Node},
    outcome::{self, Outcome},
    strong::cas_client,
};

/// Watches go to any replica, so that they are spread over the cluster.
const WATCH_POLICY: CallPolicy = CallPolicy { stream: true, ..CallPolicy::REPLICA };

/// Servers send progress every four seconds, so a connection that is idle for this long is considered dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A stream of revisions. A response without events is a progress notification: everything up to its revision
/// has been delivered.
///
/// The stream ends after an error. After [`Error::TooOld`] the history is no longer retained, and the caller
/// must read the current state again.
pub struct Watch(Pin<Box<dyn Stream<Item = Result<WatchResponse, Error>> + Send>>);

impl Stream for Watch {
    type Item = Result<WatchResponse, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl RdbClient {
    /// Watches a prefix in a Strong namespace, starting at revision `from`. With 0, delivers all writes made
    /// after this call returns.
    ///
    /// # Errors
    /// [`Error::TooOld`] if `from` is no longer retained. Never a conflict or an unknown outcome.
    pub async fn watch(&self, namespace: &str, prefix: impl IntoBytes, from: u64) -> Result<Watch, Error> {
        let mut request = WatchRequest {
            namespace: namespace.to_owned(),
            prefix: prefix.into_bytes(),
            from_revision: from,
            fragment: false,
            sparse_progress: true,
        };
        check::from_validation(validate::watch(&request))?;
        if from == 0 {
            // Resolve "now" up front, because the first connection may fail before it reports a revision.
            request.from_revision = self.current_revision(namespace).await?.saturating_add(1);
        }
        let position = Position::new(request.from_revision);
        let mut state = WatchState { client: self.clone(), position, request, connection: None, failures: 0 };
        state.connection = Some(state.connect().await?);
        let responses = stream::unfold(Some(state), next_item);
        Ok(Watch(Box::pin(responses)))
    }

    async fn current_revision(&self, namespace: &str) -> Result<u64, Error> {
        let request = ScanRequest {
            namespace: namespace.to_owned(),
            limit: 1,
            keys_only: true,
            ..ScanRequest::default()
        };
        Ok(self.scan_page(request).await?.revision)
    }
}

/// Tracks which revisions a watch has delivered.
#[derive(Debug)]
struct Position {
    /// The first revision that was not delivered.
    next: u64,
    /// The value of `next` when the connection was opened. A server that accepted the watch must have all
    /// earlier revisions.
    connected_at: u64,
}

impl Position {
    fn new(next: u64) -> Self {
        Self { next, connected_at: next }
    }

    /// Advances past `response` and returns whether to deliver it. Fails with [`Error::TooOld`] if the
    /// server's history ends before revisions that were already delivered.
    fn advance(&mut self, response: &WatchResponse) -> Result<bool, Error> {
        let next_revision = response.revision.saturating_add(1);
        if response.events.is_empty() && next_revision < self.connected_at {
            return Err(Error::TooOld { requested: self.next, oldest: next_revision });
        }
        let is_duplicate = response.revision < self.next && !response.events.is_empty();
        if !is_duplicate {
            self.next = self.next.max(next_revision);
        }
        Ok(!is_duplicate)
    }
}

struct WatchState {
    client: RdbClient,
    request: WatchRequest,
    position: Position,
    connection: Option<(Arc<Node>, Streaming<WatchResponse>)>,
    /// Connections lost since the last response.
    failures: u32,
}

/// Yields the next item, and ends the stream after an error.
async fn next_item(state: Option<WatchState>) -> Option<(Result<WatchResponse, Error>, Option<WatchState>)> {
    let mut state = state?;
    match state.next().await {
        Ok(response) => Some((Ok(response), Some(state))),
        Err(error) => Some((Err(error), None)),
    }
}

impl WatchState {
    async fn next(&mut self) -> Result<WatchResponse, Error> {
        loop {
            let Some((node, stream)) = &mut self.connection else {
                self.reconnect().await?;
                continue;
            };
            let status = match timeout(IDLE_TIMEOUT, stream.message()).await {
                Ok(Ok(Some(response))) => {
                    self.failures = 0;
                    if self.position.advance(&response)? {
                        return Ok(response);
                    }
                    continue;
                }
                Ok(Ok(None)) => Status::unavailable("the stream ended"),
                Ok(Err(status)) => status,
                Err(_elapsed) => Status::unavailable("the stream timed out"),
            };
            let node = Arc::clone(node);
            self.handle_disconnect(&node, &status)?;
        }
    }

    /// Connects at the first revision that was not delivered.
    async fn connect(&self) -> Result<(Arc<Node>, Streaming<WatchResponse>), Error> {
        let request = WatchRequest { from_revision: self.position.next, ..self.request.clone() };
        let send = |channel, request| async move { cas_client(channel).watch(request).await };
        self.client.call_node(WATCH_POLICY, request, send).await
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        if let Some(round) = self.failures.checked_sub(2) {
            // The first reconnect is immediate, because another node is usually available.
            sleep(pause(round, rand::random())).await;
        }
        match self.connect().await {
            Ok(connection) => {
                self.position.connected_at = self.position.next;
                self.connection = Some(connection);
            }
            Err(error) if error.is_definite() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, namespace = self.request.namespace, "a watch cannot reconnect yet");
                self.failures = self.failures.saturating_add(1);
            }
        }
        Ok(())
    }

    fn handle_disconnect(&mut self, node: &Node, status: &Status) -> Result<(), Error> {
        if let Outcome::Refused(error) = outcome::from_status(status, &node.address) {
            return Err(error);
        }
        let reason = describe_status(status);
        tracing::debug!(
            node = node.address,
            words = reason,
            next = self.position.next,
            "a watch lost its connection"
        );
        self.client.shared.pool.leave(Route::Replica, node);
        self.connection = None;
        self.failures = self.failures.saturating_add(1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use flaredb_proto::v1::WatchEvent;
    use proptest::prelude::*;

    use super::*;

    fn response(revision: u64, progress: bool) -> WatchResponse {
        let events = if progress { Vec::new() } else { vec![WatchEvent::default()] };
        WatchResponse { revision, events, fragment: false }
    }

    #[test]
    fn progress_never_moves_position_back() {
        let mut position = Position::new(5);
        assert!(position.advance(&response(9, true)).unwrap());
        assert!(position.advance(&response(4, true)).unwrap());
        assert_eq!(position.next, 10);
    }

    #[test]
    fn progress_behind_delivered_revision_is_too_old() {
        let mut position = Position::new(1_501);
        let result = position.advance(&response(1_000, true));
        assert!(matches!(result, Err(Error::TooOld { requested: 1_501, oldest: 1_001 })), "{result:?}");
        assert!(position.advance(&response(1_500, true)).unwrap());
    }

    proptest! {
        #[test]
        fn resent_revisions_are_delivered_once_in_order(
            from in 1..20_u64,
            starts in prop::collection::vec(1..20_u64, 1..6),
        ) {
            let mut position = Position::new(from);
            let mut delivered = Vec::new();
            for start in starts {
                for revision in start.min(position.next)..20 {
                    if position.advance(&response(revision, false)).unwrap() {
                        delivered.push(revision);
                    }
                }
            }
            prop_assert_eq!(delivered, (from..20).collect::<Vec<u64>>());
        }
    }
}
