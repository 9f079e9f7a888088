//! Timeouts and limits for a worker's TLS handshakes.
//!
//! A stalled handshake holds memory. Legitimate clients finish in a few round trips, so at the limit the
//! oldest handshake is evicted.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use rustls::ServerConfig;
use tokio::{sync::Notify, time::timeout};

use super::{buffer::BufferPool, transport::Transport};

/// The time allowed for a whole handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Each pending handshake uses about 20 KiB.
const HANDSHAKES_MAX: usize = 2_048;

#[derive(Debug, Default)]
pub(super) struct Handshakes {
    /// Oldest first.
    pending: RefCell<BTreeMap<u64, Rc<Notify>>>,
    next_id: Cell<u64>,
}

/// Counts a handshake as pending until dropped.
#[derive(Debug)]
struct HandshakeGuard<'a> {
    handshakes: &'a Handshakes,
    id: u64,
    /// Notified when the handshake is evicted.
    evicted: Rc<Notify>,
}

impl Handshakes {
    /// Performs the server side of a TLS handshake.
    pub(super) async fn accept(
        &self,
        transport: Transport,
        config: &Arc<ServerConfig>,
        buffers: &Rc<BufferPool>,
    ) -> io::Result<Transport> {
        let guard = self.begin();
        let mut transport = transport.into_tls(config, buffers)?;
        let handshake = timeout(HANDSHAKE_TIMEOUT, transport.handshake());
        tokio::select! {
            result = handshake => result.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??,
            () = guard.evicted.notified() => return Err(io::ErrorKind::TimedOut.into()),
        }
        Ok(transport)
    }

    /// Counts the inspection of a new connection as a handshake. Returns `None` if newer ones displace it.
    pub(super) async fn limit<T>(&self, inspection: impl Future<Output = T>) -> Option<T> {
        let guard = self.begin();
        tokio::select! {
            biased;
            output = inspection => Some(output),
            () = guard.evicted.notified() => None,
        }
    }

    fn begin(&self) -> HandshakeGuard<'_> {
        let id = self.next_id.get();
        let evicted = Rc::new(Notify::new());
        self.next_id.set(id + 1);
        let mut pending = self.pending.borrow_mut();
        pending.insert(id, Rc::clone(&evicted));
        if pending.len() > HANDSHAKES_MAX
            && let Some((_, oldest)) = pending.pop_first()
        {
            oldest.notify_one();
        }
        HandshakeGuard { handshakes: self, id, evicted }
    }
}

impl Drop for HandshakeGuard<'_> {
    fn drop(&mut self) {
        self.handshakes.pending.borrow_mut().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn oldest_handshake_is_evicted_at_limit() {
        let handshakes = Handshakes::default();
        let guards: Vec<_> = (0..=HANDSHAKES_MAX).map(|_| handshakes.begin()).collect();
        let is_evicted = |guard: &HandshakeGuard<'_>| guard.evicted.notified().now_or_never().is_some();
        assert!(is_evicted(&guards[0]) && !guards[1..].iter().any(is_evicted));
        drop(guards);
        assert!(handshakes.pending.borrow().is_empty());
    }
}
