//! Objects written in one piece, and deleted.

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
    Answer, Codec, admitted, checksums::Checksums, condition, encryption, headers, incoming::Incoming, locks,
    outcome, reads, refuse_subresource, unsupported_feature, versions,
};
use crate::{
    catalog::Bucket,
    objects::Condition,
    s3::{
        access::{AccessRequest, Asked},
        opaque_headers,
    },
};

/// Deletes of one request that are under way together.
const DELETES_AT_ONCE: usize = 64;

/// Whether XML can say a character (XML 1.0 §2.2). An answer with another one could not be read at all.
fn is_in_xml(character: char) -> bool {
    !matches!(character, '\0'..='\u{8}' | '\u{b}' | '\u{c}' | '\u{e}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}')
}

pub(super) async fn put_object(
    codec: &Codec,
    mut request: S3Request<PutObjectInput>,
) -> Answer<PutObjectOutput> {
    refuse_subresource(&request, &[])?;
    opaque_headers::restore(&mut request);
    let incoming = Incoming::try_from(&mut request.input)?;
    let input = &request.input;
    unsupported_feature(&[("appending", input.write_offset_bytes.is_some())])?;
    let bucket = admitted(&request)?;
    let about = headers::about(&request, &bucket)?;
    let condition = condition(input.if_match.as_ref(), input.if_none_match.as_ref())?;
    let bytes = input.content_length.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or_default();
    codec.objects.admit(&bucket, &input.key, bytes).await?;
    let sealed = codec.objects.seal(&bucket, encryption::wanted(&request)?)?;
    let sealer = codec.objects.sealer(sealed.as_ref(), encryption::key(&request)?.as_ref())?;
    let system = codec.objects.for_system(&bucket);
    let objects = system.as_deref().unwrap_or(&codec.objects);
    let arrived = incoming.receive(objects, &outcome(&request), None, None, sealer).await?;
    let (checksum, record) = (arrived.computed.checked.clone(), Arc::clone(&bucket.record));
    let listed = codec.objects.put(bucket, &input.key, arrived, about, &condition).await?;
    let tags = || headers::tags(&request.headers);
    let mut output = PutObjectOutput {
        e_tag: Some(ETag::Strong(listed.etag())),
        expiration: reads::expiration(&record.lifecycle, &input.key, &listed, tags),
        version_id: versions::written(&listed),
        ..PutObjectOutput::default()
    };
    Checksums::of(checksum.kind, &checksum.value).tell_put(&mut output);
    Ok(S3Response::with_headers(output, encryption::told(sealed.as_ref(), &request.headers)))
}

pub(super) async fn delete_object(
    codec: &Codec,
    request: S3Request<DeleteObjectInput>,
) -> Answer<DeleteObjectOutput> {
    refuse_subresource(&request, &["versionId"])?;
    let input = &request.input;
    let condition = with_attributes(
        condition(input.if_match.as_ref(), None)?,
        input.if_match_size,
        input.if_match_last_modified_time.as_ref(),
    );
    let bucket = admitted(&request)?;
    let bypasses = locks::bypasses(codec, &Asked::of(&request), &bucket, &input.key).await?;
    let (key, version) = (&input.key, input.version_id.as_deref());
    let removed = versions::delete(&codec.objects, bucket, key, version, &condition, bypasses).await?;
    Ok(S3Response::new(DeleteObjectOutput {
        delete_marker: removed.is_marker.then_some(true),
        version_id: removed.version,
        ..DeleteObjectOutput::default()
    }))
}

pub(super) async fn delete_objects(
    codec: &Codec,
    request: S3Request<DeleteObjectsInput>,
) -> Answer<DeleteObjectsOutput> {
    let bucket = admitted(&request)?;
    let quiet = request.input.delete.quiet == Some(true);
    let objects = &request.input.delete.objects;
    if objects.len() > 1_000 {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let asked = Asked::of(&request);
    let deletes = once(objects).into_iter().map(|object| delete_one(codec, &asked, bucket.clone(), object));
    // Futures that borrow the request are gathered first: a closure over them would have to be good for any request.
    let outcomes: Vec<_> =
        stream::iter(deletes.collect::<Vec<_>>()).buffered(DELETES_AT_ONCE).collect().await;
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for outcome in outcomes {
        match outcome {
            Ok((key, _)) if quiet || !key.chars().all(is_in_xml) => drop(key),
            Ok((key, removed)) => deleted.push(removed.told(key)),
            Err(error) => errors.push(error),
        }
    }
    let (deleted, errors) = (Some(deleted), (!errors.is_empty()).then_some(errors));
    Ok(S3Response::new(DeleteObjectsOutput { deleted, errors, ..DeleteObjectsOutput::default() }))
}

/// An object that is named twice is deleted once, and gets one delete marker.
fn once(objects: &[ObjectIdentifier]) -> Vec<&ObjectIdentifier> {
    let mut named = HashSet::new();
    objects.iter().filter(|object| named.insert((&object.key, &object.version_id))).collect()
}

async fn delete_one(
    codec: &Codec,
    asked: &Asked<'_>,
    bucket: Bucket,
    object: &ObjectIdentifier,
) -> Result<(String, versions::Removed), Error> {
    let (key, version) = (object.key.clone(), object.version_id.as_deref());
    let condition = object.e_tag.as_ref().map(|etag| match etag.value() {
        "*" => Condition::Present,
        etag => Condition::Etag(etag.to_owned()),
    });
    let action = if version.is_some() { "s3:DeleteObjectVersion" } else { "s3:DeleteObject" };
    let removed = async {
        check_key(&key)?;

        codec.access.check_one(asked, &bucket, AccessRequest { action, key: Some(&key), version }).await?;
        let bypasses = locks::bypasses(codec, asked, &bucket, &key).await?;
        let condition =
            with_attributes(condition.unwrap_or_default(), object.size, object.last_modified_time.as_ref());
        versions::delete(&codec.objects, bucket.clone(), &key, version, &condition, bypasses).await
    };
    match removed.await {
        Ok(removed) => Ok((key, removed)),
        Err(error) => Err(Error {
            code: Some(error.code().as_str().to_owned()),
            message: error.message().map(str::to_owned),
            key: Some(key.replace(|character: char| !is_in_xml(character), "\u{fffd}")),
            version_id: object.version_id.clone(),
        }),
    }
}

/// Refuses a key that no object can have. Those in addresses are checked by the codec.
fn check_key(key: &str) -> S3Result {
    match key {
        "" => Err(S3Error::new(S3ErrorCode::UserKeyMustBeSpecified)),
        key if !s3s::path::check_key(key) => Err(S3Error::new(S3ErrorCode::KeyTooLongError)),
        _ => Ok(()),
    }
}

/// Adds the size and the modification time that a deletion requires.
fn with_attributes(condition: Condition, bytes: Option<i64>, modified: Option<&Timestamp>) -> Condition {
    let modified_unix_s = modified.map(|at| OffsetDateTime::from(at.clone()).unix_timestamp());
    Condition::Attributes { bytes, modified_unix_s, and: Box::new(condition) }
}
