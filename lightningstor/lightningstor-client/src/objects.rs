//! Object operations: reads, single-request uploads, deletion, metadata and tags.

use std::{fmt, ops::Range};

use http::{
    HeaderMap, HeaderName, HeaderValue, Method,
    header::{CONTENT_ENCODING, IF_MATCH, RANGE},
};
use lightningstor_sigv4::encode_value;

use crate::{
    Data, S3, S3Error,
    checksum::{self, CRC64},
    payload::{self, Payload},
    request::RequestSpec,
    xml::Element,
};

pub(crate) const MD5: HeaderName = HeaderName::from_static("content-md5");

/// Identifies an object or one of its versions.
#[derive(Clone, Copy, Debug)]
pub struct ObjectRef<'a> {
    /// The bucket name.
    pub bucket: &'a str,
    /// The object key.
    pub key: &'a str,
    /// The version ID, or `None` for the latest version.
    pub version: Option<&'a str>,
}

/// A streaming download of an object or a byte range.
pub struct ObjectDownload {
    /// The response headers, which hold the object's metadata.
    pub headers: HeaderMap,
    /// The length of the body.
    pub bytes: u64,
    /// The body.
    pub data: Data,
}

impl fmt::Debug for ObjectDownload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { headers, bytes, .. } = self;
        f.debug_struct("ObjectDownload")
            .field("headers", headers)
            .field("bytes", bytes)
            .finish_non_exhaustive()
    }
}

/// Returns a header's value if it is present and valid ASCII.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn content_length(headers: &HeaderMap) -> Result<u64, S3Error> {
    let length = text(headers, "content-length").and_then(|length| length.parse().ok());
    length.ok_or_else(|| S3Error::Strange("Content-Length is missing".to_owned()))
}

impl<'a> ObjectRef<'a> {
    /// The newest version of an object.
    pub fn new(bucket: &'a str, key: &'a str) -> Self {
        Self { bucket, key, version: None }
    }

    pub(crate) fn request_spec(&self, method: Method) -> RequestSpec<'a> {
        let query = self.version.map(|version| ("versionId", version)).into_iter().collect();
        RequestSpec { method, bucket: self.bucket, key: self.key, query, headers: HeaderMap::new() }
    }
}

impl S3 {
    /// Copies the tags of an object in another S3 service to the object `at`.
    pub async fn copy_tags(
        &self,
        at: ObjectRef<'_>,
        from: &Self,
        source: ObjectRef<'_>,
    ) -> Result<(), S3Error> {
        self.set_tags(at, from.tag_set(source).await?).await
    }

    /// Replaces an object's tags if they differ from `tags`.
    pub async fn set_tags(&self, at: ObjectRef<'_>, mut tags: Vec<(String, String)>) -> Result<(), S3Error> {
        tags.sort_unstable();
        if tags == self.tag_set(at).await? {
            return Ok(());
        }
        let element = |(key, value): (String, String)| {
            let key = quick_xml::escape::escape(key);
            let value = quick_xml::escape::escape(value);
            format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")
        };
        let elements: String = tags.into_iter().map(element).collect();
        let document = format!("<Tagging><TagSet>{elements}</TagSet></Tagging>");
        let mut spec = at.request_spec(Method::PUT);
        spec.query.push(("tagging", ""));
        // AWS requires a checksum here.
        let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
        crc.update(document.as_bytes());
        let crc_value = checksum::encode(crc.finalize()).parse::<HeaderValue>();
        spec.headers.extend(crc_value.map(|value| (HeaderName::from_static(CRC64), value)));
        self.send_with_retry(&spec, &document).await.map(drop)
    }

    /// The tags of an object, sorted.
    async fn tag_set(&self, at: ObjectRef<'_>) -> Result<Vec<(String, String)>, S3Error> {
        let mut spec = at.request_spec(Method::GET);
        spec.query.push(("tagging", ""));
        let document = self.send_with_retry(&spec, "").await?.xml()?;
        let element = |tag: &Element| (tag.child_text("Key").to_owned(), tag.child_text("Value").to_owned());
        let mut tags: Vec<_> = document
            .children_named("TagSet")
            .flat_map(|set| set.children_named("Tag"))
            .map(element)
            .collect();
        tags.sort_unstable();
        Ok(tags)
    }

    /// Returns the object's unsigned URL.
    pub fn address(&self, at: ObjectRef<'_>) -> String {
        format!("{}{}", self.endpoint_for(at.bucket), at.request_spec(Method::GET).path())
    }

    /// Returns an object's headers, including its checksum, and its size.
    ///
    /// # Errors
    /// [`S3Error::is_missing`] is true if the object does not exist.
    pub async fn head(&self, at: ObjectRef<'_>) -> Result<(HeaderMap, u64), S3Error> {
        let mut spec = at.request_spec(Method::HEAD);
        spec.headers
            .insert(HeaderName::from_static("x-amz-checksum-mode"), HeaderValue::from_static("ENABLED"));
        let headers = self.send_with_retry(&spec, "").await?.headers;
        let bytes = content_length(&headers)?;
        Ok((headers, bytes))
    }

    /// Returns an object's part count and the size of its first part.
    ///
    /// # Errors
    /// If the request fails, for example because the server does not support `partNumber`.
    pub async fn first_part(&self, at: ObjectRef<'_>) -> Result<Option<(u64, u64)>, S3Error> {
        let mut spec = at.request_spec(Method::HEAD);
        spec.query.push(("partNumber", "1"));
        let headers = self.send_with_retry(&spec, "").await?.headers;
        let parts = text(&headers, "x-amz-mp-parts-count").and_then(|count| count.parse().ok());
        Ok(parts.zip(content_length(&headers).ok()))
    }

    /// Starts downloading an object or a range, provided that `etag` still matches.
    ///
    /// Does not retry. An interrupted download is reported by the data stream.
    pub async fn open(
        &self,
        at: ObjectRef<'_>,
        range: Option<Range<u64>>,
        etag: Option<&str>,
    ) -> Result<ObjectDownload, S3Error> {
        let mut spec = at.request_spec(Method::GET);
        let header = |text: &str| {
            HeaderValue::from_str(text)
                .map_err(|_bytes| S3Error::Strange(format!("{text:?} is not a valid ETag")))
        };
        if let Some(etag) = etag {
            spec.headers.insert(IF_MATCH, header(etag)?);
        }
        if let Some(range) = &range {
            let last = range.end.saturating_sub(1);
            spec.headers.insert(RANGE, header(&format!("bytes={}-{last}", range.start))?);
        }
        let (head, body) = self.send_once(&spec, Payload::text("")).await?.into_parts();
        let bytes = content_length(&head.headers)?;
        if range.is_some_and(|range| range.end - range.start != bytes) {
            return Err(S3Error::Strange("the server returned the wrong range".to_owned()));
        }
        Ok(ObjectDownload { headers: head.headers, bytes, data: payload::into_stream(body) })
    }

    /// Uploads an object in one request. Does not retry.
    pub async fn put(
        &self,
        at: ObjectRef<'_>,
        headers: HeaderMap,
        bytes: u64,
        data: Data,
    ) -> Result<(), S3Error> {
        let spec = RequestSpec { headers, ..at.request_spec(Method::PUT) };
        self.send(spec, bytes, data).await.map(drop)
    }

    /// Sends data with a trailing checksum, unless a header already has one.
    pub(crate) async fn send(
        &self,
        mut spec: RequestSpec<'_>,
        bytes: u64,
        data: Data,
    ) -> Result<HeaderMap, S3Error> {
        let has_checksum = spec.headers.keys().any(|name| name.as_str().starts_with("x-amz-checksum-"));
        if has_checksum || spec.headers.contains_key(MD5) {
            return self.send_payload(&spec, Payload::plain(data, bytes)).await;
        }
        let encoding = match text(&spec.headers, CONTENT_ENCODING.as_str()) {
            Some(object_encoding) => HeaderValue::try_from(format!("aws-chunked,{object_encoding}")).ok(),
            None => Some(HeaderValue::from_static("aws-chunked")),
        };
        let framing = [
            (CONTENT_ENCODING, encoding),
            (HeaderName::from_static("x-amz-decoded-content-length"), Some(bytes.into())),
            (HeaderName::from_static("x-amz-trailer"), Some(HeaderValue::from_static(CRC64))),
        ];
        for (name, value) in framing {
            if let Some(value) = value {
                spec.headers.insert(name, value);
            }
        }
        self.send_payload(&spec, Payload::framed(data, bytes)).await
    }

    async fn send_payload(&self, spec: &RequestSpec<'_>, payload: Payload) -> Result<HeaderMap, S3Error> {
        let response = self.send_once(spec, payload).await?;
        let (head, body) = response.into_parts();
        // Drain the response so that the connection can be reused.
        payload::read(body).await?;
        Ok(head.headers)
    }

    /// Deletes an object, or the given version. Succeeds if it does not exist.
    pub async fn delete(&self, at: ObjectRef<'_>) -> Result<(), S3Error> {
        self.send_with_retry(&at.request_spec(Method::DELETE), "").await.map(drop)
    }

    /// Deletes a version despite a legal hold or a retention in governance mode.
    ///
    /// # Errors
    /// `AccessDenied` for a retention in compliance mode. A legal hold is then kept.
    pub async fn delete_bypassing_locks(&self, at: ObjectRef<'_>) -> Result<(), S3Error> {
        let mut delete = at.request_spec(Method::DELETE);
        delete.headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        let denied = match self.send_with_retry(&delete, "").await {
            Err(error) if error.code() == "AccessDenied" => error,
            result => return result.map(drop),
        };
        let mut hold = at.request_spec(Method::GET);
        hold.query.push(("legal-hold", ""));
        let status = self.send_with_retry(&hold, "").await.and_then(|response| response.xml());
        if !status.is_ok_and(|document| document.child_text("Status") == "ON") {
            return Err(denied);
        }
        hold.method = Method::PUT;
        self.send_with_retry(&hold, "<LegalHold><Status>OFF</Status></LegalHold>").await?;
        let result = self.send_with_retry(&delete, "").await;
        if result.is_err() {
            self.send_with_retry(&hold, "<LegalHold><Status>ON</Status></LegalHold>").await?;
        }
        result.map(drop)
    }

    /// Returns an object's tags as an `x-amz-tagging` header value.
    pub async fn tags(&self, at: ObjectRef<'_>) -> Result<Option<HeaderValue>, S3Error> {
        let mut spec = at.request_spec(Method::GET);
        spec.query.push(("tagging", ""));
        let document = self.send_with_retry(&spec, "").await?.xml()?;
        let tags = document.children_named("TagSet").flat_map(|set| set.children_named("Tag"));
        let pair = |tag: &Element| {
            format!("{}={}", encode_value(tag.child_text("Key")), encode_value(tag.child_text("Value")))
        };
        let tags = tags.map(pair).collect::<Vec<_>>().join("&");
        Ok(HeaderValue::try_from(tags).ok().filter(|tags| !tags.is_empty()))
    }
}
