//! One check of a member.

mod datagram;
mod grpc;
mod tcp_probe;
mod tls;

use std::{io, net::SocketAddr};

use fiberlb_http::{RequestSummary, ResponseHead};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::{
    plan::{Check, CheckRequest, Over, Target},
    proxy::is_lack,
    proxy_protocol::{self, Ends},
    tls::MemberTls,
};

/// Of most answers, as much as there is to look at.
const ANSWER_BYTES: usize = 4 << 10;

/// Checks a member, and says what is wrong with it in words that stay the same for as long as it is. `None`: nobody knows, as
/// this machine has run out of something.
pub(super) async fn check(target: &Target, check: &Check) -> Option<Result<(), String>> {
    let address = target.checked_at;
    // What is checked elsewhere is another server.
    let tls = target.tls.as_deref().filter(|_| address == target.address);
    // Most checks hold kilobytes. In boxes, they do not make each knock as large.
    let seen = async {
        match (tls, check.over, &check.request) {
            (Some(tls), ..) => Box::pin(secured(target, tls, check)).await,
            (None, Over::Tcp, None) => tcp_probe::knock(address, target.interface).await.map(Ok),
            (None, Over::Tcp, Some(request)) => Box::pin(ask(connect(target).await?, address, request)).await,
            (None, Over::Tls, request) => Box::pin(greet(target, request.as_ref())).await,
            // Silence is all that there is to hear, so it must not take the whole time.
            (None, Over::Udp, _) => {
                Box::pin(datagram::knock(address, target.interface, check.timeout / 2)).await.map(Ok)
            }
            (None, Over::Grpc, _) if target.interface.is_some() => {
                Box::pin(grpc::ask_over(connect(target).await?, "http", address)).await
            }
            (None, Over::Grpc, _) => Box::pin(grpc::ask(address)).await,
        }
    };
    match timeout(check.timeout, seen).await {
        Ok(seen) => judge(seen),
        Err(_elapsed) => Some(Err(format!("timed out after {} ms", check.timeout.as_millis()))),
    }
}

/// Makes a handshake with whatever certificate the member has, and then sends the request, if there is one.
async fn greet(target: &Target, request: Option<&CheckRequest>) -> io::Result<Result<(), String>> {
    let host = request.and_then(|request| request.host.as_deref());
    let stream = tls::open(connect(target).await?, target.checked_at, host).await?;
    match request {
        Some(request) => ask(stream, target.checked_at, request).await,
        None => Ok(Ok(())),
    }
}

/// Checks a member that speaks TLS: whatever is asked, it is asked over that.
async fn secured(target: &Target, tls: &MemberTls, check: &Check) -> io::Result<Result<(), String>> {
    let (stream, address) = (connect(target).await?, target.checked_at);
    match &check.request {
        _ if check.over == Over::Grpc => {
            Box::pin(grpc::ask_over(tls::meet(stream, tls, Some(true)).await?, "https", address)).await
        }
        Some(request) => ask(tls::meet(stream, tls, Some(false)).await?, address, request).await,
        None => tls::meet(stream, tls, None).await.map(|_stream| Ok(())),
    }
}

/// What an outcome says of the member.
fn judge(seen: io::Result<Result<(), String>>) -> Option<Result<(), String>> {
    match seen {
        Ok(seen) => Some(seen),
        Err(error) if is_lack(&error) => None,
        Err(error) => Some(Err(describe(&error))),
    }
}

/// Connects as for a client, where members are told who that is: here it is this machine.
async fn connect(target: &Target) -> io::Result<TcpStream> {
    let mut stream =
        crate::dial::tcp(target.checked_at, target.interface)?.connect(target.checked_at).await?;
    // What is checked elsewhere is another server.
    if let Some(version) = target.proxy.filter(|_| target.checked_at == target.address) {
        let ends = Ends { client: stream.local_addr()?, server: stream.peer_addr()? };
        stream.write_all(&proxy_protocol::own_header(version, ends)).await?;
    }
    Ok(stream)
}

/// Sends a request, and looks at the status of the answer.
async fn ask(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    address: SocketAddr,
    request: &CheckRequest,
) -> io::Result<Result<(), String>> {
    let status = status(stream, address, request).await?;
    Ok(if request.codes.contains(status) { Ok(()) } else { Err(format!("HTTP status {status}")) })
}

async fn status(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    address: SocketAddr,
    request: &CheckRequest,
) -> io::Result<u16> {
    let CheckRequest { method, path, host, .. } = request;
    let host = host.clone().unwrap_or_else(|| address.to_string());
    // Some servers wait for data if nothing says that there is none.
    let length =
        if matches!(method.as_str(), "POST" | "PUT" | "PATCH") { "Content-Length: 0\r\n" } else { "" };
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: fiberlb\r\nAccept: */*\r\n{length}Connection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    stream.flush().await?;
    let (mut arrived, mut seen) = (Vec::with_capacity(ANSWER_BYTES), 0);
    loop {
        if stream.read_buf(&mut arrived).await? == 0 {
            return Err(io::Error::other("connection closed without a response"));
        }
        loop {
            if let Some((head, original_bytes)) = fiberlb_http::repair_response_head(&arrived) {
                arrived.splice(..original_bytes, head);
                seen = 0;
            }
            let read = ResponseHead::read(&arrived, seen, RequestSummary::by(method));
            let Some(answer) = read.map_err(io::Error::other)? else { break };
            if !answer.is_interim() {
                return Ok(answer.status);
            }
            let head_bytes = answer.head_bytes;
            arrived.drain(..head_bytes);
            seen = 0;
        }
        seen = arrived.len();
    }
}

/// What the system says, without its number for it.
fn describe(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

#[cfg(test)]
mod tests {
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
        let (method, path) = ("GET".to_owned(), "/health?full".to_owned());
        let request = CheckRequest { method, path, host: None, codes: codes.parse().unwrap() };
        Check { timeout: Duration::from_secs(10), over: Over::Tcp, request: Some(request) }
    }

    fn at(address: SocketAddr) -> Target {
        Target { address, checked_at: address, interface: None, is_http2: false, proxy: None, tls: None }
    }

    #[tokio::test]
    async fn connection_is_enough_where_nothing_is_asked() {
        let tcp = Check { timeout: Duration::from_secs(10), over: Over::Tcp, request: None };
        let (listener, address) = listener();
        assert_eq!(check(&at(address), &tcp).await, Some(Ok(())));
        drop(listener);
        assert_eq!(check(&at(address), &tcp).await, Some(Err("connection refused".to_owned())));
    }

    #[tokio::test]
    async fn status_must_be_one_of_those_that_are_expected() {
        for (answer, expected) in [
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
                stream.write_all(answer.as_bytes()).unwrap();
                String::from_utf8_lossy(&request[..bytes]).into_owned()
            });
            let seen = check(&at(address), &http("200-204")).await;
            assert_eq!(seen, Some(expected.map_err(str::to_owned)), "{answer:?}");
            let request = member.join().unwrap();
            assert!(
                request.starts_with(&format!("GET /health?full HTTP/1.1\r\nHost: {address}\r\n")),
                "{request}"
            );
        }
    }

    #[tokio::test]
    async fn member_that_hangs_fails_in_time() {
        let (_listener, address) = listener();
        let hurried = Check { timeout: Duration::from_millis(20), ..http("200") };
        assert_eq!(check(&at(address), &hurried).await, Some(Err("timed out after 20 ms".to_owned())));
    }

    #[tokio::test]
    async fn member_that_wants_to_know_its_clients_hears_who_checks_it() {
        let (listener, address) = listener();
        let member = thread::spawn(move || {
            let (stream, checker) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            (&stream).write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            (lines[0].clone(), checker.port())
        });
        let target = Target { proxy: Some(proxy_protocol::ProxyVersion::V1), ..at(address) };
        assert_eq!(check(&target, &http("200")).await, Some(Ok(())));
        let (header, port) = member.join().unwrap();
        assert_eq!(header, format!("PROXY TCP4 127.0.0.1 127.0.0.1 {port} {}", address.port()));
    }

    #[tokio::test]
    async fn port_of_datagrams_is_well_unless_it_refuses_them() {
        let (silent, closed) =
            (UdpSocket::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
        let [silent_at, closed_at] = [&silent, &closed].map(|socket| socket.local_addr().unwrap());
        drop(closed);
        let udp =
            |timeout_ms| Check { timeout: Duration::from_millis(timeout_ms), over: Over::Udp, request: None };
        assert_eq!(check(&at(silent_at), &udp(50)).await, Some(Ok(())));
        assert_eq!(check(&at(closed_at), &udp(20_000)).await, Some(Err("connection refused".to_owned())));
    }

    #[tokio::test]
    async fn who_speaks_no_tls_fails_its_checks() {
        let (listener, address) = listener();
        let member = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"220 mail.example ESMTP\r\n").unwrap();
            stream.read(&mut [0; 1_024]).unwrap()
        });
        let hello = Check { timeout: Duration::from_secs(10), over: Over::Tls, request: None };
        assert!(matches!(check(&at(address), &hello).await, Some(Err(_))));
        assert!(member.join().unwrap() > 0);
    }

    #[test]
    fn member_is_not_blamed_for_what_this_machine_lacks() {
        let lack = io::Error::from_raw_os_error(nix::libc::EMFILE);
        assert_eq!(judge(Err(lack)), None);
        assert_eq!(
            judge(Err(io::ErrorKind::ConnectionReset.into())),
            Some(Err("connection reset".to_owned()))
        );
    }
}
