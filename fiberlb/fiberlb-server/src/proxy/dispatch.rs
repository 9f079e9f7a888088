//! Identifies an accepted client and dispatches it to its protocol.
//!
//! A proxy may speak for itself: version 2 of the PROXY protocol has the command `LOCAL` for its health checks, and version 1 has `UNKNOWN`, or
//! the proxy's own address. Either way the connection counts as if there were no header (`doc/proxy-protocol.txt`, §2.1 and §2.2): the client is
//! the proxy, and the rules for clients hold for it as for any other.

use std::{io, net::SocketAddr, rc::Rc, time::Duration};

use photon_runtime::errors::chain;
use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};

use super::{
    ConnectionGuard, Failure, WorkerContext, client::Client, connection_limit::ConnectionPermit, tcp,
};
use crate::{
    handling::Guest,
    plan::Listener,
    proxy_protocol::{self, Ends},
};

/// Until a proxy has told who its client is.
const HEADER_TIME: Duration = Duration::from_secs(10);

/// Applies a listener's access rules to a new connection. The client behind a PROXY header is checked later.
pub(crate) fn screen(listener: &Listener, stream: &TcpStream, peer: SocketAddr) -> Option<Guest> {
    let tenant = &listener.tenant;
    if tenant.has_foreign() && stream.local_addr().is_ok_and(|own| tenant.is_foreign(own.ip())) {
        return None;
    }
    if listener.is_proxy(peer.ip()) { Some(Guest::default()) } else { listener.handling.enter(peer.ip()) }
}

/// Serves whoever has connected from `address`, until the connection ends.
pub(crate) async fn receive(
    mut stream: TcpStream,
    address: SocketAddr,
    inside: ConnectionGuard,
    guest: Guest,
    places: [ConnectionPermit; 3],
    worker: Rc<WorkerContext>,
) {
    let Some((ends, is_told)) = introduced(&mut stream, address, &inside).await else { return };
    let route = inside.door().route();
    let (handling, client) = (&route.listener.handling, ends.client.ip());
    // A proxy has come in without being looked at, so its client is. For others, the rules may have changed while they waited for room.
    let guest =
        if is_told { handling.enter(client) } else { Some(guest).filter(|_| handling.allows(client)) };
    let Some(guest) = guest else { return };
    if route.listener.is_tcp {
        // Nobody could tell it why.
        if guest.is_surplus {
            return;
        }
        inside.attend().await;
        tcp::serve(stream, ends, &route, &worker).await;
    } else {
        // Its requests go by newer rules, once there are any.
        drop(route);
        Client::new(stream, ends, inside, guest, places, worker).run(is_told.then_some(address.ip())).await;
    }
}

/// The ends of the client's own connection, and whether a proxy has told them, as it has to. `None`: it does not.
async fn introduced(
    stream: &mut TcpStream,
    address: SocketAddr,
    inside: &ConnectionGuard,
) -> Option<(Ends, bool)> {
    let ends = Ends { client: address, server: stream.local_addr().ok()? };
    let route = inside.door().route();
    if !route.listener.is_proxy(address.ip()) {
        return Some((ends, false));
    }
    let told = timeout(HEADER_TIME, read_header(stream)).await;
    match told.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
        Ok(told) => Some((told.unwrap_or(ends), true)),
        Err(error) => {
            let failure = Failure::Introduction(error);
            route.counters.failed(&failure);
            tracing::debug!(listener = %route.listener.id, proxy = %address, error = %chain(&failure), "a proxy is not let in");
            None
        }
    }
}

/// Takes the header off the connection, and nothing of what is behind it.
async fn read_header(stream: &mut TcpStream) -> io::Result<Option<Ends>> {
    let (mut buffer, mut taken) = (vec![0; proxy_protocol::BYTES_MAX], 0);
    loop {
        let seen = stream.peek(&mut buffer[taken..]).await?;
        if seen == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let header = proxy_protocol::read(&buffer[..taken + seen]);
        let header = header.map_err(|malformed| io::Error::new(io::ErrorKind::InvalidData, malformed))?;
        let end = header.map_or(taken + seen, |header| header.bytes);
        stream.read_exact(&mut buffer[taken..end]).await?;
        if let Some(header) = header {
            return Ok(header.ends);
        }
        taken = end;
    }
}
