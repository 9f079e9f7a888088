//! Tests with HTTP/2 clients. Members use HTTP/1.1, except in the `members` module.

mod conformance;
mod floods;
mod members;
mod raw;

use std::{net::SocketAddr, sync::mpsc, thread, time::Duration};

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest, handshake};
use http::{HeaderMap, Request, StatusCode};
use tokio::{net::TcpStream, runtime::Builder, task::JoinSet, time::timeout};

use super::{
    fixture::{Member, Site},
    routing::policy,
};
use crate::metadata::handling::ActionRecord;

const TIMEOUT: Duration = Duration::from_secs(20);

/// An HTTP/2 client connection, closed on drop.
struct Client {
    sender: SendRequest<Bytes>,
    connection: JoinSet<Result<(), h2::Error>>,
}

/// A fully read response.
struct FullResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Vec<u8>,
    trailers: HeaderMap,
}

/// Runs one side of a test on a new single-threaded runtime, with a timeout.
fn run<T>(side: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(TIMEOUT, side).await.unwrap() })
}

impl Client {
    async fn connect(address: SocketAddr) -> Self {
        let (sender, connection) = handshake(TcpStream::connect(address).await.unwrap()).await.unwrap();
        let mut connections = JoinSet::new();
        connections.spawn(connection);
        Self { sender, connection: connections }
    }

    /// Sends a POST request.
    fn post(&mut self, path: &str, content_type: &str, data: &[u8]) -> ResponseFuture {
        let request =
            Request::post(format!("http://a{path}")).header("content-type", content_type).body(()).unwrap();
        let (response, mut stream) = self.sender.send_request(request, false).unwrap();
        stream.send_data(Bytes::copy_from_slice(data), true).unwrap();
        response
    }
}

impl FullResponse {
    async fn read(response: ResponseFuture) -> Self {
        let (head, mut stream) = response.await.unwrap().into_parts();
        let mut body = Vec::new();
        while let Some(chunk) = stream.data().await {
            let chunk = chunk.unwrap();
            stream.flow_control().release_capacity(chunk.len()).unwrap();
            body.extend_from_slice(&chunk);
        }
        let trailers = stream.trailers().await.unwrap().unwrap_or_default();
        Self { status: head.status, headers: head.headers, body, trailers }
    }
}

/// The head of a POST request as the member receives it.
fn forwarded_post(site: &Site, path: &str) -> String {
    let head = "HTTP/1.1\r\nhost: a\r\ncontent-type: text/plain\r\nTransfer-Encoding: chunked\r\n";
    site.forwarded(&format!("POST {path} {head}"))
}

#[test]
fn streams_complete_in_any_order() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let address = site.address;
    let (report_second, second_received) = mpsc::sync_channel(1);
    thread::scope(|scope| {
        let client = scope.spawn(move || {
            run(async {
                let mut client = Client::connect(address).await;
                let [first, second] = ["/1", "/2"].map(|path| client.post(path, "text/plain", b"data"));
                let second = FullResponse::read(second).await;
                report_second.send(()).unwrap();
                (FullResponse::read(first).await, second)
            })
        });
        let [mut first, mut second] = ["/1", "/2"].map(|path| {
            let mut upstream = member.accept();
            upstream.expect(forwarded_post(&site, path) + "4\r\ndata\r\n0\r\n\r\n");
            upstream
        });
        second.send("HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\nnone");
        drop(second);
        second_received.recv().expect("the second stream must complete while the first has no response");
        first.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n");
        let (first, second) = client.join().unwrap();
        assert_eq!((first.status.as_u16(), &first.body[..], second.status.as_u16()), (200, &b"ok"[..], 404));
        assert_eq!((&first.trailers["x-sum"], &second.body[..]), (&"1".parse().unwrap(), &b"none"[..]));
        assert!(first.headers.is_empty(), "{:?}", first.headers);
    });
}

#[test]
fn large_bodies_are_forwarded_both_ways() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let address = site.address;
    let data = vec![b'a'; 3_000_000];
    let length = data.len();
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            run(async {
                let mut client = Client::connect(address).await;
                let request = Request::put("http://a/").header("content-length", length);
                let (response, mut stream) =
                    client.sender.send_request(request.body(()).unwrap(), false).unwrap();
                stream.send_data(Bytes::copy_from_slice(&data), true).unwrap();
                FullResponse::read(response).await.body
            })
        });
        let mut upstream = member.accept();
        upstream
            .expect(site.forwarded(&format!("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n")));
        upstream.expect(&data);
        upstream.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"));
        upstream.send(&data);
        assert!(client.join().unwrap() == data);
    });
}

#[test]
fn proxy_error_is_http_or_grpc_status() {
    let site = Site::new(&[]);
    let [plain, grpc] = run(async {
        let mut client = Client::connect(site.address).await;
        let plain = FullResponse::read(client.post("/", "text/plain", b"")).await;
        [plain, FullResponse::read(client.post("/", "application/grpc", b"")).await]
    });
    assert_eq!((plain.status.as_u16(), grpc.status.as_u16()), (503, 200));
    assert_eq!((&grpc.headers["grpc-status"], grpc.body.len()), (&"14".parse().unwrap(), 0));
}

#[test]
fn upload_may_end_after_an_early_response() {
    let site = Site::new(&[]);
    run(async {
        let mut client = Client::connect(site.address).await;
        let request = Request::put("http://a/").body(()).unwrap();
        let (response, mut upload) = client.sender.send_request(request, false).unwrap();
        assert_eq!(FullResponse::read(response).await.status, 503);
        // A reset would arrive before this response.
        FullResponse::read(client.post("/", "text/plain", b"")).await;

        upload.send_data(Bytes::from_static(b"data"), true).unwrap();
    });
}

#[test]
fn policies_apply_to_each_stream() {
    let site = Site::with(1, &[], None, |listener| {
        listener.handling.policies = vec![policy("/", ActionRecord::Reject)];
    });
    let [plain, grpc] = run(async {
        let mut client = Client::connect(site.address).await;
        let plain = FullResponse::read(client.post("/", "text/plain", b"")).await;
        [plain, FullResponse::read(client.post("/", "application/grpc", b"")).await]
    });
    assert_eq!((plain.status.as_u16(), &plain.body[..]), (403, &b"The request is not allowed.\n"[..]));
    assert_eq!((grpc.status.as_u16(), &grpc.headers["grpc-status"]), (200, &"7".parse().unwrap()));
}

#[test]
fn request_limit_applies_within_one_connection() {
    let site = Site::with(1, &[], None, |listener| listener.handling.client_requests_max = 1);
    let statuses = run(async {
        let mut client = Client::connect(site.address).await;
        let mut statuses = Vec::new();
        for _ in 0..20 {
            statuses.push(FullResponse::read(client.post("/", "text/plain", b"")).await.status.as_u16());
        }
        statuses
    });
    assert!(statuses[0] == 503 && statuses.contains(&429), "{statuses:?}");
}

#[test]
fn shutdown_waits_for_open_streams() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let address = site.address;
    thread::scope(|scope| {
        let client = scope.spawn(move || {
            run(async {
                let mut client = Client::connect(address).await;
                let response = client.post("/", "text/plain", b"");
                let full_response = FullResponse::read(response).await;
                (full_response.body, client.connection.join_next().await.unwrap().unwrap())
            })
        });
        let mut upstream = member.accept();
        upstream.expect(forwarded_post(&site, "/") + "0\r\n\r\n");
        site.drain();
        upstream.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
        let (data, close_result) = client.join().unwrap();
        assert!(data == b"ok" && close_result.is_ok(), "{close_result:?}");
    });
    site.join();
}
