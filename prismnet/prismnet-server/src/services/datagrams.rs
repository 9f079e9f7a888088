//! Serves the datagram protocols whose handlers never block, one request at a time, and sends unsolicited
//! router advertisements.

use std::{convert::Infallible, future::pending, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{net::UdpSocket, time::interval};

use super::{
    Reply, advertisements,
    context::{ServiceContext, catch_panic},
    directory::{Guest, GuestDirectory},
};
use crate::devices::ServiceNamespace;

/// Large enough for every relevant message. Longer ones are truncated.
const MESSAGE_BYTES_MAX: usize = 4_096;
/// Lifetimes last for hours, but an advertisement may have been lost.
const ADVERTISE_INTERVAL: Duration = Duration::from_secs(200);

/// Responds to the requests that arrive on a socket.
pub(super) async fn serve(
    socket: Arc<UdpSocket>,
    service_context: ServiceContext,
    handler: fn(&Guest, &[u8]) -> Option<Reply>,
) -> Infallible {
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let (length, peer) = service_context.receive(&socket, &mut buffer).await;
        let Some((_, guest)) = service_context.guest(peer.ip()) else { continue };
        if let Some(reply) = catch_panic(|| handler(&guest, &buffer[..length])) {
            service_context.send(&socket, &reply, peer).await;
        }
    }
}

/// Sends router advertisements to guests whose advertisement has changed, and periodically to all guests.
pub(super) async fn advertise(socket: Arc<UdpSocket>, mut service_context: ServiceContext) -> Infallible {
    let mut ticks = interval(ADVERTISE_INTERVAL);
    let mut advertised = Arc::new(GuestDirectory::default());
    loop {
        let current = Arc::clone(&service_context.guests.borrow_and_update());
        for (interface, guest, old_guest) in current.changes(&advertised) {
            let old_advertisement = old_guest.and_then(advertisements::advertisement);
            let advertisement = advertisements::advertisement(guest)
                .filter(|advertisement| old_advertisement.as_ref() != Some(advertisement));
            if let Some(advertisement) = advertisement {
                let destination = SocketAddr::from((ServiceNamespace::ipv6_of(interface), 0));
                service_context.send(&socket, &advertisement, destination).await;
            }
        }
        advertised = current;
        tokio::select! {
            changed = service_context.guests.changed() => if changed.is_err() {
                // The reconciler has stopped, so the process is shutting down.
                pending::<()>().await;
            },
            _ = ticks.tick() => advertised = Arc::default(),
        }
    }
}
