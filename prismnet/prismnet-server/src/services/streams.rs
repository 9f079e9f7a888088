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

use super::{
    concurrency_limit::ConcurrencyLimit, context::ServiceContext, directory::Guest, instances::Instances,
    metadata::Metadata,
};

/// How many connections there may be, and for how long.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) of_guest: usize,
    pub(super) of_all: usize,
    pub(super) lifetime: Duration,
}

pub(super) const SHORT: Limits = Limits { of_guest: 16, of_all: 1_024, lifetime: Duration::from_secs(30) };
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
    let (places, mut talks) = (ConcurrencyLimit::new(limits.of_guest, limits.of_all), JoinSet::new());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_ended) = talks.join_next() => continue,
        };
        match accepted {
            Ok((stream, peer)) => {
                let Some((interface, guest)) = reception.guest(peer.ip()) else { continue };
                let Some(place) = places.take(interface) else { continue };
                let talk = talk(stream, interface, guest);
                talks.spawn(async move {
                    if timeout(limits.lifetime, talk).await.is_err() {
                        tracing::debug!(interface, "a guest's connection has lasted too long");
                    }
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "connections of guests cannot be accepted at the moment");
                sleep(PAUSE).await;
            }
        }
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
