//! Hands a new connection on a shared port to its listener.
//!
//! The TLS server name or the first `Host` is read with `MSG_PEEK`. The listener then gets an untouched
//! socket, and applies its own TLS settings, session tickets and limits as on an exclusive port.

use std::{future::poll_fn, io, net::SocketAddr, os::fd::AsRawFd as _, rc::Rc, sync::Arc, time::Duration};

use fiberlb_http::{HEAD_BYTES_MAX, Request};
use nix::sys::socket::{MsgFlags, recv};
use rustls::server::Acceptor;
use tokio::{io::Interest, net::TcpStream, task::spawn_local, time::Instant};

use super::{
    ConnectionGuard, WorkerContext, check_access, connection_limit::ConnectionPermit,
    handshakes::HANDSHAKE_TIMEOUT, serve_connection, timer::Timer,
};
use crate::{
    handling::CHALLENGE_PATH,
    plan::{HTTP_PORT, HostRouter},
    proxy_protocol,
    tls::is_acme_validation,
};

/// How long a TCP listener waits for a client whose protocol lets the server speak first.
const SERVER_FIRST_DELAY: Duration = Duration::from_secs(3);
/// Each peek parses from the start, so this bounds the work for a client that sends single bytes.
const PEEKS_MAX: usize = 256;
const TLS_HANDSHAKE: u8 = 22;
/// A fatal `unrecognized_name` alert (RFC 6066 section 3).
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];

/// The protocol and host name detected in a connection's first bytes.
#[derive(Debug, PartialEq, Eq)]
enum DetectedProtocol {
    Tls {
        host: String,
        is_challenge: bool,
    },
    Http {
        host: String,
        is_challenge: bool,
    },
    /// Any other protocol, including HTTP/2 without TLS, whose streams are routed one by one.
    Other,
}

/// Inspects a connection and spawns it on the matching listener. `default_guard` belongs to the port's
/// default listener.
pub(crate) async fn route_connection(
    stream: TcpStream,
    peer: SocketAddr,
    default_guard: ConnectionGuard,
    process_permit: ConnectionPermit,
    worker: Rc<WorkerContext>,
) {
    default_guard.register_waker().await;
    let port = default_guard;
    let inherited =
        port.frontend().router().as_ref().and_then(|router| worker.frontend(router.inherited_default()?));
    let inherited = inherited.map(|frontend| frontend.register_connection());
    let Some(protocol) = inspect(&stream, inherited.as_ref().unwrap_or(&port), &worker).await else { return };
    let router = port.frontend().router().clone();
    let Some(guard) = select_listener(&protocol, router, inherited.unwrap_or(port), &worker) else {
        if matches!(protocol, DetectedProtocol::Tls { .. }) {
            // With unread data, closing would reset the connection before the client has the alert.
            drop(stream.try_read(&mut worker.peek_buffer.borrow_mut()));
            drop(stream.try_write(&UNRECOGNIZED_NAME));
        }
        return;
    };
    let Some(guest) = check_access(&guard.frontend().route().listener, &stream, peer) else { return };
    let Some([listener_permit, project_permit]) = worker.process_limit.charge_shared(guard.frontend()) else {
        return;
    };
    let permits = [listener_permit, project_permit, process_permit];
    drop(spawn_local(serve_connection(stream, peer, guard, guest, permits, worker)));
}

fn select_listener(
    protocol: &DetectedProtocol,
    router: Option<Arc<HostRouter>>,
    default_guard: ConnectionGuard,
    worker: &WorkerContext,
) -> Option<ConnectionGuard> {
    let Some(router) = router else { return Some(default_guard) };
    let is_tcp = default_guard.frontend().route().listener.is_tcp;
    let listener = match protocol {
        DetectedProtocol::Tls { host, is_challenge: true } => router.select_challenge(host)?,
        DetectedProtocol::Tls { host, .. } => router.select(host)?,
        DetectedProtocol::Http { host, is_challenge } => {
            let responder = is_challenge.then(|| router.select_http_challenge(host)).flatten();
            match responder.or_else(|| router.select(host)) {
                Some(listener) => listener,
                // An HTTP listener responds with 421.
                None => return (!is_tcp).then_some(default_guard),
            }
        }
        // It may still be a request for a site, and a TCP listener would pass that on unchecked.
        DetectedProtocol::Other if is_tcp && router.has_plaintext_sites => return None,
        DetectedProtocol::Other => return Some(default_guard),
    };
    Some(worker.frontend(listener)?.register_connection())
}

async fn inspect(
    stream: &TcpStream,
    default_guard: &ConnectionGuard,
    worker: &WorkerContext,
) -> Option<DetectedProtocol> {
    let frontend = default_guard.frontend();
    // Browsers connect to port 80 ahead of time, so silence there does not imply another protocol.
    let accepts_silence = frontend.route().listener.is_tcp && frontend.port != HTTP_PORT;
    let started_at = Instant::now();
    let deadline = started_at + if accepts_silence { SERVER_FIRST_DELAY } else { HANDSHAKE_TIMEOUT };
    let mut timer = Timer::new(deadline);
    let expired = poll_fn(|cx| timer.poll(frontend.drain_deadline(started_at).unwrap_or(deadline), cx));
    tokio::select! {
        biased;
        protocol = worker.handshakes.limit(peek(stream, worker)) => protocol?.ok(),
        () = expired => accepts_silence.then_some(DetectedProtocol::Other),
    }
}

async fn peek(stream: &TcpStream, worker: &WorkerContext) -> io::Result<DetectedProtocol> {
    for _ in 0..PEEKS_MAX {
        let ready = stream.ready(Interest::READABLE).await?;
        let result = stream.try_io(Interest::READABLE, || {
            let mut buffer = worker.peek_buffer.borrow_mut();
            buffer.resize(HEAD_BYTES_MAX + proxy_protocol::BYTES_MAX, 0);
            let length = recv(stream.as_raw_fd(), &mut buffer, MsgFlags::MSG_PEEK)?;
            match parse(&buffer[..length]) {
                Some(protocol) => Ok(protocol),
                None if ready.is_read_closed() || length == buffer.len() => Ok(DetectedProtocol::Other),
                // This clears the readiness, so the next wait ends when more data arrives.
                None => Err(io::ErrorKind::WouldBlock.into()),
            }
        });
        if !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            return result;
        }
    }
    Ok(DetectedProtocol::Other)
}

/// Returns `None` if more bytes are needed.
fn parse(bytes: &[u8]) -> Option<DetectedProtocol> {
    // The selected listener decides whether it accepts a PROXY header from this peer.
    let bytes = match proxy_protocol::read(bytes) {
        Ok(header) => &bytes[header?.length..],
        Err(_absent) => bytes,
    };
    if *bytes.first()? == TLS_HANDSHAKE {
        return parse_client_hello(bytes);
    }
    match Request::read(bytes, 0) {
        Ok(request) => request.map(|request| DetectedProtocol::Http {
            host: request.host.to_owned(),
            is_challenge: request.target.starts_with(CHALLENGE_PATH),
        }),
        Err(_malformed) => Some(DetectedProtocol::Other),
    }
}

fn parse_client_hello(mut bytes: &[u8]) -> Option<DetectedProtocol> {
    let mut acceptor = Acceptor::default();
    while !bytes.is_empty() {
        let Ok(1..) = acceptor.read_tls(&mut bytes) else { return Some(DetectedProtocol::Other) };
        let Ok(accepted) = acceptor.accept() else { return Some(DetectedProtocol::Other) };
        if let Some(accepted) = accepted {
            let hello = accepted.client_hello();
            let host = hello.server_name().unwrap_or_default().to_ascii_lowercase();
            return Some(DetectedProtocol::Tls {
                host,
                is_challenge: hello.alpn().is_some_and(is_acme_validation),
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use photon_runtime::https::crypto_provider;
    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    use super::*;

    fn assert_parsed_only_when_complete(bytes: &[u8], expected: DetectedProtocol) {
        for length in 0..bytes.len() {
            assert_eq!(parse(&bytes[..length]), None, "{length}");
        }
        assert_eq!(parse(bytes), Some(expected));
    }

    #[test]
    fn fragmented_client_hello_yields_its_name() {
        let builder = ClientConfig::builder_with_provider(crypto_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        config.max_fragment_size = Some(64);
        config.alpn_protocols = vec![b"acme-tls/1".to_vec()];
        let mut client = ClientConnection::new(config.into(), "A.example".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        assert_parsed_only_when_complete(
            &hello,
            DetectedProtocol::Tls { host: "a.example".to_owned(), is_challenge: true },
        );
    }

    #[test]
    fn request_yields_its_host_after_any_proxy_header() {
        for header in ["", "PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n"] {
            let request = format!("{header}PROPFIND / HTTP/1.1\r\nHost: a.example\r\n\r\n");
            assert_parsed_only_when_complete(
                request.as_bytes(),
                DetectedProtocol::Http { host: "a.example".to_owned(), is_challenge: false },
            );
        }
        assert_eq!(parse(b"SSH-2.0-OpenSSH_9.2\r\n"), Some(DetectedProtocol::Other));
    }
}
