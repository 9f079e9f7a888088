//! Identifies an accepted client and dispatches it to its protocol.
//!
//! A proxy may connect on its own behalf, for example for health checks: with the `LOCAL` command in version
//! 2 of the PROXY protocol, and with `UNKNOWN` or its own address in version 1. Such a connection is treated
//! as if it had no header (`doc/proxy-protocol.txt`, §2.1 and §2.2): the proxy is the client, and the usual
//! access rules apply to it.

use std::{io, net::SocketAddr, rc::Rc, time::Duration};

use photon_runtime::errors::chain;
use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};

use super::{
    ConnectionGuard, Failure, WorkerContext, client::Client, connection_limit::ConnectionPermit, tcp,
};
use crate::{
    handling::ClientPermit,
    plan::Listener,
    proxy_protocol::{self, AddressPair},
};

const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Applies a listener's access rules to a new connection. The client behind a PROXY header is checked later.
pub(crate) fn check_access(
    listener: &Listener,
    stream: &TcpStream,
    peer: SocketAddr,
) -> Option<ClientPermit> {
    let tenant = &listener.tenant;
    if tenant.has_foreign_addresses() && stream.local_addr().is_ok_and(|local| tenant.is_foreign(local.ip()))
    {
        return None;
    }
    if listener.is_proxy(peer.ip()) {
        Some(ClientPermit::default())
    } else {
        listener.handling.admit(peer.ip())
    }
}

/// Serves a connection accepted from `address` until it closes.
pub(crate) async fn serve_connection(
    mut stream: TcpStream,
    address: SocketAddr,
    guard: ConnectionGuard,
    guest: ClientPermit,
    permits: [ConnectionPermit; 3],
    worker: Rc<WorkerContext>,
) {
    let Some((addresses, is_proxied)) = identify_client(&mut stream, address, &guard).await else { return };
    let route = guard.frontend().route();
    let handling = &route.listener.handling;
    let client = addresses.client.ip();
    // A trusted proxy skipped the access check, so check its client now. Check direct clients again, because
    // the rules may have changed while they waited for a permit.
    let guest = if is_proxied { handling.admit(client) } else { handling.allows(client).then_some(guest) };
    let Some(guest) = guest else { return };
    if route.listener.is_tcp {
        // TCP has no error response, so just close.
        if guest.is_over_limit {
            return;
        }
        guard.register_waker().await;
        tcp::serve(stream, addresses, &route, &worker).await;
    } else {
        // Do not hold on to this route: each request uses the current one.
        drop(route);
        let proxy = is_proxied.then_some(address.ip());
        Client::new(stream, addresses, guard, guest, permits, worker).run(proxy).await;
    }
}

/// Returns the addresses of the client's original connection, and whether the peer is a trusted proxy.
/// Returns `None` if such a proxy sends no valid PROXY header.
async fn identify_client(
    stream: &mut TcpStream,
    address: SocketAddr,
    guard: &ConnectionGuard,
) -> Option<(AddressPair, bool)> {
    let addresses = AddressPair { client: address, server: stream.local_addr().ok()? };
    let route = guard.frontend().route();
    if !route.listener.is_proxy(address.ip()) {
        return Some((addresses, false));
    }
    let header = timeout(PROXY_HEADER_TIMEOUT, read_header(stream)).await;
    match header.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
        Ok(header) => Some((header.unwrap_or(addresses), true)),
        Err(error) => {
            let failure = Failure::ProxyHeader(error);
            route.counters.record_failure(&failure);
            tracing::debug!(listener = %route.listener.id, proxy = %address, error = %chain(&failure), "rejected a connection from a proxy");
            None
        }
    }
}

/// Reads the PROXY header without consuming any data after it.
async fn read_header(stream: &mut TcpStream) -> io::Result<Option<AddressPair>> {
    let mut buffer = vec![0; proxy_protocol::BYTES_MAX];
    let mut consumed = 0;
    loop {
        let peeked = stream.peek(&mut buffer[consumed..]).await?;
        if peeked == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let header = proxy_protocol::read(&buffer[..consumed + peeked]);
        let header = header.map_err(|malformed| io::Error::new(io::ErrorKind::InvalidData, malformed))?;
        let end = header.map_or(consumed + peeked, |header| header.length);
        stream.read_exact(&mut buffer[consumed..end]).await?;
        if let Some(header) = header {
            return Ok(header.addresses);
        }
        consumed = end;
    }
}
