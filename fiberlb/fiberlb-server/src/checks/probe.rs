//! Runs a single health check against a member.

mod datagram;
mod grpc;
mod tcp_probe;
pub(crate) mod tls;

use std::io;

use fiberlb_http::{RequestSummary, ResponseHead};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::{
    plan::{Check, CheckRequest, CheckTransport, Target},
    proxy::is_resource_exhaustion,
    proxy_protocol::{self, AddressPair},
    tls::MemberTls,
};

/// The initial buffer size, which fits the head of most responses.
const RESPONSE_BUFFER_BYTES: usize = 4 << 10;

/// Checks a member. The error message stays the same while the failure does. Returns `None` if the check was
/// inconclusive because this node ran out of a resource.
pub(crate) async fn check(target: &Target, check: &Check) -> Option<Result<(), String>> {
    let address = target.check_address;
    // A separate monitor address is a different server, so the member's TLS settings do not apply.
    let tls = target.tls.as_deref().filter(|_| address == target.address);
    // Most of these futures take kilobytes. Boxing them keeps the plain TCP check small.
    let probe = async {
        match (tls, check.transport, &check.request) {
            (Some(tls), ..) => Box::pin(check_over_pool_tls(target, tls, check)).await,
            (None, CheckTransport::Tcp, None) => tcp_probe::probe(address, target.interface).await.map(Ok),
            (None, CheckTransport::Tcp, Some(request)) => {
                Box::pin(check_http(connect(target).await?, target, request)).await
            }
            (None, CheckTransport::Tls, request) => {
                Box::pin(check_unverified_tls(target, request.as_ref())).await
            }
            // A healthy UDP member may send nothing, so stop waiting before the check times out.
            (None, CheckTransport::Udp, _) => {
                Box::pin(datagram::probe(address, target.interface, check.timeout / 2)).await.map(Ok)
            }
            (None, CheckTransport::Grpc, _) if target.interface.is_some() || target.host.is_some() => {
                Box::pin(grpc::check_over(connect(target).await?, "http", &authority(target))).await
            }
            (None, CheckTransport::Grpc, _) => Box::pin(grpc::check(address)).await,
        }
    };
    match timeout(check.timeout, probe).await {
        Ok(outcome) => classify(outcome),
        Err(_elapsed) => Some(Err(format!("timed out after {} ms", check.timeout.as_millis()))),
    }
}

/// Whether checks go to the member itself, and not to a separate monitor address.
fn checks_member(target: &Target) -> bool {
    target.check_address.ip() == target.address.ip()
}

/// The default host of a check's request: the member's host name, or else the address.
fn authority(target: &Target) -> String {
    let named = target.authority(target.check_address.port()).filter(|_| checks_member(target));
    named.unwrap_or_else(|| target.check_address.to_string())
}

/// Performs a TLS handshake without verifying the certificate, then sends the request, if any.
async fn check_unverified_tls(
    target: &Target,
    request: Option<&CheckRequest>,
) -> io::Result<Result<(), String>> {
    let host = request.and_then(|request| request.host.as_deref());
    let host = host.or_else(|| target.host.as_deref().filter(|_| checks_member(target)));
    let stream = tls::connect_unverified(connect(target).await?, target.check_address, host).await?;
    match request {
        Some(request) => check_http(stream, target, request).await,
        None => Ok(Ok(())),
    }
}

/// Checks a member of a TLS-enabled pool. Every check type runs over the pool's TLS.
async fn check_over_pool_tls(
    target: &Target,
    tls: &MemberTls,
    check: &Check,
) -> io::Result<Result<(), String>> {
    let stream = connect(target).await?;
    match &check.request {
        _ if check.transport == CheckTransport::Grpc => {
            let stream = tls::connect_with_pool_settings(stream, tls, Some(true)).await?;
            Box::pin(grpc::check_over(stream, "https", &authority(target))).await
        }
        Some(request) => {
            check_http(tls::connect_with_pool_settings(stream, tls, Some(false)).await?, target, request)
                .await
        }
        None => tls::connect_with_pool_settings(stream, tls, None).await.map(|_stream| Ok(())),
    }
}

/// Converts I/O errors to check failures, except for local resource exhaustion, which is inconclusive.
fn classify(outcome: io::Result<Result<(), String>>) -> Option<Result<(), String>> {
    match outcome {
        Ok(outcome) => Some(outcome),
        Err(error) if is_resource_exhaustion(&error) => None,
        Err(error) => Some(Err(describe(&error))),
    }
}

/// Connects to a member. If it expects the PROXY protocol, sends a header with this node as the client.
pub(crate) async fn connect(target: &Target) -> io::Result<TcpStream> {
    let mut stream =
        crate::dial::tcp(target.check_address, target.interface)?.connect(target.check_address).await?;
    // A separate monitor address is a different server, which expects no PROXY header.
    if let Some(version) = target.proxy.filter(|_| target.check_address == target.address) {
        let ends = AddressPair { client: stream.local_addr()?, server: stream.peer_addr()? };
        stream.write_all(&proxy_protocol::local_header(version, ends)).await?;
    }
    Ok(stream)
}

/// Sends an HTTP request and checks the response status.
async fn check_http(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    target: &Target,
    request: &CheckRequest,
) -> io::Result<Result<(), String>> {
    let status = fetch_status(stream, target, request).await?;
    Ok(if request.codes.contains(status) { Ok(()) } else { Err(format!("HTTP status {status}")) })
}

pub(crate) async fn fetch_status(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    target: &Target,
    request: &CheckRequest,
) -> io::Result<u16> {
    let CheckRequest { method, path, host, .. } = request;
    let host = host.clone().unwrap_or_else(|| authority(target));
    // Some servers wait for a body unless `Content-Length` is 0.
    let length =
        if matches!(method.as_str(), "POST" | "PUT" | "PATCH") { "Content-Length: 0\r\n" } else { "" };
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: fiberlb\r\nAccept: */*\r\n{length}Connection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    stream.flush().await?;
    let mut buffer = Vec::with_capacity(RESPONSE_BUFFER_BYTES);
    let mut scanned_bytes = 0;
    loop {
        if stream.read_buf(&mut buffer).await? == 0 {
            return Err(io::Error::other("connection closed without a response"));
        }
        loop {
            if let Some((head, original_bytes)) = fiberlb_http::repair_response_head(&buffer) {
                buffer.splice(..original_bytes, head);
                scanned_bytes = 0;
            }
            let parsed = ResponseHead::read(&buffer, scanned_bytes, RequestSummary::for_method(method));
            let Some(response) = parsed.map_err(io::Error::other)? else { break };
            if !response.is_interim() {
                return Ok(response.status);
            }
            let head_bytes = response.head_bytes;
            buffer.drain(..head_bytes);
            scanned_bytes = 0;
        }
        scanned_bytes = buffer.len();
    }
}

/// Returns the error's message in lower case, without the OS error number.
pub(crate) fn describe(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::{
        io::{BufRead as _, BufReader, Read as _, Write as _},
        net::{Ipv4Addr, TcpListener, UdpSocket},
        thread,
        time::Duration,
    };

    use super::*;

    fn listener() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    fn http(codes: &str) -> Check {
        let method = "GET".to_owned();
        let path = "/health?full".to_owned();
        let request = CheckRequest { method, path, host: None, codes: codes.parse().unwrap() };
        Check { timeout: Duration::from_secs(10), transport: CheckTransport::Tcp, request: Some(request) }
    }

    #[tokio::test]
    async fn tcp_check_needs_only_a_connection() {
        let tcp = Check { timeout: Duration::from_secs(10), transport: CheckTransport::Tcp, request: None };
        let (listener, address) = listener();
        assert_eq!(check(&Target::plain(address), &tcp).await, Some(Ok(())));
        drop(listener);
        assert_eq!(check(&Target::plain(address), &tcp).await, Some(Err("connection refused".to_owned())));
    }

    #[tokio::test]
    async fn http_check_requires_expected_status() {
        for (response, expected) in [
            ("HTTP/1.1 204 No Content\r\n\r\n", Ok(())),
            ("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n", Ok(())),
            ("HTTP/1.1 503 Service Unavailable\r\n\r\n", Err("HTTP status 503")),
            ("", Err("connection closed without a response")),
            ("220 mail.example ESMTP\r\n", Err("invalid http/1.1 start line")),
        ] {
            let (listener, address) = listener();
            let member = thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = [0; 1_024];
                let bytes = stream.read(&mut request).unwrap();
                stream.write_all(response.as_bytes()).unwrap();
                String::from_utf8_lossy(&request[..bytes]).into_owned()
            });
            let outcome = check(&Target::plain(address), &http("200-204")).await;
            assert_eq!(outcome, Some(expected.map_err(str::to_owned)), "{response:?}");
            let request = member.join().unwrap();
            assert!(
                request.starts_with(&format!("GET /health?full HTTP/1.1\r\nHost: {address}\r\n")),
                "{request}"
            );
        }
    }

    #[tokio::test]
    async fn hanging_member_times_out() {
        let (_listener, address) = listener();
        let short_timeout = Check { timeout: Duration::from_millis(20), ..http("200") };
        assert_eq!(
            check(&Target::plain(address), &short_timeout).await,
            Some(Err("timed out after 20 ms".to_owned()))
        );
    }

    #[tokio::test]
    async fn check_sends_proxy_header() {
        let (listener, address) = listener();
        let member = thread::spawn(move || {
            let (stream, checker) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            (&stream).write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            (lines[0].clone(), checker.port())
        });
        let target = Target { proxy: Some(proxy_protocol::ProxyVersion::V1), ..Target::plain(address) };
        assert_eq!(check(&target, &http("200")).await, Some(Ok(())));
        let (header, port) = member.join().unwrap();
        assert_eq!(header, format!("PROXY TCP4 127.0.0.1 127.0.0.1 {port} {}", address.port()));
    }

    #[tokio::test]
    async fn udp_check_passes_unless_port_is_closed() {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let silent_address = silent.local_addr().unwrap();
        let closed_address = photon_testkit::free_address();
        let udp = |timeout_ms| Check {
            timeout: Duration::from_millis(timeout_ms),
            transport: CheckTransport::Udp,
            request: None,
        };
        assert_eq!(check(&Target::plain(silent_address), &udp(50)).await, Some(Ok(())));
        assert_eq!(
            check(&Target::plain(closed_address), &udp(20_000)).await,
            Some(Err("connection refused".to_owned()))
        );
    }

    #[tokio::test]
    async fn tls_check_fails_for_plaintext_member() {
        let (listener, address) = listener();
        let member = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"220 mail.example ESMTP\r\n").unwrap();
            stream.read(&mut [0; 1_024]).unwrap()
        });
        let hello = Check { timeout: Duration::from_secs(10), transport: CheckTransport::Tls, request: None };
        assert!(matches!(check(&Target::plain(address), &hello).await, Some(Err(_))));
        assert!(member.join().unwrap() > 0);
    }

    #[test]
    fn local_resource_exhaustion_is_inconclusive() {
        let out_of_files = io::Error::from_raw_os_error(nix::libc::EMFILE);
        assert_eq!(classify(Err(out_of_files)), None);
        assert_eq!(
            classify(Err(io::ErrorKind::ConnectionReset.into())),
            Some(Err("connection reset".to_owned()))
        );
    }
}
