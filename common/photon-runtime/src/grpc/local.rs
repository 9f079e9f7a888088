//! Calls to a server's own RPCs, and variants of RPCs under another path.

use std::{
    convert::Infallible,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response, Uri};
use http_body::{Body as HttpBody, Frame};
use tonic::{Code, Status, body::Body};

use super::{GrpcServer, service::Handler};

/// A compression flag and a length precede each message.
const PREFIX_BYTES: usize = 5;

/// An RPC's handler. A call to it bypasses authentication, admission and the audit log, so it must carry the
/// extensions of a call that has passed them.
#[derive(Clone)]
pub struct LocalRpc {
    uri: Uri,
    handler: Arc<dyn Handler>,
}

pub(super) struct Variant {
    pub(super) prefix: &'static str,
    pub(super) path: String,
    /// `None` if the service is not served, which fails the start.
    pub(super) handler: Option<Arc<dyn Handler>>,
}

impl GrpcServer {
    /// Returns the handler of `/package.Service/Method`, if its service has been added.
    pub fn local_rpc(&self, path: &str) -> Option<LocalRpc> {
        let service = path.split('/').nth(1)?;
        let (_, handler) = self.services.iter().find(|(name, _)| *name == service)?;
        Some(LocalRpc { uri: path.parse().ok()?, handler: Arc::clone(handler) })
    }

    /// Also serves an RPC with `prefix` before its path, through `wrapper`. The variant is limited, counted and
    /// audited as the RPC itself. Unlike a header, the prefix cannot be ignored by an earlier release.
    #[must_use]
    pub fn variant<F>(mut self, prefix: &'static str, path: &str, wrapper: F) -> Self
    where
        F: Fn(LocalRpc, Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync + 'static,
    {
        let handler = self.local_rpc(path).map(|rpc| Arc::new(Wrapped { rpc, wrapper }) as Arc<dyn Handler>);
        self.variants.push(Variant { prefix, path: path.to_owned(), handler });
        self
    }
}

struct Wrapped<F> {
    rpc: LocalRpc,
    wrapper: F,
}

impl<F> Handler for Wrapped<F>
where
    F: Fn(LocalRpc, Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync,
{
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        (self.wrapper)(self.rpc.clone(), request)
    }
}

impl LocalRpc {
    /// Handles a gRPC request, whatever its path.
    pub async fn call(&self, mut request: Request<Body>) -> Response<Body> {
        *request.uri_mut() = self.uri.clone();
        self.handler.call(request).await
    }

    /// Sends one encoded message, and returns the last message of the response.
    pub async fn exchange(&self, mut request: Request<Vec<u8>>) -> Result<Bytes, Status> {
        let length = u32::try_from(request.body().len());
        let mut framed = BytesMut::new();
        framed.put_u8(0);
        framed.put_u32(length.map_err(|_overflow| Status::out_of_range("the request is too large"))?);
        framed.put_slice(request.body());
        request.headers_mut().remove("grpc-accept-encoding");
        let response = self.call(request.map(|_| Body::new(OneFrame(Some(framed.freeze()))))).await;
        check_status(response.headers())?;
        let mut body = response.into_body();
        let mut data = BytesMut::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            let frame = frame?;
            if let Some(bytes) = frame.data_ref() {
                data.put_slice(bytes);
            }
            frame.trailers_ref().map_or(Ok(()), check_status)?;
        }
        Ok(last_message(data.freeze()))
    }
}

impl fmt::Debug for LocalRpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LocalRpc").field(&self.uri).finish()
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

fn last_message(mut data: Bytes) -> Bytes {
    let mut message = Bytes::new();
    while data.len() >= PREFIX_BYTES {
        data.advance(1);
        let length = data.get_u32() as usize;
        message = data.split_to(length.min(data.len()));
    }
    message
}

struct OneFrame(Option<Bytes>);

impl HttpBody for OneFrame {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.take().map(|bytes| Ok(Frame::data(bytes))))
    }
}
