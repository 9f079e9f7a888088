//! Transcodes between JSON and gRPC using the services' descriptors, for programs without a gRPC client.
//!
//! Messages use protobuf's JSON mapping (protobuf.dev, "ProtoJSON Format"), in one of two envelopes.
//! Protocols with existing grpc-gateway clients use its conventions: a request is a POST, a stream has one
//! `{"result":…}` per line, and an error is `{"error":…,"code":…,"message":…}`. The control API is stricter
//! and compatible with clients of the Connect protocol (connectrpc.com, "Unary RPCs"); see
//! [`api`](super::api).
//!
//! A JSON request passes the admission checks of its RPC, and then calls the RPC through an in-process gRPC
//! client.
//!
//! Requests from web pages are rejected to prevent cross-site request forgery.

mod codec;
mod reader;
mod start;

use std::{convert::Infallible, mem, sync::Arc, task::Poll};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http::{
    HeaderMap, HeaderName, Method, Request, Response,
    header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, ORIGIN},
    uri::PathAndQuery,
};
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tonic::{Status, body::Body, client::Grpc, codec::EncodeBody, metadata::MetadataMap};
use tower::Service;

pub(super) use self::codec::CONTROL_API_OPTIONS;
use self::{codec::DynamicCodec, reader::MessageReader};
use super::{
    error_details::transcode_details,
    oversized::translate_oversized_error,
    protocol::{self, Protocol},
    service::Handler,
};

/// Headers with this prefix are forwarded as gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// A stream of requests or responses.
type Messages = BoxStream<'static, Result<DynamicMessage, Status>>;

/// Custom HTTP paths that serve RPCs as JSON.
pub(super) struct JsonPaths {
    pub(super) descriptors: &'static [u8],
    /// Pairs of an HTTP path and its RPC's `/package.Service/Method`.
    pub(super) paths: Vec<(String, &'static str)>,
    /// The maximum size of one JSON message.
    pub(super) bytes_max: usize,
}

/// Serves one RPC as JSON.
pub(super) struct JsonHandler(Arc<JsonRpc>);

/// The target RPC and the transcoding settings of a JSON route.
pub(super) struct JsonRpc {
    pub(super) handler: Arc<dyn Handler>,
    /// The gRPC path, `/package.Service/Method`.
    pub(super) path: PathAndQuery,
    pub(super) method: MethodDescriptor,
    /// The maximum size of one JSON message.
    pub(super) bytes_max: usize,
    pub(super) protocol: Protocol,
}

/// Connects a gRPC client directly to a handler in this process.
struct LocalTransport {
    handler: Arc<dyn Handler>,
    /// Replaces the body of the client's request. The client's own stream cannot fail, so the handler would
    /// mistake a broken upload for a complete one.
    body: Body,
}

impl JsonHandler {
    pub(super) fn new(call: JsonRpc) -> Self {
        Self(Arc::new(call))
    }
}

impl Handler for JsonHandler {
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let rpc = Arc::clone(&self.0);
        async move {
            if request.method() != Method::POST {
                return rpc.protocol.method_not_allowed("POST");
            }
            if rpc.protocol == Protocol::Json && !is_json(request.headers()) {
                return rpc.protocol.unsupported_media_type();
            }
            match rpc.transcode(request).await {
                Ok(response) => response,
                Err(status) => {
                    rpc.protocol.error_response(transcode_details(status, rpc.method.parent_pool()))
                }
            }
        }
        .boxed()
    }
}

impl JsonRpc {
    async fn transcode(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        if request.headers().contains_key(ORIGIN) {
            return Err(Status::permission_denied("web pages may not call this API"));
        }
        let (head, body) = request.into_parts();
        let messages = self.decode_requests(body).await?;
        let codec = DynamicCodec(self.method.output());
        let body = Body::new(EncodeBody::new_client(codec.clone(), messages, None, None));
        let transport = LocalTransport { handler: Arc::clone(&self.handler), body };
        let mut client = Grpc::new(transport).max_decoding_message_size(usize::MAX);
        let placeholder = stream::empty::<DynamicMessage>();
        let request = tonic::Request::from_parts(metadata(&head.headers), head.extensions, placeholder);
        let path = self.path.clone();
        if self.method.is_server_streaming() {
            let responses = client.streaming(request, path, codec).await?.into_inner().boxed();
            // A watch validates its request before it starts, and may have nothing to report for long.
            let is_watch = self.method.name().starts_with("Watch");
            let responses = match self.protocol {
                Protocol::Json if !is_watch => start::wait_for_acceptance(responses).await?,
                _ => responses,
            };
            let pool = self.method.parent_pool().clone();
            let responses = responses.map_err(move |status| transcode_details(status, &pool)).boxed();
            return Ok(stream_lines(responses, self.protocol));
        }
        let response = client.client_streaming(request, path, codec).await?;
        let mut json = Vec::new();
        codec::write_json(response.get_ref(), self.protocol, &mut json)?;
        Ok(protocol::json(json))
    }

    async fn decode_requests(&self, body: Body) -> Result<Messages, Status> {
        let mut reader = MessageReader::new(body, self.method.input(), self.bytes_max);
        Ok(match (self.protocol, self.method.is_client_streaming()) {
            (Protocol::Json, true) if self.method.is_server_streaming() => {
                return Err(Status::invalid_argument("calls that stream in both directions need gRPC"));
            }
            (Protocol::Json, true) => reader.into_strict_stream().boxed(),
            (Protocol::Json, false) => stream::iter([Ok(reader.single_strict().await?)]).boxed(),
            (_, true) => stream::iter(reader.next().await?).chain(reader.into_stream()).map(Ok).boxed(),
            (_, false) => stream::iter([Ok(reader.single_lenient().await?)]).boxed(),
        })
    }
}

/// Whether the headers describe uncompressed JSON. Missing headers are accepted.
fn is_json(headers: &HeaderMap) -> bool {
    let is_absent_or = |name: HeaderName, expected: &[u8]| {
        headers.get(name).is_none_or(|value| {
            let value = value.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
            value.trim_ascii().eq_ignore_ascii_case(expected)
        })
    };
    let has_json_type = is_absent_or(CONTENT_TYPE, b"application/json")
        || is_absent_or(CONTENT_TYPE, b"application/x-ndjson");
    has_json_type && is_absent_or(CONTENT_ENCODING, b"identity")
}

/// Converts the `Authorization` and `grpc-metadata-*` headers to gRPC metadata, and drops the others.
fn metadata(headers: &HeaderMap) -> MetadataMap {
    let forwarded = headers.iter().filter_map(|(name, value)| {
        let name = match name == AUTHORIZATION {
            true => name.clone(),
            false => HeaderName::from_bytes(name.as_str().strip_prefix(METADATA_PREFIX)?.as_bytes()).ok()?,
        };
        Some((name, value.clone()))
    });
    MetadataMap::from_headers(forwarded.collect())
}

/// Streams the messages as JSON, one per line.
fn stream_lines(messages: Messages, protocol: Protocol) -> Response<Body> {
    let lines = stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        let next = messages.next().await.transpose();
        match next.and_then(|message| message.map(|message| encode_line(&message, protocol)).transpose()) {
            Ok(line) => line.map(|line| (line, Some(messages))),
            Err(status) => Some((protocol.last_line(&status), None)),
        }
    });
    let body = axum::body::Body::from_stream(lines.map(Ok::<_, Infallible>));
    protocol.stream_response(Body::new(body))
}

fn encode_line(message: &DynamicMessage, protocol: Protocol) -> Result<Bytes, Status> {
    let mut line = b"{\"result\":".to_vec();
    codec::write_json(message, protocol, &mut line)?;
    line.extend_from_slice(b"}\n");
    Ok(line.into())
}

impl Service<Request<Body>> for LocalTransport {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut std::task::Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let request = request.map(|_placeholder| mem::take(&mut self.body));
        self.handler.call(request).map(|response| Ok(translate_oversized_error(response))).boxed()
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn request_is_json_unless_headers_differ() {
        let accepts = |name, value| is_json(&HeaderMap::from_iter([(name, HeaderValue::from_static(value))]));
        assert!(accepts(CONTENT_TYPE, "application/x-ndjson"));
        assert!(is_json(&HeaderMap::new()) && accepts(CONTENT_ENCODING, "identity"));
        assert!(
            accepts(CONTENT_TYPE, "application/json")
                && accepts(CONTENT_TYPE, "Application/JSON ; charset=utf-8")
        );
        assert!(
            !accepts(CONTENT_TYPE, "application/x-www-form-urlencoded") && !accepts(CONTENT_ENCODING, "gzip")
        );
    }

    #[test]
    fn forwards_only_authorization_and_prefixed_headers() {
        let mut headers = HeaderMap::new();
        for name in ["authorization", "grpc-metadata-hasleader", "content-length", "cookie"] {
            headers.insert(name, HeaderValue::from_static("x"));
        }
        let metadata = metadata(&headers);
        assert_eq!(metadata.len(), 2);
        assert!(metadata.contains_key("authorization") && metadata.contains_key("hasleader"));
    }
}
