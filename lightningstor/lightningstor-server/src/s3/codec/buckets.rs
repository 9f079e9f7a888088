//! The S3 operations that create, delete and list buckets.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        Bucket, CreateBucketInput, CreateBucketOutput, DeleteBucketInput, DeleteBucketOutput,
        GetBucketLocationInput, GetBucketLocationOutput, HeadBucketInput, HeadBucketOutput, ListBucketsInput,
        ListBucketsOutput, Tag,
    },
    xml::Deserializer,
};

use super::{
    Codec, OperationResult, RequestDocument, acls, authorized_bucket, lists::decode_continuation_token,
    refuse_parameters, tags, times::timestamp,
};
use crate::{
    metadata::records::BucketRecord,
    objects::ObjectError,
    rules::tags::{BUCKET_TAGS_MAX, Tags},
    s3::access::{RequestInfo, owner},
};

/// In this region, AWS reports an empty bucket location and lets an owner create the same bucket again.
const OLDEST_REGION: &str = "us-east-1";
/// The largest `max-buckets` value.
const BUCKETS_MAX: usize = 10_000;

/// Parses the tags in a `CreateBucket` body, which `s3s` ignores.
fn parse_creation_tags(body: &RequestDocument) -> S3Result<Tags> {
    let document = body.text();
    if document.is_empty() {
        return Ok(Tags::new());
    }
    let mut set = Vec::new();
    let result = Deserializer::new(document).named_element("CreateBucketConfiguration", |reader| {
        reader.for_each_element(|reader, name| {
            // An empty name matches no element, which skips everything except `Tags`.
            let item_name = if name == b"Tags" { "Tag" } else { "" };
            set.extend(reader.list_content::<Tag>(item_name)?);
            Ok(())
        })
    });
    result.map_err(|_malformed| S3Error::new(S3ErrorCode::MalformedXML))?;
    tags::from_dto(set, BUCKET_TAGS_MAX)
}

pub(super) async fn create_bucket(
    codec: &Codec,
    request: S3Request<CreateBucketInput>,
) -> OperationResult<CreateBucketOutput> {
    refuse_parameters(&request)?;
    let input = &request.input;
    let owner = owner(&request)?;
    let defaults = codec.objects.minio_defaults(&owner.project).await.map_err(ObjectError::from)?;
    let mut settings = match (defaults, &input.object_ownership) {
        // MinIO ignores a new bucket's ACL.
        (Some(_), None) => BucketRecord::default(),
        (_, ownership) => acls::new_bucket_settings(&request.headers, ownership.as_ref(), &owner.project)?,
    };
    if let Some(defaults) = defaults {
        defaults.apply(&input.bucket, &mut settings)?;
    }
    // Earlier releases accepted such names, and those buckets keep working.
    if (input.bucket.contains(".-") || input.bucket.contains("-."))
        && codec.objects.catalog.bucket(&input.bucket).await.map_err(ObjectError::from)?.is_none()
    {
        return Err(S3Error::with_message(
            S3ErrorCode::InvalidBucketName,
            "a bucket name cannot have a hyphen next to a dot",
        ));
    }
    let tags = request.extensions.get().map(parse_creation_tags).transpose()?.unwrap_or_default();
    let is_locked = input.object_lock_enabled_for_bucket == Some(true);
    // A key that is scoped to a bucket was authorized for the existing one, and never creates it.
    let is_new = authorized_bucket(&request).is_err()
        && codec
            .objects
            .create_bucket_with(owner.clone(), &input.bucket, is_locked, BucketRecord { tags, ..settings })
            .await?;
    if !is_new {
        // Success would tell the client that the existing bucket has Object Lock.
        let existing = codec.objects.catalog.bucket(&input.bucket).await.map_err(ObjectError::from)?;
        let lacks_lock = is_locked && existing.is_some_and(|bucket| bucket.record.lock.is_none());
        if lacks_lock || codec.region != OLDEST_REGION {
            return Err(S3Error::new(S3ErrorCode::BucketAlreadyOwnedByYou));
        }
    }

    let location = Some(format!("/{}", input.bucket));
    Ok(S3Response::new(CreateBucketOutput { location, bucket_arn: None }))
}

pub(super) async fn delete_bucket(
    codec: &Codec,
    request: S3Request<DeleteBucketInput>,
) -> OperationResult<DeleteBucketOutput> {
    refuse_parameters(&request)?;
    codec.objects.delete_bucket(authorized_bucket(&request)?).await?;
    Ok(S3Response::new(DeleteBucketOutput::default()))
}

pub(super) async fn head_bucket(
    codec: &Codec,
    _request: S3Request<HeadBucketInput>,
) -> OperationResult<HeadBucketOutput> {
    let bucket_region = Some(codec.region.clone());
    Ok(S3Response::new(HeadBucketOutput { bucket_region, ..HeadBucketOutput::default() }))
}

pub(super) async fn get_bucket_location(
    codec: &Codec,
    _request: S3Request<GetBucketLocationInput>,
) -> OperationResult<GetBucketLocationOutput> {
    let location = (codec.region != OLDEST_REGION).then(|| codec.region.clone().into());
    Ok(S3Response::new(GetBucketLocationOutput { location_constraint: location }))
}

pub(super) async fn list_buckets(
    codec: &Codec,
    request: S3Request<ListBucketsInput>,
) -> OperationResult<ListBucketsOutput> {
    let input = &request.input;
    let limit = input.max_buckets.map_or(Ok(usize::MAX), |limit| {
        let message = "Argument max-buckets must be an integer between 1 and 10000";
        let limit = usize::try_from(limit).ok().filter(|limit| (1..=BUCKETS_MAX).contains(limit));
        limit.ok_or_else(|| S3Error::with_message(S3ErrorCode::InvalidArgument, message))
    })?;
    let start_after =
        input.continuation_token.as_deref().map(decode_continuation_token).transpose()?.unwrap_or_default();
    let prefix = input.prefix.as_deref().unwrap_or_default();
    let matches_region = input.bucket_region.as_ref().is_none_or(|region| *region == codec.region);
    let owner = owner(&request)?;
    let buckets = codec.objects.buckets(&owner.project).await?.into_iter();
    let identity = RequestInfo::from_request(&request).identity;
    let buckets =
        buckets.filter(|bucket| identity.bucket_scope().is_none_or(|scope| scope.selects(&bucket.name)));
    let mut buckets = buckets.filter(|bucket| {
        matches_region && bucket.name.starts_with(prefix) && bucket.name.as_bytes() > &start_after[..]
    });
    let page: Vec<_> = buckets.by_ref().take(limit).collect();
    let last = page.last().filter(|_| buckets.next().is_some());
    let continuation_token = last.map(|last| URL_SAFE_NO_PAD.encode(&last.name));
    // Regions are included only if the request has a filter or pagination parameter.
    let is_partial = *input != ListBucketsInput::default();
    let entries = page.iter().map(|bucket| Bucket {
        bucket_arn: None,
        name: Some(bucket.name.clone()),
        creation_date: Some(timestamp(bucket.record.created_unix_ms)),
        bucket_region: is_partial.then(|| codec.region.clone()),
    });
    Ok(S3Response::new(ListBucketsOutput {
        buckets: Some(entries.collect()),
        owner: Some(acls::owner(&owner.project)),
        prefix: input.prefix.clone(),
        continuation_token,
    }))
}
