//! Requests whose query says that they are on something else than the object or the bucket itself: on a subresource, a version, or a
//! part of an upload.
//!
//! The codec passes over what it does not know, and what lacks a parameter that belongs to it. It would put a part in the place of the
//! whole object.

use http::Method;
use lightningstor_sigv4::decode_value;
use s3s::{S3Error, S3ErrorCode, S3Request, S3Result};

use super::unsupported_feature;

/// Parameters that choose another request, if all that belongs to them is there.
const CHOOSING: [&str; 6] =
    ["annotationName", "partNumber", "select-type", "uploadId", "uploads", "versionId"];
/// Parameters that mean something only beside a subresource of a bucket. Some programs lose its word on the way, as it has no value.
const OF_SUBRESOURCES: [&str; 5] =
    ["id", "key-marker", "max-uploads", "upload-id-marker", "version-id-marker"];
/// Subresources of buckets that can be read, and that the codec does not know.
const UNKNOWN: [&str; 2] = ["abac", "metadataConfiguration"];

/// Names and values in the query. Names are as the codec reads them: `upload%49d` is `uploadId`.
fn parameters<T>(request: &S3Request<T>) -> impl Iterator<Item = (String, &str)> {
    let pairs = request.uri.query().unwrap_or_default().split('&');
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let named = pairs.map(|(name, value)| (decode_value(name).unwrap_or_default(), value));
    named.filter(|(name, _)| !name.is_empty())
}

fn misplaced(name: &str) -> S3Error {
    let words = format!("{name} is not valid for this request, or a related parameter is missing");
    S3Error::with_message(S3ErrorCode::InvalidArgument, words)
}

/// Refuses a request that is not on the object or the bucket itself, such as `PUT /bucket/key?annotation`, or an `uploadId` without a
/// `partNumber`. `own` are the parameters that it may have. Subresources stand in an address without a value; reads may have such words
/// too, because pages use them to get around a browser's cache.
pub(super) fn refuse_subresource<T>(request: &S3Request<T>, own: &[&str]) -> S3Result {
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    for (name, value) in parameters(request).filter(|(name, _)| !own.contains(&name.as_str())) {
        if CHOOSING.contains(&name.as_str()) {
            return Err(misplaced(&name));
        }
        unsupported_feature(&[(name.as_str(), value.is_empty() && !is_read)])?;
    }
    Ok(())
}

/// Refuses to make or delete a bucket for a request that says more than that, such as `DELETE /bucket?id=a`, which is to delete a configuration
/// of the bucket. AWS passes over what begins with `x-`, and clients put such words there.
pub(super) fn refuse_parameters<T>(request: &S3Request<T>) -> S3Result {
    refuse_subresource(request, &[])?;
    let strange = parameters(request).find(|(name, _)| !name.to_ascii_lowercase().starts_with("x-"));
    strange.map_or(Ok(()), |(name, _)| Err(misplaced(&name)))
}

/// Refuses to list the objects of a bucket for a request that wants to know something else of it.
pub(super) fn refuse_other_list<T>(request: &S3Request<T>) -> S3Result {
    for (name, value) in parameters(request) {
        if OF_SUBRESOURCES.contains(&name.as_str()) {
            return Err(misplaced(&name));
        }
        unsupported_feature(&[(name.as_str(), value.is_empty() && UNKNOWN.contains(&name.as_str()))])?;
    }
    Ok(())
}
