//! The response to a successful POST upload: empty, an object description or a redirect.

use http::{
    HeaderValue, Response, StatusCode,
    header::{CONTENT_TYPE, ETAG, LOCATION},
};
use lightningstor_sigv4::encode_value;
use s3s::S3Error;

use super::{Form, error::FormError, file::Refusal};

/// What the client of a form wants to hear of its upload.
#[derive(Debug)]
pub(in crate::s3) struct Reply {
    bucket: String,
    key: String,
    /// The object's address.
    location: String,
    /// The page to go on with.
    page: Option<String>,
    status: StatusCode,
    refusal: Refusal,
}

impl Reply {
    pub(super) fn new(form: &Form, key: &str) -> Result<Self, FormError> {
        let pages = [form.value("success_action_redirect")?, form.value("redirect")?];
        let status = match form.value("success_action_status")? {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        };
        Ok(Self {
            bucket: form.bucket.clone(),
            key: key.to_owned(),
            // With its slashes encoded, as AWS does it: no browser resolves a `..` in the key then.
            location: format!("{}/{}", form.address, encode_value(key)),
            page: pages.into_iter().flatten().find(|url| is_of_web(url)).map(str::to_owned),
            status,
            refusal: Refusal::default(),
        })
    }

    /// Where it is noted if the file is refused.
    pub(super) fn refusal(&self) -> Refusal {
        self.refusal.clone()
    }

    /// The answer to the form, from that to the upload.
    pub(in crate::s3) fn answer(self, stored: Response<s3s::Body>) -> Result<Response<s3s::Body>, S3Error> {
        if let Some(error) = self.refusal.get() {
            return Err(error.clone().into());
        }
        if !stored.status().is_success() {
            return Ok(stored);
        }
        let etag = stored.headers().get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default();
        let (status, location) = match &self.page {
            Some(page) => (StatusCode::SEE_OTHER, self.next_page(page, etag)),
            None => (self.status, self.location.clone()),
        };
        let is_described = status == StatusCode::CREATED;
        let body = if is_described { self.description(etag).into() } else { s3s::Body::empty() };
        let mut answer = stored.map(|_nothing| body);
        *answer.status_mut() = status;
        if is_described {
            answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        if let Ok(location) = HeaderValue::try_from(location) {
            answer.headers_mut().insert(LOCATION, location);
        }
        Ok(answer)
    }

    /// The page's address, with what was stored in its query.
    fn next_page(&self, page: &str, etag: &str) -> String {
        let (page, fragment) = page.split_at(page.find('#').unwrap_or(page.len()));
        let separator = if page.contains('?') { '&' } else { '?' };
        let [bucket, key, etag] = [self.bucket.as_str(), &self.key, etag].map(encode_value);
        let (page, fragment) = (in_ascii(page), in_ascii(fragment));
        format!("{page}{separator}bucket={bucket}&key={key}&etag={etag}{fragment}")
    }

    fn description(&self, etag: &str) -> String {
        let [location, bucket, key, etag] =
            [self.location.as_str(), &self.bucket, &self.key, etag].map(escaped);
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<PostResponse><Location>{location}</Location>\
             <Bucket>{bucket}</Bucket><Key>{key}</Key><ETag>{etag}</ETag></PostResponse>"
        )
    }
}

/// Whether a browser can be sent there: `http://` or `https://`, and a host.
fn is_of_web(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    let is_known = ["http", "https"].iter().any(|known| known.eq_ignore_ascii_case(scheme));
    is_known && rest.starts_with(|first: char| !"/?#".contains(first))
}

/// An address as headers have it. People write spaces and all alphabets into theirs.
fn in_ascii(url: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_graphic() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    url.bytes().map(encoded).collect()
}

/// Text in XML. What XML cannot say stands in the object's address.
fn escaped(text: &str) -> String {
    let is_unsayable = |character: char| match character {
        '\t' | '\n' | '\r' => false,
        '\u{fffe}' | '\u{ffff}' => true,
        _ => character.is_control(),
    };
    let text = text.replace(is_unsayable, "\u{fffd}").replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#13;")
}
