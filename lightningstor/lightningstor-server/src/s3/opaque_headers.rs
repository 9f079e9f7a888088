//! Hides headers from the codec that S3 stores without parsing them. The codec would reject `Expires: 0`, or
//! a file name in UTF-8.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header::CONTENT_TYPE};
use s3s::S3Request;

use super::codec::is_stored_header;

/// The removed headers, carried in the request's extensions.
#[derive(Debug, Clone)]
struct Hidden(HeaderMap);

pub(super) fn hide(request: &mut Request<s3s::Body>) {
    if request.method().is_safe() {
        return;
    }
    // The codec could treat a POST as a form because of its `Content-Type`, and buffer the file before the
    // sender is authorized.
    let is_post = request.method() == Method::POST;
    let is_plain = |name: &HeaderName, value: &HeaderValue| {
        name == CONTENT_TYPE && !is_post && value.as_bytes().is_ascii()
    };
    let opaque =
        request.headers().iter().filter(|(name, value)| is_stored_header(name) && !is_plain(name, value));
    let hidden: HeaderMap = opaque.map(|(name, value)| (name.clone(), value.clone())).collect();
    if !hidden.is_empty() {
        for name in hidden.keys() {
            request.headers_mut().remove(name);
        }
        request.extensions_mut().insert(Hidden(hidden));
    }
}

/// Restores the hidden headers for an operation that creates an object.
pub(super) fn restore<T>(request: &mut S3Request<T>) {
    if let Some(Hidden(hidden)) = request.extensions.remove() {
        request.headers.extend(hidden);
    }
}
