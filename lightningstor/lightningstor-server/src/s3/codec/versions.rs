//! S3 operations on object versions.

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
    Codec, OperationResult, PAGE_MAX, acls, authorized_bucket,
    checksums::checksum_algorithm_and_type,
    documents::{self, Writer},
    lists::{Encoding, common_prefixes, non_empty},
    page_size,
    reads::saturating_i64,
    times::{http_date, timestamp},
};
use crate::{
    catalog::Bucket,
    metadata::{
        head::{Head, HeadSummary, VersionId},
        records::{BucketRecord, Versioning},
    },
    objects::{BucketSettings as _, Condition, ObjectError, Objects, VersionPage, VersionQuery},
};

const DELETE_MARKER: HeaderName = HeaderName::from_static("x-amz-delete-marker");
const VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");

/// Parses a request's `versionId`.
pub(super) fn parse_id(text: Option<&str>) -> S3Result<Option<VersionId>> {
    if text == Some("") {
        return Err(ObjectError::InvalidVersion.into());
    }
    Ok(text.map(VersionId::from_request))
}

/// The version ID for a response, or `None` if versioning was never enabled on the bucket.
pub(super) fn response_id(bucket: &Bucket, summary: &HeadSummary) -> Option<String> {
    bucket.record.versioning.map(|_| summary.version().to_string())
}

/// The version ID for the response to a write.
pub(super) fn write_response_id(summary: &HeadSummary) -> Option<String> {
    (summary.sequence > 0).then(|| summary.version().to_string())
}

/// Loads the head of the requested version. For a delete marker, returns an error with the delete marker
/// headers.
pub(super) async fn head(
    objects: &Objects,
    bucket: &Bucket,
    key: &str,
    version: Option<&str>,
) -> S3Result<Head> {
    let version = parse_id(version)?;
    let head = objects.version_or_marker(bucket, key, version).await?;
    if !head.summary.is_marker {
        return Ok(head);
    }
    let mut error =
        S3Error::from(if version.is_some() { ObjectError::DeleteMarker } else { ObjectError::NoObject });
    error.set_headers(delete_marker_headers(&head.summary, version.is_some()));
    Err(error)
}

/// The headers of the error response for a read that finds a delete marker, either as the current version or
/// by its ID.
fn delete_marker_headers(marker: &HeadSummary, by_version_id: bool) -> HeaderMap {
    let base_headers = [
        (CONTENT_TYPE, Some(HeaderValue::from_static("application/xml"))),
        (DELETE_MARKER, Some(HeaderValue::from_static("true"))),
        (VERSION_ID, HeaderValue::try_from(marker.version().to_string()).ok()),
    ];
    let version_headers = [
        (ALLOW, Some(HeaderValue::from_static("DELETE"))),
        (LAST_MODIFIED, http_date(&timestamp(marker.modified_unix_ms))),
    ];
    let all = base_headers.into_iter().chain(version_headers.into_iter().filter(|_| by_version_id));
    all.filter_map(|(name, value)| Some((name, value?))).collect()
}

pub(super) async fn get_bucket_versioning(
    _codec: &Codec,
    request: S3Request<GetBucketVersioningInput>,
) -> OperationResult<GetBucketVersioningOutput> {
    let status = authorized_bucket(&request)?.record.versioning.map(|versioning| match versioning {
        Versioning::Enabled => BucketVersioningStatus::ENABLED,
        Versioning::Suspended => BucketVersioningStatus::SUSPENDED,
    });
    let status = status.map(BucketVersioningStatus::from_static);
    Ok(S3Response::new(GetBucketVersioningOutput { status, ..GetBucketVersioningOutput::default() }))
}

pub(super) async fn put_bucket_versioning(
    codec: &Codec,
    request: S3Request<PutBucketVersioningInput>,
) -> OperationResult<PutBucketVersioningOutput> {
    let versioning = parse_configuration(&request.input.versioning_configuration)?;
    let change = |record: &mut BucketRecord| record.set_versioning(versioning);
    codec.objects.try_configure(&authorized_bucket(&request)?, change).await?;
    Ok(S3Response::new(PutBucketVersioningOutput {}))
}

fn parse_configuration(dto: &VersioningConfiguration) -> S3Result<Versioning> {
    let has_mfa_delete = dto.mfa_delete.as_ref().is_some_and(|mfa| mfa.as_str() == "Enabled");
    super::unsupported_feature(&[("MFA delete", has_mfa_delete)])?;
    match dto.status.as_ref().map(BucketVersioningStatus::as_str) {
        Some(BucketVersioningStatus::ENABLED) => Ok(Versioning::Enabled),
        Some(BucketVersioningStatus::SUSPENDED) => Ok(Versioning::Suspended),
        _ => Err(S3Error::new(S3ErrorCode::IllegalVersioningConfigurationException)),
    }
}

/// The version that a delete request removed, or the delete marker that it created.
#[derive(Debug, Default)]
pub(super) struct DeleteOutcome {
    pub(super) version: Option<String>,
    /// The created or removed version is a delete marker.
    pub(super) is_marker: bool,
    /// The request named a version ID, so the version was permanently deleted.
    is_permanent: bool,
}

pub(super) async fn delete(
    objects: &Objects,
    bucket: Bucket,
    key: &str,
    version: Option<&str>,
    condition: &Condition,
    bypass_governance: bool,
) -> S3Result<DeleteOutcome> {
    let Some(version) = parse_id(version)? else {
        let marker = objects.delete(bucket, key, condition).await?;
        let version = marker.map(|marker| marker.to_string());
        return Ok(DeleteOutcome { is_marker: version.is_some(), version, is_permanent: false });
    };

    let deleted = objects.delete_version(&bucket, key, version, bypass_governance, condition).await?;
    let version = deleted.as_ref().map_or(version, HeadSummary::version);
    let is_marker = deleted.is_some_and(|deleted| deleted.is_marker);
    Ok(DeleteOutcome { version: Some(version.to_string()), is_marker, is_permanent: true })
}

impl DeleteOutcome {
    /// Converts the outcome into an entry of a `DeleteObjects` response.
    pub(super) fn into_dto(self, key: String) -> DeletedObject {
        let Self { version, is_marker, is_permanent } = self;
        DeletedObject {
            key: Some(key),
            delete_marker: is_marker.then_some(true),
            delete_marker_version_id: version.clone().filter(|_| is_marker),
            version_id: version.filter(|_| is_permanent),
        }
    }
}

/// Serializes one entry of a version listing: a version or a delete marker.
fn write_entry(
    writer: &mut Writer<'_>,
    (key, summary, is_latest): (String, HeadSummary, bool),
    encoding: Encoding,
    owner: &Owner,
) -> SerResult {
    let key = Some(encoding.encode(key));
    let version_id = Some(summary.version().to_string());
    let last_modified = Some(timestamp(summary.modified_unix_ms));
    let owner = Some(owner.clone());
    let is_latest = Some(is_latest);
    if summary.is_marker {
        let marker = DeleteMarkerEntry { key, version_id, last_modified, owner, is_latest };
        return writer.content("DeleteMarker", &marker);
    }
    let (checksum_algorithm, checksum_type) = checksum_algorithm_and_type(&summary);
    let version = ObjectVersion {
        checksum_algorithm,
        checksum_type,
        key,
        version_id,
        last_modified,
        owner,
        is_latest,
        size: Some(saturating_i64(summary.bytes)),
        e_tag: Some(ETag::Strong(summary.etag())),
        storage_class: Some(ObjectVersionStorageClass::from_static(summary.storage_class())),
        ..ObjectVersion::default()
    };
    writer.content("Version", &version)
}

/// Serializes the entries itself: `s3s` would write versions and delete markers as two lists, which loses
/// their relative order.
pub(super) async fn list_object_versions(
    codec: &Codec,
    request: S3Request<ListObjectVersionsInput>,
) -> OperationResult<ListObjectVersionsOutput> {
    let bucket = authorized_bucket(&request)?;
    let owner = acls::owner(&bucket.record.project);
    let input = request.input;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let version = non_empty(input.version_id_marker.clone());
    if version.is_some() && non_empty(input.key_marker.clone()).is_none() {
        let message = "A version-id marker cannot be specified without a key marker.";
        return Err(S3Error::with_message(S3ErrorCode::InvalidArgument, message));
    }
    let version =
        version.map(|text| text.parse()).transpose().map_err(|_unreadable| ObjectError::InvalidVersion)?;
    let query = VersionQuery {
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: non_empty(input.delimiter.clone()),
        start_after: non_empty(input.key_marker.clone()).map(|key| (key, version)),
        limit: page_size("max-keys", input.max_keys)?,
    };
    let page = match query.limit {
        0 => VersionPage::default(),
        _ => codec.objects.list_versions(&bucket, &query).await?,
    };
    let VersionPage { versions, prefixes, last } = page;
    let (next_key, next_version) = last.unzip();
    let output = ListObjectVersionsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(query.prefix)),
        key_marker: Some(encoding.encode(input.key_marker.unwrap_or_default())),
        version_id_marker: input.version_id_marker,
        max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
        is_truncated: Some(next_key.is_some()),
        next_key_marker: next_key.map(|key| encoding.encode(key)),
        next_version_id_marker: next_version.flatten().map(|version| version.to_string()),
        common_prefixes: common_prefixes(prefixes, encoding),
        delimiter: query.delimiter.map(|delimiter| encoding.encode(delimiter)),
        encoding_type: input.encoding_type,
        ..ListObjectVersionsOutput::default()
    };
    let mut response = documents::xml_response("ListVersionsResult", output, |writer| {
        versions.into_iter().try_for_each(|version| write_entry(writer, version, encoding, &owner))
    })?;
    // `s3s` would refuse control characters in the prefixes and markers.
    response.output = ListObjectVersionsOutput::default();
    Ok(response)
}
