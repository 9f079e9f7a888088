//! S3 over HTTP. Who signed a request is found out first, and what they signed is all that the rest ever sees.
//!
//! The codec behind it ([`codec`]) reads requests and writes answers. It is told nothing of signatures: what belongs to them is
//! taken away here, and the payload that it reads is checked while it passes ([`payload`]).
//!
//! A future is as large as its largest branch, and is moved with each request. So branches that few requests take are boxed.

mod access;
mod access_log;
mod codec;
mod failure;
mod form;
mod hosts;
mod identity;
mod keep_alive;
mod metering;
mod names;
mod normalize;
mod opaque_headers;
mod payload;
mod proxies;

use std::{fmt, ops::RangeInclusive, sync::Arc};

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri,
    header::{CONNECTION, CONTENT_RANGE, HOST, VARY},
    request::Parts,
};
use lightningstor_sigv4::{AuthType, Caller, Endpoint, authenticate, authenticate_form, hex};
use s3s::{
    S3Error, S3ErrorCode,
    config::StaticConfigProvider,
    service::{S3Service, S3ServiceBuilder},
};
use time::OffsetDateTime;
use tonic::body::Body;

pub(crate) use self::metering::Metered;
use self::{
    access::{Access, NoSignatures},
    codec::{Codec, Document, Sent},
    form::Form,
    hosts::Domains,
    identity::{Identity, Signature},
    keep_alive::KeepAlive,
    metering::Named,
    payload::{Outcome, Payload},
};
use crate::{
    catalog::{AccessKey, Catalog},
    clock,
    config::S3Config,
    cors::{self, Asked},
    objects::Objects,
};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amz-request-id");
/// No bucket can have this name.
const HEALTH_PATH: &str = "/_health";
/// What clients sign for until they know the region.
const DEFAULT_REGION: &str = "us-east-1";
/// Largest request of XML: a list of 1,000 keys to delete.
const XML_BYTES_MAX: usize = 4 << 20;

/// Answers S3's requests. Clones are of the same service.
#[derive(Clone)]
pub(crate) struct S3(Arc<Inner>);

struct Inner {
    catalog: Catalog,
    endpoint: Endpoint,
    domains: Domains,
    /// As headers tell it.
    region: Option<HeaderValue>,
    codec: S3Service,
}

/// What a client has asked for, whether the host or the path names the bucket.
#[derive(Debug, Clone)]
struct Address(Uri);

impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3").field("endpoint", &self.0.endpoint).finish_non_exhaustive()
    }
}

impl S3 {
    pub(crate) fn new(objects: Objects, config: &S3Config) -> Self {
        let S3Config { region, domains, .. } = config;
        let catalog = objects.catalog.clone();
        let mut limits = s3s::config::S3Config::default();
        limits.xml_max_body_size = XML_BYTES_MAX;
        let access = Access(objects.clone());
        let mut codec = S3ServiceBuilder::new(Codec::new(objects, access.clone(), region.clone()));
        codec.set_access(Named(access));
        codec.set_auth(NoSignatures);
        codec.set_config(Arc::new(StaticConfigProvider::new(Arc::new(limits))));
        Self(Arc::new(Inner {
            catalog,
            endpoint: Endpoint::s3(region),
            domains: Domains::new(domains),
            region: HeaderValue::from_str(region).ok(),
            codec: codec.build(),
        }))
    }

    fn is_health_check(&self, request: &Request<Body>) -> bool {
        request.uri().path() == HEALTH_PATH
            && request.method().is_safe()
            && !self.0.domains.is_virtual_hosted(request.headers())
    }

    /// Whether a request is `GetBucketLocation` or `ListBuckets`, which clients send before they know the region.
    fn is_region_independent(&self, request: &Parts) -> bool {
        let (path, bucket) =
            (request.uri.path().trim_matches('/'), self.0.domains.bucket_of(&request.uri, &request.headers));
        let is_location = matches!(request.uri.query(), Some("location" | "location="))
            && (path.is_empty() || path == bucket);
        request.method == Method::GET && (is_location || bucket.is_empty())
    }

    async fn answer(&self, mut request: Request<Body>) -> Response<s3s::Body> {
        let request_id = hex(&rand::random::<[u8; 8]>()).to_ascii_uppercase();
        let keep_alive = KeepAlive::track(&mut request);
        let page = Asked::of(request.method(), request.headers())
            .map(|asked| (asked, self.0.domains.bucket_of(request.uri(), request.headers())));
        let (told, answered) = match self.told_to_page(page) {
            Ok((told, true)) => (told, Ok(Response::default())),
            Ok((told, false)) => (told, self.carry_out(request).await),
            Err(error) => (HeaderMap::new(), Err(error)),
        };
        // An error of a code and a message can always be written.
        let mut response = answered.unwrap_or_else(|error| error.to_http_response().unwrap_or_default());
        failure::add_request_id(&mut response, &request_id);
        // Caches must not reuse a response without CORS headers for a request that needs them.
        response.headers_mut().insert(VARY, HeaderValue::from_static("Origin"));
        response.headers_mut().extend(told);
        if let Ok(id) = HeaderValue::try_from(request_id) {
            response.headers_mut().insert(REQUEST_ID, id);
        }
        // Clients that were told no region or another one ask for something, and find the right one beside the refusal.
        if let Some(region) = self.0.region.clone().filter(|_| response.status().is_client_error()) {
            response.headers_mut().insert("x-amz-bucket-region", region);
        }
        if keep_alive.must_close(response.status()).await {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// What a browser is told for a page of another site that uses a bucket, and whether that is all that it has asked for.
    fn told_to_page(&self, page: Option<(Asked, String)>) -> Result<(HeaderMap, bool), S3Error> {
        let Some((asked, name)) = page else { return Ok((HeaderMap::new(), false)) };
        let told =
            self.0.catalog.known_bucket(&name).and_then(|bucket| cors::answer(&bucket.record.cors, &asked));
        match told {
            Some(told) => Ok((told, asked.is_preflight)),
            None if asked.is_preflight => {
                let code = S3ErrorCode::Custom("AccessForbidden".into());
                let words = "CORSResponse: This CORS request is not allowed.";
                let mut error = S3Error::with_message(code, words);
                error.set_status_code(StatusCode::FORBIDDEN);
                Err(error)
            }
            None => Ok((HeaderMap::new(), false)),
        }
    }

    async fn carry_out(&self, mut request: Request<Body>) -> Result<Response<s3s::Body>, S3Error> {
        // Who asks for a page of another site was answered already.
        if request.method() == Method::OPTIONS {
            let words = "Insufficient information. Origin request header needed.";
            let mut refused = S3Error::with_message(S3ErrorCode::Custom("BadRequest".into()), words);
            refused.set_status_code(StatusCode::BAD_REQUEST);
            return Err(refused);
        }
        name_host(&mut request);
        let (mut parts, body) = request.into_parts();
        let (payload, identity) = self.introduce(&parts).await?;
        if form::is_form(&parts) {
            return Box::pin(self.carry_out_form(parts, payload, body)).await;
        }
        // Only the answer to a completed upload tells it.
        if parts.method == Method::POST {
            parts.extensions.insert(Address(parts.uri.clone()));
        }
        self.0.domains.resolve(&mut parts)?;
        names::check(parts.uri.path())?;
        normalize::strip(&mut parts, payload.bytes())?;
        parts.extensions.insert(identity);
        let (payload, outcome) = payload.of(body).map_err(failure::of_body)?;
        self.ask_codec(Request::from_parts(parts, payload), outcome).await
    }

    /// A form is signed in its fields. Then it is an upload like others.
    async fn carry_out_form(
        &self,
        parts: Parts,
        payload: Payload,
        body: Body,
    ) -> Result<Response<s3s::Body>, S3Error> {
        let (sent, outcome) = payload.of(body).map_err(failure::of_body)?;
        let bucket = self.0.domains.bucket_of(&parts.uri, &parts.headers);
        let opened = Form::open(&parts, bucket, sent).await;
        let form = opened.map_err(|error| outcome.failure().unwrap_or(error))?;
        let (allowed, identity) = self.introduce_form(&parts, &form).await?;
        let (mut upload, reply) = form.into_upload(parts, allowed)?;
        upload.extensions_mut().insert(identity);
        reply.answer(self.ask_codec(upload, outcome).await?)
    }

    async fn ask_codec(
        &self,
        mut request: Request<s3s::Body>,
        outcome: Outcome,
    ) -> Result<Response<s3s::Body>, S3Error> {
        request.extensions_mut().insert(outcome.clone());
        opaque_headers::hide(&mut request);
        let sent = Sent::of(&mut request, &outcome)?;
        let answered = self.0.codec.call(request).await;
        // What the codec makes of a payload that broke off is not what was wrong with it.
        if let Some(error) = outcome.failure().or_else(|| sent?.failure()) {
            return Err(error);
        }
        let answered =
            answered.map_err(|error| S3Error::with_source(S3ErrorCode::InternalError, error.into()));
        answered.map(with_own_status)
    }

    /// Authenticates a request, and tells how its payload is protected.
    async fn introduce(&self, request: &Parts) -> Result<(Payload, Identity), S3Error> {
        let headers: Vec<_> =
            request.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let uri = &request.uri;
        let signed = lightningstor_sigv4::Request {
            method: request.method.as_str(),
            path: uri.path(),
            query: uri.query().unwrap_or_default(),
            headers: &headers,
        };
        let now = OffsetDateTime::now_utc();
        let caller = match authenticate(&signed, &self.0.endpoint, now) {
            Err(error) if self.is_region_independent(request) => {
                authenticate(&signed, &Endpoint::s3(DEFAULT_REGION), now).or(Err(error))
            }
            caller => caller,
        };
        let claim = match caller.map_err(failure::of_signature)? {
            Caller::Signed(claim) => claim,
            Caller::Anonymous(payload, body) => {
                return Ok((Payload::new(payload, body), Identity::default()));
            }
        };
        let key = self.key(claim.access_key(), claim.session_token()).await?;
        let body = claim.verify(&key.signing_key(claim.scope())).map_err(failure::of_signature)?;
        let declared = request.headers.get("x-amz-content-sha256").and_then(|value| value.to_str().ok());
        let signature = Signature {
            owner: Arc::clone(&key.owner),
            is_read_only: key.is_read_only,
            is_operator: key.is_operator,
            scope: key.scope.clone(),
            access_key: claim.access_key().to_owned(),
            auth_type: claim.auth_type(),
            at: claim.signed_at(),
            payload: declared.unwrap_or("UNSIGNED-PAYLOAD").to_owned(),
        };
        Ok((Payload::new(claim.payload().clone(), body), signature.into()))
    }

    /// Authenticates a form, and tells how many bytes its file may have.
    async fn introduce_form(
        &self,
        request: &Parts,
        form: &Form,
    ) -> Result<(RangeInclusive<u64>, Identity), S3Error> {
        let headers: Vec<_> =
            request.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let path = request.uri.path();
        let sent = lightningstor_sigv4::Request { method: "POST", path, query: "", headers: &headers };
        let fields = form.fields();
        let signed = lightningstor_sigv4::Form { bucket: form.bucket(), fields: &fields };
        let claim = authenticate_form(&sent, signed, &self.0.endpoint, OffsetDateTime::now_utc());
        let Some(claim) = claim.map_err(failure::of_signature)? else {
            return Ok((0..=u64::MAX, Identity::default()));
        };
        let key = self.key(claim.access_key(), claim.session_token()).await?;
        let allowed = claim.verify(&key.signing_key(claim.scope())).map_err(failure::of_signature)?;
        let signature = Signature {
            owner: Arc::clone(&key.owner),
            is_read_only: key.is_read_only,
            is_operator: key.is_operator,
            scope: key.scope.clone(),
            access_key: claim.access_key().to_owned(),
            auth_type: AuthType::Form,
            at: claim.signed_at(),
            payload: "UNSIGNED-PAYLOAD".to_owned(),
        };
        Ok((allowed, signature.into()))
    }

    /// The access key that a request names.
    async fn key(&self, id: &str, session_token: Option<&str>) -> Result<Arc<AccessKey>, S3Error> {
        if let Some(token) = session_token {
            let key = self.0.catalog.open_session(id, token).ok_or(S3ErrorCode::InvalidToken)?;
            if key.scope.as_ref().is_none_or(|scope| scope.is_expired(clock::unix_ms())) {
                return Err(S3Error::new(S3ErrorCode::ExpiredToken));
            }
            return Ok(Arc::new(key));
        }
        let known = self.0.catalog.access_key(id).await.map_err(failure::of_key)?;
        let key = known.ok_or_else(|| S3Error::new(S3ErrorCode::InvalidAccessKeyId))?;
        if key.scope.as_ref().is_some_and(|scope| scope.is_expired(clock::unix_ms())) {
            return Err(S3Error::with_message(S3ErrorCode::InvalidAccessKeyId, "the access key has expired"));
        }
        Ok(key)
    }
}

/// What the codec does not do: a part is one also where only its head is told, what has not changed is not described, and some
/// documents are written otherwise.
fn with_own_status(mut answer: Response<s3s::Body>) -> Response<s3s::Body> {
    if answer.status() == StatusCode::OK && answer.headers().contains_key(CONTENT_RANGE) {
        *answer.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    if answer.status() == StatusCode::NOT_MODIFIED {
        *answer.body_mut() = s3s::Body::empty();
    }
    Document::take_place(&mut answer);
    answer
}

/// HTTP/2 names the host elsewhere, but it is signed as a header.
fn name_host(request: &mut Request<Body>) {
    let authority = request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = authority.filter(|_| !request.headers().contains_key(HOST)) {
        request.headers_mut().insert(HOST, host);
    }
}

#[cfg(test)]
mod tests;
