//! Accepts guests' TCP connections, and serves the metadata service over them.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::body::Body;
use http::Request;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use photon_runtime::next_tick;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{context::ServiceContext, directory::Guest, instances::Instances, metadata::Metadata};
use crate::budget::Budget;

/// Limits on the number and lifetime of connections.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) per_guest: usize,
    pub(super) budget: Budget,
    pub(super) lifetime: Duration,
}

pub(super) const DNS: Limits =
    Limits { per_guest: 16, budget: Budget::Dns, lifetime: Duration::from_secs(30) };
pub(super) const METADATA: Limits = Limits { budget: Budget::Metadata, ..DNS };
/// A connection is closed at most this long after its port is detached.
const PORT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(5);
const HEAD_BYTES_MAX: usize = 8 << 10;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Accepts guests' connections and runs `handler` for each, within `limits`.
pub(super) async fn accept<T>(
    listener: TcpListener,
    service_context: ServiceContext,
    limits: Limits,
    handler: impl Fn(TcpStream, u32, Arc<Guest>) -> T,
) -> Infallible
where
    T: Future<Output = ()> + Send + 'static,
{
    let per_guest = photon_runtime::Budget::default();
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_finished) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, peer)) => {
                let Some((interface, guest)) = service_context.guest(peer.ip()) else { continue };
                let Some(project_permit) = service_context.ledger.acquire(&guest.project, limits.budget)
                else {
                    continue;
                };
                let Some(guest_permit) = per_guest.try_acquire(interface, limits.per_guest) else { continue };
                let connection = timeout(limits.lifetime, handler(stream, interface, guest));
                let unplugged = until_unplugged(service_context.clone(), interface);
                connections.spawn(async move {
                    tokio::select! {
                        _ = connection => {}
                        () = unplugged => {}
                    }
                    drop((guest_permit, project_permit));
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept guests' connections at the moment");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Polls, because waking every connection at each change of the directory would cost more.
async fn until_unplugged(context: ServiceContext, interface: u32) {
    while context.directory().guest(interface).is_some() {
        next_tick(PORT_CHECK_INTERVAL).await;
    }
}

/// Serves metadata requests on one connection.
pub(super) async fn serve_metadata(
    stream: TcpStream,
    guest: Arc<Guest>,
    metadata: Arc<Metadata>,
    instances: Arc<Instances>,
    service_context: ServiceContext,
) {
    let guest = &*guest;
    let metadata = &*metadata;
    let instances = &*instances;
    let service = service_fn(|request: Request<Incoming>| {
        service_context.count("metadata");
        async move {
            let lookup = instances.lookup(guest).await;
            let response = metadata.respond((guest, &lookup), &request, photon_records::unix_ms() / 1_000);
            Ok::<_, Infallible>(response.map(Body::from))
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    // Simple clients close their sending side after the request and still expect the response.
    http.half_close(true);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "a guest's metadata connection closed early");
    }
}
