//! RPCs in JSON: the same services for whoever has no client of gRPC, derived from their descriptors.
//!
//! The mapping is protobuf's own (protobuf.dev, "ProtoJSON Format"). What lies around it has two forms. Where a protocol
//! has clients of grpc-gateway, it is that one's: a request is a POST; a stream is a value after the other, `{"result":…}` a
//! line; an error is `{"error":…,"code":…,"message":…}`. The control API is stricter, and like the Connect protocol
//! (connectrpc.com, "Unary RPCs"), whose clients can call it: [`api`](super::api) says more.
//!
//! Such a request passes the gates of its RPC and then calls it as any client does, without a connection between them.
//!
//! A page that a browser shows may not call: whoever can read it could otherwise write where its reader may.

mod codec;
mod values;

use std::{convert::Infallible, sync::Arc, task::Poll};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http::{
    HeaderMap, HeaderName, Method, Request, Response,
    header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, ORIGIN},
    uri::PathAndQuery,
};
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tonic::{Status, Streaming, body::Body, client::Grpc, metadata::MetadataMap};
use tower::Service;

use self::{codec::Described, values::Values};
use super::{
    form::{self, Form},
    oversized::told_in_go,
    service::Handler,
};

/// Before the names of headers that become metadata.
const METADATA: &str = "grpc-metadata-";

/// Paths at which RPCs are called in JSON.
pub(super) struct JsonPaths {
    pub(super) descriptors: &'static [u8],
    /// Each with its RPC's, as `/package.Service/Method`.
    pub(super) paths: Vec<(String, &'static str)>,
    /// Bytes of JSON that a message may have.
    pub(super) bytes_max: usize,
}

/// An RPC that takes and gives JSON.
pub(super) struct InJson(Arc<Call>);

/// An RPC, and how it is called.
pub(super) struct Call {
    pub(super) handler: Arc<dyn Handler>,
    /// The RPC's own.
    pub(super) path: PathAndQuery,
    pub(super) method: MethodDescriptor,
    /// Bytes of JSON that a message may have.
    pub(super) bytes_max: usize,
    pub(super) form: Form,
}

/// The way to an RPC of this process.
#[derive(Clone)]
struct Here(Arc<dyn Handler>);

impl InJson {
    pub(super) fn new(call: Call) -> Self {
        Self(Arc::new(call))
    }
}

impl Handler for InJson {
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let rpc = Arc::clone(&self.0);
        async move {
            if request.method() != Method::POST {
                return rpc.form.wrong_method("POST");
            }
            if rpc.form == Form::Json && !is_json(request.headers()) {
                return rpc.form.wrong_format();
            }
            rpc.answer(request).await.unwrap_or_else(|status| rpc.form.refuse(status))
        }
        .boxed()
    }
}

impl Call {
    async fn answer(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        if request.headers().contains_key(ORIGIN) {
            return Err(Status::permission_denied("web pages may not call this API"));
        }
        let (head, body) = request.into_parts();
        let messages = self.messages(body).await?;
        let request = tonic::Request::from_parts(metadata(&head.headers), head.extensions, messages);
        let mut rpc = Grpc::new(Here(Arc::clone(&self.handler))).max_decoding_message_size(usize::MAX);
        let (path, codec) = (self.path.clone(), Described(self.method.output()));
        if self.method.is_server_streaming() {
            return Ok(lines(rpc.streaming(request, path, codec).await?.into_inner(), self.form));
        }
        let answer = rpc.client_streaming(request, path, codec).await?;
        let mut printed = Vec::new();
        codec::print(answer.get_ref(), self.form, &mut printed)?;
        Ok(form::json(printed))
    }

    /// What is asked.
    async fn messages(&self, body: Body) -> Result<BoxStream<'static, DynamicMessage>, Status> {
        let mut values = Values::new(body, self.method.input(), self.bytes_max);
        Ok(match (self.form, self.method.is_client_streaming()) {
            (Form::Json, true) => {
                return Err(Status::invalid_argument("streaming requests need gRPC"));
            }
            (Form::Json, false) => stream::iter([values.sole().await?]).boxed(),
            (_, true) => stream::iter(values.next().await?).chain(values.rest()).boxed(),
            (_, false) => stream::iter([values.only().await?]).boxed(),
        })
    }
}

/// Whether a request is in plain JSON, as far as it says.
fn is_json(headers: &HeaderMap) -> bool {
    let says = |name: HeaderName, wanted: &[u8]| {
        headers.get(name).is_none_or(|said| {
            let said = said.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
            said.trim_ascii().eq_ignore_ascii_case(wanted)
        })
    };
    says(CONTENT_TYPE, b"application/json") && says(CONTENT_ENCODING, b"identity")
}

/// What of a request's head an RPC is told: who calls, and what was meant for it.
fn metadata(headers: &HeaderMap) -> MetadataMap {
    let meant = headers.iter().filter_map(|(name, value)| {
        let name = match name == AUTHORIZATION {
            true => name.clone(),
            false => HeaderName::from_bytes(name.as_str().strip_prefix(METADATA)?.as_bytes()).ok()?,
        };
        Some((name, value.clone()))
    });
    MetadataMap::from_headers(meant.collect())
}

/// A stream's messages, each on a line of its own.
fn lines(messages: Streaming<DynamicMessage>, form: Form) -> Response<Body> {
    let lines = stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        let next = messages.message().await;
        match next.and_then(|message| message.map(|message| line(&message, form)).transpose()) {
            Ok(line) => line.map(|line| (line, Some(messages))),
            Err(status) => Some((form.last_line(&status), None)),
        }
    });
    form.lines(Body::new(axum::body::Body::from_stream(lines.map(Ok::<_, Infallible>))))
}

fn line(message: &DynamicMessage, form: Form) -> Result<Bytes, Status> {
    let mut line = b"{\"result\":".to_vec();
    codec::print(message, form, &mut line)?;
    line.extend_from_slice(b"}\n");
    Ok(line.into())
}

impl Service<Request<Body>> for Here {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut std::task::Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.call(request).map(|answer| Ok(told_in_go(answer))).boxed()
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn request_that_says_nothing_else_is_json() {
        let says = |name, said| is_json(&HeaderMap::from_iter([(name, HeaderValue::from_static(said))]));
        assert!(is_json(&HeaderMap::new()) && says(CONTENT_ENCODING, "identity"));
        assert!(
            says(CONTENT_TYPE, "application/json") && says(CONTENT_TYPE, "Application/JSON ; charset=utf-8")
        );
        assert!(!says(CONTENT_TYPE, "application/x-www-form-urlencoded") && !says(CONTENT_ENCODING, "gzip"));
    }

    #[test]
    fn rpc_is_told_who_calls_and_what_is_meant_for_it() {
        let mut headers = HeaderMap::new();
        for name in ["authorization", "grpc-metadata-hasleader", "content-length", "cookie"] {
            headers.insert(name, HeaderValue::from_static("x"));
        }
        let metadata = metadata(&headers);
        assert_eq!(metadata.len(), 2);
        assert!(metadata.contains_key("authorization") && metadata.contains_key("hasleader"));
    }
}
