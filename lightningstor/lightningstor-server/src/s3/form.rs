//! Uploads from HTML forms ("POST Object" in the S3 API reference): what browsers send as `multipart/form-data`, and what boto3's
//! `generate_presigned_post` is for.
//!
//! A form says in fields what other uploads say in their address and headers. So it is turned into the upload that it means, and
//! what the codec answers to that into what the form asks for. In between, the caller finds out who has signed it.
//!
//! The file is never held. Its stream fails instead of ending if the form was cut off, or if the file is not as long as its policy
//! allows: nothing of it is stored then.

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
use super::{hosts::root, names};

/// Fields before the file.
const FIELDS_MAX: usize = 100;
/// Stands for the file's name in any field.
const FILE_NAME: &str = "${filename}";

/// Names and values.
type Fields = Vec<(String, String)>;

/// A form that has arrived up to its file.
pub(super) struct Form {
    bucket: String,
    /// Those before the file, in their order; what stands behind it is none.
    fields: Fields,
    /// The bucket's address, as the client has written it.
    address: String,
    rest: Reader,
}

/// Whether a request is a form. With a query, `POST` is other operations.
pub(super) fn is_form(request: &Parts) -> bool {
    let kind = || content_type(request).split(';').next().unwrap_or_default().trim();
    request.method == Method::POST
        && request.uri.query().unwrap_or_default().is_empty()
        && kind().eq_ignore_ascii_case("multipart/form-data")
}

fn content_type(request: &Parts) -> &str {
    request.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

impl Form {
    /// Reads a form up to its file. `request` is as it arrived, `bucket` what its host or its path names.
    pub(super) async fn open(request: &Parts, bucket: String, sent: s3s::Body) -> Result<Self, S3Error> {
        let path = request.uri.path().trim_matches('/');
        if !path.is_empty() && path != bucket {
            let words = "post the form to the bucket's URL, with the object key as a field";
            return Err(S3Error::with_message(S3ErrorCode::MethodNotAllowed, words));
        }
        let mut rest = Reader::new(sent, &part::boundary(content_type(request))?);
        let (mut fields, file_name) = before_file(&mut rest).await?;
        fields.iter_mut().for_each(|(_, value)| *value = value.replace(FILE_NAME, &file_name));
        Ok(Self { bucket, fields, address: address(request), rest })
    }

    pub(super) fn bucket(&self) -> &str {
        &self.bucket
    }

    /// Names and values, for who checks the signature.
    pub(super) fn fields(&self) -> Vec<(&str, &str)> {
        self.fields.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// The upload that the form means, of a file that has as many bytes as are allowed, and what its client wants to hear of it.
    pub(super) fn into_upload(
        self,
        request: Parts,
        allowed: RangeInclusive<u64>,
    ) -> Result<(Request<s3s::Body>, Reply), S3Error> {
        // Without a key, it would be the bucket that is put.
        let key = self.value("key")?.ok_or(FormError::NoKey)?;
        let path = encode_path(&format!("/{}/{key}", self.bucket));
        names::check(&path)?;
        let headers = headers::of(&self.fields, &request.headers)?;
        let reply = Reply::new(&self, key)?;
        let mut upload = Request::new(self.rest.into_file(allowed, reply.refusal()));
        *upload.method_mut() = Method::PUT;
        *upload.uri_mut() = path.parse().map_err(|_invalid| S3Error::new(S3ErrorCode::InvalidURI))?;
        *upload.headers_mut() = headers;
        *upload.extensions_mut() = request.extensions;
        Ok((upload, reply))
    }

    /// What a field says that may be there once. Browsers send those as well that nobody has filled in.
    fn value(&self, name: &str) -> Result<Option<&str>, FormError> {
        let mut found = self.fields.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name));
        let value = found.next().map(|(_, value)| value.as_str()).filter(|value| !value.is_empty());
        if found.next().is_some() { Err(FormError::Twice(name.to_owned())) } else { Ok(value) }
    }
}

/// The fields before the file, and the file's name.
async fn before_file(form: &mut Reader) -> Result<(Fields, String), FormError> {
    let (mut fields, mut bytes): (Vec<(String, Vec<u8>)>, usize) = (Vec::new(), 0);
    loop {
        match form.piece().await?.ok_or(FormError::NoFile)? {
            Piece::Head(head) => {
                let part = Part::parse(&head)?;
                if part.name.eq_ignore_ascii_case("file") {
                    return Ok((texts(fields)?, part.file_name));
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
            return Err(FormError::Fields);
        }
    }
}

fn texts(fields: Vec<(String, Vec<u8>)>) -> Result<Fields, FormError> {
    let text = |(name, value): (String, Vec<u8>)| {
        String::from_utf8(value).map(|value| (name, value)).map_err(|_bytes| FormError::Text)
    };
    fields.into_iter().map(text).collect()
}

/// Where the client has sent the form, without a slash at the end.
fn address(request: &Parts) -> String {
    root(&request.extensions, &request.headers) + request.uri.path().trim_end_matches('/')
}

#[cfg(test)]
mod tests;
