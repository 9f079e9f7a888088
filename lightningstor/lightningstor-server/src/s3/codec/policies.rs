//! Who may use a bucket: its policy and its public access block.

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

use super::{Answer, Codec, admitted, nothing};
use crate::metadata::records::{BucketRecord, PublicAccess, PublicAccessBlock};

pub(super) async fn get_bucket_policy(
    _codec: &Codec,
    request: S3Request<GetBucketPolicyInput>,
) -> Answer<GetBucketPolicyOutput> {
    match admitted(&request)?.record.policy.clone() {
        Some(policy) => Ok(S3Response::new(GetBucketPolicyOutput { policy: Some(policy) })),
        None => nothing(S3ErrorCode::NoSuchBucketPolicy),
    }
}

pub(super) async fn put_bucket_policy(
    codec: &Codec,
    request: S3Request<PutBucketPolicyInput>,
) -> Answer<PutBucketPolicyOutput> {
    let bucket = admitted(&request)?;
    let policy = Policy::parse(&request.input.policy, &bucket.name);
    let policy =
        policy.map_err(|error| S3Error::with_message(S3ErrorCode::MalformedPolicy, error.to_string()))?;
    codec.objects.try_configure(&bucket, |record: &mut BucketRecord| record.set_policy(&policy)).await?;
    Ok(no_content(PutBucketPolicyOutput {}))
}

pub(super) async fn delete_bucket_policy(
    codec: &Codec,
    request: S3Request<DeleteBucketPolicyInput>,
) -> Answer<DeleteBucketPolicyOutput> {
    let bucket = admitted(&request)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.policy = None).await?;
    Ok(S3Response::new(DeleteBucketPolicyOutput {}))
}

pub(super) async fn get_bucket_policy_status(
    _codec: &Codec,
    request: S3Request<GetBucketPolicyStatusInput>,
) -> Answer<GetBucketPolicyStatusOutput> {
    let Some(policy) = admitted(&request)?.policy else {
        return nothing(S3ErrorCode::NoSuchBucketPolicy);
    };
    let policy_status = Some(PolicyStatus { is_public: Some(policy.is_public()) });
    Ok(S3Response::new(GetBucketPolicyStatusOutput { policy_status }))
}

pub(super) async fn get_public_access_block(
    _codec: &Codec,
    request: S3Request<GetPublicAccessBlockInput>,
) -> Answer<GetPublicAccessBlockOutput> {
    let PublicAccess(Some(blocked)) = admitted(&request)?.record.public_access else {
        return nothing(S3ErrorCode::Custom("NoSuchPublicAccessBlockConfiguration".into()));
    };
    let shown = PublicAccessBlockConfiguration {
        block_public_acls: Some(blocked.blocks_acls),
        block_public_policy: Some(blocked.blocks_policy),
        ignore_public_acls: Some(blocked.ignores_acls),
        restrict_public_buckets: Some(blocked.restricts),
    };
    Ok(S3Response::new(GetPublicAccessBlockOutput { public_access_block_configuration: Some(shown) }))
}

pub(super) async fn put_public_access_block(
    codec: &Codec,
    request: S3Request<PutPublicAccessBlockInput>,
) -> Answer<PutPublicAccessBlockOutput> {
    let wanted = &request.input.public_access_block_configuration;
    let blocked = PublicAccessBlock {
        blocks_acls: wanted.block_public_acls == Some(true),
        blocks_policy: wanted.block_public_policy == Some(true),
        ignores_acls: wanted.ignore_public_acls == Some(true),
        restricts: wanted.restrict_public_buckets == Some(true),
    };
    set_public_access(codec, &request, PublicAccess(Some(blocked))).await?;
    Ok(S3Response::new(PutPublicAccessBlockOutput {}))
}

pub(super) async fn delete_public_access_block(
    codec: &Codec,
    request: S3Request<DeletePublicAccessBlockInput>,
) -> Answer<DeletePublicAccessBlockOutput> {
    set_public_access(codec, &request, PublicAccess(None)).await?;
    Ok(S3Response::new(DeletePublicAccessBlockOutput {}))
}

async fn set_public_access<T>(codec: &Codec, request: &S3Request<T>, wanted: PublicAccess) -> S3Result {
    let bucket = admitted(request)?;
    let change = |record: &mut BucketRecord| record.public_access = wanted;
    Ok(codec.objects.configure(&bucket, change).await?)
}

/// As S3 answers some changes.
fn no_content<T>(output: T) -> S3Response<T> {
    S3Response::with_status(output, StatusCode::NO_CONTENT)
}
