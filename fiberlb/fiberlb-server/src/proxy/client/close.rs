//! Closes client connections, with an error response if no member responds.

use std::{future::poll_fn, io, rc::Rc};

use tokio::time::timeout;

use super::{Client, LINGER_TIME, Next, PendingRequest};
use crate::proxy::{Failure, frontend::Route};

impl Client {
    /// Records a failure and sends its error response. `pending` is `None` if the request could not be
    /// parsed.
    pub(super) fn fail_request(&mut self, pending: Option<&PendingRequest>, failure: &Failure) -> Next {
        let route =
            pending.map_or_else(|| self.guard.frontend().route(), |pending| Rc::clone(&pending.route));
        route.counters.record_failure(failure);
        self.log.begin(&route, self.address, None);
        self.log.set_failure(failure);
        tracing::debug!(listener = %route.listener.id, %failure, "a request failed");
        if matches!(failure, Failure::ResourceExhausted(_)) {
            self.worker.release_idle_resources();
        }
        let Some(reply) = failure.reply() else { return Next::Close };
        route.counters.record_response(reply.status());
        self.log.set_status(reply.status());
        let is_head = pending.is_some_and(|pending| pending.is_head);
        let response = if is_head { reply.head() } else { reply.bytes() };
        let rewrite = pending.and_then(|pending| pending.rewrite.as_deref());
        let response = super::routing::with_route_headers(response, &route, rewrite);
        match self.transport.reply(reply.status(), reply.text(), &response) {
            Ok(()) => Next::Linger,
            Err(_disconnected) => Next::Close,
        }
    }

    /// Aborts a partly forwarded response, so that the client does not mistake it for a complete one.
    pub(super) fn abort_response(&self, route: &Route, failure: &Failure) -> Next {
        route.counters.record_failure(failure);
        tracing::debug!(listener = %route.listener.id, %failure, "response aborted");
        self.log.set_failure(failure);
        self.transport.abort();
        Next::Close
    }

    /// Shuts down the write side and drains the client's data. Closing with unread data would send a reset,
    /// which could discard the response.
    pub(super) async fn linger(&mut self) {
        let transport = &mut self.transport;
        let drain = async {
            poll_fn(|cx| transport.poll_shutdown(cx)).await?;
            while poll_fn(|cx| transport.poll_fill(cx)).await? > 0 {
                transport.input.clear();
            }
            io::Result::Ok(())
        };
        // Close anyway if the client has not closed in time.
        drop(timeout(LINGER_TIME, drain).await);
        self.guard.frontend().route().counters.record_traffic(self.transport.take_traffic());
    }
}
