//! Tests with HTTP/2 members, such as gRPC servers.

use std::{future::poll_fn, thread};

use bytes::Bytes;
use h2::{
    Reason, RecvStream,
    server::{Connection, SendResponse, handshake},
};
use http::{HeaderMap, Request, Response};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::oneshot,
    task::JoinSet,
};

use super::{Client, FullResponse, run};
use crate::{
    metadata::records::PoolProtocol,
    workers::tests::fixture::{Member, Site},
};

type AcceptedStream = (Request<RecvStream>, SendResponse<Bytes>);

/// Accepts a connection and performs the HTTP/2 handshake.
async fn accept(member: &TcpListener) -> Connection<TcpStream, Bytes> {
    handshake(member.accept().await.unwrap().0).await.unwrap()
}

async fn next(connection: &mut Connection<TcpStream, Bytes>) -> AcceptedStream {
    connection.accept().await.unwrap().unwrap()
}

/// Drives a connection until the returned set is dropped.
fn drive(mut connection: Connection<TcpStream, Bytes>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { while connection.accept().await.is_some() {} });
    tasks
}

fn send_grpc_response(respond: &mut SendResponse<Bytes>, data: &'static str) {
    let response = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let mut stream = respond.send_response(response, false).unwrap();
    stream.send_data(data.into(), false).unwrap();
    let mut trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
    // RFC 9113 forbids the trailing space, but grpcio sends it.
    trailers.insert("grpc-message", "user: ".parse().unwrap());
    stream.send_trailers(trailers).unwrap();
}

/// Runs `member` on another thread until `client` finishes.
fn run_with_member<T>(
    member: impl AsyncFnOnce(TcpListener) -> JoinSet<()> + Send,
    client: impl AsyncFnOnce(Client) -> T,
) -> T {
    let server = Member::new();
    let mut site = Site::new(&[]);
    site.configure_pool(&[&server], |pool| pool.protocol = PoolProtocol::H2);
    let (done, done_receiver) = oneshot::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            run(async move {
                let listener = server.into_listener();
                listener.set_nonblocking(true).unwrap();
                let _tasks = member(TcpListener::from_std(listener).unwrap()).await;
                // The sender is dropped when the client has finished.
                drop(done_receiver.await);
            });
        });
        let output = run(async { client(Client::connect(site.address).await).await });
        drop(done);
        output
    })
}

#[test]
fn requests_share_a_connection_and_have_trailers() {
    let member = async |member: TcpListener| {
        let mut connection = accept(&member).await;
        let mut streams = [next(&mut connection).await, next(&mut connection).await];
        for (request, respond) in &mut streams {
            assert_eq!(request.headers()["te"], "trailers");
            assert_eq!(request.headers()["grpc-timeout"], "5S");
            send_grpc_response(respond, "answer");
        }
        drive(connection)
    };
    let responses = run_with_member(member, async |mut client: Client| {
        let mut send = || {
            let request = Request::post("http://a/").header("content-type", "application/grpc");
            let request = request.header("grpc-timeout", "5S").body(()).unwrap();
            client.sender.send_request(request, true).unwrap().0
        };
        let streams = [send(), send()];
        let [first, second] = streams.map(FullResponse::read);
        [first.await, second.await]
    });
    for response in responses {
        assert_eq!(
            (&response.body[..], &response.trailers["grpc-status"]),
            (&b"answer"[..], &"0".parse().unwrap())
        );
    }
}

#[test]
fn unprocessed_request_is_retried() {
    let member = async |member: TcpListener| {
        let mut connection = accept(&member).await;
        send_grpc_response(&mut next(&mut connection).await.1, "first");
        next(&mut connection).await.1.send_reset(Reason::REFUSED_STREAM);
        send_grpc_response(&mut next(&mut connection).await.1, "second");
        // After GOAWAY, the next request needs a new connection.
        connection.graceful_shutdown();
        let mut tasks = drive(connection);
        let mut connection = accept(&member).await;
        send_grpc_response(&mut next(&mut connection).await.1, "third");
        tasks.spawn(async move { while connection.accept().await.is_some() {} });
        tasks
    };
    let bodies = run_with_member(member, async |mut client: Client| {
        let mut bodies = Vec::new();
        for _ in 0..3 {
            let response = FullResponse::read(client.post("/", "application/grpc", b"data")).await;
            bodies.push(String::from_utf8(response.body).unwrap());
        }
        bodies
    });
    assert_eq!(bodies, ["first", "second", "third"]);
}

#[test]
fn client_cancellation_resets_member_stream() {
    let (arrival_sender, arrival) = oneshot::channel();
    let (reset_sender, reset) = oneshot::channel();
    let member = async move |member: TcpListener| {
        let mut connection = accept(&member).await;
        let (_request, mut respond) = next(&mut connection).await;
        let tasks = drive(connection);
        arrival_sender.send(()).unwrap();
        reset_sender.send(poll_fn(|cx| respond.poll_reset(cx)).await.unwrap()).unwrap();
        tasks
    };
    let reason = run_with_member(member, async |mut client: Client| {
        let response = client.post("/", "application/grpc", b"data");
        arrival.await.unwrap();
        drop(response);
        reset.await.unwrap()
    });
    assert_eq!(reason, Reason::CANCEL);
}
