//! `PutObject`, `DeleteObject` and `DeleteObjects`.

use std::{collections::HashSet, sync::Arc};

use futures::{StreamExt as _, stream};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, ETag, Error,
        ObjectIdentifier, PutObjectInput, PutObjectOutput, Timestamp,
    },
};
use time::OffsetDateTime;

use super::{
    Codec, OperationResult, authorized_bucket, checksums::Checksums, condition, documents, encryption,
    headers, incoming::Incoming, locks, outcome, reads, refuse_subresource, unsupported_feature, versions,
};
use crate::{
    catalog::Bucket,
    objects::Condition,
    s3::{
        access::{AccessRequest, RequestInfo},
        opaque_headers,
    },
};

/// The maximum number of concurrent deletes within one request.
const DELETE_CONCURRENCY: usize = 64;

/// Whether XML can represent the character (XML 1.0 §2.2). Any other character would make the whole response
/// unparsable.
fn is_xml_char(character: char) -> bool {
    !matches!(character, '\0'..='\u{8}' | '\u{b}' | '\u{c}' | '\u{e}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}')
}

pub(super) async fn put_object(
    codec: &Codec,
    mut request: S3Request<PutObjectInput>,
) -> OperationResult<PutObjectOutput> {
    refuse_subresource(&request, &[])?;
    opaque_headers::restore(&mut request);
    let incoming = Incoming::try_from(&mut request.input)?;
    let input = &request.input;
    unsupported_feature(&[("appending", input.write_offset_bytes.is_some())])?;
    let bucket = authorized_bucket(&request)?;
    let details = headers::object_details(&request, &bucket)?;
    let condition = condition(input.if_match.as_ref(), input.if_none_match.as_ref())?;
    let bytes = input.content_length.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or_default();
    codec.objects.admit(&bucket, &input.key, bytes).await?;
    let sealed = codec.objects.new_encryption_info(&bucket, encryption::requested(&request)?)?;
    let sealer = codec.objects.sealer(sealed.as_ref(), encryption::customer_key(&request)?.as_ref())?;
    let system = codec.objects.for_system(&bucket);
    let objects = system.as_deref().unwrap_or(&codec.objects);
    let data = incoming.receive(objects, &outcome(&request), None, None, sealer).await?;
    let checksum = data.digests.client.clone();
    let record = Arc::clone(&bucket.record);
    let summary = codec.objects.put(bucket, &input.key, data, details, &condition).await?;
    let tags = || headers::tags(&request.headers);
    let mut output = PutObjectOutput {
        e_tag: Some(ETag::Strong(summary.etag())),
        expiration: reads::expiration(&record.lifecycle, &input.key, &summary, tags),
        version_id: versions::write_response_id(&summary),
        ..PutObjectOutput::default()
    };
    Checksums::new(checksum.kind, &checksum.value).set_on_put(&mut output);
    Ok(S3Response::with_headers(output, encryption::response_headers(sealed.as_ref(), &request.headers)))
}

pub(super) async fn delete_object(
    codec: &Codec,
    request: S3Request<DeleteObjectInput>,
) -> OperationResult<DeleteObjectOutput> {
    refuse_subresource(&request, &["versionId"])?;
    let input = &request.input;
    let condition = with_attributes(
        condition(input.if_match.as_ref(), None)?,
        input.if_match_size,
        input.if_match_last_modified_time.as_ref(),
    );
    let bucket = authorized_bucket(&request)?;
    let bypass_governance =
        locks::bypasses_governance(codec, &RequestInfo::from_request(&request), &bucket, &input.key).await?;
    let key = &input.key;
    let version = input.version_id.as_deref();
    let deletion =
        versions::delete(&codec.objects, bucket, key, version, &condition, bypass_governance).await?;
    Ok(S3Response::new(DeleteObjectOutput {
        delete_marker: deletion.is_marker.then_some(true),
        version_id: deletion.version,
        ..DeleteObjectOutput::default()
    }))
}

pub(super) async fn delete_objects(
    codec: &Codec,
    request: S3Request<DeleteObjectsInput>,
) -> OperationResult<DeleteObjectsOutput> {
    let bucket = authorized_bucket(&request)?;
    let quiet = request.input.delete.quiet == Some(true);
    let objects = &request.input.delete.objects;
    if objects.len() > 1_000 {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let context = RequestInfo::from_request(&request);
    let deletes =
        deduplicate(objects).into_iter().map(|object| delete_one(codec, &context, bucket.clone(), object));
    // Collect the futures first. They borrow the request, and a closure held by the stream would have to be
    // valid for every lifetime.
    let outcomes: Vec<_> =
        stream::iter(deletes.collect::<Vec<_>>()).buffered(DELETE_CONCURRENCY).collect().await;
    let mut deleted = Vec::new();
    let mut errors = Vec::new();
    for outcome in outcomes {
        match outcome {
            Ok((key, _)) if quiet || !key.chars().all(is_xml_char) => drop(key),
            Ok((key, deletion)) => deleted.push(deletion.into_dto(key)),
            Err(error) => errors.push(error),
        }
    }
    let deleted = Some(deleted);
    let errors = (!errors.is_empty()).then_some(errors);
    documents::listing(DeleteObjectsOutput { deleted, errors, ..DeleteObjectsOutput::default() })
}

/// Removes duplicates, so that an object that is listed twice gets only one delete marker.
fn deduplicate(objects: &[ObjectIdentifier]) -> Vec<&ObjectIdentifier> {
    let mut seen = HashSet::new();
    objects.iter().filter(|object| seen.insert((&object.key, &object.version_id))).collect()
}

async fn delete_one(
    codec: &Codec,
    context: &RequestInfo<'_>,
    bucket: Bucket,
    object: &ObjectIdentifier,
) -> Result<(String, versions::DeleteOutcome), Error> {
    let key = object.key.clone();
    let version = object.version_id.as_deref();
    let condition = object.e_tag.as_ref().map(|etag| match etag.value() {
        "*" => Condition::Present,
        etag => Condition::Etag(etag.to_owned()),
    });
    let action = if version.is_some() { "s3:DeleteObjectVersion" } else { "s3:DeleteObject" };
    let deletion = async {
        check_key(&key)?;

        codec
            .access
            .authorize_action(context, &bucket, AccessRequest { action, key: Some(&key), version })
            .await?;
        let bypass_governance = locks::bypasses_governance(codec, context, &bucket, &key).await?;
        let condition =
            with_attributes(condition.unwrap_or_default(), object.size, object.last_modified_time.as_ref());
        versions::delete(&codec.objects, bucket.clone(), &key, version, &condition, bypass_governance).await
    };
    match deletion.await {
        Ok(deletion) => Ok((key, deletion)),
        Err(error) => Err(Error {
            code: Some(error.code().as_str().to_owned()),
            message: error.message().map(str::to_owned),
            key: Some(key.replace(|character: char| !is_xml_char(character), "\u{fffd}")),
            version_id: object.version_id.clone(),
        }),
    }
}

/// Rejects an invalid key in the request body. `s3s` only validates keys in the URL.
fn check_key(key: &str) -> S3Result {
    match key {
        "" => Err(S3Error::new(S3ErrorCode::UserKeyMustBeSpecified)),
        key if !s3s::path::check_key(key) => Err(S3Error::new(S3ErrorCode::KeyTooLongError)),
        _ => Ok(()),
    }
}

/// Adds a delete's size and modification time preconditions.
fn with_attributes(condition: Condition, bytes: Option<i64>, modified: Option<&Timestamp>) -> Condition {
    let modified_unix_s = modified.map(|time| OffsetDateTime::from(time.clone()).unix_timestamp());
    Condition::Attributes { bytes, modified_unix_s, and: Box::new(condition) }
}
