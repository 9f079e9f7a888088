//! The S3 HTTP service. Requests are authenticated first, so later layers see only signed content.
//!
//! The [`codec`] parses requests and writes responses. It never sees signatures: this module strips them, and
//! the payload is verified as it streams ([`payload`]).
//!
//! A future is as large as its largest branch and is moved for each request, so rarely taken branches are
//! boxed.

mod access;
mod access_log;
mod audit;
mod authentication;
mod codec;
mod failure;
mod form;
mod health;
mod hosts;
mod identity;
mod keep_alive;
mod local;
mod metering;
mod names;
mod normalize;
mod opaque_headers;
mod payload;
mod proxies;
mod unsupported;

use std::{fmt, sync::Arc};

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri,
    header::{CONNECTION, CONTENT_RANGE, HOST, VARY},
    request::Parts,
};
use lightningstor_sigv4::{Endpoint, v2};
use photon_projects::Projects;
use s3s::{
    S3Error, S3ErrorCode,
    config::StaticConfigProvider,
    service::{S3Service, S3ServiceBuilder},
};
use tonic::body::Body;

use self::{
    access::{Access, NoSignatures},
    codec::{Codec, Document, RequestDocument},
    form::Form,
    health::HealthCheck,
    hosts::Domains,
    keep_alive::KeepAlive,
    metering::MeteredAccess,
    payload::{Outcome, Payload},
};
pub(crate) use self::{identity::Identity, metering::Metered};
use crate::{
    background::replication::via,
    catalog::Catalog,
    config::S3Config,
    objects::{Objects, events},
    rules::cors::{self, CorsRequest},
};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amz-request-id");
/// The size limit of an XML request. The largest is a list of 1,000 keys to delete.
const XML_BYTES_MAX: usize = 4 << 20;

/// A cloneable handle to the S3 service.
#[derive(Clone)]
pub(crate) struct S3(Arc<Inner>);

struct Inner {
    catalog: Catalog,
    /// Knows the sessions of users. `None` only in tests.
    projects: Option<Projects>,
    endpoint: Endpoint,
    domains: Domains,
    /// The value of `x-amz-bucket-region`.
    region: Option<HeaderValue>,
    codec: S3Service,
}

/// The request URI before a virtual-hosted bucket is moved into the path.
#[derive(Debug, Clone)]
struct OriginalUri(Uri);

/// Marks an upload that was converted from a POST form.
#[derive(Debug, Clone, Copy)]
struct FormUpload;

impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3").field("endpoint", &self.0.endpoint).finish_non_exhaustive()
    }
}

impl S3 {
    pub(crate) fn new(objects: Objects, projects: Option<Projects>, config: &S3Config) -> Self {
        let S3Config { region, domains, .. } = config;
        let catalog = objects.catalog.clone();
        let mut limits = s3s::config::S3Config::default();
        limits.xml_max_body_size = XML_BYTES_MAX;
        // The handlers check an upload's length, and need the headers as they were sent.
        limits.put_object_max_size = None;
        limits.normalize_content_length = false;
        // `x-id` must not select another operation than the one that the rest of the request names.
        limits.operation_id_routing = false;
        let access = Access(objects.clone());
        let mut codec = S3ServiceBuilder::new(Codec::new(objects, access.clone(), region.clone()));
        codec.set_access(MeteredAccess(access));
        codec.set_auth(NoSignatures);
        codec.set_config(Arc::new(StaticConfigProvider::new(Arc::new(limits))));
        Self(Arc::new(Inner {
            catalog,
            projects,
            endpoint: Endpoint::s3_in_any_region(),
            domains: Domains::new(domains),
            region: HeaderValue::from_str(region).ok(),
            codec: codec.build(),
        }))
    }

    fn health_check(&self, request: &Request<Body>) -> Option<HealthCheck> {
        HealthCheck::parse(request).filter(|_| !self.0.domains.is_virtual_hosted(request.headers()))
    }

    async fn handle(&self, mut request: Request<Body>) -> Response<s3s::Body> {
        let request_number: u64 = rand::random();
        let request_id = format!("{request_number:016X}");
        let keep_alive = KeepAlive::track(&mut request);
        let cors_target = CorsRequest::from_http(request.method(), request.headers())
            .map(|cors_request| (cors_request, self.0.domains.bucket_of(request.uri(), request.headers())));
        let (cors_headers, result) = match self.check_cors(cors_target) {
            Ok((cors_headers, true)) => (cors_headers, Ok(Response::default())),
            Ok((cors_headers, false)) => {
                (cors_headers, events::REQUEST_ID.scope(request_number, self.dispatch(request)).await)
            }
            Err(error) => (HeaderMap::new(), Err(error)),
        };
        let mut response = result.unwrap_or_else(error_response);
        failure::add_request_id(&mut response, &request_id);
        // Caches must not reuse a response without CORS headers for a request that needs them.
        response.headers_mut().insert(VARY, HeaderValue::from_static("Origin"));
        response.headers_mut().extend(cors_headers);
        if let Ok(id) = HeaderValue::try_from(request_id) {
            response.headers_mut().insert(REQUEST_ID, id);
        }
        // Clients without a region learn it from the error response.
        if let Some(region) = self.0.region.clone().filter(|_| response.status().is_client_error()) {
            response.headers_mut().insert("x-amz-bucket-region", region);
        }
        if keep_alive.must_close(response.status()).await {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Returns the CORS response headers, and whether the request is a preflight that needs no further
    /// handling.
    fn check_cors(&self, cors_target: Option<(CorsRequest, String)>) -> Result<(HeaderMap, bool), S3Error> {
        let Some((cors_request, name)) = cors_target else { return Ok((HeaderMap::new(), false)) };
        let cors_headers = self
            .0
            .catalog
            .cached_bucket(&name)
            .and_then(|bucket| cors::response_headers(&bucket.record.cors, &cors_request));
        match cors_headers {
            Some(cors_headers) => Ok((cors_headers, cors_request.is_preflight)),
            None if cors_request.is_preflight => {
                let code = S3ErrorCode::Custom("AccessForbidden".into());
                let message = "CORSResponse: This CORS request is not allowed.";
                let mut error = S3Error::with_message(code, message);
                error.set_status_code(StatusCode::FORBIDDEN);
                Err(error)
            }
            None => Ok((HeaderMap::new(), false)),
        }
    }

    async fn dispatch(&self, mut request: Request<Body>) -> Result<Response<s3s::Body>, S3Error> {
        // Valid preflight requests have already been handled.
        if request.method() == Method::OPTIONS {
            let message = "Insufficient information. Origin request header needed.";
            let mut error = S3Error::with_message(S3ErrorCode::Custom("BadRequest".into()), message);
            error.set_status_code(StatusCode::BAD_REQUEST);
            return Err(error);
        }
        set_host_header(&mut request);
        let (mut parts, body) = request.into_parts();
        // Only the response to `CompleteMultipartUpload` needs the URI.
        if parts.method == Method::POST {
            parts.extensions.insert(OriginalUri(parts.uri.clone()));
        }
        // Version 2 signs the path with the bucket, and Version 4 the path as it is sent.
        let (payload, identity) = if parts.uri.query().is_some_and(v2::is_url) {
            self.0.domains.resolve(&mut parts)?;
            Box::pin(self.authenticate_v2_url(&mut parts)).await?
        } else {
            let (payload, identity) = self.authenticate_request(&parts).await?;
            if form::is_form(&parts) {
                return Box::pin(self.dispatch_form(parts, payload, body)).await;
            }
            self.0.domains.resolve(&mut parts)?;
            (payload, identity)
        };
        names::check(parts.uri.path())?;
        normalize::strip(&mut parts, payload.bytes())?;
        parts.extensions.insert(identity);
        let (payload, outcome) = payload.wrap_body(body).map_err(failure::from_body_error)?;
        self.call_codec(Request::from_parts(parts, payload), outcome).await
    }

    /// Authenticates a POST form by its fields, then handles it as an ordinary upload.
    async fn dispatch_form(
        &self,
        parts: Parts,
        payload: Payload,
        body: Body,
    ) -> Result<Response<s3s::Body>, S3Error> {
        let (verified_body, outcome) = payload.wrap_body(body).map_err(failure::from_body_error)?;
        let bucket = self.0.domains.bucket_of(&parts.uri, &parts.headers);
        let form_result = Form::open(&parts, bucket, verified_body).await;
        let form = form_result.map_err(|error| outcome.failure().unwrap_or(error))?;
        let (size_range, identity) = self.authenticate_form_upload(&parts, &form).await?;
        let (mut upload, reply) = form.into_upload(parts, size_range)?;
        upload.extensions_mut().insert(identity);
        upload.extensions_mut().insert(FormUpload);
        reply.into_response(self.call_codec(upload, outcome).await?)
    }

    async fn call_codec(
        &self,
        mut request: Request<s3s::Body>,
        outcome: Outcome,
    ) -> Result<Response<s3s::Body>, S3Error> {
        request.extensions_mut().insert(outcome.clone());
        opaque_headers::hide(&mut request);
        let sent_document = RequestDocument::intercept(&mut request, &outcome)?;
        let hops = via::parse(request.headers());
        let result = via::HOPS.scope(hops, self.0.codec.call(request)).await;
        // If the payload was aborted, report the real cause instead of the codec's error.
        if let Some(error) = outcome.failure().or_else(|| sent_document?.failure()) {
            return Err(error);
        }
        let result = result.map_err(|error| S3Error::with_source(S3ErrorCode::InternalError, error.into()));
        result.map(fix_response)
    }
}

fn error_response(error: S3Error) -> Response<s3s::Body> {
    let status = error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = codec::printable(error).to_http_response().unwrap_or_default();
    // An error that cannot be serialized must not become a success.
    *response.status_mut() = status;
    response
}

/// Corrects the codec's response: a ranged `HEAD` gets 206, a 304 has no body, and some XML documents are
/// replaced.
fn fix_response(mut response: Response<s3s::Body>) -> Response<s3s::Body> {
    if response.status() == StatusCode::OK && response.headers().contains_key(CONTENT_RANGE) {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    if response.status() == StatusCode::NOT_MODIFIED {
        *response.body_mut() = s3s::Body::empty();
    }
    Document::replace_body(&mut response);
    response
}

/// HTTP/2 sends the host as `:authority`, but the signature covers a `Host` header.
fn set_host_header(request: &mut Request<Body>) {
    let authority = request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = authority.filter(|_| !request.headers().contains_key(HOST)) {
        request.headers_mut().insert(HOST, host);
    }
}

#[cfg(test)]
mod tests;
