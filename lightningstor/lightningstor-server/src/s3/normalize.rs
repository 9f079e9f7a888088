//! Strips the signature and transport details from a request, and resolves or rejects ambiguities in the
//! rest.

use std::collections::HashSet;

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Uri,
    header::{
        AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE, RANGE,
    },
    request::Parts,
};
use lightningstor_sigv4::{Algorithm, decode_value};
use s3s::{S3Error, S3ErrorCode, dto::Range};
use time::{OffsetDateTime, format_description::well_known::Rfc2822};

use crate::storage::digests::compute;

/// Signature and transport headers, which later stages do not use.
static STRIPPED_HEADERS: [HeaderName; 7] = [
    AUTHORIZATION,
    HeaderName::from_static("x-amz-content-sha256"),
    HeaderName::from_static("x-amz-date"),
    HeaderName::from_static("x-amz-decoded-content-length"),
    HeaderName::from_static("x-amz-security-token"),
    HeaderName::from_static("x-amz-trailer"),
    HeaderName::from_static("x-amz-sdk-checksum-algorithm"),
];
static DATE_CONDITIONS: [HeaderName; 4] = [
    IF_MODIFIED_SINCE,
    IF_UNMODIFIED_SINCE,
    HeaderName::from_static("x-amz-copy-source-if-modified-since"),
    HeaderName::from_static("x-amz-copy-source-if-unmodified-since"),
];
/// The query parameters that make up a presigned URL's signature.
const SIGNATURE_PARAMETERS: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
    "x-amz-sdk-checksum-algorithm",
];

/// Normalizes a request. `bytes` is the decoded length of an `aws-chunked` payload.
pub(super) fn strip(request: &mut Parts, bytes: Option<u64>) -> Result<(), S3Error> {
    let (uri, query_headers) = without_signature(&request.uri)?;
    request.uri = uri;
    let headers = &mut request.headers;
    for (name, value) in query_headers {
        // A presigned URL may carry headers in its query. Different values in both are ambiguous.
        if headers.insert(&name, value.clone()).is_some_and(|header| header != value) {
            return Err(invalid_request(format!("{name} is in the query and in a header")));
        }
    }
    STRIPPED_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
    // As in AWS, a multi-range or malformed `Range` is ignored and the whole object is returned.
    let is_range = |range: &HeaderValue| range.to_str().is_ok_and(|range| Range::parse(range).is_ok());
    if headers.get(RANGE).is_some_and(|range| !is_range(range)) {
        headers.remove(RANGE);
    }
    // A precondition with an invalid date is ignored (RFC 9110 §13.1.3 and §13.1.4).
    for name in &DATE_CONDITIONS {
        if let Some(date) = headers.remove(name).as_ref().and_then(http_date) {
            headers.insert(name, date);
        }
    }
    // An invalid precondition on a delete is left in place, so that it is rejected later.
    if request.method == Method::DELETE {
        for name in ["x-amz-if-match-last-modified-time", "x-amz-if-match-initiated-time"] {
            if let Some(date) = headers.get(name).and_then(http_date) {
                headers.insert(name, date);
            }
        }
    }
    if let Some(bytes) = bytes {
        headers.insert(CONTENT_LENGTH, HeaderValue::from(bytes));
        strip_aws_chunked(headers);
    }
    Ok(())
}

/// Removes `aws-chunked` from `Content-Encoding`, because it describes the transport and not the object.
fn strip_aws_chunked(headers: &mut HeaderMap) {
    let encodings = headers.get_all(CONTENT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let encodings: Vec<_> = encodings.flat_map(|value| value.split(',')).map(str::trim).collect();
    let retained: Vec<_> =
        encodings.into_iter().filter(|name| !name.eq_ignore_ascii_case("aws-chunked")).collect();
    let retained = retained.join(",");
    headers.remove(CONTENT_ENCODING);
    if let Some(retained) =
        HeaderValue::from_bytes(retained.as_bytes()).ok().filter(|retained| !retained.is_empty())
    {
        headers.insert(CONTENT_ENCODING, retained);
    }
}

type QueryHeaders = Vec<(HeaderName, HeaderValue)>;

/// Removes the signature parameters from the URI, and extracts the other `x-amz-*` parameters as headers.
fn without_signature(uri: &Uri) -> Result<(Uri, QueryHeaders), S3Error> {
    let Some(query) = uri.query() else { return Ok((uri.clone(), Vec::new())) };
    let mut retained = Vec::new();
    let mut headers = Vec::new();
    let mut seen = HashSet::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let text = |text: &str| decode_value(text).ok_or_else(|| S3Error::new(S3ErrorCode::InvalidURI));
        let name = text(name)?;
        let value = text(value)?;
        let lower = name.to_ascii_lowercase();
        if !seen.insert(name) {
            return Err(invalid_request(format!("duplicate parameter {lower}")));
        }
        // A URL may be presigned before its data exists, and clients then include the checksum of an empty
        // body. AWS ignores it too.
        if SIGNATURE_PARAMETERS.contains(&lower.as_str()) || is_empty_checksum(&lower, &value) {
            continue;
        }
        if lower.starts_with("x-amz-") {
            let header =
                HeaderName::try_from(&lower).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            headers
                .push(header.ok_or_else(|| invalid_request(format!("{lower} is not a valid header value")))?);
        } else {
            retained.push(pair);
        }
    }
    let separator = if retained.is_empty() { "" } else { "?" };
    let path = format!("{}{separator}{}", uri.path(), retained.join("&"));
    let uri = path.parse().map_err(|_invalid| S3Error::new(S3ErrorCode::InvalidURI))?;
    Ok((uri, headers))
}

/// Whether a parameter is the checksum of an empty body.
fn is_empty_checksum(name: &str, value: &str) -> bool {
    let checksum = Algorithm::of_header(name).and_then(|algorithm| algorithm.parse(value));
    checksum.is_some_and(|checksum| compute(checksum.algorithm, &[]) == Some(checksum.value))
}

/// Percent-decodes a path or path segment once. Unlike in a query, `+` is not a space.
pub(super) fn decode_path(text: &str) -> Result<String, S3Error> {
    let invalid = || S3Error::new(S3ErrorCode::InvalidURI);
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        rest = tail;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let (digits, tail) = rest.split_at_checked(2).ok_or_else(invalid)?;
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return Err(invalid());
        }
        let digits = std::str::from_utf8(digits).map_err(|_bytes| invalid())?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_digits| invalid())?);
        rest = tail;
    }
    String::from_utf8(bytes).map_err(|_bytes| invalid())
}

fn invalid_request(message: String) -> S3Error {
    S3Error::with_message(S3ErrorCode::InvalidRequest, message)
}

/// Converts a date to the only format that the codec parses. Clients also send HTTP's obsolete formats,
/// one-digit days and numeric zones.
fn http_date(value: &HeaderValue) -> Option<HeaderValue> {
    let text = value.to_str().ok()?;
    let lenient = || {
        OffsetDateTime::parse(text, &Rfc2822)
            .ok()
            .filter(|date| date.year() < 9999)
            .map(|date| date.max(OffsetDateTime::UNIX_EPOCH).into())
    };
    let date = httpdate::parse_http_date(text).ok().or_else(lenient)?;
    httpdate::fmt_http_date(date).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripped(uri: &str, headers: &[(&str, &str)], bytes: Option<u64>) -> Result<Parts, S3Error> {
        let mut request = http::Request::builder().uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        strip(&mut parts, bytes).map(|()| parts)
    }

    #[test]
    fn strip_removes_only_the_signature() {
        let presigned_url = "/b/a%2Fb//?prefix=a%20b&X-Amz-Signature=00&X-Amz-Expires=9&x-amz-acl=private&uploads\
                    &x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-checksum-mode=ENABLED&x-amz-meta-sum=1+%2B%201";
        let request =
            stripped(presigned_url, &[("authorization", "x"), ("x-amz-meta-a", "b")], None).unwrap();
        assert_eq!(request.uri, "/b/a%2Fb//?prefix=a%20b&uploads");
        assert_eq!(request.headers["x-amz-acl"], "private");
        assert_eq!(request.headers["x-amz-checksum-mode"], "ENABLED");
        // As it was signed: S3 reads a `+` in a query as a space.
        assert_eq!(request.headers["x-amz-meta-sum"], "1 + 1");
        assert_eq!((request.headers.len(), &request.headers["x-amz-meta-a"]), (4, &"b".parse().unwrap()));
    }

    #[test]
    fn strip_removes_aws_chunked_encoding() {
        let headers = [("content-encoding", "aws-chunked, gzip"), ("content-length", "99")];
        let request = stripped("/b/k", &headers, Some(5)).unwrap();
        assert_eq!(request.headers["content-encoding"], "gzip");
        assert_eq!(request.headers["content-length"], "5");
        let request = stripped("/b/k", &[("content-encoding", "aws-chunked")], Some(5)).unwrap();
        assert!(!request.headers.contains_key("content-encoding"));
    }

    #[test]
    fn only_a_single_valid_range_is_kept() {
        for (range, is_retained) in [
            ("bytes=0-9", true),
            ("bytes=5-", true),
            ("bytes=-5", true),
            ("bytes=0-1,4-5", false),
            ("bytes=5-2", false),
            ("bytes=a-b", false),
            ("lines=0-1", false),
            ("", false),
        ] {
            let request = stripped("/b/k", &[("range", range)], None).unwrap();
            assert_eq!(request.headers.contains_key(RANGE), is_retained, "{range:?}");
        }
    }

    #[test]
    fn precondition_with_invalid_date_is_ignored() {
        for (date, is_retained) in [
            ("Sat, 29 Oct 1994 19:43:31 GMT", true),
            ("yesterday", false),
            ("1994-10-29", false),
            ("", false),
        ] {
            for name in ["if-modified-since", "if-unmodified-since"] {
                let request = stripped("/b/k", &[(name, date)], None).unwrap();
                assert_eq!(request.headers.contains_key(name), is_retained, "{name}: {date:?}");
            }
        }
    }

    #[test]
    fn path_escape_requires_two_hex_digits() {
        assert_eq!(decode_path("a+%2Bb").unwrap(), "a++b");
        for path in ["%+1", "%-1", "%1", "%zz"] {
            decode_path(path).unwrap_err();
        }
    }

    #[test]
    fn ambiguous_requests_are_rejected() {
        stripped("/b?prefix=a&prefix=b", &[], None).unwrap_err();
        stripped("/b?x-amz-acl=private", &[("x-amz-acl", "public-read")], None).unwrap_err();
        stripped("/b?prefix=%zz", &[], None).unwrap_err();
    }
}
