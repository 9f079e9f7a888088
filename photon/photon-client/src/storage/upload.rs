//! Uploads files and standard input, with a progress bar.

use std::{io, ops::Range, path::Path};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, future::BoxFuture, stream};
use http::HeaderMap;
pub use lightningstor_client::multipart::{PART_BYTES, part_bytes, ranges};
use lightningstor_client::{
    Data, ObjectRef, S3, S3Error,
    multipart::{self, Content},
    with_retries,
};
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, AsyncSeekExt as _, Take},
};

use super::progress::Progress;

/// The buffer size for file reads.
const READ_BYTES: usize = 256 << 10;

/// Upload content that can be reopened for each retry.
#[allow(
    missing_docs,
    missing_debug_implementations,
    reason = "each variant describes its fields; some hold user data"
)]
pub enum PartSource<'a> {
    /// A part of a file, or all of it.
    File { path: &'a Path, range: Range<u64> },
    /// A range of a remote object, conditional on its ETag.
    Object { from: &'a S3, at: ObjectRef<'a>, etag: Option<&'a str>, range: Range<u64> },
    /// Buffered data from a source that cannot be reread.
    Buffered(Bytes),
}

impl Content for PartSource<'_> {
    fn bytes(&self) -> u64 {
        match self {
            Self::File { range, .. } | Self::Object { range, .. } => range.end - range.start,
            Self::Buffered(data) => data.len() as u64,
        }
    }

    fn open(&self) -> BoxFuture<'_, Result<Data, S3Error>> {
        Box::pin(async move {
            match self {
                Self::File { path, range } => read(path, range).await.map_err(S3Error::Unread),
                Self::Object { from, at, etag, range } => {
                    // HTTP cannot express an empty range.
                    let range = Some(range.clone()).filter(|range| !range.is_empty());
                    Ok(from.open(*at, range, *etag).await?.data)
                }
                Self::Buffered(data) => Ok(stream::iter([Ok(data.clone())]).boxed()),
            }
        })
    }
}

async fn read(path: &Path, range: &Range<u64>) -> io::Result<Data> {
    let mut file = File::open(path).await?;
    file.seek(io::SeekFrom::Start(range.start)).await?;
    Ok(stream::try_unfold(file.take(range.end - range.start), next_chunk).boxed())
}

async fn next_chunk(mut file: Take<File>) -> io::Result<Option<(Bytes, Take<File>)>> {
    let mut chunk = BytesMut::with_capacity(READ_BYTES);
    file.read_buf(&mut chunk).await?;
    Ok(Some(chunk.freeze()).filter(|chunk| !chunk.is_empty()).map(|chunk| (chunk, file)))
}

/// Uploads `piece` with a single PUT, retrying transient errors.
pub async fn upload_single(
    s3: &S3,
    at: ObjectRef<'_>,
    headers: &HeaderMap,
    piece: &PartSource<'_>,
    progress: &Progress,
) -> Result<(), S3Error> {
    with_retries(async || {
        let (data, attempt) = progress.meter().count(piece.open().await?);
        s3.put(at, headers.clone(), piece.bytes(), data).await.inspect_err(|_error| attempt.undo())
    })
    .await
}

/// Uploads `pieces` as the parts of one object.
pub async fn upload_multipart(
    s3: &S3,
    at: ObjectRef<'_>,
    headers: HeaderMap,
    pieces: impl Stream<Item = io::Result<PartSource<'_>>> + Send,
    progress: &Progress,
) -> Result<(), S3Error> {
    multipart::upload(s3, at, headers, pieces, &progress.meter()).await
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn file_range_can_be_reopened() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        std::fs::write(&path, "0123456789").unwrap();
        let piece = PartSource::File { path: &path, range: 3..7 };
        for _ in 0..2 {
            let chunks: Vec<Bytes> = piece.open().await.unwrap().try_collect().await.unwrap();
            assert_eq!((chunks.concat(), piece.bytes()), (b"3456".to_vec(), 4));
        }
    }
}
