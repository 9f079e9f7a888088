//! Uploads large data in parts, several at once. Each part's checksum is compared before it is kept, and that of the object at the end.

use std::{io, ops::Range, path::Path};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::HeaderMap;
use lightningstor_client::{At, Data, Part, S3, S3Error, Upload, patiently};
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, AsyncSeekExt as _, Take},
};

use super::progress::Progress;

/// Bytes of a part, unless there would be too many.
pub(super) const PART_BYTES: u64 = 16 << 20;
/// Parts of an object.
const PARTS_MAX: u64 = 10_000;
const PARTS_AT_ONCE: usize = 4;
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

impl Piece<'_> {
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::File { range, .. } | Self::Object { range, .. } => range.end - range.start,
            Self::Held(data) => data.len() as u64,
        }
    }

    pub(super) async fn open(&self) -> Result<Data, S3Error> {
        match self {
            Self::File { path, range } => read(path, range).await.map_err(S3Error::Unread),
            Self::Object { from, at, etag, range } => {
                // No range has nothing in it.
                let range = Some(range.clone()).filter(|range| !range.is_empty());
                Ok(from.open(*at, range, *etag).await?.data)
            }
            Self::Held(data) => Ok(stream::iter([Ok(data.clone())]).boxed()),
        }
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

/// How many bytes a part has of something that is so long.
pub(crate) fn part_bytes(bytes: u64) -> u64 {
    bytes.div_ceil(PARTS_MAX).max(PART_BYTES)
}

/// The parts of something; of nothing, there is one.
pub(crate) fn ranges(bytes: u64, part_bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let count = bytes.div_ceil(part_bytes).max(1);
    (0..count).map(move |part| part * part_bytes..bytes.min((part + 1) * part_bytes))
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
        let (data, attempt) = (piece.open().await?, progress.attempt());
        let sent = s3.put(at, headers.clone(), piece.bytes(), attempt.count(data)).await;
        sent.inspect_err(|_error| attempt.undo())
    })
    .await
}

/// Stores pieces as one object.
///
/// # Errors
/// Any. The parts that are there go when the key of the own cloud does.
pub(crate) async fn in_parts(
    s3: &S3,
    at: At<'_>,
    headers: HeaderMap,
    pieces: impl Stream<Item = io::Result<Piece<'_>>>,
    progress: &Progress,
) -> Result<(), S3Error> {
    let upload = s3.begin(at, headers).await?;
    let parts = pieces.enumerate().map(|(before, piece)| send(s3, &upload, before + 1, piece, progress));
    let parts: Vec<Part> = parts.buffered(PARTS_AT_ONCE).try_collect().await?;
    s3.complete(&upload, &parts).await
}

async fn send(
    s3: &S3,
    upload: &Upload,
    number: usize,
    piece: io::Result<Piece<'_>>,
    progress: &Progress,
) -> Result<Part, S3Error> {
    let piece = piece.map_err(S3Error::Unread)?;
    patiently(async || {
        let (data, attempt) = (piece.open().await?, progress.attempt());
        let sent = s3.put_part(upload, number, piece.bytes(), attempt.count(data)).await;
        sent.inspect_err(|_error| attempt.undo())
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
