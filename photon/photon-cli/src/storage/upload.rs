//! Uploads files and standard input, with a progress bar.

use std::{io, ops::Range, path::Path};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, future::BoxFuture, stream};
use http::HeaderMap;
pub(crate) use lightningstor_client::multipart::{PART_BYTES, part_bytes, ranges};
use lightningstor_client::{
    At, Data, S3, S3Error,
    multipart::{self, Content},
    patiently,
};
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, AsyncSeekExt as _, Take},
};

use super::progress::Progress;

/// Bytes that are read of a file at a time.
const READ_BYTES: usize = 256 << 10;

/// Data that can be opened as often as it has to be sent.
pub(crate) enum Piece<'a> {
    /// A part of a file, or all of it.
    File { path: &'a Path, range: Range<u64> },
    /// A part of an object elsewhere, as long as that has this ETag.
    Object { from: &'a S3, at: At<'a>, etag: Option<&'a str>, range: Range<u64> },
    /// What cannot be read twice.
    Held(Bytes),
}

impl Content for Piece<'_> {
    fn bytes(&self) -> u64 {
        match self {
            Self::File { range, .. } | Self::Object { range, .. } => range.end - range.start,
            Self::Held(data) => data.len() as u64,
        }
    }

    fn open(&self) -> BoxFuture<'_, Result<Data, S3Error>> {
        Box::pin(async move {
            match self {
                Self::File { path, range } => read(path, range).await.map_err(S3Error::Unread),
                Self::Object { from, at, etag, range } => {
                    // No range has nothing in it.
                    let range = Some(range.clone()).filter(|range| !range.is_empty());
                    Ok(from.open(*at, range, *etag).await?.data)
                }
                Self::Held(data) => Ok(stream::iter([Ok(data.clone())]).boxed()),
            }
        })
    }
}

async fn read(path: &Path, range: &Range<u64>) -> io::Result<Data> {
    let mut file = File::open(path).await?;
    file.seek(io::SeekFrom::Start(range.start)).await?;
    Ok(stream::try_unfold(file.take(range.end - range.start), next).boxed())
}

async fn next(mut file: Take<File>) -> io::Result<Option<(Bytes, Take<File>)>> {
    let mut piece = BytesMut::with_capacity(READ_BYTES);
    file.read_buf(&mut piece).await?;
    Ok(Some(piece.freeze()).filter(|piece| !piece.is_empty()).map(|piece| (piece, file)))
}

/// Stores something small as an object.
///
/// # Errors
/// Any.
pub(super) async fn in_one(
    s3: &S3,
    at: At<'_>,
    headers: &HeaderMap,
    piece: &Piece<'_>,
    progress: &Progress,
) -> Result<(), S3Error> {
    patiently(async || {
        let (data, attempt) = progress.meter().count(piece.open().await?);
        s3.put(at, headers.clone(), piece.bytes(), data).await.inspect_err(|_error| attempt.undo())
    })
    .await
}

/// Stores pieces as one object.
///
/// # Errors
/// Any.
pub(crate) async fn in_parts(
    s3: &S3,
    at: At<'_>,
    headers: HeaderMap,
    pieces: impl Stream<Item = io::Result<Piece<'_>>> + Send,
    progress: &Progress,
) -> Result<(), S3Error> {
    multipart::upload(s3, at, headers, pieces, &progress.meter()).await
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn part_of_a_file_is_read_again_as_it_was() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        std::fs::write(&path, "0123456789").unwrap();
        let piece = Piece::File { path: &path, range: 3..7 };
        for _ in 0..2 {
            let read: Vec<Bytes> = piece.open().await.unwrap().try_collect().await.unwrap();
            assert_eq!((read.concat(), piece.bytes()), (b"3456".to_vec(), 4));
        }
    }
}
