//! Members that speak HTTP/2, as servers of gRPC do.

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

use super::{Answer, Client, run};
use crate::{
    metadata::records::PoolProtocol,
    workers::tests::site::{Member, Site},
};

type Asked = (Request<RecvStream>, SendResponse<Bytes>);

/// Waits for a connection.
async fn accept(member: &TcpListener) -> Connection<TcpStream, Bytes> {
    handshake(member.accept().await.unwrap().0).await.unwrap()
}

async fn next(connection: &mut Connection<TcpStream, Bytes>) -> Asked {
    connection.accept().await.unwrap().unwrap()
}

/// Lets a connection go on until the returned set is dropped.
fn drive(mut connection: Connection<TcpStream, Bytes>) -> JoinSet<()> {
    let mut driven = JoinSet::new();
    driven.spawn(async move { while connection.accept().await.is_some() {} });
    driven
}

fn answer(respond: &mut SendResponse<Bytes>, data: &'static str) {
    let response = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let mut stream = respond.send_response(response, false).unwrap();
    stream.send_data(data.into(), false).unwrap();
    let mut trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
    // RFC 9113 forbids the trailing space, but grpcio sends it.
    trailers.insert("grpc-message", "user: ".parse().unwrap());
    stream.send_trailers(trailers).unwrap();
}

/// Runs a member beside a client, for as long as that has something to ask.
fn play<T>(
    member: impl AsyncFnOnce(TcpListener) -> JoinSet<()> + Send,
    client: impl AsyncFnOnce(Client) -> T,
) -> T {
    let server = Member::new();
    let mut site = Site::new(&[]);
    site.serve_by(&[&server], |pool| pool.protocol = PoolProtocol::H2);
    let (done, is_done) = oneshot::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            run(async move {
                let listener = server.into_listener();
                listener.set_nonblocking(true).unwrap();
                let _driven = member(TcpListener::from_std(listener).unwrap()).await;
                // It ends by being dropped.
                drop(is_done.await);
            });
        });
        let seen = run(async { client(Client::connect(site.address).await).await });
        drop(done);
        seen
    })
}

#[test]
fn requests_share_a_connection_and_have_trailers() {
    let member = async |member: TcpListener| {
        let mut connection = accept(&member).await;
        let mut asked = [next(&mut connection).await, next(&mut connection).await];
        for (request, respond) in &mut asked {
            assert_eq!(request.headers()["te"], "trailers");
            assert_eq!(request.headers()["grpc-timeout"], "5S");
            answer(respond, "answer");
        }
        drive(connection)
    };
    let answers = play(member, async |mut client: Client| {
        let mut ask = || {
            let request = Request::post("http://a/").header("content-type", "application/grpc");
            let request = request.header("grpc-timeout", "5S").body(()).unwrap();
            client.requests.send_request(request, true).unwrap().0
        };
        let asked = [ask(), ask()];
        let [first, second] = asked.map(Answer::read);
        [first.await, second.await]
    });
    for answer in answers {
        assert_eq!(
            (&answer.data[..], &answer.trailers["grpc-status"]),
            (&b"answer"[..], &"0".parse().unwrap())
        );
    }
}

#[test]
fn request_that_a_member_has_not_looked_at_goes_again() {
    let member = async |member: TcpListener| {
        let mut connection = accept(&member).await;
        answer(&mut next(&mut connection).await.1, "first");
        next(&mut connection).await.1.send_reset(Reason::REFUSED_STREAM);
        answer(&mut next(&mut connection).await.1, "second");
        // The connection takes no more, and the next request needs another one.
        connection.graceful_shutdown();
        let mut driven = drive(connection);
        let mut connection = accept(&member).await;
        answer(&mut next(&mut connection).await.1, "third");
        driven.spawn(async move { while connection.accept().await.is_some() {} });
        driven
    };
    let seen = play(member, async |mut client: Client| {
        let mut seen = Vec::new();
        for _ in 0..3 {
            let answer = Answer::read(client.post("/", "application/grpc", b"data")).await;
            seen.push(String::from_utf8(answer.data).unwrap());
        }
        seen
    });
    assert_eq!(seen, ["first", "second", "third"]);
}

#[test]
fn member_is_told_that_a_client_has_lost_interest() {
    let (arrived, has_arrived) = oneshot::channel();
    let (told, is_told) = oneshot::channel();
    let member = async move |member: TcpListener| {
        let mut connection = accept(&member).await;
        let (_request, mut respond) = next(&mut connection).await;
        let driven = drive(connection);
        arrived.send(()).unwrap();
        told.send(poll_fn(|cx| respond.poll_reset(cx)).await.unwrap()).unwrap();
        driven
    };
    let reason = play(member, async |mut client: Client| {
        let response = client.post("/", "application/grpc", b"data");
        has_arrived.await.unwrap();
        drop(response);
        is_told.await.unwrap()
    });
    assert_eq!(reason, Reason::CANCEL);
}
