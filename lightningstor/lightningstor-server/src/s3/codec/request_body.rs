//! Documents that requests bring, in XML or JSON: compared with what the requests say of them, and written so that the codec can
//! read them.
//!
//! The codec asks for a document once its sender was let in, and does nothing before it has all of it. So strangers cannot have
//! this server hold one, and a document that was damaged on its way changes nothing.

use std::{
    mem,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::stream;
use http::{Method, Request, Uri};
use lightningstor_sigv4::{Algorithm, Checksum, decode_value};
use s3s::{S3Error, S3ErrorCode, S3Result, dto::StreamingBlob};
use sync_wrapper::SyncStream;

use super::incoming::checksum;
use crate::{
    digests::compute,
    s3::{XML_BYTES_MAX, normalize::decoded, payload::Outcome},
};

/// What is put to an object's address beside its data, by the parameter that names it.
const OF_OBJECTS: [&str; 4] = ["acl", "legal-hold", "retention", "tagging"];

/// The document of a request, once the codec has read it. It travels in the request's extensions.
#[derive(Debug, Clone, Default)]
pub(in crate::s3) struct Sent(Arc<OnceLock<Result<Bytes, Fault>>>);

/// Why a document is not taken.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::s3) enum Fault {
    /// Where its payload was wrong, the payload's checker knows more.
    #[error("the request body is incomplete or exceeds {XML_BYTES_MAX} bytes")]
    Unread,
    #[error("the request body does not match its {0:?} checksum")]
    Damaged(Algorithm),
    #[error("{} is not implemented", .0.header())]
    Unknown(Algorithm),
    #[error("CDATA is not supported; use escaped text")]
    Cdata,
}

impl Sent {
    /// Gets between the codec and the document of a request, if it has one.
    pub(in crate::s3) fn of(request: &mut Request<s3s::Body>, outcome: &Outcome) -> S3Result<Option<Self>> {
        if !has_document(request) {
            return Ok(None);
        }
        let (sent, stated) = (Self::default(), stated(request)?);
        let (body, noted, outcome) = (mem::take(request.body_mut()), sent.clone(), outcome.clone());
        let read = async move {
            let read = read(body, &stated, &outcome).await;
            // It is read once.
            drop(noted.0.set(read.clone()));
            read
        };
        *request.body_mut() = StreamingBlob::wrap(SyncStream::new(stream::once(read))).into();
        request.extensions_mut().insert(sent.clone());
        Ok(Some(sent))
    }

    /// As the codec has read it; empty if it has not.
    pub(super) fn text(&self) -> &[u8] {
        match self.0.get() {
            Some(Ok(text)) => text,
            _ => &[],
        }
    }

    /// Why it was refused, if it was. The codec knows only that it did not get it.
    pub(in crate::s3) fn failure(&self) -> Option<S3Error> {
        let fault = self.0.get()?.as_ref().err()?;
        let code = match fault {
            Fault::Unread => S3ErrorCode::MaxMessageLengthExceeded,
            Fault::Damaged(_) => S3ErrorCode::BadDigest,
            Fault::Unknown(_) => S3ErrorCode::NotImplemented,
            Fault::Cdata => S3ErrorCode::MalformedXML,
        };
        Some(S3Error::with_message(code, fault.to_string()))
    }
}

/// Whether a request has a document, read as the codec reads it. What else is put to an object's address is its data, or a copy.
fn has_document(request: &Request<s3s::Body>) -> bool {
    let is_setting = |pair: &str| {
        let name = decode_value(pair.split('=').next().unwrap_or_default());
        name.is_some_and(|name| OF_OBJECTS.contains(&&*name))
    };
    match *request.method() {
        Method::POST => true,
        Method::PUT => {
            is_about_bucket(request.uri())
                || request.uri().query().unwrap_or_default().split('&').any(is_setting)
        }
        _ => false,
    }
}

fn is_about_bucket(uri: &Uri) -> bool {
    let path = decoded(uri.path()).unwrap_or_default();
    path.trim_start_matches('/').split_once('/').is_none_or(|(_, key)| key.is_empty())
}

/// What the headers of a request say of its document.
fn stated(request: &Request<s3s::Body>) -> S3Result<Vec<Checksum>> {
    // Who completes an upload says there what the object has.
    let is_completion = request.method() == Method::POST && !is_about_bucket(request.uri());
    let mut stated = Vec::new();
    for (name, value) in request.headers() {
        let value = value.to_str().unwrap_or_default();
        if name.as_str() == "content-md5" {
            let md5 = Algorithm::Md5.parse(value);
            stated.push(md5.ok_or_else(|| S3Error::new(S3ErrorCode::InvalidDigest))?);
        } else if let Some(algorithm) = Algorithm::of_header(name.as_str()).filter(|_| !is_completion) {
            stated.push(checksum(algorithm, value)?);
        }
    }
    Ok(stated)
}

async fn read(mut body: s3s::Body, stated: &[Checksum], outcome: &Outcome) -> Result<Bytes, Fault> {
    let document = body.store_all_limited(XML_BYTES_MAX).await.map_err(|_broken| Fault::Unread)?;
    let trailers = outcome.received().into_iter().flat_map(|received| &received.checksums);
    for stated in stated.iter().chain(trailers) {
        match compute(stated.algorithm, &document) {
            None => return Err(Fault::Unknown(stated.algorithm)),
            Some(value) if value != stated.value => return Err(Fault::Damaged(stated.algorithm)),
            Some(_) => {}
        }
    }
    readable(document)
}

/// A document as the codec can read it.
pub(in crate::s3) fn readable(document: Bytes) -> Result<Bytes, Fault> {
    let text = std::str::from_utf8(&document).unwrap_or_default();
    // Policies are in JSON.
    if text.trim_start().starts_with('{') {
        return Ok(document);
    }
    // The codec passes it over: `<Key>logs/<![CDATA[a]]></Key>` would delete another object.
    if text.contains("<![CDATA[") {
        return Err(Fault::Cdata);
    }
    if !text.contains("&#") {
        return Ok(document);
    }
    let mut written = spelled_out(text).into_bytes();
    // The codec compares the length with what was announced. Behind a document, spaces mean nothing.
    written.resize(document.len(), b' ');
    Ok(written.into())
}

/// Writes characters beyond U+FFFF as themselves. The codec refuses most references to them, such as `&#128512;`.
fn spelled_out(text: &str) -> String {
    let mut parts = text.split("&#");
    let mut written = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let found = part.split_once(';').and_then(|(number, rest)| Some((far_character(number)?, rest)));
        if let Some((character, rest)) = found {
            written.push(character);
            written.push_str(rest);
        } else {
            written.push_str("&#");
            written.push_str(part);
        }
    }
    written
}

/// The character beyond U+FFFF that a reference names: `128512` or `x1F600` (XML 1.0 §4.1).
fn far_character(number: &str) -> Option<char> {
    let (digits, radix) = number.strip_prefix('x').map_or((number, 10), |digits| (digits, 16));
    let code = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    char::from_u32(code).filter(|character| *character > '\u{ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_characters_that_the_codec_does_not_know_are_spelled_out() {
        for (text, wanted) in [
            ("<Key>a&#128512;&#x1F600;</Key>", "<Key>a\u{1f600}\u{1f600}</Key>"),
            ("&#65536;&#x0010ffff;", "\u{10000}\u{10ffff}"),
            ("&#13;&#xFFFD;&#x26;&amp;#128512;", "&#13;&#xFFFD;&#x26;&amp;#128512;"),
            ("&#1114112;&#xD83D;&#+128512;&#X1F600;&#;", "&#1114112;&#xD83D;&#+128512;&#X1F600;&#;"),
            ("&#128512&#128512;&#", "&#128512\u{1f600}&#"),
        ] {
            assert_eq!(spelled_out(text), wanted);
        }
    }

    #[test]
    fn data_of_an_object_is_no_document_however_its_address_is_written() {
        for (method, uri, wanted) in [
            ("POST", "/photos?delete", true),
            ("PUT", "/photos", true),
            ("PUT", "/photos/?policy", true),
            ("PUT", "/photos/a?versionId=1&tagging", true),
            ("PUT", "/photos/a?%74agging=", true),
            ("PUT", "/photos/a", false),
            ("PUT", "/photos%2Fa", false),
            ("PUT", "/photos/a?partNumber=1&uploadId=tagging", false),
            ("GET", "/photos?tagging", false),
        ] {
            let request = Request::builder().method(method).uri(uri).body(s3s::Body::empty()).unwrap();
            assert_eq!(has_document(&request), wanted, "{method} {uri}");
        }
    }
}
