//! What all guest services share: caller identification and counters.

use std::{
    net::{IpAddr, SocketAddr},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use photon_runtime::Metrics;
use prometheus_client::metrics::{counter::Counter, family::Family};
use tokio::{net::UdpSocket, sync::watch, time::sleep};

use super::{
    Reply,
    directory::{Guest, GuestDirectory},
};
use crate::{budget::Ledger, devices::ServiceNamespace};

/// When the kernel has no room for anything, asking again at once would only spin.
const PAUSE: Duration = Duration::from_millis(50);

/// A label for metrics.
type Kind = [(&'static str, &'static str); 1];

/// Knows the guests, and counts their answers. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct ServiceContext {
    pub(super) books: watch::Receiver<Arc<GuestDirectory>>,
    pub(super) ledger: Ledger,
    answers: Family<Kind, Counter>,
}

impl ServiceContext {
    pub(crate) fn new(
        books: watch::Receiver<Arc<GuestDirectory>>,
        ledger: Ledger,
        metrics: &Metrics,
    ) -> Self {
        let answers: Family<Kind, Counter> = Family::default();
        let (help, counted) = ("Responses of guest services, by kind", answers.clone());
        metrics.register(|registry| registry.register("answers", help, counted));
        Self { books, ledger, answers }
    }

    /// The guests as they are now.
    pub(super) fn book(&self) -> Arc<GuestDirectory> {
        Arc::clone(&self.books.borrow())
    }

    /// Who has asked, and by which interface of the machine; `None`: somebody who is gone, or not known yet.
    pub(super) fn guest(&self, peer: IpAddr) -> Option<(u32, Arc<Guest>)> {
        let interface = ServiceNamespace::interface_of(peer)?;
        self.books.borrow().guest(interface).map(|guest| (interface, Arc::clone(guest)))
    }

    pub(super) fn count(&self, kind: &'static str) {
        self.answers.get_or_create(&[("kind", kind)]).inc();
    }

    /// Waits for a datagram. Returns its length, and who has sent it.
    pub(super) async fn receive(&self, socket: &UdpSocket, buffer: &mut [u8]) -> (usize, SocketAddr) {
        loop {
            match socket.recv_from(buffer).await {
                Ok(received) => return received,
                Err(error) => {
                    tracing::warn!(%error, "cannot receive guests' requests at the moment");
                    sleep(PAUSE).await;
                }
            }
        }
    }

    pub(super) async fn send(&self, socket: &UdpSocket, reply: &Reply, to: SocketAddr) {
        match socket.send_to(&reply.bytes, to).await {
            Ok(_) => self.count(reply.kind),
            // It asks again.
            Err(error) => tracing::debug!(%error, kind = reply.kind, "a guest gets no answer"),
        }
    }
}

/// Does something with what a guest has sent. Should that be a mistake, it is logged, and the others still get their answers.
pub(super) fn apart<T>(work: impl FnOnce() -> Option<T>) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_default()
}
