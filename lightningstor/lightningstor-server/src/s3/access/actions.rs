//! Maps S3 operations to policy actions ("Required permissions for Amazon S3 API operations" in the S3 user
//! guide).

use http::HeaderMap;

use crate::rules::acl::{GRANT_HEADERS, READ, READ_ACP, WRITE, WRITE_ACP};

/// The permission that an operation requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requirement {
    /// This action, plus any that the request's headers imply.
    Actions(&'static str),
    /// The actions depend on the request body, so the handler authorizes them.
    CheckedByHandler,
    /// No policy action exists, so only the project's own keys are allowed.
    OwnerOnly,
}

pub(super) fn requirement(operation: &str, has_version: bool) -> Requirement {
    Requirement::Actions(match operation {
        "DeleteObjects" | "PutObjectTagging" | "PutObjectRetention" | "PutObjectLegalHold" => {
            return Requirement::CheckedByHandler;
        }
        "GetObject" | "HeadObject" if has_version => "s3:GetObjectVersion",
        "GetObject" | "HeadObject" => "s3:GetObject",
        "GetObjectAttributes" if has_version => "s3:GetObjectVersionAttributes",
        "GetObjectAttributes" => "s3:GetObjectAttributes",
        "GetObjectAcl" if has_version => "s3:GetObjectVersionAcl",
        "GetObjectAcl" => "s3:GetObjectAcl",
        "PutObjectAcl" if has_version => "s3:PutObjectVersionAcl",
        "PutObjectAcl" => "s3:PutObjectAcl",
        "GetObjectTagging" if has_version => "s3:GetObjectVersionTagging",
        "GetObjectTagging" => "s3:GetObjectTagging",
        "DeleteObjectTagging" if has_version => "s3:DeleteObjectVersionTagging",
        "DeleteObjectTagging" => "s3:DeleteObjectTagging",
        "DeleteObject" if has_version => "s3:DeleteObjectVersion",
        "DeleteObject" => "s3:DeleteObject",
        "PutObject"
        | "CopyObject"
        | "CreateMultipartUpload"
        | "UploadPart"
        | "UploadPartCopy"
        | "CompleteMultipartUpload" => "s3:PutObject",
        "AbortMultipartUpload" => "s3:AbortMultipartUpload",
        "ListParts" => "s3:ListMultipartUploadParts",
        "GetObjectRetention" => "s3:GetObjectRetention",
        "GetObjectLegalHold" => "s3:GetObjectLegalHold",
        "HeadBucket" | "ListObjects" | "ListObjectsV2" => "s3:ListBucket",
        "ListObjectVersions" => "s3:ListBucketVersions",
        "ListMultipartUploads" => "s3:ListBucketMultipartUploads",
        "DeleteBucket" => "s3:DeleteBucket",
        "GetBucketLocation" => "s3:GetBucketLocation",
        "GetBucketPolicy" => "s3:GetBucketPolicy",
        "GetBucketPolicyStatus" => "s3:GetBucketPolicyStatus",
        "PutBucketPolicy" => "s3:PutBucketPolicy",
        "DeleteBucketPolicy" => "s3:DeleteBucketPolicy",
        "GetPublicAccessBlock" => "s3:GetBucketPublicAccessBlock",
        "PutPublicAccessBlock" | "DeletePublicAccessBlock" => "s3:PutBucketPublicAccessBlock",
        "GetBucketVersioning" => "s3:GetBucketVersioning",
        "PutBucketVersioning" => "s3:PutBucketVersioning",
        "GetBucketTagging" => "s3:GetBucketTagging",
        "PutBucketTagging" | "DeleteBucketTagging" => "s3:PutBucketTagging",
        "GetBucketCors" => "s3:GetBucketCORS",
        "PutBucketCors" | "DeleteBucketCors" => "s3:PutBucketCORS",
        "GetBucketLifecycleConfiguration" => "s3:GetLifecycleConfiguration",
        "PutBucketLifecycleConfiguration" | "DeleteBucketLifecycle" => "s3:PutLifecycleConfiguration",
        "GetBucketEncryption" => "s3:GetEncryptionConfiguration",
        "PutBucketEncryption" | "DeleteBucketEncryption" => "s3:PutEncryptionConfiguration",
        "GetObjectLockConfiguration" => "s3:GetBucketObjectLockConfiguration",
        "PutObjectLockConfiguration" => "s3:PutBucketObjectLockConfiguration",
        "GetBucketOwnershipControls" => "s3:GetBucketOwnershipControls",
        "PutBucketOwnershipControls" | "DeleteBucketOwnershipControls" => "s3:PutBucketOwnershipControls",
        "GetBucketAcl" => "s3:GetBucketAcl",
        "PutBucketAcl" => "s3:PutBucketAcl",
        "GetBucketAccelerateConfiguration" => "s3:GetAccelerateConfiguration",
        "GetBucketLogging" => "s3:GetBucketLogging",
        "PutBucketLogging" => "s3:PutBucketLogging",
        "GetBucketNotificationConfiguration" => "s3:GetBucketNotification",
        "PutBucketNotificationConfiguration" => "s3:PutBucketNotification",
        "GetBucketReplication" => "s3:GetReplicationConfiguration",
        "DeleteBucketReplication" => "s3:PutReplicationConfiguration",
        "GetBucketRequestPayment" => "s3:GetBucketRequestPayment",
        "PutBucketRequestPayment" => "s3:PutBucketRequestPayment",
        "GetBucketWebsite" => "s3:GetBucketWebsite",
        "DeleteBucketWebsite" => "s3:DeleteBucketWebsite",
        _ => return Requirement::OwnerOnly,
    })
}

/// Whether an operation is read-only, judging by its name.
pub(super) fn is_read_only(operation: &str) -> bool {
    ["Get", "Head", "List"].iter().any(|prefix| operation.starts_with(prefix))
}

/// The additional actions that an upload's tagging and Object Lock headers require.
pub(super) fn implied_actions(action: &str, headers: &HeaderMap) -> impl Iterator<Item = &'static str> {
    let is_upload = action == "s3:PutObject";
    let header_actions = [
        ("x-amz-tagging", "s3:PutObjectTagging"),
        ("x-amz-object-lock-mode", "s3:PutObjectRetention"),
        ("x-amz-object-lock-legal-hold", "s3:PutObjectLegalHold"),
    ];
    header_actions
        .into_iter()
        .filter(move |(header, _)| is_upload && headers.contains_key(*header))
        .map(|(_, action)| action)
}

/// Whether the action manages the bucket policy. No policy can deny these to the bucket's owner.
pub(super) fn manages_policy(action: &str) -> bool {
    matches!(
        action,
        "s3:GetBucketPolicy" | "s3:GetBucketPolicyStatus" | "s3:PutBucketPolicy" | "s3:DeleteBucketPolicy"
    )
}

/// Whether AWS supports `s3:ExistingObjectTag` conditions for the action.
pub(super) fn supports_existing_tags(action: &str) -> bool {
    matches!(
        action,
        "s3:GetObject"
            | "s3:GetObjectVersion"
            | "s3:GetObjectAcl"
            | "s3:PutObjectAcl"
            | "s3:PutObjectVersionAcl"
            | "s3:GetObjectVersionAcl"
            | "s3:GetObjectAttributes"
            | "s3:GetObjectVersionAttributes"
            | "s3:GetObjectTagging"
            | "s3:GetObjectVersionTagging"
            | "s3:PutObjectTagging"
            | "s3:PutObjectVersionTagging"
            | "s3:DeleteObjectTagging"
            | "s3:DeleteObjectVersionTagging"
    )
}

/// Whether an upload's ACL gives access to anyone but the uploader and the bucket's project.
pub(in crate::s3) fn has_grants(headers: &HeaderMap) -> bool {
    headers
        .get("x-amz-acl")
        .is_some_and(|acl| !acl.is_empty() && acl != "private" && acl != "bucket-owner-full-control")
        || GRANT_HEADERS.iter().any(|(name, _)| headers.contains_key(*name))
}

/// The permission in a bucket's ACL that allows an action.
pub(super) fn bucket_permission(action: &str) -> Option<&'static str> {
    match action {
        "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => Some(READ),
        "s3:PutObject" | "s3:DeleteObject" | "s3:AbortMultipartUpload" | "s3:ListMultipartUploadParts" => {
            Some(WRITE)
        }
        "s3:GetBucketAcl" => Some(READ_ACP),
        "s3:PutBucketAcl" => Some(WRITE_ACP),
        _ => None,
    }
}

/// The permission in an object's ACL that allows an action.
pub(super) fn object_permission(action: &str) -> Option<&'static str> {
    match action {
        "s3:GetObject"
        | "s3:GetObjectVersion"
        | "s3:GetObjectAttributes"
        | "s3:GetObjectVersionAttributes" => Some(READ),
        "s3:GetObjectAcl" | "s3:GetObjectVersionAcl" => Some(READ_ACP),
        "s3:PutObjectAcl" | "s3:PutObjectVersionAcl" => Some(WRITE_ACP),
        _ => None,
    }
}
