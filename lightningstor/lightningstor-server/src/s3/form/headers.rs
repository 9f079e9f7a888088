//! Converts form fields into the equivalent upload headers.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{HOST, REFERER, USER_AGENT},
};
use s3s::{
    dto::Tagging,
    xml::{Deserialize as _, Deserializer},
};

use super::error::FormError;
use crate::{metadata::head::TAGS, rules::tags, s3::codec::normalize_document};

/// Fields that become headers of the same name. Other fields do not describe the object or belong to the
/// signature. This is an allowlist so that a header cannot turn the upload into another operation, such as a
/// copy.
const NAMES: [&str; 12] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
    "x-amz-acl",
    "x-amz-expected-bucket-owner",
    "x-amz-storage-class",
    TAGS,
    "x-amz-website-redirect-location",
];
const PREFIXES: [&str; 5] = [
    USER_METADATA_PREFIX,
    "x-amz-checksum-",
    "x-amz-grant-",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
];
const USER_METADATA_PREFIX: &str = "x-amz-meta-";

/// Builds the upload's headers. Of `request_headers`, only a few that bucket policies can refer to are
/// carried over.
pub(super) fn from_fields(
    fields: &[(String, String)],
    request_headers: &HeaderMap,
) -> Result<HeaderMap, FormError> {
    let forwarded_names = [HOST, REFERER, USER_AGENT].into_iter();
    let mut headers: HeaderMap = forwarded_names
        .filter_map(|name| request_headers.get(&name).map(|value| (name, value.clone())))
        .collect();
    for (field, value) in fields {
        let lower = field.to_ascii_lowercase();
        let is_user_metadata = lower.starts_with(USER_METADATA_PREFIX);
        // Browsers send every field, including blank ones.
        if value.is_empty() && !is_user_metadata {
            continue;
        }
        let (name, value) = match lower.as_str() {
            "acl" => ("x-amz-acl", value.clone()),
            "tagging" => (TAGS, tagging_header(value)?),
            name if is_user_metadata => (name, encode_multiline(value)),
            name if is_header(name) => (name, value.clone()),
            _ => continue,
        };
        let name = HeaderName::from_bytes(name.as_bytes()).ok();
        let value = HeaderValue::from_bytes(value.as_bytes()).ok();
        let (name, value) = name.zip(value).ok_or_else(|| FormError::InvalidField(field.clone()))?;
        if headers.insert(name, value).is_some() {
            return Err(FormError::DuplicateField(field.clone()));
        }
    }
    Ok(headers)
}

fn is_header(name: &str) -> bool {
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(*prefix))
}

/// Encodes a value with line breaks or other control characters as AWS does (RFC 2047), because a header
/// cannot contain them.
fn encode_multiline(value: &str) -> String {
    match value.bytes().any(|byte| byte.is_ascii_control()) {
        true => format!("=?UTF-8?B?{}?=", STANDARD.encode(value)),
        false => value.to_owned(),
    }
}

/// Converts the `tagging` field, which holds the XML of `PutObjectTagging`, into the header format.
fn tagging_header(xml: &str) -> Result<String, FormError> {
    let document =
        normalize_document(Bytes::copy_from_slice(xml.as_bytes())).map_err(|_fault| FormError::Tagging)?;
    let mut xml = Deserializer::new(&document);
    let tagging = Tagging::deserialize(&mut xml).map_err(|_xml| FormError::Tagging)?;
    xml.expect_eof().map_err(|_xml| FormError::Tagging)?;
    let text = |text: Option<String>| text.unwrap_or_default();
    let tags = tagging.tag_set.into_iter().map(|tag| (text(tag.key), text(tag.value)));
    Ok(tags::format(&tags.collect()))
}
