//! Image storage: a bucket with one prefix per image id.

use std::{fs::File, io, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{Data, ObjectRef, OpenError, Part, S3, S3Error, Upload, with_retries};
use photon_runtime::ConfigError;
use uuid::Uuid;

use super::{
    ImagesAccount,
    files::{read_range, run_blocking},
    writer::WrittenFile,
};

/// The objects that an image can consist of.
const OBJECT_NAMES: [&str; 3] = ["disk", "kernel", "initrd"];
/// The multipart part size, increased if needed to stay within `PARTS_MAX`.
const PART_BYTES: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const UPLOAD_CONCURRENCY: usize = 4;
const READ_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Storage {
    pub(super) account: ImagesAccount,
    s3: S3,
    bucket: String,
}

impl Storage {
    /// Creates the client without contacting the server.
    pub(super) fn new(account: ImagesAccount) -> Result<Self, ConfigError> {
        let s3 = account.client().map_err(|error| {
            let object = match &error {
                OpenError::Address(address) => format!("{address:?}"),
                error => error.to_string(),
            };
            ConfigError::invalid("images.endpoint", object, "an S3 endpoint, such as http://127.0.0.1:9000")
        })?;
        Ok(Self { s3, bucket: account.config.bucket.clone(), account })
    }

    /// Uploads one of an image's files. After a failure, [`Self::delete`] aborts the unfinished upload.
    pub(super) async fn put(&self, id: Uuid, name: &str, source: &WrittenFile) -> Result<(), S3Error> {
        let upload = self.start_upload(&key(id, name)).await?;
        let parts = self.upload_parts(&upload, source).await?;
        self.s3.complete(&upload, &parts).await
    }

    /// Deletes an image's objects and aborts any unfinished upload.
    pub(super) async fn delete(&self, id: Uuid) -> Result<(), S3Error> {
        let uploads = match self.s3.uploads(&self.bucket, &key(id, "")).await {
            Err(error) if error.is_missing() => Vec::new(),
            result => result?,
        };
        for upload in uploads {
            match self.s3.abandon(&upload).await {
                Err(error) if !error.is_missing() => return Err(error),
                _ => {}
            }
        }
        for name in OBJECT_NAMES {
            match self.s3.delete(ObjectRef::new(&self.bucket, &key(id, name))).await {
                Err(error) if !error.is_missing() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Opens a byte range of one of an image's objects.
    pub(super) async fn open(&self, id: Uuid, name: &str, range: Range<u64>) -> Result<Data, S3Error> {
        let key = key(id, name);
        let object =
            with_retries(|| self.s3.open(ObjectRef::new(&self.bucket, &key), Some(range.clone()), None))
                .await?;
        Ok(object.data)
    }

    /// Starts a multipart upload, creating the bucket if it is missing.
    async fn start_upload(&self, key: &str) -> Result<Upload, S3Error> {
        let location = ObjectRef::new(&self.bucket, key);
        match self.s3.begin(location, Default::default()).await {
            Err(error) if error.code() == "NoSuchBucket" => {
                self.s3.create_bucket(&self.bucket).await?;
                self.s3.begin(location, Default::default()).await
            }
            result => result,
        }
    }

    async fn upload_parts(&self, upload: &Upload, source: &WrittenFile) -> Result<Vec<Part>, S3Error> {
        let file = Arc::new(source.file.try_clone().map_err(S3Error::Unread)?);
        let parts = ranges(source.bytes).enumerate().map(|(index, range)| {
            let file = Arc::clone(&file);
            async move {
                let bytes = range.end - range.start;
                with_retries(|| {
                    let data = stream_range(Arc::clone(&file), range.clone());
                    self.s3.put_part(upload, index + 1, bytes, data)
                })
                .await
            }
        });
        stream::iter(parts).buffered(UPLOAD_CONCURRENCY).try_collect().await
    }
}

fn key(id: Uuid, name: &str) -> String {
    format!("{id}/{name}")
}

/// Splits a file into multipart byte ranges.
fn ranges(bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let part_bytes = bytes.div_ceil(PARTS_MAX).max(PART_BYTES);
    (0..bytes.div_ceil(part_bytes)).map(move |part| part * part_bytes..bytes.min((part + 1) * part_bytes))
}

/// Streams a byte range with positioned reads, so that parts can be read concurrently.
fn stream_range(file: Arc<File>, range: Range<u64>) -> Data {
    stream::try_unfold((file, range), next_chunk).boxed()
}

async fn next_chunk(
    (file, range): (Arc<File>, Range<u64>),
) -> io::Result<Option<(Bytes, (Arc<File>, Range<u64>))>> {
    let chunk_bytes = usize::try_from(range.end - range.start).unwrap_or(READ_BYTES).min(READ_BYTES);
    if chunk_bytes == 0 {
        return Ok(None);
    }
    run_blocking(move || {
        let data = read_range(&file, range.start, chunk_bytes)?;
        let next_offset = range.start + data.len() as u64;
        Ok(Some((Bytes::from(data), (file, next_offset..range.end))))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn parts_cover_file_within_part_limit() {
        let parts: Vec<_> = ranges(PART_BYTES * 2 + 5).collect();
        assert_eq!(parts, [0..PART_BYTES, PART_BYTES..PART_BYTES * 2, PART_BYTES * 2..PART_BYTES * 2 + 5]);
        assert!(ranges(5 << 40).count() as u64 <= PARTS_MAX);
    }

    #[tokio::test]
    async fn streams_requested_range() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        let chunks: Vec<Bytes> = stream_range(Arc::new(file), 3..7).try_collect().await.unwrap();
        assert_eq!(chunks.concat(), b"3456");
    }
}
