//! `ListObjects` and `ListObjectsV2`.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use lightningstor_sigv4::encode_path;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Result,
    dto::{
        CommonPrefix, ETag, EncodingType, ListObjectsInput, ListObjectsOutput, ListObjectsV2Input,
        ListObjectsV2Output, Object, ObjectStorageClass, Owner,
    },
};

use super::{
    Codec, OperationResult, PAGE_MAX, acls, authorized_bucket, checksums::checksum_algorithm_and_type,
    documents, page_size, reads::saturating_i64, refuse_misrouted_list, times::timestamp,
};
use crate::{
    catalog::Bucket,
    metadata::head::HeadSummary,
    objects::{Listing, ListingPage, Objects, Start},
};

/// Whether the client requested URL-encoded keys. XML cannot represent every character.
#[derive(Clone, Copy, Default)]
pub(super) struct Encoding(bool);

impl Encoding {
    pub(super) fn parse(encoding_type: Option<&EncodingType>) -> S3Result<Self> {
        match encoding_type.map(EncodingType::as_str) {
            None => Ok(Self(false)),
            Some("url") => Ok(Self(true)),
            Some(_) => {
                Err(S3Error::with_message(S3ErrorCode::InvalidArgument, "encoding-type: expected url"))
            }
        }
    }

    pub(super) fn encode(self, text: String) -> String {
        if self.0 { encode_path(&text) } else { text }
    }
}

fn object_to_dto((key, summary): (String, HeadSummary), encoding: Encoding, owner: Option<&Owner>) -> Object {
    let (checksum_algorithm, checksum_type) = checksum_algorithm_and_type(&summary);
    Object {
        checksum_algorithm,
        checksum_type,
        owner: owner.cloned(),
        key: Some(encoding.encode(key)),
        size: Some(saturating_i64(summary.bytes)),
        e_tag: Some(ETag::Strong(summary.etag())),
        last_modified: Some(timestamp(summary.modified_unix_ms)),
        storage_class: Some(ObjectStorageClass::from_static(summary.storage_class())),
        ..Object::default()
    }
}

pub(super) fn common_prefixes(prefixes: Vec<String>, encoding: Encoding) -> Option<Vec<CommonPrefix>> {
    let common = prefixes.into_iter().map(|prefix| CommonPrefix { prefix: Some(encoding.encode(prefix)) });
    Some(common.collect::<Vec<_>>()).filter(|common| !common.is_empty())
}

async fn list_page(objects: &Objects, bucket: &Bucket, listing: &Listing) -> S3Result<ListingPage> {
    // With `max-keys=0`, the page is empty and not marked as truncated.
    if listing.limit == 0 { Ok(ListingPage::default()) } else { Ok(objects.list(bucket, listing).await?) }
}

pub(super) fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// Version 1 of the listing API.
pub(super) async fn list_objects(
    codec: &Codec,
    request: S3Request<ListObjectsInput>,
) -> OperationResult<ListObjectsOutput> {
    refuse_misrouted_list(&request)?;
    let bucket = authorized_bucket(&request)?;
    let input = request.input;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let listing = Listing {
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: non_empty(input.delimiter.clone()),
        start: non_empty(input.marker.clone()).map_or(Start::First, Start::After),
        limit: page_size("max-keys", input.max_keys)?,
    };
    let page = list_page(&codec.objects, &bucket, &listing).await?;
    let is_truncated = page.next.is_some();
    let last_key = page.objects.last().map(|(key, _)| key.clone());
    // `NextMarker` is the last key or common prefix. It is only returned if the request has a delimiter.
    let last = last_key.max(page.prefixes.last().cloned());
    let next_marker = last.filter(|_| is_truncated && listing.delimiter.is_some());
    let owner = acls::owner(&bucket.record.project);
    let contents = page.objects.into_iter().map(|object| object_to_dto(object, encoding, Some(&owner)));
    let contents: Vec<_> = contents.collect();
    documents::listing(ListObjectsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(listing.prefix)),
        marker: Some(encoding.encode(input.marker.unwrap_or_default())),
        // Echo the requested value, even if it exceeds the maximum page size.
        max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
        is_truncated: Some(is_truncated),
        contents: Some(contents),
        common_prefixes: common_prefixes(page.prefixes, encoding),
        delimiter: listing.delimiter.map(|delimiter| encoding.encode(delimiter)),
        next_marker: next_marker.map(|marker| encoding.encode(marker)),
        encoding_type: input.encoding_type,
        ..ListObjectsOutput::default()
    })
}

pub(super) async fn list_objects_v2(
    codec: &Codec,
    request: S3Request<ListObjectsV2Input>,
) -> OperationResult<ListObjectsV2Output> {
    let bucket = authorized_bucket(&request)?;
    let input = request.input;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let start = match (&input.continuation_token, non_empty(input.start_after.clone())) {
        (Some(token), _) => Start::Next(decode_continuation_token(token)?),
        (None, Some(key)) => Start::After(key),
        (None, None) => Start::First,
    };
    let listing = Listing {
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: non_empty(input.delimiter.clone()),
        start,
        limit: page_size("max-keys", input.max_keys)?,
    };
    let page = list_page(&codec.objects, &bucket, &listing).await?;
    let key_count = page.objects.len() + page.prefixes.len();
    let owner = (input.fetch_owner == Some(true)).then(|| acls::owner(&bucket.record.project));
    let contents = page.objects.into_iter().map(|object| object_to_dto(object, encoding, owner.as_ref()));
    let contents: Vec<_> = contents.collect();
    documents::listing(ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(listing.prefix)),
        max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
        key_count: Some(i32::try_from(key_count).unwrap_or(PAGE_MAX)),
        continuation_token: input.continuation_token,
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.map(|next| URL_SAFE_NO_PAD.encode(next)),
        contents: Some(contents),
        common_prefixes: common_prefixes(page.prefixes, encoding),
        delimiter: listing.delimiter.map(|delimiter| encoding.encode(delimiter)),
        encoding_type: input.encoding_type,
        start_after: input.start_after.map(|key| encoding.encode(key)),
        ..ListObjectsV2Output::default()
    })
}

/// Decodes a continuation token into the position at which the page starts.
pub(super) fn decode_continuation_token(token: &str) -> S3Result<Bytes> {
    let start = URL_SAFE_NO_PAD.decode(token);
    start.map(Bytes::from).map_err(|_malformed| {
        S3Error::with_message(S3ErrorCode::InvalidArgument, "The continuation token provided is incorrect")
    })
}
