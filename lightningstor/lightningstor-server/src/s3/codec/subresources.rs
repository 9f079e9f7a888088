//! Rejects requests that address a subresource, version or upload part but were routed to an operation on the
//! object or bucket itself.
//!
//! `s3s` ignores unknown parameters and those that lack a companion parameter. Without these checks, a part
//! could overwrite the whole object.

use http::Method;
use lightningstor_sigv4::decode_value;
use s3s::{S3Error, S3ErrorCode, S3Request, S3Result};

use super::unsupported_feature;

/// Parameters that select a different operation when their companion parameters are present.
const ROUTING_PARAMETERS: [&str; 6] =
    ["annotationName", "partNumber", "select-type", "uploadId", "uploads", "versionId"];
/// Parameters that are only meaningful with a bucket subresource. Some programs drop the subresource's own
/// parameter because it has no value.
const SUBRESOURCE_PARAMETERS: [&str; 5] =
    ["id", "key-marker", "max-uploads", "upload-id-marker", "version-id-marker"];
/// Readable object subresources that `s3s` does not recognize.
const UNKNOWN_OBJECT_SUBRESOURCES: [&str; 2] = ["annotation", "part"];

/// The query's names and values. Names are percent-decoded as in `s3s`: `upload%49d` is `uploadId`.
fn parameters<T>(request: &S3Request<T>) -> impl Iterator<Item = (String, &str)> {
    let pairs = request.uri.query().unwrap_or_default().split('&');
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let decoded = pairs.map(|(name, value)| (decode_value(name).unwrap_or_default(), value));
    decoded.filter(|(name, _)| !name.is_empty())
}

fn unexpected_parameter(name: &str) -> S3Error {
    let message = format!("{name} is not valid for this request, or a related parameter is missing");
    S3Error::with_message(S3ErrorCode::InvalidArgument, message)
}

/// Rejects a request that does not address the object or bucket itself, such as `PUT /bucket/key?annotation`
/// or an `uploadId` without a `partNumber`. Parameters in `allowed` are exempt. A parameter without a value
/// counts as a subresource, except in reads, where web pages use such parameters for cache busting.
pub(super) fn refuse_subresource<T>(request: &S3Request<T>, allowed: &[&str]) -> S3Result {
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    for (name, value) in parameters(request).filter(|(name, _)| !allowed.contains(&name.as_str())) {
        let is_unknown_read =
            is_read && value.is_empty() && UNKNOWN_OBJECT_SUBRESOURCES.contains(&name.as_str());
        if is_unknown_read || ROUTING_PARAMETERS.contains(&name.as_str()) {
            return Err(unexpected_parameter(&name));
        }
        unsupported_feature(&[(name.as_str(), value.is_empty() && !is_read)])?;
    }
    Ok(())
}

/// Rejects `CreateBucket` or `DeleteBucket` with query parameters: `DELETE /bucket?id=a` is meant to delete a
/// bucket configuration. Parameters that start with `x-` are allowed, because AWS ignores them and clients
/// send them.
pub(super) fn refuse_parameters<T>(request: &S3Request<T>) -> S3Result {
    refuse_subresource(request, &[])?;
    let unexpected = parameters(request).find(|(name, _)| !name.to_ascii_lowercase().starts_with("x-"));
    unexpected.map_or(Ok(()), |(name, _)| Err(unexpected_parameter(&name)))
}

/// Rejects a request that was routed to `ListObjects` but addresses a bucket subresource.
pub(super) fn refuse_misrouted_list<T>(request: &S3Request<T>) -> S3Result {
    for (name, _) in parameters(request) {
        if SUBRESOURCE_PARAMETERS.contains(&name.as_str()) {
            return Err(unexpected_parameter(&name));
        }
        unsupported_feature(&[("listening for events, as with mc watch,", name == "events")])?;
    }
    Ok(())
}
