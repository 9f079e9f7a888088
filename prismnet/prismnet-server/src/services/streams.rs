//! Connections of guests: for names that are too long for a datagram, and for metadata.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::body::Body;
use http::Request;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{context::ServiceContext, directory::Guest, instances::Instances, metadata::Metadata};
use crate::budget::Budget;

/// How many connections there may be, and for how long.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) of_guest: usize,
    pub(super) budget: Budget,
    pub(super) lifetime: Duration,
}

pub(super) const DNS: Limits =
    Limits { of_guest: 16, budget: Budget::Dns, lifetime: Duration::from_secs(30) };
pub(super) const METADATA: Limits = Limits { budget: Budget::Metadata, ..DNS };
/// A connection ends this long after its port at the latest.
const PORT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const HEAD_WITHIN: Duration = Duration::from_secs(5);
const HEAD_BYTES_MAX: usize = 8 << 10;
const PAUSE: Duration = Duration::from_millis(50);

/// Accepts the connections of guests, and has each of them talked to.
pub(super) async fn accept<T>(
    listener: TcpListener,
    reception: ServiceContext,
    limits: Limits,
    talk: impl Fn(TcpStream, u32, Arc<Guest>) -> T,
) -> Infallible
where
    T: Future<Output = ()> + Send + 'static,
{
    let per_guest = photon_runtime::Budget::default();
    let mut talks = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_ended) = talks.join_next() => continue,
        };
        match accepted {
            Ok((stream, peer)) => {
                let Some((interface, guest)) = reception.guest(peer.ip()) else { continue };
                let Some(project_permit) = reception.ledger.acquire(&guest.project, limits.budget) else {
                    continue;
                };
                let Some(guest_permit) = per_guest.try_acquire(interface, limits.of_guest) else { continue };
                let talk = timeout(limits.lifetime, talk(stream, interface, guest));
                let unplugged = until_unplugged(reception.clone(), interface);
                talks.spawn(async move {
                    tokio::select! {
                        _ = talk => {}
                        () = unplugged => {}
                    }
                    drop((guest_permit, project_permit));
                });
            }
            Err(error) => {
                tracing::warn!(%error, "connections of guests cannot be accepted at the moment");
                sleep(PAUSE).await;
            }
        }
    }
}

/// Polls, because waking every connection at each change of the directory would cost more.
async fn until_unplugged(context: ServiceContext, interface: u32) {
    while context.book().guest(interface).is_some() {
        sleep(PORT_CHECK_INTERVAL).await;
    }
}

/// Answers a guest's requests for metadata.
pub(super) async fn tell(
    stream: TcpStream,
    guest: Arc<Guest>,
    metadata: Arc<Metadata>,
    instances: Arc<Instances>,
    reception: ServiceContext,
) {
    let (guest, metadata, instances) = (&*guest, &*metadata, &*instances);
    let answer = service_fn(|request: Request<Incoming>| {
        reception.count("metadata");
        async move {
            let told = instances.of(guest).await;
            let answer = metadata.answer((guest, &told), &request, photon_records::unix_ms() / 1_000);
            Ok::<_, Infallible>(answer.map(Body::from))
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_WITHIN).max_buf_size(HEAD_BYTES_MAX);
    // Simple clients have nothing more to say once they have asked, and still listen.
    http.half_close(true);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), answer).await {
        tracing::debug!(%error, "a guest's connection has ended early");
    }
}
