//! Timeouts and limits for a worker's TLS handshakes.
//!
//! Whoever connects and says nothing costs memory. Clients are done after some round trips, so if there are too many, those that have begun
//! first are not clients, and go.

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

/// From the connection to the end of the handshake.
pub(super) const GREETING_TIME: Duration = Duration::from_secs(10);
/// Each has some 20 KiB.
const GREETINGS_MAX: usize = 2_048;

#[derive(Debug, Default)]
pub(super) struct Handshakes {
    /// In the order in which they began.
    under_way: RefCell<BTreeMap<u64, Rc<Notify>>>,
    begun: Cell<u64>,
}

/// A handshake. It counts until this is dropped.
#[derive(Debug)]
struct HandshakeGuard<'a> {
    all: &'a Handshakes,
    number: u64,
    /// Tells that it has to go.
    given_up: Rc<Notify>,
}

impl Handshakes {
    /// Has a connection speak TLS.
    pub(super) async fn secure(
        &self,
        line: Transport,
        config: &Arc<ServerConfig>,
        buffers: &Rc<BufferPool>,
    ) -> io::Result<Transport> {
        let greeting = self.begin();
        let mut line = line.secured(config, buffers)?;
        let made = timeout(GREETING_TIME, line.handshake());
        tokio::select! {
            made = made => made.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??,
            () = greeting.given_up.notified() => return Err(io::ErrorKind::TimedOut.into()),
        }
        Ok(line)
    }

    /// Counts the inspection of a new connection as a handshake. Returns `None` if newer ones displace it.
    pub(super) async fn limit<T>(&self, inspection: impl Future<Output = T>) -> Option<T> {
        let guard = self.begin();
        tokio::select! {
            biased;
            output = inspection => Some(output),
            () = guard.given_up.notified() => None,
        }
    }

    fn begin(&self) -> HandshakeGuard<'_> {
        let (number, given_up) = (self.begun.get(), Rc::new(Notify::new()));
        self.begun.set(number + 1);
        let mut under_way = self.under_way.borrow_mut();
        under_way.insert(number, Rc::clone(&given_up));
        if under_way.len() > GREETINGS_MAX
            && let Some((_, oldest)) = under_way.pop_first()
        {
            oldest.notify_one();
        }
        HandshakeGuard { all: self, number, given_up }
    }
}

impl Drop for HandshakeGuard<'_> {
    fn drop(&mut self) {
        self.all.under_way.borrow_mut().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn oldest_goes_when_there_are_too_many() {
        let handshakes = Handshakes::default();
        let all: Vec<_> = (0..=GREETINGS_MAX).map(|_| handshakes.begin()).collect();
        let is_given_up =
            |greeting: &HandshakeGuard<'_>| greeting.given_up.notified().now_or_never().is_some();
        assert!(is_given_up(&all[0]) && !all[1..].iter().any(is_given_up));
        drop(all);
        assert!(handshakes.under_way.borrow().is_empty());
    }
}
