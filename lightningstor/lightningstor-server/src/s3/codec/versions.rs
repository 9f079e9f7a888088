//! Versions of objects, in the words of the codec.

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{ALLOW, CONTENT_TYPE, LAST_MODIFIED},
};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        BucketVersioningStatus, DeleteMarkerEntry, DeletedObject, ETag, GetBucketVersioningInput,
        GetBucketVersioningOutput, ListObjectVersionsInput, ListObjectVersionsOutput, ObjectVersion,
        ObjectVersionStorageClass, Owner, PutBucketVersioningInput, PutBucketVersioningOutput,
        VersioningConfiguration,
    },
    xml::SerResult,
};

use super::{
    Answer, Codec, PAGE_MAX, acls, admitted,
    checksums::checksum_told,
    documents::{self, Writer},
    lists::{Encoding, common, some},
    page_size,
    reads::signed,
    times::{http_date, timestamp},
};
use crate::{
    catalog::Bucket,
    metadata::{
        head::{Head, Listed, VersionId},
        records::{BucketRecord, Versioning},
    },
    objects::{Condition, History, HistoryPage, ObjectError, Objects},
};

const DELETE_MARKER: HeaderName = HeaderName::from_static("x-amz-delete-marker");
const VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");

/// Which version a request names.
pub(super) fn wanted(text: Option<&str>) -> S3Result<Option<VersionId>> {
    if text == Some("") {
        return Err(ObjectError::InvalidVersion.into());
    }
    Ok(text.map(VersionId::requested))
}

/// The version id that a client is shown. In a bucket that never had versions, none.
pub(super) fn shown(bucket: &Bucket, listed: &Listed) -> Option<String> {
    bucket.record.versioning.map(|_| listed.version().to_string())
}

/// The version id that a client is shown of a version that it has just written.
pub(super) fn written(listed: &Listed) -> Option<String> {
    (listed.turn > 0).then(|| listed.version().to_string())
}

/// The head of the version that a request names. A delete marker is an error of its own.
pub(super) async fn head(
    objects: &Objects,
    bucket: &Bucket,
    key: &str,
    version: Option<&str>,
) -> S3Result<Head> {
    let version = wanted(version)?;
    let error = match objects.version(bucket, key, version).await {
        Ok(head) => return Ok(head),
        Err(error) => error,
    };
    let may_be_deleted = matches!(error, ObjectError::Marker | ObjectError::NoObject);
    let marker = match bucket.record.versioning.filter(|_| may_be_deleted) {
        Some(_) => Box::pin(objects.marker(bucket, key, version)).await?,
        None => None,
    };
    let mut error = S3Error::from(error);
    if let Some(marker) = marker {
        error.set_headers(told_of_deletion(&marker, version.is_some()));
    }
    Err(error)
}

/// What stands beside the error for who asks for an object that was deleted, or for the deletion itself.
fn told_of_deletion(marker: &Listed, is_named: bool) -> HeaderMap {
    let own = [
        (CONTENT_TYPE, Some(HeaderValue::from_static("application/xml"))),
        (DELETE_MARKER, Some(HeaderValue::from_static("true"))),
        (VERSION_ID, HeaderValue::try_from(marker.version().to_string()).ok()),
    ];
    let named = [
        (ALLOW, Some(HeaderValue::from_static("DELETE"))),
        (LAST_MODIFIED, http_date(&timestamp(marker.modified_unix_ms))),
    ];
    let all = own.into_iter().chain(named.into_iter().filter(|_| is_named));
    all.filter_map(|(name, value)| Some((name, value?))).collect()
}

pub(super) async fn get_bucket_versioning(
    _codec: &Codec,
    request: S3Request<GetBucketVersioningInput>,
) -> Answer<GetBucketVersioningOutput> {
    let status = admitted(&request)?.record.versioning.map(|versioning| match versioning {
        Versioning::Enabled => BucketVersioningStatus::ENABLED,
        Versioning::Suspended => BucketVersioningStatus::SUSPENDED,
    });
    let status = status.map(BucketVersioningStatus::from_static);
    Ok(S3Response::new(GetBucketVersioningOutput { status, ..GetBucketVersioningOutput::default() }))
}

pub(super) async fn put_bucket_versioning(
    codec: &Codec,
    request: S3Request<PutBucketVersioningInput>,
) -> Answer<PutBucketVersioningOutput> {
    let versioning = configuration(&request.input.versioning_configuration)?;
    let change = |record: &mut BucketRecord| record.set_versioning(versioning);
    codec.objects.try_configure(&admitted(&request)?, change).await?;
    Ok(S3Response::new(PutBucketVersioningOutput {}))
}

fn configuration(wanted: &VersioningConfiguration) -> S3Result<Versioning> {
    super::unsupported_feature(&[(
        "MFA delete",
        wanted.mfa_delete.as_ref().is_some_and(|mfa| mfa.as_str() == "Enabled"),
    )])?;
    match wanted.status.as_ref().map(BucketVersioningStatus::as_str) {
        Some(BucketVersioningStatus::ENABLED) => Ok(Versioning::Enabled),
        Some(BucketVersioningStatus::SUSPENDED) => Ok(Versioning::Suspended),
        _ => Err(S3Error::new(S3ErrorCode::IllegalVersioningConfigurationException)),
    }
}

/// What a deletion has deleted, or written.
#[derive(Debug, Default)]
pub(super) struct Removed {
    pub(super) version: Option<String>,
    /// The version says that the object is deleted, or has said so.
    pub(super) is_marker: bool,
    /// It was asked for by its id, and is gone.
    is_gone: bool,
}

pub(super) async fn delete(
    objects: &Objects,
    bucket: Bucket,
    key: &str,
    version: Option<&str>,
    condition: &Condition,
    bypasses: bool,
) -> S3Result<Removed> {
    let Some(version) = wanted(version)? else {
        let marker = objects.delete(bucket, key, condition).await?;
        let version = marker.map(|marker| marker.to_string());
        return Ok(Removed { is_marker: version.is_some(), version, is_gone: false });
    };

    let deleted = objects.delete_version(&bucket, key, version, bypasses, condition).await?;
    let version = deleted.as_ref().map_or(version, Listed::version);
    let is_marker = deleted.is_some_and(|deleted| deleted.is_marker);
    Ok(Removed { version: Some(version.to_string()), is_marker, is_gone: true })
}

impl Removed {
    /// As the answer for several objects tells it.
    pub(super) fn told(self, key: String) -> DeletedObject {
        let Self { version, is_marker, is_gone } = self;
        DeletedObject {
            key: Some(key),
            delete_marker: is_marker.then_some(true),
            delete_marker_version_id: version.clone().filter(|_| is_marker),
            version_id: version.filter(|_| is_gone),
        }
    }
}

/// Writes a version, or a deletion, as a list tells it; whether it is the newest of its key.
fn write(
    writer: &mut Writer<'_>,
    (key, listed, is_latest): (String, Listed, bool),
    encoding: Encoding,
    owner: &Owner,
) -> SerResult {
    let (key, version_id) = (Some(encoding.text(key)), Some(listed.version().to_string()));
    let (last_modified, owner) = (Some(timestamp(listed.modified_unix_ms)), Some(owner.clone()));
    let is_latest = Some(is_latest);
    if listed.is_marker {
        let marker = DeleteMarkerEntry { key, version_id, last_modified, owner, is_latest };
        return writer.content("DeleteMarker", &marker);
    }
    let (checksum_algorithm, checksum_type) = checksum_told(&listed);
    let version = ObjectVersion {
        checksum_algorithm,
        checksum_type,
        key,
        version_id,
        last_modified,
        owner,
        is_latest,
        size: Some(signed(listed.bytes)),
        e_tag: Some(ETag::Strong(listed.etag())),
        storage_class: Some(ObjectVersionStorageClass::from_static(listed.storage_class())),
        ..ObjectVersion::default()
    };
    writer.content("Version", &version)
}

/// The codec would write two lists. Only one tells what was before a deletion, and what came behind it.
pub(super) async fn list_object_versions(
    codec: &Codec,
    request: S3Request<ListObjectVersionsInput>,
) -> Answer<ListObjectVersionsOutput> {
    let bucket = admitted(&request)?;
    let owner = acls::owner(&bucket.record.project);
    let input = request.input;
    let encoding = Encoding::of(input.encoding_type.as_ref())?;
    let version = some(input.version_id_marker.clone());
    if version.is_some() && some(input.key_marker.clone()).is_none() {
        let words = "A version-id marker cannot be specified without a key marker.";
        return Err(S3Error::with_message(S3ErrorCode::InvalidArgument, words));
    }
    let version =
        version.map(|text| text.parse()).transpose().map_err(|_unreadable| ObjectError::InvalidVersion)?;
    let history = History {
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: some(input.delimiter.clone()),
        behind: some(input.key_marker.clone()).map(|key| (key, version)),
        limit: page_size("max-keys", input.max_keys)?,
    };
    let page = match history.limit {
        0 => HistoryPage::default(),
        _ => codec.objects.history(&bucket, &history).await?,
    };
    let HistoryPage { versions, prefixes, last } = page;
    let (next_key, next_version) = last.unzip();
    let output = ListObjectVersionsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.text(history.prefix)),
        key_marker: Some(encoding.text(input.key_marker.unwrap_or_default())),
        version_id_marker: input.version_id_marker,
        max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
        is_truncated: Some(next_key.is_some()),
        next_key_marker: next_key.map(|key| encoding.text(key)),
        next_version_id_marker: next_version.flatten().map(|version| version.to_string()),
        common_prefixes: common(prefixes, encoding),
        delimiter: history.delimiter.map(|delimiter| encoding.text(delimiter)),
        encoding_type: input.encoding_type,
        ..ListObjectVersionsOutput::default()
    };
    documents::answer("ListVersionsResult", output, |writer| {
        versions.into_iter().try_for_each(|version| write(writer, version, encoding, &owner))
    })
}
