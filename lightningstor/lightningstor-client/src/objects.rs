//! Objects: read, written in one piece, deleted, and what is known of them.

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
    request::Ask,
    xml::Element,
};

pub(crate) const MD5: HeaderName = HeaderName::from_static("content-md5");

/// Names an object, or a version of one.
#[derive(Clone, Copy, Debug)]
pub struct At<'a> {
    /// The bucket that it is in.
    pub bucket: &'a str,
    /// What it is called there.
    pub key: &'a str,
    /// `None`: the newest.
    pub version: Option<&'a str>,
}

/// An object, or a part of one, on its way here.
pub struct Found {
    /// What is known of the object.
    pub headers: HeaderMap,
    /// How much comes.
    pub bytes: u64,
    /// What comes.
    pub data: Data,
}

impl fmt::Debug for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { headers, bytes, .. } = self;
        f.debug_struct("Found").field("headers", headers).field("bytes", bytes).finish_non_exhaustive()
    }
}

/// The value of a header, if it is there and is text.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// How long an answer says that its data is.
fn length(headers: &HeaderMap) -> Result<u64, S3Error> {
    let length = text(headers, "content-length").and_then(|length| length.parse().ok());
    length.ok_or_else(|| S3Error::Strange("Content-Length is missing".to_owned()))
}

impl<'a> At<'a> {
    /// The newest version of an object.
    pub fn new(bucket: &'a str, key: &'a str) -> Self {
        Self { bucket, key, version: None }
    }

    pub(crate) fn ask(&self, method: Method) -> Ask<'a> {
        let query = self.version.map(|version| ("versionId", version)).into_iter().collect();
        Ask { method, bucket: self.bucket, key: self.key, query, headers: HeaderMap::new() }
    }
}

impl S3 {
    /// Gives an object the tags that one of another S3 has.
    ///
    /// # Errors
    /// Any, of either side.
    pub async fn copy_tags(&self, at: At<'_>, from: &Self, source: At<'_>) -> Result<(), S3Error> {
        self.set_tags(at, from.tag_set(source).await?).await
    }

    /// Replaces the tags of an object, unless it has these already.
    ///
    /// # Errors
    /// Any.
    pub async fn set_tags(&self, at: At<'_>, mut tags: Vec<(String, String)>) -> Result<(), S3Error> {
        tags.sort_unstable();
        if tags == self.tag_set(at).await? {
            return Ok(());
        }
        let element = |(key, value): (String, String)| {
            let [key, value] = [key, value].map(quick_xml::escape::escape);
            format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")
        };
        let elements: String = tags.into_iter().map(element).collect();
        let document = format!("<Tagging><TagSet>{elements}</TagSet></Tagging>");
        let mut ask = at.ask(Method::PUT);
        ask.query.push(("tagging", ""));
        // AWS requires a checksum here.
        let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
        crc.update(document.as_bytes());
        ask.headers.extend(
            checksum::print(crc.finalize())
                .parse::<HeaderValue>()
                .map(|value| (HeaderName::from_static(CRC64), value)),
        );
        self.ask(&ask, &document).await.map(drop)
    }

    /// The tags of an object, sorted.
    async fn tag_set(&self, at: At<'_>) -> Result<Vec<(String, String)>, S3Error> {
        let mut ask = at.ask(Method::GET);
        ask.query.push(("tagging", ""));
        let told = self.ask(&ask, "").await?.xml()?;
        let element = |tag: &Element| (tag.text_of("Key").to_owned(), tag.text_of("Value").to_owned());
        let mut tags: Vec<_> = told.all("TagSet").flat_map(|set| set.all("Tag")).map(element).collect();
        tags.sort_unstable();
        Ok(tags)
    }

    /// Where browsers find an object.
    pub fn address(&self, at: At<'_>) -> String {
        format!("{}{}", self.place_of(at.bucket), at.ask(Method::GET).path())
    }

    /// What is known of an object, with its checksum, and its length.
    ///
    /// # Errors
    /// [`S3Error::is_missing`], and others.
    pub async fn head(&self, at: At<'_>) -> Result<(HeaderMap, u64), S3Error> {
        let mut ask = at.ask(Method::HEAD);
        ask.headers
            .insert(HeaderName::from_static("x-amz-checksum-mode"), HeaderValue::from_static("ENABLED"));
        let headers = self.ask(&ask, "").await?.headers;
        let bytes = length(&headers)?;
        Ok((headers, bytes))
    }

    /// How many parts an object was stored in, and the length of the first.
    ///
    /// # Errors
    /// Also where the server does not know.
    pub async fn first_part(&self, at: At<'_>) -> Result<Option<(u64, u64)>, S3Error> {
        let mut ask = at.ask(Method::HEAD);
        ask.query.push(("partNumber", "1"));
        let headers = self.ask(&ask, "").await?.headers;
        let parts = text(&headers, "x-amz-mp-parts-count").and_then(|count| count.parse().ok());
        Ok(parts.zip(length(&headers).ok()))
    }

    /// Begins to read an object, once, or a range of it, if it is still the one with this ETag.
    ///
    /// # Errors
    /// Any; what breaks off later is an error of the data.
    pub async fn open(
        &self,
        at: At<'_>,
        range: Option<Range<u64>>,
        etag: Option<&str>,
    ) -> Result<Found, S3Error> {
        let mut ask = at.ask(Method::GET);
        let header = |text: &str| {
            HeaderValue::from_str(text)
                .map_err(|_bytes| S3Error::Strange(format!("{text:?} is not a valid ETag")))
        };
        if let Some(etag) = etag {
            ask.headers.insert(IF_MATCH, header(etag)?);
        }
        if let Some(range) = &range {
            let last = range.end.saturating_sub(1);
            ask.headers.insert(RANGE, header(&format!("bytes={}-{last}", range.start))?);
        }
        let (head, body) = self.once(&ask, Payload::text("")).await?.into_parts();
        let bytes = length(&head.headers)?;
        if range.is_some_and(|range| range.end - range.start != bytes) {
            return Err(S3Error::Strange("the server returned the wrong range".to_owned()));
        }
        Ok(Found { headers: head.headers, bytes, data: payload::received(body) })
    }

    /// Stores an object in one piece, once.
    ///
    /// # Errors
    /// Any.
    pub async fn put(&self, at: At<'_>, headers: HeaderMap, bytes: u64, data: Data) -> Result<(), S3Error> {
        let ask = Ask { headers, ..at.ask(Method::PUT) };
        self.send(ask, bytes, data).await.map(drop)
    }

    /// Sends data with a trailing checksum, unless the request states its MD5.
    pub(crate) async fn send(&self, mut ask: Ask<'_>, bytes: u64, data: Data) -> Result<HeaderMap, S3Error> {
        if ask.headers.contains_key(MD5) {
            return self.send_payload(&ask, Payload::plain(data, bytes)).await;
        }
        let encoding = match text(&ask.headers, CONTENT_ENCODING.as_str()) {
            Some(own) => HeaderValue::try_from(format!("aws-chunked,{own}")).ok(),
            None => Some(HeaderValue::from_static("aws-chunked")),
        };
        let framing = [
            (CONTENT_ENCODING, encoding),
            (HeaderName::from_static("x-amz-decoded-content-length"), Some(bytes.into())),
            (HeaderName::from_static("x-amz-trailer"), Some(HeaderValue::from_static(CRC64))),
        ];
        for (name, value) in framing {
            if let Some(value) = value {
                ask.headers.insert(name, value);
            }
        }
        self.send_payload(&ask, Payload::framed(data, bytes)).await
    }

    async fn send_payload(&self, ask: &Ask<'_>, payload: Payload) -> Result<HeaderMap, S3Error> {
        let answer = self.once(ask, payload).await?;
        let (head, body) = answer.into_parts();
        // The connection is used again once its answer was read.
        payload::read(body).await?;
        Ok(head.headers)
    }

    /// Deletes an object or, if one is named, a version. One that is not there is no failure.
    ///
    /// # Errors
    /// Any.
    pub async fn delete(&self, at: At<'_>) -> Result<(), S3Error> {
        self.ask(&at.ask(Method::DELETE), "").await.map(drop)
    }

    /// Deletes a version despite a legal hold or a retention in governance mode.
    ///
    /// # Errors
    /// `AccessDenied` for a retention in compliance mode. A legal hold is then kept.
    pub async fn delete_bypassing_locks(&self, at: At<'_>) -> Result<(), S3Error> {
        let mut delete = at.ask(Method::DELETE);
        delete.headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        let denied = match self.ask(&delete, "").await {
            Err(error) if error.code() == "AccessDenied" => error,
            result => return result.map(drop),
        };
        let mut hold = at.ask(Method::GET);
        hold.query.push(("legal-hold", ""));
        let status = self.ask(&hold, "").await.and_then(|answer| answer.xml());
        if !status.is_ok_and(|document| document.text_of("Status") == "ON") {
            return Err(denied);
        }
        hold.method = Method::PUT;
        self.ask(&hold, "<LegalHold><Status>OFF</Status></LegalHold>").await?;
        let result = self.ask(&delete, "").await;
        if result.is_err() {
            self.ask(&hold, "<LegalHold><Status>ON</Status></LegalHold>").await?;
        }
        result.map(drop)
    }

    /// The tags of an object, as the header has them by which they are stored.
    ///
    /// # Errors
    /// Any.
    pub async fn tags(&self, at: At<'_>) -> Result<Option<HeaderValue>, S3Error> {
        let mut ask = at.ask(Method::GET);
        ask.query.push(("tagging", ""));
        let told = self.ask(&ask, "").await?.xml()?;
        let tags = told.all("TagSet").flat_map(|set| set.all("Tag"));
        let pair = |tag: &Element| {
            format!("{}={}", encode_value(tag.text_of("Key")), encode_value(tag.text_of("Value")))
        };
        let tags = tags.map(pair).collect::<Vec<_>>().join("&");
        Ok(HeaderValue::try_from(tags).ok().filter(|tags| !tags.is_empty()))
    }
}
