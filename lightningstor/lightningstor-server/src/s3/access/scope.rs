//! Restrictions on keys that are scoped to buckets or a prefix. They cannot change a bucket's settings,
//! since a policy or lifecycle rule would reach beyond the scope.

use s3s::{S3Error, S3ErrorCode, S3Result};

use super::{RequestInfo, actions};
use crate::{catalog::Bucket, metadata::records::KeyScope, objects::BucketSettings as _};

/// Checks a bucket, and an object if one is named.
pub(super) fn check_resource(request_info: &RequestInfo<'_>, bucket: &str, key: Option<&str>) -> S3Result {
    require(request_info, |scope| {
        scope.selects(bucket) && key.is_none_or(|key| key.starts_with(&scope.prefix))
    })
}

/// A list or pattern selects only buckets of the key's project, because any project can take a matching name.
pub(super) fn check_project(request_info: &RequestInfo<'_>, bucket: &Bucket) -> S3Result {
    require(request_info, |scope| {
        !scope.has_bucket_list() || request_info.identity.project() == Some(&bucket.record.project)
    })
}

/// Checks an operation on the bucket itself.
pub(super) fn check_bucket_operation(request_info: &RequestInfo<'_>, operation: &str) -> S3Result {
    require(request_info, |KeyScope { prefix, .. }| match operation {
        "ListObjects" | "ListObjectsV2" | "ListObjectVersions" | "ListMultipartUploads" => {
            request_info.parameter("prefix").unwrap_or_default().starts_with(prefix)
        }
        // Each object key is checked separately.
        "DeleteObjects" => true,
        // For a scoped key, this only confirms that the bucket exists. With a query, it is a setting that the
        // codec does not know.
        "CreateBucket" => request_info.uri.query().is_none(),
        // Clients probe a bucket with these.
        "HeadBucket" | "GetBucketLocation" | "GetBucketVersioning" | "GetObjectLockConfiguration" => true,
        _ => prefix.is_empty() && actions::is_read_only(operation),
    })
}

/// Limits an append-only key to the operations that destroy nothing. Tags and ACLs have no history, and tags
/// select lifecycle rules. A retention can only be extended, because the key cannot bypass it.
pub(super) fn check_append_only(bucket: &Bucket, operation: &str) -> S3Result {
    match operation {
        "PutObject"
        | "CopyObject"
        | "CreateMultipartUpload"
        | "UploadPart"
        | "UploadPartCopy"
        | "CompleteMultipartUpload"
        | "DeleteObject"
        | "DeleteObjects" => Ok(bucket.record.ensure_keeps_versions()?),
        "AbortMultipartUpload" | "CreateBucket" | "PutObjectRetention" | "PutObjectLegalHold" => Ok(()),
        _ if actions::is_read_only(operation) => Ok(()),
        _ => Err(append_only_error()),
    }
}

fn append_only_error() -> S3Error {
    S3Error::with_message(S3ErrorCode::AccessDenied, "Access Denied: this access key is append-only")
}

/// Denies actions that lift Object Lock protection, so that a stolen scoped key cannot delete locked data.
pub(super) fn check_action(request_info: &RequestInfo<'_>, action: &str) -> S3Result {
    if action == "s3:DeleteObjectVersion" && request_info.identity.is_append_only() {
        return Err(append_only_error());
    }
    let lifts_hold = action == "s3:PutObjectLegalHold"
        && request_info.lock.as_ref().is_some_and(|lock| lock.legal_hold.as_deref() == Some("OFF"));
    if (lifts_hold || action == "s3:BypassGovernanceRetention")
        && request_info.identity.bucket_scope().is_some()
    {
        let message = "Access Denied: a key that is limited to a bucket cannot lift or bypass Object Lock";
        return Err(S3Error::with_message(S3ErrorCode::AccessDenied, message));
    }
    Ok(())
}

fn require(request_info: &RequestInfo<'_>, is_allowed: impl FnOnce(&KeyScope) -> bool) -> S3Result {
    match request_info.identity.bucket_scope() {
        Some(scope) if !is_allowed(scope) => {
            let message = format!(
                "Access Denied: this access key is limited to objects under {:?}",
                format!("{}/{}", scope.bucket.as_deref().unwrap_or_default(), scope.prefix)
            );
            Err(S3Error::with_message(S3ErrorCode::AccessDenied, message))
        }
        _ => Ok(()),
    }
}
