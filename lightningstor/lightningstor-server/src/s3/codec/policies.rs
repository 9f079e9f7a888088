//! Operations on a bucket's policy and public access block.

use http::StatusCode;
use lightningstor_policy::Policy;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        DeleteBucketPolicyInput, DeleteBucketPolicyOutput, DeletePublicAccessBlockInput,
        DeletePublicAccessBlockOutput, GetBucketPolicyInput, GetBucketPolicyOutput,
        GetBucketPolicyStatusInput, GetBucketPolicyStatusOutput, GetPublicAccessBlockInput,
        GetPublicAccessBlockOutput, PolicyStatus, PublicAccessBlockConfiguration, PutBucketPolicyInput,
        PutBucketPolicyOutput, PutPublicAccessBlockInput, PutPublicAccessBlockOutput,
    },
};

use super::{Codec, OperationResult, authorized_bucket, not_configured};
use crate::{
    metadata::records::{BucketRecord, PublicAccess, PublicAccessBlock},
    objects::BucketSettings as _,
};

pub(super) async fn get_bucket_policy(
    _codec: &Codec,
    request: S3Request<GetBucketPolicyInput>,
) -> OperationResult<GetBucketPolicyOutput> {
    match authorized_bucket(&request)?.record.policy.clone() {
        Some(policy) => Ok(S3Response::new(GetBucketPolicyOutput { policy: Some(policy) })),
        None => not_configured(S3ErrorCode::NoSuchBucketPolicy),
    }
}

pub(super) async fn put_bucket_policy(
    codec: &Codec,
    request: S3Request<PutBucketPolicyInput>,
) -> OperationResult<PutBucketPolicyOutput> {
    let bucket = authorized_bucket(&request)?;
    let policy = Policy::parse(&request.input.policy, &bucket.name);
    let policy =
        policy.map_err(|error| S3Error::with_message(S3ErrorCode::MalformedPolicy, error.to_string()))?;
    codec.objects.try_configure(&bucket, |record: &mut BucketRecord| record.set_policy(&policy)).await?;
    Ok(no_content(PutBucketPolicyOutput {}))
}

pub(super) async fn delete_bucket_policy(
    codec: &Codec,
    request: S3Request<DeleteBucketPolicyInput>,
) -> OperationResult<DeleteBucketPolicyOutput> {
    let bucket = authorized_bucket(&request)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.policy = None).await?;
    Ok(S3Response::new(DeleteBucketPolicyOutput {}))
}

pub(super) async fn get_bucket_policy_status(
    _codec: &Codec,
    request: S3Request<GetBucketPolicyStatusInput>,
) -> OperationResult<GetBucketPolicyStatusOutput> {
    let Some(policy) = authorized_bucket(&request)?.policy else {
        return not_configured(S3ErrorCode::NoSuchBucketPolicy);
    };
    let policy_status = Some(PolicyStatus { is_public: Some(policy.is_public()) });
    Ok(S3Response::new(GetBucketPolicyStatusOutput { policy_status }))
}

pub(super) async fn get_public_access_block(
    _codec: &Codec,
    request: S3Request<GetPublicAccessBlockInput>,
) -> OperationResult<GetPublicAccessBlockOutput> {
    let PublicAccess(Some(block)) = authorized_bucket(&request)?.record.public_access else {
        return not_configured(S3ErrorCode::Custom("NoSuchPublicAccessBlockConfiguration".into()));
    };
    let configuration = PublicAccessBlockConfiguration {
        block_public_acls: Some(block.blocks_acls),
        block_public_policy: Some(block.blocks_policy),
        ignore_public_acls: Some(block.ignores_acls),
        restrict_public_buckets: Some(block.restricts),
    };
    Ok(S3Response::new(GetPublicAccessBlockOutput { public_access_block_configuration: Some(configuration) }))
}

pub(super) async fn put_public_access_block(
    codec: &Codec,
    request: S3Request<PutPublicAccessBlockInput>,
) -> OperationResult<PutPublicAccessBlockOutput> {
    let configuration = &request.input.public_access_block_configuration;
    let block = PublicAccessBlock {
        blocks_acls: configuration.block_public_acls == Some(true),
        blocks_policy: configuration.block_public_policy == Some(true),
        ignores_acls: configuration.ignore_public_acls == Some(true),
        restricts: configuration.restrict_public_buckets == Some(true),
    };
    set_public_access(codec, &request, PublicAccess(Some(block))).await?;
    Ok(S3Response::new(PutPublicAccessBlockOutput {}))
}

pub(super) async fn delete_public_access_block(
    codec: &Codec,
    request: S3Request<DeletePublicAccessBlockInput>,
) -> OperationResult<DeletePublicAccessBlockOutput> {
    set_public_access(codec, &request, PublicAccess(None)).await?;
    Ok(S3Response::new(DeletePublicAccessBlockOutput {}))
}

async fn set_public_access<T>(
    codec: &Codec,
    request: &S3Request<T>,
    public_access: PublicAccess,
) -> S3Result {
    let bucket = authorized_bucket(request)?;
    let change = |record: &mut BucketRecord| record.public_access = public_access;
    Ok(codec.objects.configure(&bucket, change).await?)
}

/// A 204 response, which S3 returns for some updates.
fn no_content<T>(output: T) -> S3Response<T> {
    S3Response::with_status(output, StatusCode::NO_CONTENT)
}
