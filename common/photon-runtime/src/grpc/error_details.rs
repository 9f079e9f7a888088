//! Error details in the forms that generated clients expect.
//!
//! gRPC libraries decode `grpc-status-details-bin` as a `google.rpc.Status`, and grpc-go reports `INTERNAL` if
//! its code is not the call's. JSON callers get the details as in the Connect protocol (connectrpc.com, "Error
//! and EndStreamResponse").

use std::{
    error::Error as _,
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Body as HttpBody, Frame};
use photon_advice::RpcStatus;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage};
use prost_types::Any;
use serde_json::{Value, json, value::Serializer};
use tonic::{Status, body::Body};

use super::{GrpcServer, json::CONTROL_API_OPTIONS, service::Handler};

const TYPE_URL_PREFIX: &str = "type.googleapis.com/";

/// The descriptors of the detail that all control APIs share.
static SHARED_DETAILS: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(photon_advice::FILE_DESCRIPTOR_SET).unwrap_or_default());

impl GrpcServer {
    /// Declares that the services added so far put one message of the type `type_name` into the details of a
    /// status. Callers get it inside a `google.rpc.Status`, unless `expects_bare` accepts their headers.
    #[must_use]
    pub fn error_details(mut self, type_name: &'static str, expects_bare: fn(&HeaderMap) -> bool) -> Self {
        for (name, inner) in std::mem::take(&mut self.services) {
            self.services.push((name, Arc::new(WrappingHandler { inner, type_name, expects_bare })));
        }
        self
    }
}

struct WrappingHandler {
    inner: Arc<dyn Handler>,
    type_name: &'static str,
    expects_bare: fn(&HeaderMap) -> bool,
}

impl Handler for WrappingHandler {
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        if (self.expects_bare)(request.headers()) {
            return self.inner.call(request);
        }
        let type_name = self.type_name;
        let wrap = move |mut response: Response<Body>| {
            wrap_details(response.headers_mut(), type_name);
            response.map(|inner| Body::new(WrappingBody { inner, type_name }))
        };
        self.inner.call(request).map(wrap).boxed()
    }
}

/// Wraps the details in the trailers of a stream that fails after it has started.
struct WrappingBody {
    inner: Body,
    type_name: &'static str,
}

impl HttpBody for WrappingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut poll = Pin::new(&mut self.inner).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &mut poll
            && let Some(trailers) = frame.trailers_mut()
        {
            wrap_details(trailers, self.type_name);
        }
        poll
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

fn wrap_details(headers: &mut HeaderMap, type_name: &str) {
    if !headers.contains_key(Status::GRPC_STATUS_DETAILS) {
        return;
    }
    let Some(status) = Status::from_header_map(headers) else { return };
    let detail = Any { type_url: format!("{TYPE_URL_PREFIX}{type_name}"), value: status.details().to_vec() };
    let wrapped = RpcStatus::new(status.code(), status.message(), detail);
    // Base64 is always a valid header value.
    if let Ok(value) = HeaderValue::try_from(STANDARD_NO_PAD.encode(wrapped.encode_to_vec())) {
        headers.insert(Status::GRPC_STATUS_DETAILS, value);
    }
}

/// Travels as the source of a status, from the transcoder, which has the descriptors, to the error's encoder.
#[derive(Debug, thiserror::Error)]
#[error("the status has details")]
struct JsonDetails(Vec<Value>);

/// Converts the details of a `google.rpc.Status` for [`json_details`].
pub(super) fn transcode_details(mut status: Status, pool: &DescriptorPool) -> Status {
    let details = RpcStatus::decode(status.details()).unwrap_or_default().details;
    if !details.is_empty() {
        let details = details.iter().filter_map(|detail| to_json(detail, pool)).collect();
        status.set_source(Arc::new(JsonDetails(details)));
    }
    status
}

/// The details of a status that has passed [`transcode_details`].
pub(super) fn json_details(status: &Status) -> Option<&[Value]> {
    let details = status.source()?.downcast_ref::<JsonDetails>()?;
    Some(&details.0)
}

fn to_json(detail: &Any, pool: &DescriptorPool) -> Option<Value> {
    let type_name = detail.type_url.strip_prefix(TYPE_URL_PREFIX)?;
    let descriptor = [pool, &SHARED_DETAILS].iter().find_map(|pool| pool.get_message_by_name(type_name))?;
    let message = DynamicMessage::decode(descriptor, &detail.value[..]).ok()?;
    let fields = message.serialize_with_options(Serializer, &CONTROL_API_OPTIONS).ok()?;
    Some(json!({"type": type_name, "value": STANDARD_NO_PAD.encode(&detail.value), "debug": fields}))
}
