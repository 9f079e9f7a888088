//! Tags of buckets and objects.

use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        DeleteBucketTaggingInput, DeleteBucketTaggingOutput, DeleteObjectTaggingInput,
        DeleteObjectTaggingOutput, GetBucketTaggingInput, GetBucketTaggingOutput, GetObjectTaggingInput,
        GetObjectTaggingOutput, PutBucketTaggingInput, PutBucketTaggingOutput, PutObjectTaggingInput,
        PutObjectTaggingOutput, Tag,
    },
};

use super::{Codec, OperationResult, authorized_bucket, not_configured, versions};
use crate::{
    metadata::records::BucketRecord,
    rules::tags::{self, TagError, Tags},
    s3::access::{AccessRequest, RequestInfo},
};

pub(super) fn tag_error(error: &TagError) -> S3Error {
    let code = match error {
        TagError::TooMany { .. } => S3ErrorCode::Custom("BadRequest".into()),
        TagError::Encoding(_) => S3ErrorCode::InvalidArgument,
        _ => S3ErrorCode::InvalidTag,
    };
    let mut s3_error = S3Error::with_message(code, error.to_string());
    s3_error.set_status_code(http::StatusCode::BAD_REQUEST);
    s3_error
}

/// Converts and validates the tag set of a request.
pub(super) fn from_dto(set: Vec<Tag>, count_max: usize) -> S3Result<Tags> {
    let tags = set.into_iter().map(|Tag { key, value }| (key.unwrap_or_default(), value.unwrap_or_default()));
    let tags = tags.collect();
    tags::check(&tags, count_max).map_err(|error| tag_error(&error))?;
    Ok(tags)
}

pub(super) fn to_dto(tags: Tags) -> Vec<Tag> {
    tags.into_iter().map(|(key, value)| Tag { key: Some(key), value: Some(value) }).collect()
}

pub(super) async fn get_object_tagging(
    codec: &Codec,
    request: S3Request<GetObjectTaggingInput>,
) -> OperationResult<GetObjectTaggingOutput> {
    let bucket = authorized_bucket(&request)?;
    let key = &request.input.key;
    let version = request.input.version_id.as_deref();
    let head = versions::head(&codec.objects, &bucket, key, version).await?;
    codec.access.reauthorize(&request, &bucket, ("GetObjectTagging", key, version), &head).await?;
    let tag_set = to_dto(head.tags());
    let version_id = versions::response_id(&bucket, &head.summary);
    Ok(S3Response::new(GetObjectTaggingOutput { tag_set, version_id }))
}

pub(super) async fn put_object_tagging(
    codec: &Codec,
    request: S3Request<PutObjectTaggingInput>,
) -> OperationResult<PutObjectTaggingOutput> {
    let bucket = authorized_bucket(&request)?;
    let key = &*request.input.key;
    let version = request.input.version_id.as_deref();
    let tags = from_dto(request.input.tagging.tag_set.clone(), tags::OBJECT_TAGS_MAX)?;
    let action = if version.is_some() { "s3:PutObjectVersionTagging" } else { "s3:PutObjectTagging" };
    let context = RequestInfo::from_request(&request).with_tags(&tags);
    let access = AccessRequest { action, key: Some(key), version };
    let authorized = codec.access.authorize_tagging(context, &bucket, access).await?;
    let version = versions::parse_id(version)?;
    let summary = codec.objects.set_tags(&bucket, key, version, Some(&tags), authorized.as_ref()).await?;
    Ok(S3Response::new(PutObjectTaggingOutput { version_id: versions::response_id(&bucket, &summary) }))
}

pub(super) async fn delete_object_tagging(
    codec: &Codec,
    request: S3Request<DeleteObjectTaggingInput>,
) -> OperationResult<DeleteObjectTaggingOutput> {
    let bucket = authorized_bucket(&request)?;
    let key = &*request.input.key;
    let version = request.input.version_id.as_deref();
    let action = if version.is_some() { "s3:DeleteObjectVersionTagging" } else { "s3:DeleteObjectTagging" };
    let access = AccessRequest { action, key: Some(key), version };
    let authorized =
        codec.access.authorize_tagging(RequestInfo::from_request(&request), &bucket, access).await?;
    let version = versions::parse_id(version)?;
    let summary = codec.objects.set_tags(&bucket, key, version, None, authorized.as_ref()).await?;
    Ok(S3Response::new(DeleteObjectTaggingOutput { version_id: versions::response_id(&bucket, &summary) }))
}

pub(super) async fn get_bucket_tagging(
    _codec: &Codec,
    request: S3Request<GetBucketTaggingInput>,
) -> OperationResult<GetBucketTaggingOutput> {
    let tags = authorized_bucket(&request)?.record.tags.clone();
    if tags.is_empty() {
        return not_configured(S3ErrorCode::NoSuchTagSet);
    }
    Ok(S3Response::new(GetBucketTaggingOutput { tag_set: to_dto(tags) }))
}

pub(super) async fn put_bucket_tagging(
    codec: &Codec,
    request: S3Request<PutBucketTaggingInput>,
) -> OperationResult<PutBucketTaggingOutput> {
    let bucket = authorized_bucket(&request)?;
    let tags = from_dto(request.input.tagging.tag_set, tags::BUCKET_TAGS_MAX)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.tags = tags.clone()).await?;
    Ok(S3Response::new(PutBucketTaggingOutput {}))
}

pub(super) async fn delete_bucket_tagging(
    codec: &Codec,
    request: S3Request<DeleteBucketTaggingInput>,
) -> OperationResult<DeleteBucketTaggingOutput> {
    let bucket = authorized_bucket(&request)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.tags.clear()).await?;
    Ok(S3Response::new(DeleteBucketTaggingOutput {}))
}
