//! Multipart upload requests. The client tracks unfinished uploads so that it can abort them.

use std::{mem, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, Method, StatusCode};
use tokio::time::timeout;

use crate::{
    Crc, Data, ObjectRef, S3, S3Error,
    checksum::{self, CRC64},
    objects::{MD5, text},
    request::RequestSpec,
};

/// Limits how long an interrupted command spends aborting its uploads.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// A multipart upload in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    bucket: String,
    key: String,
    id: String,
}

/// An uploaded part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    etag: String,
    /// The part's checksum, which the server has verified against the trailer.
    crc: Option<u64>,
    bytes: u64,
}

impl Upload {
    fn request_spec(&self, method: Method) -> RequestSpec<'_> {
        let mut spec = ObjectRef::new(&self.bucket, &self.key).request_spec(method);
        spec.query.push(("uploadId", self.id.as_str()));
        spec
    }
}

impl S3 {
    /// Starts a multipart upload. End it with [`S3::complete`], [`S3::abandon`] or [`S3::abort_all_uploads`].
    pub async fn begin(&self, at: ObjectRef<'_>, headers: HeaderMap) -> Result<Upload, S3Error> {
        let mut spec = RequestSpec { headers, ..at.request_spec(Method::POST) };
        spec.query.push(("uploads", ""));
        let id = self.send_with_retry(&spec, "").await?.xml()?.child_text("UploadId").to_owned();
        let upload = Upload { bucket: at.bucket.to_owned(), key: at.key.to_owned(), id };
        self.active_uploads.lock().push(upload.clone());
        Ok(upload)
    }

    /// Uploads a part. Part numbers start at 1. Does not retry.
    pub async fn put_part(
        &self,
        upload: &Upload,
        number: usize,
        bytes: u64,
        data: Data,
    ) -> Result<Part, S3Error> {
        self.put_part_with_md5(upload, number, bytes, data, None).await
    }

    pub(crate) async fn put_part_with_md5(
        &self,
        upload: &Upload,
        number: usize,
        bytes: u64,
        data: Data,
        md5: Option<[u8; 16]>,
    ) -> Result<Part, S3Error> {
        let number = number.to_string();
        let mut spec = upload.request_spec(Method::PUT);
        if let Some(md5) = md5.and_then(|md5| STANDARD.encode(md5).parse().ok()) {
            spec.headers.insert(MD5, md5);
        }
        spec.query.push(("partNumber", number.as_str()));
        let headers = self.send(spec, bytes, data).await?;
        let etag = text(&headers, "etag").unwrap_or_default().to_owned();
        Ok(Part { etag, crc: text(&headers, CRC64).and_then(checksum::parse), bytes })
    }

    /// Completes an upload from `parts`, in the given order.
    ///
    /// # Errors
    /// [`S3Error::Changed`] if the object's checksum does not match those of the parts.
    pub async fn complete(&self, upload: &Upload, parts: &[Part]) -> Result<(), S3Error> {
        let part = |(number, part): (usize, &Part)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", part.etag)
        };
        let parts_xml: String = (1..).zip(parts).map(part).collect();
        let document = format!(
            "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{parts_xml}\
             </CompleteMultipartUpload>"
        );
        let response = self.send_with_retry(&upload.request_spec(Method::POST), &document).await?.xml()?;
        // S3 sends the status first, so a completion can fail with 200 OK.
        if response.name == "Error" {
            return Err(S3Error::from_response(StatusCode::INTERNAL_SERVER_ERROR, &response));
        }
        self.active_uploads.lock().retain(|active| active != upload);
        let part_crcs: Option<Vec<_>> = parts.iter().map(|part| Some((part.crc?, part.bytes))).collect();
        let value = checksum::parse(response.child_text("ChecksumCRC64NVME"));
        let object_crc = value.map(|value| Crc { algorithm: crc_fast::CrcAlgorithm::Crc64Nvme, value });
        let crc_matches = object_crc
            .zip(part_crcs)
            .is_none_or(|(object_crc, part_crcs)| object_crc.matches_parts(part_crcs));
        if crc_matches { Ok(()) } else { Err(S3Error::Changed) }
    }

    /// Aborts an upload and discards its parts.
    ///
    /// If the server is unreachable, the upload remains until a lifecycle rule aborts it.
    pub async fn abandon(&self, upload: &Upload) -> Result<(), S3Error> {
        self.active_uploads.lock().retain(|active| active != upload);
        self.send_with_retry(&upload.request_spec(Method::DELETE), "").await.map(drop)
    }

    /// Lists the first 1,000 unfinished uploads of any client whose keys start with `prefix`.
    pub async fn uploads(&self, bucket: &str, prefix: &str) -> Result<Vec<Upload>, S3Error> {
        let query = vec![("prefix", prefix), ("uploads", "")];
        let spec = RequestSpec { bucket, query, ..RequestSpec::default() };
        let document = self.send_with_retry(&spec, "").await?.xml()?;
        let uploads = document.children_named("Upload").map(|upload| Upload {
            bucket: bucket.to_owned(),
            key: upload.child_text("Key").to_owned(),
            id: upload.child_text("UploadId").to_owned(),
        });
        Ok(uploads.filter(|upload| upload.key.starts_with(prefix)).collect())
    }

    /// Aborts every unfinished upload of this client, including those of other tasks.
    pub async fn abort_all_uploads(&self) {
        let uploads = mem::take(&mut *self.active_uploads.lock());
        let abort_all = async {
            for upload in &uploads {
                drop(self.abandon(upload).await);
            }
        };
        drop(timeout(ABORT_TIMEOUT, abort_all).await);
    }
}
