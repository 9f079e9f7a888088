//! Clients that speak HTTP/2. Members of these tests speak HTTP/1.1, but for those in `members`.

mod conformance;
mod floods;
mod members;
mod raw;

use std::{net::SocketAddr, thread, time::Duration};

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest, handshake};
use http::{HeaderMap, Request, StatusCode};
use tokio::{net::TcpStream, runtime::Builder, task::JoinSet, time::timeout};

use super::{
    routing::policy,
    site::{Member, Site},
};
use crate::metadata::handling::ActionRecord;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The connection of a client. It ends with this.
struct Client {
    requests: SendRequest<Bytes>,
    connection: JoinSet<Result<(), h2::Error>>,
}

/// An answer, all of it.
struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    data: Vec<u8>,
    trailers: HeaderMap,
}

/// Runs one side of a test on its own thread.
fn run<T>(side: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(TIMEOUT, side).await.unwrap() })
}

impl Client {
    async fn connect(address: SocketAddr) -> Self {
        let (requests, connection) = handshake(TcpStream::connect(address).await.unwrap()).await.unwrap();
        let mut connections = JoinSet::new();
        connections.spawn(connection);
        Self { requests, connection: connections }
    }

    /// Sends a request with this data.
    fn post(&mut self, path: &str, kind: &str, data: &[u8]) -> ResponseFuture {
        let request = Request::post(format!("http://a{path}")).header("content-type", kind).body(()).unwrap();
        let (response, mut stream) = self.requests.send_request(request, false).unwrap();
        stream.send_data(Bytes::copy_from_slice(data), true).unwrap();
        response
    }
}

impl Answer {
    async fn read(response: ResponseFuture) -> Self {
        let (head, mut stream) = response.await.unwrap().into_parts();
        let mut data = Vec::new();
        while let Some(more) = stream.data().await {
            let more = more.unwrap();
            stream.flow_control().release_capacity(more.len()).unwrap();
            data.extend_from_slice(&more);
        }
        let trailers = stream.trailers().await.unwrap().unwrap_or_default();
        Self { status: head.status, headers: head.headers, data, trailers }
    }
}

/// The head of a request as members get it.
fn post(site: &Site, path: &str) -> String {
    let head = "HTTP/1.1\r\nhost: a\r\ncontent-type: text/plain\r\nTransfer-Encoding: chunked\r\n";
    site.forwarded(&format!("POST {path} {head}"))
}

#[test]
fn requests_of_one_connection_are_answered_in_any_order() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let address = site.address;
    thread::scope(|scope| {
        let client = scope.spawn(move || {
            run(async {
                let mut client = Client::connect(address).await;
                let asked = ["/1", "/2"].map(|path| client.post(path, "text/plain", b"data"));
                let [first, second] = asked.map(Answer::read);
                (first.await, second.await)
            })
        });
        let [mut first, mut second] = ["/1", "/2"].map(|path| {
            let mut there = member.accept();
            there.expect(post(&site, path) + "4\r\ndata\r\n0\r\n\r\n");
            there
        });
        second.send("HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\nnone");
        drop(second);
        first.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n");
        let (first, second) = client.join().unwrap();
        assert_eq!((first.status.as_u16(), &first.data[..], second.status.as_u16()), (200, &b"ok"[..], 404));
        assert_eq!((&first.trailers["x-sum"], &second.data[..]), (&"1".parse().unwrap(), &b"none"[..]));
        assert!(first.headers.is_empty(), "{:?}", first.headers);
    });
}

#[test]
fn large_data_passes_both_ways() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let (address, data) = (site.address, vec![b'a'; 3_000_000]);
    let length = data.len();
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            run(async {
                let mut client = Client::connect(address).await;
                let request = Request::put("http://a/").header("content-length", length);
                let (response, mut stream) =
                    client.requests.send_request(request.body(()).unwrap(), false).unwrap();
                stream.send_data(Bytes::copy_from_slice(&data), true).unwrap();
                Answer::read(response).await.data
            })
        });
        let mut there = member.accept();
        there.expect(site.forwarded(&format!("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n")));
        there.expect(&data);
        there.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"));
        there.send(&data);
        assert!(client.join().unwrap() == data);
    });
}

#[test]
fn failure_is_an_answer_in_the_clients_own_terms() {
    let site = Site::new(&[]);
    let [plain, grpc] = run(async {
        let mut client = Client::connect(site.address).await;
        let plain = Answer::read(client.post("/", "text/plain", b"")).await;
        [plain, Answer::read(client.post("/", "application/grpc", b"")).await]
    });
    assert_eq!((plain.status.as_u16(), grpc.status.as_u16()), (503, 200));
    assert_eq!((&grpc.headers["grpc-status"], grpc.data.len()), (&"14".parse().unwrap(), 0));
}

#[test]
fn rules_hold_for_each_request() {
    let site = Site::with(1, &[], None, |listener| {
        listener.handling.policies = vec![policy("/", ActionRecord::Reject)];
    });
    let [plain, grpc] = run(async {
        let mut client = Client::connect(site.address).await;
        let plain = Answer::read(client.post("/", "text/plain", b"")).await;
        [plain, Answer::read(client.post("/", "application/grpc", b"")).await]
    });
    assert_eq!((plain.status.as_u16(), &plain.data[..]), (403, &b"The request is not allowed.\n"[..]));
    assert_eq!((grpc.status.as_u16(), &grpc.headers["grpc-status"]), (200, &"7".parse().unwrap()));
}

#[test]
fn client_that_asks_too_often_by_one_connection_is_told_so() {
    let site = Site::with(1, &[], None, |listener| listener.handling.client_requests_max = 1);
    let statuses = run(async {
        let mut client = Client::connect(site.address).await;
        let mut statuses = Vec::new();
        for _ in 0..20 {
            statuses.push(Answer::read(client.post("/", "text/plain", b"")).await.status.as_u16());
        }
        statuses
    });
    assert!(statuses[0] == 503 && statuses.contains(&429), "{statuses:?}");
}

#[test]
fn process_ends_when_requests_under_way_are_answered() {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let address = site.address;
    thread::scope(|scope| {
        let client = scope.spawn(move || {
            run(async {
                let mut client = Client::connect(address).await;
                let response = client.post("/", "text/plain", b"");
                let answer = Answer::read(response).await;
                (answer.data, client.connection.join_next().await.unwrap().unwrap())
            })
        });
        let mut there = member.accept();
        there.expect(post(&site, "/") + "0\r\n\r\n");
        site.drain();
        there.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
        let (data, ended) = client.join().unwrap();
        assert!(data == b"ok" && ended.is_ok(), "{ended:?}");
    });
    site.join();
}
