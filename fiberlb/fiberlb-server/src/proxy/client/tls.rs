//! TLS on client connections: handshake, trust and shutdown.

use std::{future::poll_fn, io, pin::pin, rc::Rc, task::Poll};

use fiberlb_http::Scheme;
use photon_runtime::errors::chain;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::{Client, LINGER_TIME};
use crate::{
    handling::{Identity, forwarded},
    proxy::{failure::Failure, frontend::ConnectionGuard},
};

impl Client {
    /// Speaks TLS from here on, if that is what the listener does; `None` if nothing comes of it.
    pub(super) async fn greet(mut self) -> Option<Self> {
        let route = self.inside.door().route();
        let Some(tls) = &route.listener.tls else { return Some(self) };
        let worker = Rc::clone(&self.worker);
        let mut secured = pin!(worker.handshakes.secure(self.line, tls.config.as_ref()?, &worker.buffers));
        let (since, door, alarm) = (Instant::now(), self.inside.door(), &mut self.alarm);
        let secured = poll_fn(|cx| match (secured.as_mut().poll(cx), door.idle_until(since)) {
            (Poll::Pending, Some(until)) => {
                alarm.poll(until, cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
            }
            (secured, _) => secured,
        });
        match secured.await {
            Ok(line) => {
                let identity = tls.asks_clients().then(|| Rc::new(Identity::read(line.certificate())));
                let (passed, told) = (route.listener.handling.passed, tls.told());
                let (client, known) = (self.address.ip(), identity.as_deref());
                let forwarded = forwarded(client, Scheme::Https, door.port, passed, known, told);
                let (told, secured_for) = (told.to_vec(), Some(tls.audience));
                Some(Self { line, forwarded, passed, told, identity, secured_for, ..self })
            }
            Err(error) => {
                let failure = Failure::Handshake(error);
                route.counters.failed(&failure);
                tracing::debug!(listener = %route.listener.id, error = %chain(&failure), "a client is not let in");
                None
            }
        }
    }

    /// Whether the port has gone to another listener for which what the client sends is not meant: it has seen the certificate of the one
    /// before, or has spoken in the clear where that is not done any more. The same if clients have to prove something else by now.
    pub(super) fn is_astray(inside: &ConnectionGuard, secured_for: Option<Uuid>) -> bool {
        let listener = &inside.door().route().listener;
        listener.is_tcp || secured_for != listener.tls.as_ref().map(|tls| tls.audience)
    }

    /// Says that the connection ends, so that nobody takes its end for an attack.
    pub(super) async fn part(&mut self) {
        let line = &mut self.line;
        // Who takes no last word does without.
        drop(timeout(LINGER_TIME, poll_fn(|cx| line.poll_end(cx))).await);
    }
}
