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

use super::{Answer, Codec, admitted, nothing, versions};
use crate::{
    metadata::records::BucketRecord,
    s3::access::{AccessRequest, Asked},
    tags::{self, TagError, Tags},
};

impl From<TagError> for S3Error {
    fn from(error: TagError) -> Self {
        let code = match error {
            TagError::Many { .. } => S3ErrorCode::Custom("BadRequest".into()),
            TagError::Form(_) => S3ErrorCode::InvalidArgument,
            _ => S3ErrorCode::InvalidTag,
        };
        let mut refused = Self::with_message(code, error.to_string());
        refused.set_status_code(http::StatusCode::BAD_REQUEST);
        refused
    }
}

/// Tags as a client gives them.
pub(super) fn given(set: Vec<Tag>, most: usize) -> S3Result<Tags> {
    let tags = set.into_iter().map(|Tag { key, value }| (key.unwrap_or_default(), value.unwrap_or_default()));
    let tags = tags.collect();
    tags::check(&tags, most)?;
    Ok(tags)
}

/// Tags as a client sees them.
pub(super) fn shown(tags: Tags) -> Vec<Tag> {
    tags.into_iter().map(|(key, value)| Tag { key: Some(key), value: Some(value) }).collect()
}

pub(super) async fn get_object_tagging(
    codec: &Codec,
    request: S3Request<GetObjectTaggingInput>,
) -> Answer<GetObjectTaggingOutput> {
    let bucket = admitted(&request)?;
    let (key, version) = (&request.input.key, request.input.version_id.as_deref());
    let head = versions::head(&codec.objects, &bucket, key, version).await?;
    let (tag_set, version_id) = (shown(head.tags()), versions::shown(&bucket, &head.listed));
    Ok(S3Response::new(GetObjectTaggingOutput { tag_set, version_id }))
}

pub(super) async fn put_object_tagging(
    codec: &Codec,
    request: S3Request<PutObjectTaggingInput>,
) -> Answer<PutObjectTaggingOutput> {
    let bucket = admitted(&request)?;
    let (key, version) = (&*request.input.key, request.input.version_id.as_deref());
    let tags = given(request.input.tagging.tag_set.clone(), tags::OF_OBJECT_MAX)?;
    let action = if version.is_some() { "s3:PutObjectVersionTagging" } else { "s3:PutObjectTagging" };
    let asked = Asked::of(&request).with_tags(&tags);
    codec.access.check_one(&asked, &bucket, AccessRequest { action, key: Some(key), version }).await?;
    let listed = codec.objects.set_tags(&bucket, key, versions::wanted(version)?, &tags).await?;
    Ok(S3Response::new(PutObjectTaggingOutput { version_id: versions::shown(&bucket, &listed) }))
}

pub(super) async fn delete_object_tagging(
    codec: &Codec,
    request: S3Request<DeleteObjectTaggingInput>,
) -> Answer<DeleteObjectTaggingOutput> {
    let bucket = admitted(&request)?;
    let version = versions::wanted(request.input.version_id.as_deref())?;
    let listed = codec.objects.set_tags(&bucket, &request.input.key, version, &Tags::new()).await?;
    Ok(S3Response::new(DeleteObjectTaggingOutput { version_id: versions::shown(&bucket, &listed) }))
}

pub(super) async fn get_bucket_tagging(
    _codec: &Codec,
    request: S3Request<GetBucketTaggingInput>,
) -> Answer<GetBucketTaggingOutput> {
    let tags = admitted(&request)?.record.tags.clone();
    if tags.is_empty() {
        return nothing(S3ErrorCode::NoSuchTagSet);
    }
    Ok(S3Response::new(GetBucketTaggingOutput { tag_set: shown(tags) }))
}

pub(super) async fn put_bucket_tagging(
    codec: &Codec,
    request: S3Request<PutBucketTaggingInput>,
) -> Answer<PutBucketTaggingOutput> {
    let bucket = admitted(&request)?;
    let tags = given(request.input.tagging.tag_set, tags::OF_BUCKET_MAX)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.tags = tags.clone()).await?;
    Ok(S3Response::new(PutBucketTaggingOutput {}))
}

pub(super) async fn delete_bucket_tagging(
    codec: &Codec,
    request: S3Request<DeleteBucketTaggingInput>,
) -> Answer<DeleteBucketTaggingOutput> {
    let bucket = admitted(&request)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.tags.clear()).await?;
    Ok(S3Response::new(DeleteBucketTaggingOutput {}))
}
