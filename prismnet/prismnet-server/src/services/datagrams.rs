//! Answers what takes no waiting, one datagram after the other, and tells guests of IPv6 what they do not ask for again.

use std::{convert::Infallible, future::pending, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{net::UdpSocket, time::interval};

use super::{
    Reply, adverts,
    context::{ServiceContext, apart},
    directory::{Guest, GuestDirectory},
};
use crate::devices::ServiceNamespace;

/// No message is longer that matters here. The rest of a longer one is lost.
const MESSAGE_BYTES_MAX: usize = 4_096;
/// Guests forget nothing for hours, but one may have lost what it was told.
const ADVERTISE_EVERY: Duration = Duration::from_secs(200);

/// Answers what comes to a socket.
pub(super) async fn serve(
    socket: Arc<UdpSocket>,
    reception: ServiceContext,
    answer: fn(&Guest, &[u8]) -> Option<Reply>,
) -> Infallible {
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let (length, peer) = reception.receive(&socket, &mut buffer).await;
        let Some((_, guest)) = reception.guest(peer.ip()) else { continue };
        if let Some(reply) = apart(|| answer(&guest, &buffer[..length])) {
            reception.send(&socket, &reply, peer).await;
        }
    }
}

/// Sends router advertisements to whom they say something new, and now and then to all.
pub(super) async fn advertise(socket: Arc<UdpSocket>, mut reception: ServiceContext) -> Infallible {
    let mut ticks = interval(ADVERTISE_EVERY);
    let mut told = Arc::new(GuestDirectory::default());
    loop {
        let now = Arc::clone(&reception.books.borrow_and_update());
        for (interface, guest, before) in now.changes(&told) {
            let known = before.and_then(adverts::advertisement);
            let news = adverts::advertisement(guest).filter(|news| known.as_ref() != Some(news));
            if let Some(news) = news {
                reception
                    .send(&socket, &news, SocketAddr::from((ServiceNamespace::ipv6_of(interface), 0)))
                    .await;
            }
        }
        told = now;
        tokio::select! {
            changed = reception.books.changed() => if changed.is_err() {
                // There are no more guests, as the process is ending.
                pending::<()>().await;
            },
            _ = ticks.tick() => told = Arc::default(),
        }
    }
}
