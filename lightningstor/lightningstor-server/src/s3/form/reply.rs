//! The response to a successful POST upload: empty, an object description or a redirect.

use http::{
    HeaderValue, Response, StatusCode,
    header::{CONTENT_TYPE, ETAG, LOCATION},
};
use lightningstor_sigv4::encode_value;
use s3s::S3Error;

use super::{Form, error::FormError, file::FormErrorSlot};

/// Builds the response that a form's `success_action_*` fields specify.
#[derive(Debug)]
pub(in crate::s3) struct Reply {
    bucket: String,
    key: String,
    /// The object's URL.
    location: String,
    /// The URL to redirect to after a successful upload.
    redirect_url: Option<String>,
    status: StatusCode,
    error_slot: FormErrorSlot,
}

impl Reply {
    pub(super) fn new(form: &Form, key: &str) -> Result<Self, FormError> {
        let redirect_urls = [form.value("success_action_redirect")?, form.value("redirect")?];
        let status = match form.value("success_action_status")? {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        };
        Ok(Self {
            bucket: form.bucket.clone(),
            key: key.to_owned(),
            // Slashes are encoded, as in AWS, so that browsers do not resolve a `..` in the key.
            location: format!("{}/{}", form.bucket_url, encode_value(key)),
            redirect_url: redirect_urls.into_iter().flatten().find(|url| is_http_url(url)).map(str::to_owned),
            status,
            error_slot: FormErrorSlot::default(),
        })
    }

    /// The slot in which the file stream records its error.
    pub(super) fn error_slot(&self) -> FormErrorSlot {
        self.error_slot.clone()
    }

    /// Converts the `PutObject` response into the form's response.
    pub(in crate::s3) fn into_response(
        self,
        put_response: Response<s3s::Body>,
    ) -> Result<Response<s3s::Body>, S3Error> {
        if let Some(error) = self.error_slot.get() {
            return Err(error.clone().into());
        }
        if !put_response.status().is_success() {
            return Ok(put_response);
        }
        let etag = put_response.headers().get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default();
        let (status, location) = match &self.redirect_url {
            Some(url) => (StatusCode::SEE_OTHER, self.redirect_location(url, etag)),
            None => (self.status, self.location.clone()),
        };
        let has_body = status == StatusCode::CREATED;
        let body = if has_body { self.post_response_xml(etag).into() } else { s3s::Body::empty() };
        let mut response = put_response.map(|_empty| body);
        *response.status_mut() = status;
        if has_body {
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
            response.headers_mut().insert(LOCATION, location);
        }
        Ok(response)
    }

    /// Appends the bucket, key and ETag to the query of the redirect URL.
    fn redirect_location(&self, url: &str, etag: &str) -> String {
        let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
        let separator = if url.contains('?') { '&' } else { '?' };
        let bucket = encode_value(&self.bucket);
        let key = encode_value(&self.key);
        let etag = encode_value(etag);
        let url = to_ascii_url(url);
        let fragment = to_ascii_url(fragment);
        format!("{url}{separator}bucket={bucket}&key={key}&etag={etag}{fragment}")
    }

    fn post_response_xml(&self, etag: &str) -> String {
        let location = escape_xml(&self.location);
        let bucket = escape_xml(&self.bucket);
        let key = escape_xml(&self.key);
        let etag = escape_xml(etag);
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<PostResponse><Location>{location}</Location>\
             <Bucket>{bucket}</Bucket><Key>{key}</Key><ETag>{etag}</ETag></PostResponse>"
        )
    }
}

/// Whether the URL has an `http` or `https` scheme and a host.
fn is_http_url(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    let is_known = ["http", "https"].iter().any(|known| known.eq_ignore_ascii_case(scheme));
    is_known && rest.starts_with(|first: char| !"/?#".contains(first))
}

/// Percent-encodes a URL for use in a header. User-supplied URLs may contain spaces and non-ASCII characters.
fn to_ascii_url(url: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_graphic() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    url.bytes().map(encoded).collect()
}

/// Escapes text for XML. Characters that XML cannot represent are replaced; the object's URL still has them.
fn escape_xml(text: &str) -> String {
    let is_invalid_in_xml = |character: char| match character {
        '\t' | '\n' | '\r' => false,
        '\u{fffe}' | '\u{ffff}' => true,
        _ => character.is_control(),
    };
    let text = text.replace(is_invalid_in_xml, "\u{fffd}").replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#13;")
}
