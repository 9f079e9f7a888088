//! Who may use a bucket: its policy, what is blocked of public access, and ACLs, which are off.

use http::StatusCode;
use lightningstor_policy::Policy;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        DeleteBucketOwnershipControlsInput, DeleteBucketOwnershipControlsOutput, DeleteBucketPolicyInput,
        DeleteBucketPolicyOutput, DeletePublicAccessBlockInput, DeletePublicAccessBlockOutput,
        GetBucketAclInput, GetBucketAclOutput, GetBucketOwnershipControlsInput,
        GetBucketOwnershipControlsOutput, GetBucketPolicyInput, GetBucketPolicyOutput,
        GetBucketPolicyStatusInput, GetBucketPolicyStatusOutput, GetObjectAclInput, GetObjectAclOutput,
        GetPublicAccessBlockInput, GetPublicAccessBlockOutput, ObjectOwnership, OwnershipControls,
        OwnershipControlsRule, PolicyStatus, PublicAccessBlockConfiguration, PutBucketAclInput,
        PutBucketAclOutput, PutBucketOwnershipControlsInput, PutBucketOwnershipControlsOutput,
        PutBucketPolicyInput, PutBucketPolicyOutput, PutObjectAclInput, PutObjectAclOutput,
        PutPublicAccessBlockInput, PutPublicAccessBlockOutput,
    },
};

use super::{Answer, Codec, admitted, nothing, unset, unsupported_feature, versions};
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

/// What S3 says of every ACL for a bucket whose owner owns all objects, as is usual. Who uploads with one sees that it did nothing.
pub(super) fn no_acls() -> S3Error {
    let words = "The bucket does not allow ACLs; use a bucket policy";
    let mut error = S3Error::with_message(S3ErrorCode::Custom("AccessControlListNotSupported".into()), words);
    error.set_status_code(StatusCode::BAD_REQUEST);
    error
}

/// ACLs are off, unless somebody has deleted what says so.
pub(super) async fn get_bucket_ownership_controls(
    _codec: &Codec,
    request: S3Request<GetBucketOwnershipControlsInput>,
) -> Answer<GetBucketOwnershipControlsOutput> {
    if admitted(&request)?.record.hides_ownership {
        return nothing(S3ErrorCode::OwnershipControlsNotFoundError);
    }
    let object_ownership = ObjectOwnership::from_static(ObjectOwnership::BUCKET_OWNER_ENFORCED);
    let ownership_controls = OwnershipControls { rules: vec![OwnershipControlsRule { object_ownership }] };
    Ok(S3Response::new(GetBucketOwnershipControlsOutput { ownership_controls: Some(ownership_controls) }))
}

pub(super) async fn put_bucket_ownership_controls(
    codec: &Codec,
    request: S3Request<PutBucketOwnershipControlsInput>,
) -> Answer<PutBucketOwnershipControlsOutput> {
    let [rule] = &request.input.ownership_controls.rules[..] else {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    };
    let is_enforced = rule.object_ownership.as_str() == ObjectOwnership::BUCKET_OWNER_ENFORCED;
    unsupported_feature(&[("ownership other than BucketOwnerEnforced", !is_enforced)])?;
    hide_ownership(codec, &request, false).await?;
    Ok(S3Response::new(PutBucketOwnershipControlsOutput {}))
}

pub(super) async fn delete_bucket_ownership_controls(
    codec: &Codec,
    request: S3Request<DeleteBucketOwnershipControlsInput>,
) -> Answer<DeleteBucketOwnershipControlsOutput> {
    hide_ownership(codec, &request, true).await?;
    Ok(S3Response::new(DeleteBucketOwnershipControlsOutput {}))
}

async fn hide_ownership<T>(codec: &Codec, request: &S3Request<T>, hides: bool) -> S3Result {
    let bucket = admitted(request)?;
    let change = |record: &mut BucketRecord| record.hides_ownership = hides;
    Ok(codec.objects.configure(&bucket, change).await?)
}

pub(super) async fn get_bucket_acl(
    _codec: &Codec,
    request: S3Request<GetBucketAclInput>,
) -> Answer<GetBucketAclOutput> {
    let (owner, grants) = unset::owner(&admitted(&request)?.record.project);
    Ok(S3Response::new(GetBucketAclOutput { owner: Some(owner), grants: Some(grants) }))
}

pub(super) async fn put_bucket_acl(
    _codec: &Codec,
    _request: S3Request<PutBucketAclInput>,
) -> Answer<PutBucketAclOutput> {
    Err(no_acls())
}

pub(super) async fn get_object_acl(
    codec: &Codec,
    request: S3Request<GetObjectAclInput>,
) -> Answer<GetObjectAclOutput> {
    let (bucket, input) = (admitted(&request)?, &request.input);
    versions::head(&codec.objects, &bucket, &input.key, input.version_id.as_deref()).await?;
    let (owner, grants) = unset::owner(&bucket.record.project);
    let (owner, grants) = (Some(owner), Some(grants));
    Ok(S3Response::new(GetObjectAclOutput { owner, grants, ..GetObjectAclOutput::default() }))
}

pub(super) async fn put_object_acl(
    _codec: &Codec,
    _request: S3Request<PutObjectAclInput>,
) -> Answer<PutObjectAclOutput> {
    Err(no_acls())
}
