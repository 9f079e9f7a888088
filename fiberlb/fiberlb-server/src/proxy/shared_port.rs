//! Hands a new connection on a shared port to its listener.
//!
//! The TLS server name or the first `Host` is read with `MSG_PEEK`. The listener then gets an untouched
//! socket, and applies its own TLS settings, session tickets and limits as on an exclusive port.

use std::{future::poll_fn, io, net::SocketAddr, os::fd::AsRawFd as _, rc::Rc, time::Duration};

use fiberlb_http::{HEAD_BYTES_MAX, Request};
use nix::sys::socket::{MsgFlags, recv};
use rustls::server::Acceptor;
use tokio::{io::Interest, net::TcpStream, task::spawn_local, time::Instant};

use super::{
    ConnectionGuard, WorkerContext, connection_limit::ConnectionPermit, handshakes::GREETING_TIME, receive,
    screen, timer::Timer,
};
use crate::{plan::HTTP_PORT, proxy_protocol, tls::is_ca};

/// How long a TCP listener waits for a client whose protocol lets the server speak first.
const SERVER_FIRST_DELAY: Duration = Duration::from_secs(3);
/// Each peek parses from the start, so this bounds the work for a client that sends single bytes.
const PEEKS_MAX: usize = 256;
const TLS_HANDSHAKE: u8 = 22;
/// A fatal `unrecognized_name` alert (RFC 6066 section 3).
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];

/// The start of a connection.
#[derive(Debug, PartialEq, Eq)]
enum Opening {
    Tls {
        host: String,
        is_challenge: bool,
    },
    Http {
        host: String,
    },
    /// Any other protocol, including HTTP/2 without TLS, whose streams are routed one by one.
    Other,
}

/// `port` is a guard of the port's default listener.
pub(crate) async fn route_connection(
    stream: TcpStream,
    peer: SocketAddr,
    port: ConnectionGuard,
    process_permit: ConnectionPermit,
    worker: Rc<WorkerContext>,
) {
    port.attend().await;
    let Some(opening) = inspect(&stream, &port, &worker).await else { return };
    let Some(guard) = select(&opening, port, &worker) else {
        if matches!(opening, Opening::Tls { .. }) {
            // With unread data, closing would reset the connection before the client has the alert.
            drop(stream.try_read(&mut worker.peek_buffer.borrow_mut()));
            drop(stream.try_write(&UNRECOGNIZED_NAME));
        }
        return;
    };
    let Some(guest) = screen(&guard.door().route().listener, &stream, peer) else { return };
    let Some([listener_permit, project_permit]) = worker.house.charge_shared(guard.door()) else { return };
    let permits = [listener_permit, project_permit, process_permit];
    drop(spawn_local(receive(stream, peer, guard, guest, permits, worker)));
}

fn select(opening: &Opening, port: ConnectionGuard, worker: &WorkerContext) -> Option<ConnectionGuard> {
    let router = port.door().router.borrow().clone();
    let Some(router) = router else { return Some(port) };
    let is_tcp = port.door().route().listener.is_tcp;
    let listener = match opening {
        Opening::Tls { host, is_challenge: true } => router.select_challenge(host)?,
        Opening::Tls { host, .. } => router.select(host)?,
        Opening::Http { host } => match router.select(host) {
            Some(listener) => listener,
            // An HTTP listener responds with 421.
            None => return (!is_tcp).then_some(port),
        },
        // It may still be a request for a site, and a TCP listener would pass that on unchecked.
        Opening::Other if is_tcp && router.has_plaintext_sites => return None,
        Opening::Other => return Some(port),
    };
    Some(worker.frontend(listener)?.enter())
}

async fn inspect(stream: &TcpStream, port: &ConnectionGuard, worker: &WorkerContext) -> Option<Opening> {
    let frontend = port.door();
    // Browsers connect to port 80 ahead of time, so silence there does not imply another protocol.
    let accepts_silence = frontend.route().listener.is_tcp && frontend.port != HTTP_PORT;
    let started = Instant::now();
    let deadline = started + if accepts_silence { SERVER_FIRST_DELAY } else { GREETING_TIME };
    let mut timer = Timer::new(deadline);
    let expired = poll_fn(|cx| timer.poll(frontend.idle_until(started).unwrap_or(deadline), cx));
    tokio::select! {
        biased;
        opening = worker.handshakes.limit(peek(stream, worker)) => opening?.ok(),
        () = expired => accepts_silence.then_some(Opening::Other),
    }
}

async fn peek(stream: &TcpStream, worker: &WorkerContext) -> io::Result<Opening> {
    for _ in 0..PEEKS_MAX {
        let ready = stream.ready(Interest::READABLE).await?;
        let result = stream.try_io(Interest::READABLE, || {
            let mut buffer = worker.peek_buffer.borrow_mut();
            buffer.resize(HEAD_BYTES_MAX + proxy_protocol::BYTES_MAX, 0);
            let length = recv(stream.as_raw_fd(), &mut buffer, MsgFlags::MSG_PEEK)?;
            match parse(&buffer[..length]) {
                Some(opening) => Ok(opening),
                None if ready.is_read_closed() || length == buffer.len() => Ok(Opening::Other),
                // This clears the readiness, so the next wait ends when more data arrives.
                None => Err(io::ErrorKind::WouldBlock.into()),
            }
        });
        if !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            return result;
        }
    }
    Ok(Opening::Other)
}

/// Returns `None` if more bytes are needed.
fn parse(bytes: &[u8]) -> Option<Opening> {
    // The selected listener decides whether it accepts a PROXY header from this peer.
    let bytes = match proxy_protocol::read(bytes) {
        Ok(header) => &bytes[header?.bytes..],
        Err(_absent) => bytes,
    };
    if *bytes.first()? == TLS_HANDSHAKE {
        return parse_client_hello(bytes);
    }
    match Request::read(bytes, 0) {
        Ok(request) => Some(Opening::Http { host: request?.host.to_owned() }),
        Err(_malformed) => Some(Opening::Other),
    }
}

fn parse_client_hello(mut bytes: &[u8]) -> Option<Opening> {
    let mut acceptor = Acceptor::default();
    while !bytes.is_empty() {
        let Ok(1..) = acceptor.read_tls(&mut bytes) else { return Some(Opening::Other) };
        let Ok(accepted) = acceptor.accept() else { return Some(Opening::Other) };
        if let Some(accepted) = accepted {
            let hello = accepted.client_hello();
            let host = hello.server_name().unwrap_or_default().to_ascii_lowercase();
            return Some(Opening::Tls { host, is_challenge: hello.alpn().is_some_and(is_ca) });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, RootCertStore, crypto::ring::default_provider};

    use super::*;

    fn assert_parsed_only_when_complete(bytes: &[u8], expected: Opening) {
        for length in 0..bytes.len() {
            assert_eq!(parse(&bytes[..length]), None, "{length}");
        }
        assert_eq!(parse(bytes), Some(expected));
    }

    #[test]
    fn fragmented_client_hello_yields_its_name() {
        let builder = ClientConfig::builder_with_provider(default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        config.max_fragment_size = Some(64);
        config.alpn_protocols = vec![b"acme-tls/1".to_vec()];
        let mut client = ClientConnection::new(config.into(), "A.example".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        assert_parsed_only_when_complete(
            &hello,
            Opening::Tls { host: "a.example".to_owned(), is_challenge: true },
        );
    }

    #[test]
    fn request_yields_its_host_after_any_proxy_header() {
        for header in ["", "PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n"] {
            let request = format!("{header}PROPFIND / HTTP/1.1\r\nHost: a.example\r\n\r\n");
            assert_parsed_only_when_complete(
                request.as_bytes(),
                Opening::Http { host: "a.example".to_owned() },
            );
        }
        assert_eq!(parse(b"SSH-2.0-OpenSSH_9.2\r\n"), Some(Opening::Other));
    }
}
