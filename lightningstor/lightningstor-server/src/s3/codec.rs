//! Implements the `s3s` operations on top of [`Objects`]. Protocol-independent rules do not belong here.
//!
//! Each operation is a function in a submodule. It receives a request that [`Access`] has authorized, and
//! gets its bucket from [`authorized_bucket`].

mod acls;
mod buckets;
mod checksums;
mod conditions;
mod copies;
mod cors;
mod documents;
mod encryption;
mod headers;
mod incoming;
mod lifecycle;
mod lists;
mod locks;
mod notifications;
mod policies;
mod reads;
mod request_body;
mod subresources;
mod tags;
mod times;
mod unconfigured;
mod uploads;
mod versions;
mod writes;

use futures::future::BoxFuture;
use s3s::{
    S3, S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{ETagCondition, GetBucketRequestPaymentOutput, Payer},
};

pub(super) use self::{
    documents::{Document, printable},
    headers::is_stored_header,
    reads::withhold_overrides,
    request_body::{RequestDocument, normalize_document},
};
use self::{
    subresources::{refuse_misrouted_list, refuse_parameters, refuse_subresource},
    unconfigured::{not_configured, unset},
};
use super::{
    access::{Access, authorized_bucket},
    payload::Outcome,
};
use crate::objects::{Condition, Objects};

/// The maximum number of keys, parts or uploads per page.
const PAGE_MAX: i32 = 1_000;

/// The implementation of `s3s::S3`.
#[derive(Debug)]
pub(super) struct Codec {
    objects: Objects,
    access: Access,
    region: String,
}

type OperationResult<T> = S3Result<S3Response<T>>;

impl Codec {
    pub(super) fn new(objects: Objects, access: Access, region: String) -> Self {
        Self { objects, access, region }
    }
}

/// The verification state of a request's payload.
fn outcome<T>(request: &S3Request<T>) -> Outcome {
    request.extensions.get().cloned().unwrap_or_default()
}

/// An `InvalidArgument` error, which AWS returns for most invalid values.
fn invalid(message: &'static str) -> S3Error {
    S3Error::with_message(S3ErrorCode::InvalidArgument, message)
}

/// Rejects a request that uses an unimplemented feature, instead of ignoring the feature.
fn unsupported_feature(features: &[(&str, bool)]) -> S3Result {
    match features.iter().find(|(_, is_requested)| *is_requested) {
        None => Ok(()),
        Some((name, _)) => {
            let message = format!("{name} is not implemented");
            Err(S3Error::with_message(S3ErrorCode::NotImplemented, message))
        }
    }
}

/// Validates a requested page size and caps it at `PAGE_MAX`.
fn page_size(field: &str, requested: Option<i32>) -> S3Result<usize> {
    let requested = requested.unwrap_or(PAGE_MAX).min(PAGE_MAX);
    usize::try_from(requested).map_err(|_negative| {
        let message = format!("{field}: {requested}, expected 0 to {}", i32::MAX);
        S3Error::with_message(S3ErrorCode::InvalidArgument, message)
    })
}

fn condition(if_match: Option<&ETagCondition>, if_none_match: Option<&ETagCondition>) -> S3Result<Condition> {
    Ok(match (if_match, if_none_match) {
        (None, None) => Condition::None,
        (Some(ETagCondition::Any), None) => Condition::Present,
        (Some(ETagCondition::ETag(etag)), None) => Condition::Etag(etag.value().to_owned()),
        (None, Some(ETagCondition::Any)) => Condition::Absent,
        (None, Some(ETagCondition::ETag(etag))) => Condition::NotEtag(etag.value().to_owned()),
        (Some(_), Some(_)) => {
            let message = "If-Match and If-None-Match cannot be combined";
            return Err(S3Error::with_message(S3ErrorCode::NotImplemented, message));
        }
    })
}

/// Generates trait methods as `async_trait` would. Each delegates to the function of the same name in a
/// submodule.
macro_rules! operations {
    ($($module:ident { $($method:ident($input:ident) -> $output:ident;)+ })+) => {
        $($(fn $method<'owner_identity, 'async_trait>(
            &'owner_identity self,
            request: S3Request<s3s::dto::$input>,
        ) -> BoxFuture<'async_trait, OperationResult<s3s::dto::$output>>
        where
            'owner_identity: 'async_trait,
            Self: 'async_trait,
        {
            Box::pin(futures::TryFutureExt::map_err($module::$method(self, request), printable))
        })+)+
    };
}

impl S3 for Codec {
    operations! {
        acls {
            delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput)
                -> DeleteBucketOwnershipControlsOutput;
            get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput;
            get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput;
            get_object_acl(GetObjectAclInput) -> GetObjectAclOutput;
            put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput;
            put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput;
            put_object_acl(PutObjectAclInput) -> PutObjectAclOutput;
        }
        buckets {
            create_bucket(CreateBucketInput) -> CreateBucketOutput;
            delete_bucket(DeleteBucketInput) -> DeleteBucketOutput;
            get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput;
            head_bucket(HeadBucketInput) -> HeadBucketOutput;
            list_buckets(ListBucketsInput) -> ListBucketsOutput;
        }
        copies {
            copy_object(CopyObjectInput) -> CopyObjectOutput;
            upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput;
        }
        cors {
            delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput;
            get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput;
            put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput;
        }
        encryption {
            delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput;
            get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput;
            put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput;
        }
        lifecycle {
            delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput;
            get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput)
                -> GetBucketLifecycleConfigurationOutput;
            put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput)
                -> PutBucketLifecycleConfigurationOutput;
        }
        lists {
            list_objects(ListObjectsInput) -> ListObjectsOutput;
            list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output;
        }
        locks {
            get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput;
            get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput;
            get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput;
            put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput;
            put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput;
            put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput;
        }
        notifications {
            get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
                -> GetBucketNotificationConfigurationOutput;
            put_bucket_notification_configuration(PutBucketNotificationConfigurationInput)
                -> PutBucketNotificationConfigurationOutput;
        }
        policies {
            delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput;
            delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput;
            get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput;
            get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput;
            get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput;
            put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput;
            put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput;
        }
        reads {
            get_object(GetObjectInput) -> GetObjectOutput;
            get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput;
            head_object(HeadObjectInput) -> HeadObjectOutput;
        }
        tags {
            delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput;
            delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput;
            get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput;
            get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput;
            put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput;
            put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput;
        }
        unconfigured {
            delete_bucket_replication(DeleteBucketReplicationInput) -> DeleteBucketReplicationOutput;
            put_bucket_logging(PutBucketLoggingInput) -> PutBucketLoggingOutput;
            put_bucket_request_payment(PutBucketRequestPaymentInput) -> PutBucketRequestPaymentOutput;
        }
        uploads {
            abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput;
            complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput;
            create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput;
            list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput;
            list_parts(ListPartsInput) -> ListPartsOutput;
            upload_part(UploadPartInput) -> UploadPartOutput;
        }
        versions {
            get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput;
            list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput;
            put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput;
        }
        writes {
            delete_object(DeleteObjectInput) -> DeleteObjectOutput;
            delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput;
            put_object(PutObjectInput) -> PutObjectOutput;
        }
    }

    unset! {
        delete_bucket_website(DeleteBucketWebsiteInput) -> DeleteBucketWebsiteOutput: Ok(Default::default());
        get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput)
            -> GetBucketAccelerateConfigurationOutput: Ok(Default::default());
        get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput: Ok(Default::default());
        get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput:
            not_configured(S3ErrorCode::ReplicationConfigurationNotFoundError);
        get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput:
            Ok(GetBucketRequestPaymentOutput { payer: Some(Payer::from_static(Payer::BUCKET_OWNER)) });
        get_bucket_website(GetBucketWebsiteInput) -> GetBucketWebsiteOutput:
            not_configured(S3ErrorCode::NoSuchWebsiteConfiguration);
    }
}
