//! Lists of objects, in both of S3's forms.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use lightningstor_sigv4::encode_path;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        CommonPrefix, ETag, EncodingType, ListObjectsInput, ListObjectsOutput, ListObjectsV2Input,
        ListObjectsV2Output, Object, ObjectStorageClass, Owner,
    },
};

use super::{
    Answer, Codec, PAGE_MAX, acls, admitted, checksums::checksum_told, page_size, reads::signed,
    refuse_other_list, times::timestamp,
};
use crate::{
    catalog::Bucket,
    metadata::head::Listed,
    objects::{Listing, ListingPage, Objects, Start},
};

/// How a client wants texts: XML cannot say every character.
#[derive(Clone, Copy, Default)]
pub(super) struct Encoding(bool);

impl Encoding {
    pub(super) fn of(wanted: Option<&EncodingType>) -> S3Result<Self> {
        match wanted.map(EncodingType::as_str) {
            None => Ok(Self(false)),
            Some("url") => Ok(Self(true)),
            Some(_) => {
                Err(S3Error::with_message(S3ErrorCode::InvalidArgument, "encoding-type: expected url"))
            }
        }
    }

    pub(super) fn text(self, text: String) -> String {
        if self.0 { encode_path(&text) } else { text }
    }
}

fn object((key, listed): (String, Listed), encoding: Encoding, owner: Option<&Owner>) -> Object {
    let (checksum_algorithm, checksum_type) = checksum_told(&listed);
    Object {
        checksum_algorithm,
        checksum_type,
        owner: owner.cloned(),
        key: Some(encoding.text(key)),
        size: Some(signed(listed.bytes)),
        e_tag: Some(ETag::Strong(listed.etag())),
        last_modified: Some(timestamp(listed.modified_unix_ms)),
        storage_class: Some(ObjectStorageClass::from_static(listed.storage_class())),
        ..Object::default()
    }
}

pub(super) fn common(prefixes: Vec<String>, encoding: Encoding) -> Option<Vec<CommonPrefix>> {
    let common = prefixes.into_iter().map(|prefix| CommonPrefix { prefix: Some(encoding.text(prefix)) });
    Some(common.collect::<Vec<_>>()).filter(|common| !common.is_empty())
}

async fn page(objects: &Objects, bucket: &Bucket, listing: &Listing) -> S3Result<ListingPage> {
    // Who wants nothing is told nothing, and not that there is more.
    if listing.limit == 0 { Ok(ListingPage::default()) } else { Ok(objects.list(bucket, listing).await?) }
}

pub(super) fn some(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// The first version of lists.
pub(super) async fn list_objects(
    codec: &Codec,
    request: S3Request<ListObjectsInput>,
) -> Answer<ListObjectsOutput> {
    refuse_other_list(&request)?;
    let bucket = admitted(&request)?;
    let input = request.input;
    let encoding = Encoding::of(input.encoding_type.as_ref())?;
    let listing = Listing {
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: some(input.delimiter.clone()),
        start: some(input.marker.clone()).map_or(Start::First, Start::Behind),
        limit: page_size("max-keys", input.max_keys)?,
    };
    let page = page(&codec.objects, &bucket, &listing).await?;
    let is_truncated = page.next.is_some();
    let last_key = page.objects.last().map(|(key, _)| key.clone());
    // The last one of either kind; only a client that folds is told.
    let last = last_key.max(page.prefixes.last().cloned());
    let next_marker = last.filter(|_| is_truncated && listing.delimiter.is_some());
    let owner = acls::owner(&bucket.record.project);
    let contents = page.objects.into_iter().map(|listed| object(listed, encoding, Some(&owner)));
    let contents: Vec<_> = contents.collect();
    Ok(S3Response::new(ListObjectsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.text(listing.prefix)),
        marker: Some(encoding.text(input.marker.unwrap_or_default())),
        // What was asked for, also where a page never has so many.
        max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
        is_truncated: Some(is_truncated),
        contents: Some(contents),
        common_prefixes: common(page.prefixes, encoding),
        delimiter: listing.delimiter.map(|delimiter| encoding.text(delimiter)),
        next_marker: next_marker.map(|marker| encoding.text(marker)),
        encoding_type: input.encoding_type,
        ..ListObjectsOutput::default()
    }))
}

pub(super) async fn list_objects_v2(
    codec: &Codec,
    request: S3Request<ListObjectsV2Input>,
) -> Answer<ListObjectsV2Output> {
    let bucket = admitted(&request)?;
    let input = request.input;
    let encoding = Encoding::of(input.encoding_type.as_ref())?;
    let start = match (&input.continuation_token, some(input.start_after.clone())) {
        (Some(token), _) => Start::Next(position(token)?),
        (None, Some(key)) => Start::Behind(key),
        (None, None) => Start::First,
    };
    let listing = Listing {
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: some(input.delimiter.clone()),
        start,
        limit: page_size("max-keys", input.max_keys)?,
    };
    let page = page(&codec.objects, &bucket, &listing).await?;
    let told = page.objects.len() + page.prefixes.len();
    let owner = (input.fetch_owner == Some(true)).then(|| acls::owner(&bucket.record.project));
    let contents = page.objects.into_iter().map(|listed| object(listed, encoding, owner.as_ref()));
    let contents: Vec<_> = contents.collect();
    Ok(S3Response::new(ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(encoding.text(listing.prefix)),
        max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
        key_count: Some(i32::try_from(told).unwrap_or(PAGE_MAX)),
        continuation_token: input.continuation_token,
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.map(|next| URL_SAFE_NO_PAD.encode(next)),
        contents: Some(contents),
        common_prefixes: common(page.prefixes, encoding),
        delimiter: listing.delimiter.map(|delimiter| encoding.text(delimiter)),
        encoding_type: input.encoding_type,
        start_after: input.start_after.map(|key| encoding.text(key)),
        ..ListObjectsV2Output::default()
    }))
}

/// Where a continuation token says that the page starts.
pub(super) fn position(token: &str) -> S3Result<Bytes> {
    let start = URL_SAFE_NO_PAD.decode(token);
    start.map(Bytes::from).map_err(|_malformed| {
        S3Error::with_message(S3ErrorCode::InvalidArgument, "The continuation token provided is incorrect")
    })
}
