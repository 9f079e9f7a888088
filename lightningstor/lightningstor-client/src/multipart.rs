//! Drives a whole multipart upload: parts are sent concurrently, and each is retried on its own.

use std::{io, ops::Range};

use futures::{Stream, StreamExt as _, TryStreamExt as _, future::BoxFuture};
use http::HeaderMap;

use crate::{Data, Meter, ObjectRef, Part, S3, S3Error, Upload, with_retries};

/// Size of a part, unless there would be too many.
pub const PART_BYTES: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const PART_CONCURRENCY: usize = 4;

/// Data that can be opened again for each attempt.
pub trait Content: Send + Sync {
    /// The length of the data.
    fn bytes(&self) -> u64;

    /// Opens the data at its start.
    fn open(&self) -> BoxFuture<'_, Result<Data, S3Error>>;

    /// The data's MD5, if it is cheap to get. Every S3 service verifies it, while only recent ones accept a
    /// trailing checksum.
    fn md5(&self) -> BoxFuture<'_, Result<Option<[u8; 16]>, S3Error>> {
        Box::pin(async { Ok(None) })
    }
}

/// Returns the part size for an object of size `bytes`.
pub fn part_bytes(bytes: u64) -> u64 {
    bytes.div_ceil(PARTS_MAX).max(PART_BYTES)
}

/// Splits an object into part ranges. An empty object has one part.
pub fn ranges(bytes: u64, part_bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let count = bytes.div_ceil(part_bytes).max(1);
    (0..count).map(move |part| part * part_bytes..bytes.min((part + 1) * part_bytes))
}

/// Stores the parts as one object. On failure, tries to abort the upload.
pub fn upload<'a, C: Content + 'a>(
    s3: &'a S3,
    at: ObjectRef<'a>,
    headers: HeaderMap,
    parts: impl Stream<Item = io::Result<C>> + Send + 'a,
    meter: &'a Meter,
) -> BoxFuture<'a, Result<(), S3Error>> {
    Box::pin(async move {
        let upload = s3.begin(at, headers).await?;
        let parts = parts.enumerate().map(|(index, part)| send(s3, &upload, index + 1, part, meter));
        let result = match parts.buffered(PART_CONCURRENCY).boxed().try_collect::<Vec<_>>().await {
            Ok(parts) => s3.complete(&upload, &parts).await,
            Err(error) => Err(error),
        };
        if result.is_err() {
            drop(s3.abandon(&upload).await);
        }
        result
    })
}

async fn send(
    s3: &S3,
    upload: &Upload,
    number: usize,
    part: io::Result<impl Content>,
    meter: &Meter,
) -> Result<Part, S3Error> {
    let part = part.map_err(S3Error::Unread)?;
    let md5 = part.md5().await?;
    with_retries(|| async {
        let (data, attempt) = meter.count(part.open().await?);
        s3.put_part_with_md5(upload, number, part.bytes(), data, md5)
            .await
            .inspect_err(|_error| attempt.undo())
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_object_within_part_limit() {
        let parts = |bytes, part_bytes| ranges(bytes, part_bytes).collect::<Vec<_>>();
        assert_eq!(parts(10, 4), [0..4, 4..8, 8..10]);
        assert_eq!(parts(8, 4), [0..4, 4..8]);
        assert_eq!(parts(0, 4).len(), 1);
        assert_eq!(part_bytes(1), PART_BYTES);
        let largest = 5 << 40;
        assert!(ranges(largest, part_bytes(largest)).count() as u64 <= PARTS_MAX);
    }
}
