//! A gRPC test service with string messages and every kind of call, and its client.

use std::{convert::Infallible, future::ready, pin::Pin, sync::Arc};

use anyhow::Result;
use futures::{Stream, StreamExt as _, stream};
use tokio::{net::TcpListener, sync::Notify, task::JoinSet};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    client,
    codegen::{
        Context, Poll, Service,
        http::{self, uri::PathAndQuery},
    },
    server::{self, NamedService, StreamingService},
    transport::{Channel, Endpoint, Server},
};
use tonic_prost::ProstCodec;

type Codec = ProstCodec<String, String>;
type Messages = Pin<Box<dyn Stream<Item = Result<String, Status>> + Send>>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Unary: echoes the message.
pub(super) const UNARY: &str = "/test.Echo/Unary";
/// Client streaming: joins all messages into one.
pub(super) const JOIN: &str = "/test.Echo/Join";
/// Server streaming: returns each word of the message.
pub(super) const SPLIT: &str = "/test.Echo/Split";
/// Bidirectional streaming: echoes each message immediately.
pub(super) const EACH: &str = "/test.Echo/Each";
/// Returns an error status and no message.
pub(super) const FAIL: &str = "/test.Echo/Fail";
/// Never responds.
pub(super) const HANG: &str = "/test.Echo/Hang";

#[derive(Clone, Default)]
pub(super) struct Echo {
    /// Notified when a [`HANG`] call arrives.
    pub(super) hang_started: Arc<Notify>,
    /// Notified when a [`HANG`] call is cancelled.
    pub(super) hang_cancelled: Arc<Notify>,
}

/// The handler for one call.
struct Call {
    path: String,
    echo: Echo,
}

struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Echo {
    /// Starts the server and returns its address. It runs until the returned set is dropped.
    pub(super) async fn start(&self) -> Result<(String, JoinSet<Result<(), tonic::transport::Error>>)> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?.to_string();
        let router = Server::builder().add_service(self.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        Ok((address, tasks))
    }
}

impl NamedService for Echo {
    const NAME: &'static str = "test.Echo";
}

impl Service<http::Request<Body>> for Echo {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    /// On the wire, every kind of call is a bidirectional stream.
    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let call = Call { path: request.uri().path().to_owned(), echo: self.clone() };
        Box::pin(async move { Ok(server::Grpc::new(Codec::default()).streaming(call, request).await) })
    }
}

impl StreamingService<String> for Call {
    type Response = String;
    type ResponseStream = Messages;
    type Future = BoxFuture<Result<Response<Messages>, Status>>;

    fn call(&mut self, request: Request<Streaming<String>>) -> Self::Future {
        let path = self.path.clone();
        let echo = self.echo.clone();
        Box::pin(async move {
            let mut messages = request.into_inner();
            let responses: Messages = match path.as_str() {
                JOIN => {
                    let parts: Vec<_> = messages.collect().await;
                    let parts: Vec<String> = parts.into_iter().collect::<Result<_, _>>()?;
                    Box::pin(stream::once(ready(Ok::<_, Status>(parts.join(" ")))))
                }
                SPLIT => {
                    let text = messages.message().await?.unwrap_or_default();
                    let words: Vec<Result<_, Status>> =
                        text.split(' ').map(|word| Ok(word.to_owned())).collect();
                    Box::pin(stream::iter(words))
                }
                UNARY | EACH => Box::pin(messages),
                HANG => {
                    let _guard = NotifyOnDrop(echo.hang_cancelled);
                    echo.hang_started.notify_one();
                    std::future::pending().await
                }
                _ => return Err(Status::resource_exhausted("requested failure")),
            };
            Ok(Response::new(responses))
        })
    }
}

/// A client of the service.
pub(super) struct Client(client::Grpc<Channel>);

impl Client {
    pub(super) async fn connect(port: u16) -> Result<Self> {
        let channel = Endpoint::from_shared(format!("http://127.0.0.1:{port}"))?.connect().await?;
        Ok(Self(client::Grpc::new(channel)))
    }

    /// Makes a streaming call.
    pub(super) async fn call(
        &mut self,
        path: &'static str,
        messages: Request<impl Stream<Item = String> + Send + 'static>,
    ) -> Result<Streaming<String>, Status> {
        self.0.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let path = PathAndQuery::from_static(path);
        self.0.streaming(messages, path, Codec::default()).await.map(Response::into_inner)
    }

    pub(super) async fn unary(
        &mut self,
        path: &'static str,
        request: Request<String>,
    ) -> Result<String, Status> {
        self.0.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let path = PathAndQuery::from_static(path);
        self.0.unary(request, path, Codec::default()).await.map(Response::into_inner)
    }
}
