//! What a key for one bucket or prefix may do. It cannot change the bucket's settings, since a policy or a lifecycle rule would reach
//! beyond its scope.

use s3s::{S3Error, S3ErrorCode, S3Result};

use super::{Asked, actions};

/// Checks a bucket, and an object if one is named.
pub(super) fn check_resource(asked: &Asked<'_>, bucket: &str, key: Option<&str>) -> S3Result {
    require(asked, |own, prefix| bucket == own && key.is_none_or(|key| key.starts_with(prefix)))
}

/// Checks an operation on the bucket itself.
pub(super) fn check_bucket_operation(asked: &Asked<'_>, operation: &str) -> S3Result {
    require(asked, |_, prefix| match operation {
        "ListObjects" | "ListObjectsV2" | "ListObjectVersions" | "ListMultipartUploads" => {
            asked.parameter("prefix").unwrap_or_default().starts_with(prefix)
        }
        // Each of its keys is checked.
        "DeleteObjects" => true,
        // For a scoped key, this only confirms that the bucket exists. With a query, it is a setting that the codec does not know.
        "CreateBucket" => asked.uri.query().is_none(),
        // Clients probe a bucket with these.
        "HeadBucket" | "GetBucketLocation" | "GetBucketVersioning" | "GetObjectLockConfiguration" => true,
        _ => prefix.is_empty() && actions::reads(operation),
    })
}

/// An application's key must not undo the locks that protect against its theft.
pub(super) fn check_action(asked: &Asked<'_>, action: &str) -> S3Result {
    let lifts_hold = action == "s3:PutObjectLegalHold"
        && asked.lock.as_ref().is_some_and(|lock| lock.legal_hold.as_deref() == Some("OFF"));
    if (lifts_hold || action == "s3:BypassGovernanceRetention") && asked.identity.bucket_scope().is_some() {
        let message = "Access Denied: a key that is limited to a bucket cannot lift or bypass Object Lock";
        return Err(S3Error::with_message(S3ErrorCode::AccessDenied, message));
    }
    Ok(())
}

fn require(asked: &Asked<'_>, is_allowed: impl FnOnce(&str, &str) -> bool) -> S3Result {
    match asked.identity.bucket_scope() {
        Some((bucket, prefix)) if !is_allowed(bucket, prefix) => {
            let message = format!(
                "Access Denied: this access key is limited to objects under {:?}",
                format!("{bucket}/{prefix}")
            );
            Err(S3Error::with_message(S3ErrorCode::AccessDenied, message))
        }
        _ => Ok(()),
    }
}
