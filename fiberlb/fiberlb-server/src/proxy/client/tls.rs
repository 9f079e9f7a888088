//! TLS on client connections: handshake, trust and shutdown.

use std::{future::poll_fn, io, pin::pin, rc::Rc, task::Poll};

use fiberlb_http::Scheme;
use photon_runtime::errors::chain;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{Client, LINGER_TIME};
use crate::{
    handling::{Identity, forwarded_headers},
    proxy::{failure::Failure, frontend::ConnectionGuard},
};

impl Client {
    /// Performs the TLS handshake if the listener terminates TLS. Returns `None` if it fails.
    pub(super) async fn accept_tls(mut self) -> Option<Self> {
        let route = self.guard.frontend().route();
        let Some(tls) = &route.listener.tls else { return Some(self) };
        let worker = Rc::clone(&self.worker);
        let mut handshake =
            pin!(worker.handshakes.accept(self.transport, tls.config.as_ref()?, &worker.buffers));
        let started_at = Instant::now();
        let frontend = self.guard.frontend();
        let timer = &mut self.timer;
        let handshake =
            poll_fn(|cx| match (handshake.as_mut().poll(cx), frontend.drain_deadline(started_at)) {
                (Poll::Pending, Some(deadline)) => {
                    timer.poll(deadline, cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
                }
                (poll, _) => poll,
            });
        match handshake.await {
            Ok(transport) => {
                let identity = tls
                    .requests_client_certificate()
                    .then(|| Rc::new(Identity::from_certificate(transport.peer_certificate())));
                let passed_headers = route.listener.handling.passthrough;
                let certificate_headers = tls.certificate_headers();
                let client = self.address.ip();
                let peer_identity = identity.as_deref();
                let forwarded = forwarded_headers(
                    client,
                    Scheme::Https,
                    frontend.port,
                    passed_headers,
                    peer_identity,
                    certificate_headers,
                );
                let certificate_headers = certificate_headers.to_vec();
                let tls_audience = Some(tls.audience);
                Some(Self {
                    transport,
                    forwarded,
                    passed_headers,
                    certificate_headers,
                    identity,
                    tls_audience,
                    ..self
                })
            }
            // The client closed without a ClientHello, as port probes do.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => None,
            Err(error) => {
                let failure = Failure::Handshake(error);
                route.counters.record_failure(&failure);
                tracing::debug!(listener = %route.listener.id, error = %chain(&failure), "rejected a client connection");
                None
            }
        }
    }

    /// Whether the connection no longer matches the port's listener: the client saw a previous listener's
    /// certificate, the protocol has changed, or the client authentication settings have changed.
    pub(super) fn is_stale(guard: &ConnectionGuard, tls_audience: Option<Uuid>) -> bool {
        let listener = &guard.frontend().route().listener;
        listener.is_tcp || tls_audience != listener.tls.as_ref().map(|tls| tls.audience)
    }

    /// Sends a TLS `close_notify`, so that the client does not suspect a truncation attack.
    pub(super) async fn send_close_notify(&mut self) {
        let transport = &mut self.transport;
        // Best effort: the client may have stopped reading.
        drop(timeout(LINGER_TIME, poll_fn(|cx| transport.poll_shutdown(cx))).await);
    }
}
