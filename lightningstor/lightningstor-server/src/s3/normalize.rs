//! Takes away what belongs to a request's signature and transport, and gives what is left one meaning.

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

/// Headers that are read here and nowhere else.
static HEADERS: [HeaderName; 7] = [
    AUTHORIZATION,
    HeaderName::from_static("x-amz-content-sha256"),
    HeaderName::from_static("x-amz-date"),
    HeaderName::from_static("x-amz-decoded-content-length"),
    HeaderName::from_static("x-amz-security-token"),
    HeaderName::from_static("x-amz-trailer"),
    HeaderName::from_static("x-amz-sdk-checksum-algorithm"),
];
static DATES: [HeaderName; 4] = [
    IF_MODIFIED_SINCE,
    IF_UNMODIFIED_SINCE,
    HeaderName::from_static("x-amz-copy-source-if-modified-since"),
    HeaderName::from_static("x-amz-copy-source-if-unmodified-since"),
];
/// Parameters of a link that are its signature.
const PARAMETERS: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
    "x-amz-sdk-checksum-algorithm",
];

/// Strips a request. `bytes` is the length of a payload that comes in frames.
pub(super) fn strip(request: &mut Parts, bytes: Option<u64>) -> Result<(), S3Error> {
    let (uri, from_link) = without_signature(&request.uri)?;
    request.uri = uri;
    let headers = &mut request.headers;
    for (name, value) in from_link {
        // A link may say in its query what others say in headers; both at once could contradict each other.
        if headers.insert(&name, value).is_some() {
            return Err(refused(format!("{name} is in the query and in a header")));
        }
    }
    HEADERS.iter().for_each(|name| drop(headers.remove(name)));
    // As with AWS, who asks for several parts, or for none that can be understood, gets all of the object.
    let is_range = |range: &HeaderValue| range.to_str().is_ok_and(|range| Range::parse(range).is_ok());
    if headers.get(RANGE).is_some_and(|range| !is_range(range)) {
        headers.remove(RANGE);
    }
    // A condition on a date that cannot be read is none (RFC 9110 §13.1.3 and §13.1.4).
    for name in &DATES {
        if let Some(date) = headers.remove(name).as_ref().and_then(http_date) {
            headers.insert(name, date);
        }
    }
    // An unreadable condition on a deletion stays, and is rejected.
    if request.method == Method::DELETE {
        for name in ["x-amz-if-match-last-modified-time", "x-amz-if-match-initiated-time"] {
            if let Some(date) = headers.get(name).and_then(http_date) {
                headers.insert(name, date);
            }
        }
    }
    if let Some(bytes) = bytes {
        headers.insert(CONTENT_LENGTH, HeaderValue::from(bytes));
        without_chunks(headers);
    }
    Ok(())
}

/// `aws-chunked` is how the data came, not what it is.
fn without_chunks(headers: &mut HeaderMap) {
    let encodings = headers.get_all(CONTENT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let encodings: Vec<_> = encodings.flat_map(|value| value.split(',')).map(str::trim).collect();
    let kept: Vec<_> =
        encodings.into_iter().filter(|name| !name.eq_ignore_ascii_case("aws-chunked")).collect();
    let kept = kept.join(",");
    headers.remove(CONTENT_ENCODING);
    if let Some(kept) = HeaderValue::from_str(&kept).ok().filter(|kept| !kept.is_empty()) {
        headers.insert(CONTENT_ENCODING, kept);
    }
}

type FromLink = Vec<(HeaderName, HeaderValue)>;

/// The address without the parameters that sign it, and those that are headers.
fn without_signature(uri: &Uri) -> Result<(Uri, FromLink), S3Error> {
    let Some(query) = uri.query() else { return Ok((uri.clone(), Vec::new())) };
    let (mut kept, mut headers, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let text = |text: &str| decode_value(text).ok_or_else(|| S3Error::new(S3ErrorCode::InvalidURI));
        let (name, value) = (text(name)?, text(value)?);
        let lower = name.to_ascii_lowercase();
        if !seen.insert(name) {
            return Err(refused(format!("duplicate parameter {lower}")));
        }
        // A link may be made before its data: clients put the checksum of nothing into it, which AWS passes over as well.
        if PARAMETERS.contains(&lower.as_str()) || Algorithm::of_header(&lower).is_some() {
            continue;
        }
        if lower.starts_with("x-amz-") {
            let header = HeaderName::try_from(&lower).ok().zip(HeaderValue::try_from(value).ok());
            headers.push(header.ok_or_else(|| refused(format!("{lower} is not a valid header value")))?);
        } else {
            kept.push(pair);
        }
    }
    let separator = if kept.is_empty() { "" } else { "?" };
    let path = format!("{}{separator}{}", uri.path(), kept.join("&"));
    let uri = path.parse().map_err(|_invalid| S3Error::new(S3ErrorCode::InvalidURI))?;
    Ok((uri, headers))
}

/// Decodes a part of a path once. A `+` is itself there; in a query, it is a space.
pub(super) fn decoded(text: &str) -> Result<String, S3Error> {
    let invalid = || S3Error::new(S3ErrorCode::InvalidURI);
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, behind)) = rest.split_first() {
        rest = behind;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let (digits, behind) = rest.split_at_checked(2).ok_or_else(invalid)?;
        let digits = std::str::from_utf8(digits).map_err(|_bytes| invalid())?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_digits| invalid())?);
        rest = behind;
    }
    String::from_utf8(bytes).map_err(|_bytes| invalid())
}

fn refused(words: String) -> S3Error {
    S3Error::with_message(S3ErrorCode::InvalidRequest, words)
}

/// A date in the one format that the codec reads. Clients also send HTTP's obsolete formats, one-digit days and numeric zones.
fn http_date(value: &HeaderValue) -> Option<HeaderValue> {
    let text = value.to_str().ok()?;
    let lenient = || {
        OffsetDateTime::parse(text, &Rfc2822)
            .ok()
            .filter(|date| date.year() < 9999)
            .map(|date| date.max(OffsetDateTime::UNIX_EPOCH).into())
    };
    httpdate::fmt_http_date(httpdate::parse_http_date(text).ok().or_else(lenient)?).parse().ok()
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
    fn nothing_of_a_signature_is_left_and_all_else_is() {
        let link = "/b/a%2Fb//?prefix=a%20b&X-Amz-Signature=00&X-Amz-Expires=9&x-amz-acl=private&uploads\
                    &x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-checksum-mode=ENABLED&x-amz-meta-sum=1+%2B%201";
        let request = stripped(link, &[("authorization", "x"), ("x-amz-meta-a", "b")], None).unwrap();
        assert_eq!(request.uri, "/b/a%2Fb//?prefix=a%20b&uploads");
        assert_eq!(request.headers["x-amz-acl"], "private");
        assert_eq!(request.headers["x-amz-checksum-mode"], "ENABLED");
        // As it was signed: S3 reads a `+` in a query as a space.
        assert_eq!(request.headers["x-amz-meta-sum"], "1 + 1");
        assert_eq!((request.headers.len(), &request.headers["x-amz-meta-a"]), (4, &"b".parse().unwrap()));
    }

    #[test]
    fn frames_of_the_transport_are_not_told_of_the_object() {
        let headers = [("content-encoding", "aws-chunked, gzip"), ("content-length", "99")];
        let request = stripped("/b/k", &headers, Some(5)).unwrap();
        assert_eq!(request.headers["content-encoding"], "gzip");
        assert_eq!(request.headers["content-length"], "5");
        let request = stripped("/b/k", &[("content-encoding", "aws-chunked")], Some(5)).unwrap();
        assert!(!request.headers.contains_key("content-encoding"));
    }

    #[test]
    fn only_one_part_of_an_object_is_asked_for() {
        for (range, is_kept) in [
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
            assert_eq!(request.headers.contains_key(RANGE), is_kept, "{range:?}");
        }
    }

    #[test]
    fn condition_on_no_date_is_none() {
        for (date, is_kept) in [
            ("Sat, 29 Oct 1994 19:43:31 GMT", true),
            ("yesterday", false),
            ("1994-10-29", false),
            ("", false),
        ] {
            for name in ["if-modified-since", "if-unmodified-since"] {
                let request = stripped("/b/k", &[(name, date)], None).unwrap();
                assert_eq!(request.headers.contains_key(name), is_kept, "{name}: {date:?}");
            }
        }
    }

    #[test]
    fn what_has_two_meanings_is_refused() {
        stripped("/b?prefix=a&prefix=b", &[], None).unwrap_err();
        stripped("/b?x-amz-acl=private", &[("x-amz-acl", "public-read")], None).unwrap_err();
        stripped("/b?prefix=%zz", &[], None).unwrap_err();
    }
}
