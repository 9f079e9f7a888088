//! State shared by all guest services: caller identification and counters.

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

/// Avoids a busy loop when the kernel is out of resources.
const RECEIVE_RETRY_DELAY: Duration = Duration::from_millis(50);

type KindLabel = [(&'static str, &'static str); 1];

/// Identifies guests and counts responses. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct ServiceContext {
    pub(super) guests: watch::Receiver<Arc<GuestDirectory>>,
    pub(super) ledger: Ledger,
    responses: Family<KindLabel, Counter>,
}

impl ServiceContext {
    pub(crate) fn new(
        guests: watch::Receiver<Arc<GuestDirectory>>,
        ledger: Ledger,
        metrics: &Metrics,
    ) -> Self {
        let responses: Family<KindLabel, Counter> = Family::default();
        let help = "Responses of guest services, by kind";
        let metric = responses.clone();
        metrics.register(|registry| registry.register("answers", help, metric));
        Self { guests, ledger, responses }
    }

    /// Returns the current guest directory.
    pub(super) fn directory(&self) -> Arc<GuestDirectory> {
        Arc::clone(&self.guests.borrow())
    }

    /// Identifies the interface and guest behind a peer address. Returns `None` if the port was removed or is
    /// not known yet.
    pub(super) fn guest(&self, peer: IpAddr) -> Option<(u32, Arc<Guest>)> {
        let interface = ServiceNamespace::interface_of(peer)?;
        self.guests.borrow().guest(interface).map(|guest| (interface, Arc::clone(guest)))
    }

    pub(super) fn count(&self, kind: &'static str) {
        self.responses.get_or_create(&[("kind", kind)]).inc();
    }

    /// Waits for a datagram and returns its length and sender.
    pub(super) async fn receive(&self, socket: &UdpSocket, buffer: &mut [u8]) -> (usize, SocketAddr) {
        loop {
            match socket.recv_from(buffer).await {
                Ok(received) => return received,
                Err(error) => {
                    tracing::warn!(%error, "cannot receive guests' requests at the moment");
                    sleep(RECEIVE_RETRY_DELAY).await;
                }
            }
        }
    }

    pub(super) async fn send(&self, socket: &UdpSocket, reply: &Reply, to: SocketAddr) {
        match socket.send_to(&reply.bytes, to).await {
            Ok(_) => self.count(reply.kind),
            // The guest will retry.
            Err(error) => tracing::debug!(%error, kind = reply.kind, "could not send a response to a guest"),
        }
    }
}

/// Runs a handler on guest input. A panic is logged and yields `None`, so other guests are still served.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> Option<T>) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_default()
}
