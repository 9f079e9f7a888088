//! Uploads in parts. Those that were begun and not ended are known, so that nothing of them stays.

use std::{mem, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, Method, StatusCode};
use tokio::time::timeout;

use crate::{
    At, Crc, Data, S3, S3Error,
    checksum::{self, CRC64},
    lock,
    objects::{MD5, text},
    request::Ask,
};

/// Somebody who ends a command does not wait longer for what it leaves.
const GIVEN_UP_AT_MOST: Duration = Duration::from_secs(10);

/// An upload that was begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    bucket: String,
    key: String,
    id: String,
}

/// A part that is there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    etag: String,
    /// Its checksum, which the server has compared with the one behind the data.
    crc: Option<u64>,
    bytes: u64,
}

impl Upload {
    fn ask(&self, method: Method) -> Ask<'_> {
        let mut ask = At::new(&self.bucket, &self.key).ask(method);
        ask.query.push(("uploadId", self.id.as_str()));
        ask
    }
}

impl S3 {
    /// Begins an upload of an object with these headers. It ends by [`S3::complete`], [`S3::abandon`] or [`S3::give_up`].
    ///
    /// # Errors
    /// Any.
    pub async fn begin(&self, at: At<'_>, headers: HeaderMap) -> Result<Upload, S3Error> {
        let mut ask = Ask { headers, ..at.ask(Method::POST) };
        ask.query.push(("uploads", ""));
        let id = self.ask(&ask, "").await?.xml()?.text_of("UploadId").to_owned();
        let upload = Upload { bucket: at.bucket.to_owned(), key: at.key.to_owned(), id };
        lock(&self.begun).push(upload.clone());
        Ok(upload)
    }

    /// Stores a part, once. The first has number 1.
    ///
    /// # Errors
    /// Any.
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
        let mut ask = upload.ask(Method::PUT);
        if let Some(md5) = md5.and_then(|md5| STANDARD.encode(md5).parse().ok()) {
            ask.headers.insert(MD5, md5);
        }
        ask.query.push(("partNumber", number.as_str()));
        let headers = self.send(ask, bytes, data).await?;
        let etag = text(&headers, "etag").unwrap_or_default().to_owned();
        Ok(Part { etag, crc: text(&headers, CRC64).and_then(checksum::parse), bytes })
    }

    /// Makes an object of all parts, in their order.
    ///
    /// # Errors
    /// [`S3Error::Changed`] when its checksum is not that of the parts, and others.
    pub async fn complete(&self, upload: &Upload, parts: &[Part]) -> Result<(), S3Error> {
        let part = |(number, part): (usize, &Part)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", part.etag)
        };
        let parts_told: String = (1..).zip(parts).map(part).collect();
        let document = format!(
            "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{parts_told}\
             </CompleteMultipartUpload>"
        );
        let told = self.ask(&upload.ask(Method::POST), &document).await?.xml()?;
        // S3 sends the status first, so a completion can fail with 200 OK.
        if told.name == "Error" {
            return Err(S3Error::refused(StatusCode::INTERNAL_SERVER_ERROR, &told));
        }
        lock(&self.begun).retain(|begun| begun != upload);
        let sums: Option<Vec<_>> = parts.iter().map(|part| Some((part.crc?, part.bytes))).collect();
        let value = checksum::parse(told.text_of("ChecksumCRC64NVME"));
        let whole = value.map(|value| Crc { algorithm: crc_fast::CrcAlgorithm::Crc64Nvme, value });
        let is_same = whole.zip(sums).is_none_or(|(whole, sums)| whole.is_of(sums));
        if is_same { Ok(()) } else { Err(S3Error::Changed) }
    }

    /// Ends an upload without an object. Nothing of it stays.
    ///
    /// # Errors
    /// Any. Where the server is away, a lifecycle rule of the bucket has to end it.
    pub async fn abandon(&self, upload: &Upload) -> Result<(), S3Error> {
        lock(&self.begun).retain(|begun| begun != upload);
        self.ask(&upload.ask(Method::DELETE), "").await.map(drop)
    }

    /// Abandons whatever was begun by this client and has not ended, whoever has begun it.
    pub async fn give_up(&self) {
        let begun = mem::take(&mut *lock(&self.begun));
        let all = async {
            for upload in &begun {
                drop(self.abandon(upload).await);
            }
        };
        drop(timeout(GIVEN_UP_AT_MOST, all).await);
    }
}
