//! Uploads from HTML forms ("POST Object" in the S3 API reference). Browsers send them as
//! `multipart/form-data`, and boto3's `generate_presigned_post` signs them.
//!
//! A form's fields take the place of a normal upload's URL and headers. This module converts the form into
//! the equivalent `PutObject` request, and converts the response into the one that the form specifies. The
//! caller verifies the signature after the fields are read.
//!
//! The file is streamed, never buffered. If the form is truncated or the file's size violates the policy, the
//! stream ends with an error and nothing is stored.

mod error;
mod file;
mod headers;
mod part;
mod reply;
mod splitter;

use std::ops::RangeInclusive;

use http::{Method, Request, header::CONTENT_TYPE, request::Parts};
use lightningstor_sigv4::{FORM_BYTES_MAX, encode_path};
use s3s::{S3Error, S3ErrorCode};

use self::{error::FormError, file::Reader, part::Part, reply::Reply, splitter::Piece};
use super::{hosts::base_url, names};

/// The maximum number of fields before the file.
const FIELDS_MAX: usize = 100;
/// A placeholder that is replaced with the file's name in every field.
const FILE_NAME: &str = "${filename}";

/// Names and values.
type Fields = Vec<(String, String)>;

/// A form that has been read up to the start of its file.
pub(super) struct Form {
    bucket: String,
    /// The fields before the file, in order. Fields after the file are ignored.
    fields: Fields,
    /// The bucket's URL, in the form that the client used.
    bucket_url: String,
    reader: Reader,
}

/// Whether the request is a form upload. A `POST` with a query is a different operation.
pub(super) fn is_form(request: &Parts) -> bool {
    let media_type = || content_type(request).split(';').next().unwrap_or_default().trim();
    request.method == Method::POST
        && request.uri.query().unwrap_or_default().is_empty()
        && media_type().eq_ignore_ascii_case("multipart/form-data")
}

fn content_type(request: &Parts) -> &str {
    request.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

impl Form {
    /// Reads a form up to its file. `request` is the unmodified request, and `bucket` comes from its host or
    /// path.
    pub(super) async fn open(request: &Parts, bucket: String, body: s3s::Body) -> Result<Self, S3Error> {
        let path = request.uri.path().trim_matches('/');
        if !path.is_empty() && path != bucket {
            let message = "post the form to the bucket's URL, with the object key as a field";
            return Err(S3Error::with_message(S3ErrorCode::MethodNotAllowed, message));
        }
        let mut reader = Reader::new(body, &part::boundary(content_type(request))?);
        let (mut fields, file_name) = read_until_file(&mut reader).await?;
        fields.iter_mut().for_each(|(_, value)| *value = value.replace(FILE_NAME, &file_name));
        Ok(Self { bucket, fields, bucket_url: post_url(request), reader })
    }

    pub(super) fn bucket(&self) -> &str {
        &self.bucket
    }

    /// The field names and values, for signature verification.
    pub(super) fn fields(&self) -> Vec<(&str, &str)> {
        self.fields.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// Converts the form into a `PutObject` request whose body length must be in `size_range`. Also returns
    /// the builder of the response.
    pub(super) fn into_upload(
        self,
        request: Parts,
        size_range: RangeInclusive<u64>,
    ) -> Result<(Request<s3s::Body>, Reply), S3Error> {
        // Without a key, the PUT would address the bucket.
        let key = self.value("key")?.ok_or(FormError::NoKey)?;
        let path = encode_path(&format!("/{}/{key}", self.bucket));
        names::check(&path)?;
        let headers = headers::from_fields(&self.fields, &request.headers)?;
        let reply = Reply::new(&self, key)?;
        let mut upload = Request::new(self.reader.into_file(size_range, reply.error_slot()));
        *upload.method_mut() = Method::PUT;
        *upload.uri_mut() = path.parse().map_err(|_invalid| S3Error::new(S3ErrorCode::InvalidURI))?;
        *upload.headers_mut() = headers;
        *upload.extensions_mut() = request.extensions;
        Ok((upload, reply))
    }

    /// The value of a field that may appear at most once. An empty value counts as absent, because browsers
    /// also send blank fields.
    fn value(&self, name: &str) -> Result<Option<&str>, FormError> {
        let mut matches = self.fields.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name));
        let value = matches.next().map(|(_, value)| value.as_str()).filter(|value| !value.is_empty());
        if matches.next().is_some() { Err(FormError::DuplicateField(name.to_owned())) } else { Ok(value) }
    }
}

/// The fields before the file, and the file's name.
async fn read_until_file(form: &mut Reader) -> Result<(Fields, String), FormError> {
    let mut fields: Vec<(String, Vec<u8>)> = Vec::new();
    let mut bytes: usize = 0;
    loop {
        match form.next_piece().await?.ok_or(FormError::NoFile)? {
            Piece::Head(head) => {
                let part = Part::parse(&head)?;
                if part.name.eq_ignore_ascii_case("file") {
                    return Ok((decode_utf8(fields)?, part.file_name));
                }
                bytes += part.name.len();
                fields.push((part.name, Vec::new()));
            }
            Piece::Data(data) => {
                bytes += data.len();
                if let Some((_, value)) = fields.last_mut() {
                    value.extend_from_slice(&data);
                }
            }
            Piece::End => {}
        }
        if bytes > FORM_BYTES_MAX || fields.len() > FIELDS_MAX {
            return Err(FormError::FieldsTooLarge);
        }
    }
}

fn decode_utf8(fields: Vec<(String, Vec<u8>)>) -> Result<Fields, FormError> {
    let text = |(name, value): (String, Vec<u8>)| {
        String::from_utf8(value).map(|value| (name, value)).map_err(|_bytes| FormError::NotUtf8)
    };
    fields.into_iter().map(text).collect()
}

/// The URL that the form was posted to, without a trailing slash.
fn post_url(request: &Parts) -> String {
    base_url(&request.extensions, &request.headers) + request.uri.path().trim_end_matches('/')
}

#[cfg(test)]
mod tests;
