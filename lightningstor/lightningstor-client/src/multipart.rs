//! Drives a whole multipart upload: parts are sent concurrently, and each is retried on its own.

use std::{io, ops::Range};

use futures::{Stream, StreamExt as _, TryStreamExt as _, future::BoxFuture};
use http::HeaderMap;

use crate::{At, Data, Meter, Part, S3, S3Error, Upload, patiently};

/// Size of a part, unless there would be too many.
pub const PART_BYTES: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const PARTS_AT_ONCE: usize = 4;

/// Data that can be opened again for each attempt.
pub trait Content: Send + Sync {
    /// Its length.
    fn bytes(&self) -> u64;

    /// Reads it from the start.
    fn open(&self) -> BoxFuture<'_, Result<Data, S3Error>>;

    /// Its MD5, if that is cheap to get. Every S3 service verifies it, while only recent ones accept a trailing checksum.
    fn md5(&self) -> BoxFuture<'_, Result<Option<[u8; 16]>, S3Error>> {
        Box::pin(async { Ok(None) })
    }
}

/// How many bytes a part has of something that is so long.
pub fn part_bytes(bytes: u64) -> u64 {
    bytes.div_ceil(PARTS_MAX).max(PART_BYTES)
}

/// The parts of something; of nothing, there is one.
pub fn ranges(bytes: u64, part_bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let count = bytes.div_ceil(part_bytes).max(1);
    (0..count).map(move |part| part * part_bytes..bytes.min((part + 1) * part_bytes))
}

/// Stores the parts as one object.
///
/// # Errors
/// Any. The upload is aborted then, if the server responds.
pub fn upload<'a, C: Content + 'a>(
    s3: &'a S3,
    at: At<'a>,
    headers: HeaderMap,
    parts: impl Stream<Item = io::Result<C>> + Send + 'a,
    meter: &'a Meter,
) -> BoxFuture<'a, Result<(), S3Error>> {
    Box::pin(async move {
        let upload = s3.begin(at, headers).await?;
        let parts = parts.enumerate().map(|(before, part)| send(s3, &upload, before + 1, part, meter));
        let done = match parts.buffered(PARTS_AT_ONCE).boxed().try_collect::<Vec<_>>().await {
            Ok(parts) => s3.complete(&upload, &parts).await,
            Err(error) => Err(error),
        };
        if done.is_err() {
            drop(s3.abandon(&upload).await);
        }
        done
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
    patiently(|| async {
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
    fn parts_cover_everything_and_are_never_too_many() {
        let parts = |bytes, part_bytes| ranges(bytes, part_bytes).collect::<Vec<_>>();
        assert_eq!(parts(10, 4), [0..4, 4..8, 8..10]);
        assert_eq!(parts(8, 4), [0..4, 4..8]);
        assert_eq!(parts(0, 4).len(), 1);
        assert_eq!(part_bytes(1), PART_BYTES);
        let largest = 5 << 40;
        assert!(ranges(largest, part_bytes(largest)).count() as u64 <= PARTS_MAX);
    }
}
