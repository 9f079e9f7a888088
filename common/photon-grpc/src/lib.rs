//! The part of unary gRPC calls that all generated clients and servers share.
//!
//! tonic's call path is generic over both message types, so the compiler would emit it once for every RPC.
//! Here it is instantiated only for [`Outgoing`] and [`Bytes`], and an RPC adds just the code of its own
//! messages. The wire format, size limits and status codes are tonic's.
//!
//! Except for [`dry_run`], only the code that `photon-grpc-build` generates calls this crate.

mod codec;
pub mod dry_run;
#[cfg(test)]
mod tests;

use std::{convert::Infallible, future::ready, pin::Pin};

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use tonic::{
    GrpcMethod, Request, Response, Status,
    body::Body,
    client::{self, GrpcService},
    codegen::{BoxFuture, StdError},
    server::{self, UnaryService},
};

pub use self::codec::{Outgoing, SharedCodec};

/// Sends a unary request. The future is boxed, which keeps the futures of all callers small.
pub fn call<T>(
    client: &mut client::Grpc<T>,
    mut request: Request<Outgoing>,
    path: PathAndQuery,
    method: GrpcMethod<'static>,
) -> Pin<Box<impl Future<Output = Result<Response<Bytes>, Status>>>>
where
    T: GrpcService<Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as http_body::Body>::Error: Into<StdError>,
{
    request.extensions_mut().insert(method);
    Box::pin(async move {
        dry_run::check_rpc(path.path())?;
        client.ready().await.map_err(|error| not_ready(&error.into()))?;
        client.unary(request, path, SharedCodec).await
    })
}

fn not_ready(error: &StdError) -> Status {
    Status::unknown(format!("Service was not ready: {error}"))
}

/// Decodes the response of [`call`].
///
/// # Errors
/// `INTERNAL` if the bytes are not a valid `M`.
pub fn decode_response<M: Message + Default>(response: Response<Bytes>) -> Result<Response<M>, Status> {
    let (metadata, bytes, extensions) = response.into_parts();
    match M::decode(bytes) {
        Ok(message) => Ok(Response::from_parts(metadata, message, extensions)),
        Err(error) => Err(malformed(&error)),
    }
}

fn malformed(error: &prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

type Reply = BoxFuture<Response<Outgoing>, Status>;

/// The implementation of one RPC, without its message types.
struct Handler(Box<dyn FnMut(Request<Bytes>) -> Reply + Send>);

impl UnaryService<Bytes> for Handler {
    type Response = Outgoing;
    type Future = Reply;

    fn call(&mut self, request: Request<Bytes>) -> Reply {
        (self.0)(request)
    }
}

/// Handles a unary request with `method`, under the size limits of `server`.
pub fn serve<S, M, B>(
    server: server::Grpc<SharedCodec>,
    mut method: S,
    request: http::Request<B>,
) -> BoxFuture<http::Response<Body>, Infallible>
where
    S: UnaryService<M, Response: Message + 'static, Future: Send + 'static> + Send + 'static,
    M: Message + Default,
    B: http_body::Body<Error: Into<StdError> + Send> + Send + 'static,
{
    let handler = move |request: Request<Bytes>| -> Reply {
        let (metadata, extensions, bytes) = request.into_parts();
        match M::decode(bytes) {
            Ok(message) => erase_reply(method.call(Request::from_parts(metadata, extensions, message))),
            Err(error) => Box::pin(ready(Err(malformed(&error)))),
        }
    };
    run_handler(server, Handler(Box::new(handler)), request)
}

fn erase_reply<M: Message + 'static>(
    reply: impl Future<Output = Result<Response<M>, Status>> + Send + 'static,
) -> Reply {
    Box::pin(async move { Ok(reply.await?.map(Outgoing::new)) })
}

fn run_handler<B>(
    mut server: server::Grpc<SharedCodec>,
    handler: Handler,
    request: http::Request<B>,
) -> BoxFuture<http::Response<Body>, Infallible>
where
    B: http_body::Body<Error: Into<StdError> + Send> + Send + 'static,
{
    Box::pin(async move { Ok(server.unary(handler, request).await) })
}
