//! The access log: one log line per request. The query is never logged, because it can hold a signature.

use std::time::Duration;

use http::{
    HeaderMap, HeaderValue, Method, Request, Response, Uri,
    header::{CONTENT_LENGTH, HOST, USER_AGENT},
};
use photon_runtime::Origin;

use super::{Identity, REQUEST_ID};
use crate::config::AccessLog;

/// The details that are known once a request has been authenticated and routed.
#[derive(Debug)]
pub(super) struct Resolved {
    pub(super) operation: String,
    pub(super) identity: Identity,
    pub(super) is_on_bucket: bool,
    /// The path-style URI, even for a form or a virtual-hosted request.
    pub(super) uri: Uri,
}

/// A request that may be logged, as it arrived.
#[derive(Debug)]
pub(super) struct Entry {
    level: AccessLog,
    method: Method,
    uri: Uri,
    origin: Option<Origin>,
    host: Option<HeaderValue>,
    user_agent: Option<HeaderValue>,
    request_bytes: Option<u64>,
}

impl Entry {
    pub(super) fn begin<B>(level: AccessLog, request: &Request<B>) -> Option<Self> {
        let should_log = level == AccessLog::All || (level != AccessLog::Off && !request.method().is_safe());
        let headers = request.headers();
        should_log.then(|| Self {
            level,
            method: request.method().clone(),
            uri: request.uri().clone(),
            origin: request.extensions().get().copied(),
            host: headers.get(HOST).cloned(),
            user_agent: headers.get(USER_AGENT).cloned(),
            request_bytes: length(headers),
        })
    }

    pub(super) fn write<B>(self, resolved: Option<&Resolved>, response: &Response<B>, elapsed: Duration) {
        let is_on_bucket =
            resolved.is_some_and(|resolved| resolved.is_on_bucket) && self.method != Method::POST;
        if self.level == AccessLog::Buckets && !(is_on_bucket && response.status().is_success()) {
            return;
        }
        let signature = resolved.and_then(|resolved| resolved.identity.signature());
        tracing::info!(
            request_id = text(response.headers().get(REQUEST_ID)),
            client = self.origin.map(|origin| origin.address.to_string()),
            access_key = signature.map(|signature| signature.access_key.as_str()),
            project = signature.map(|signature| signature.owner.project.as_str()),
            operation = resolved.map(|resolved| resolved.operation.as_str()),
            method = self.method.as_str(),
            host = text(self.host.as_ref()),
            path = resolved.map_or(&self.uri, |resolved| &resolved.uri).path(),
            status = response.status().as_u16(),
            request_bytes = self.request_bytes,
            response_bytes = length(response.headers()).filter(|_| self.method != Method::HEAD),
            duration_ms = u64::try_from(elapsed.as_millis()).ok(),
            user_agent = text(self.user_agent.as_ref()),
            "S3 request"
        );
    }
}

fn text(value: Option<&HeaderValue>) -> Option<&str> {
    value?.to_str().ok()
}

fn length(headers: &HeaderMap) -> Option<u64> {
    text(headers.get(CONTENT_LENGTH))?.parse().ok()
}
