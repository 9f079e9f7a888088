//! Buckets themselves: made, deleted, and listed.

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
    Answer, Codec, Sent, acls, admitted, lists::position, refuse_parameters, tags, times::timestamp,
};
use crate::{
    metadata::records::BucketRecord,
    objects::ObjectError,
    s3::access::{Asked, owner},
    tags::{OF_BUCKET_MAX, Tags},
};

/// It has no name where AWS tells a bucket's location, and there a bucket may be made twice.
const OLDEST_REGION: &str = "us-east-1";
/// Buckets of a page, if the client asks for pages.
const BUCKETS_MAX: usize = 10_000;

/// The tags that a new bucket is to have. The codec passes them over.
fn tags_of_new(sent: &Sent) -> S3Result<Tags> {
    let document = sent.text();
    if document.is_empty() {
        return Ok(Tags::new());
    }
    let mut set = Vec::new();
    let read = Deserializer::new(document).named_element("CreateBucketConfiguration", |reader| {
        reader.for_each_element(|reader, name| {
            // No element has no name, so that all others are passed over.
            let wanted = if name == b"Tags" { "Tag" } else { "" };
            set.extend(reader.list_content::<Tag>(wanted)?);
            Ok(())
        })
    });
    read.map_err(|_malformed| S3Error::new(S3ErrorCode::MalformedXML))?;
    tags::given(set, OF_BUCKET_MAX)
}

pub(super) async fn create_bucket(
    codec: &Codec,
    request: S3Request<CreateBucketInput>,
) -> Answer<CreateBucketOutput> {
    refuse_parameters(&request)?;
    let input = &request.input;
    let wanted =
        input.create_bucket_configuration.as_ref().and_then(|wanted| wanted.location_constraint.as_ref());
    if wanted.is_some_and(|wanted| wanted.as_str() != codec.region && !wanted.as_str().is_empty()) {
        return Err(S3Error::new(S3ErrorCode::IllegalLocationConstraintException));
    }
    let owner = owner(&request)?;
    let settings = acls::of_new_bucket(&request.headers, input.object_ownership.as_ref(), &owner.project)?;
    // Earlier releases accepted such names, and those buckets keep working.
    if (input.bucket.contains(".-") || input.bucket.contains("-."))
        && codec.objects.catalog.bucket(&input.bucket).await.map_err(ObjectError::from)?.is_none()
    {
        return Err(S3Error::with_message(
            S3ErrorCode::InvalidBucketName,
            "a bucket name cannot have a hyphen next to a dot",
        ));
    }
    let tags = request.extensions.get().map(tags_of_new).transpose()?.unwrap_or_default();
    let is_locked = input.object_lock_enabled_for_bucket == Some(true);
    // A key that is scoped to a bucket was admitted to the existing one, and never creates it.
    let is_new = admitted(&request).is_err()
        && codec
            .objects
            .create_bucket_with(owner.clone(), &input.bucket, is_locked, BucketRecord { tags, ..settings })
            .await?;
    if !is_new && codec.region != OLDEST_REGION {
        return Err(S3Error::new(S3ErrorCode::BucketAlreadyOwnedByYou));
    }

    let location = Some(format!("/{}", input.bucket));
    Ok(S3Response::new(CreateBucketOutput { location }))
}

pub(super) async fn delete_bucket(
    codec: &Codec,
    request: S3Request<DeleteBucketInput>,
) -> Answer<DeleteBucketOutput> {
    refuse_parameters(&request)?;
    codec.objects.delete_bucket(admitted(&request)?).await?;
    Ok(S3Response::new(DeleteBucketOutput::default()))
}

pub(super) async fn head_bucket(
    codec: &Codec,
    _request: S3Request<HeadBucketInput>,
) -> Answer<HeadBucketOutput> {
    let bucket_region = Some(codec.region.clone());
    Ok(S3Response::new(HeadBucketOutput { bucket_region, ..HeadBucketOutput::default() }))
}

pub(super) async fn get_bucket_location(
    codec: &Codec,
    _request: S3Request<GetBucketLocationInput>,
) -> Answer<GetBucketLocationOutput> {
    let named = (codec.region != OLDEST_REGION).then(|| codec.region.clone().into());
    Ok(S3Response::new(GetBucketLocationOutput { location_constraint: named }))
}

pub(super) async fn list_buckets(
    codec: &Codec,
    request: S3Request<ListBucketsInput>,
) -> Answer<ListBucketsOutput> {
    let input = &request.input;
    let most = input.max_buckets.map_or(Ok(usize::MAX), |most| {
        let words = "Argument max-buckets must be an integer between 1 and 10000";
        let most = usize::try_from(most).ok().filter(|most| (1..=BUCKETS_MAX).contains(most));
        most.ok_or_else(|| S3Error::with_message(S3ErrorCode::InvalidArgument, words))
    })?;
    let behind = input.continuation_token.as_deref().map(position).transpose()?.unwrap_or_default();
    let prefix = input.prefix.as_deref().unwrap_or_default();
    let is_here = input.bucket_region.as_ref().is_none_or(|region| *region == codec.region);
    let owner = owner(&request)?;
    let buckets = codec.objects.buckets(&owner.project).await?.into_iter();
    let identity = Asked::of(&request).identity;
    let buckets = buckets.filter(|bucket| identity.bucket_scope().is_none_or(|(own, _)| own == bucket.name));
    let mut buckets = buckets
        .filter(|bucket| is_here && bucket.name.starts_with(prefix) && bucket.name.as_bytes() > &behind[..]);
    let page: Vec<_> = buckets.by_ref().take(most).collect();
    let last = page.last().filter(|_| buckets.next().is_some());
    let continuation_token = last.map(|last| URL_SAFE_NO_PAD.encode(&last.name));
    // Only who asks for some of them is told where they are.
    let is_partial = *input != ListBucketsInput::default();
    let shown = page.iter().map(|bucket| Bucket {
        name: Some(bucket.name.clone()),
        creation_date: Some(timestamp(bucket.record.created_unix_ms)),
        bucket_region: is_partial.then(|| codec.region.clone()),
    });
    Ok(S3Response::new(ListBucketsOutput {
        buckets: Some(shown.collect()),
        owner: Some(acls::owner(&owner.project)),
        prefix: input.prefix.clone(),
        continuation_token,
    }))
}
