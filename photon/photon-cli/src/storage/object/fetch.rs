//! Downloads an object to a file in concurrent ranges, each of which resumes if its response is cut off. The
//! file is renamed into place only after the checksum has been verified.

use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use crc_fast::{CrcAlgorithm, Digest};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{Crc, ObjectRef, S3, S3Error, multipart::Content as _, text, with_retries};
use tokio::{
    fs::File,
    io::{AsyncSeekExt as _, AsyncWriteExt as _},
};
use uuid::Uuid;

use crate::storage::{
    progress::Progress,
    upload::{PartSource, part_bytes, ranges},
};

const PART_CONCURRENCY: usize = 4;

/// An object's location and its metadata at the start of the download.
struct Object<'a> {
    s3: &'a S3,
    at: ObjectRef<'a>,
    bytes: u64,
    etag: Option<String>,
    /// The checksum reported by the server, if it is of a kind that can be verified.
    expected_crc: Option<Crc>,
}

/// The temporary file of a download. It is deleted on drop unless it has been persisted.
struct PartialFile<'a> {
    path: PathBuf,
    to: &'a Path,
}

/// Downloads an object to the path `to`.
pub(super) async fn download_to_path(
    s3: &S3,
    at: ObjectRef<'_>,
    to: &Path,
    progress: &Progress,
) -> Result<()> {
    let write_error = || format!("{} cannot be written", to.display());
    // Follow symlinks, and write directly to special files such as devices and pipes.
    let to = &to.canonicalize().unwrap_or_else(|_not_found| to.to_owned());
    if to.exists() && !to.is_file() {
        let file = File::options().write(true).open(to).await;
        return download_to_open_file(s3, at, file.with_context(write_error)?, progress).await;
    }
    let object = Object::head(s3, at, progress).await?;
    let partial = PartialFile::create(to).with_context(write_error)?;
    let parts = ranges(object.bytes, part_bytes(object.bytes));
    let parts = stream::iter(parts).map(|range| object.download_part(range, &partial, progress));
    let checksums: Vec<_> = parts.buffered(PART_CONCURRENCY).try_collect().await?;
    object.verify_checksum(checksums)?;
    partial.persist().with_context(write_error)
}

/// Writes an object sequentially to an open file. On failure, part of the data may already be written.
pub(super) async fn download_to_open_file(
    s3: &S3,
    at: ObjectRef<'_>,
    file: File,
    progress: &Progress,
) -> Result<()> {
    let object = Object::head(s3, at, progress).await?;
    let checksum = object.download_range(0..object.bytes, file, progress).await?;
    Ok(object.verify_checksum([checksum])?)
}

impl<'a> Object<'a> {
    async fn head(s3: &'a S3, at: ObjectRef<'a>, progress: &Progress) -> Result<Self, S3Error> {
        let (headers, bytes) = s3.head(at).await?;
        progress.add_to_total(bytes);
        let etag = text(&headers, "etag").map(str::to_owned);
        Ok(Self { s3, at, bytes, etag, expected_crc: Crc::from_headers(&headers) })
    }

    async fn download_part(
        &self,
        range: Range<u64>,
        partial: &PartialFile<'_>,
        progress: &Progress,
    ) -> Result<(u64, u64)> {
        let file = partial.open(range.start).await.context("the file cannot be written")?;
        self.download_range(range, file, progress).await
    }

    /// Downloads a range of the object into `file`, and returns the range's checksum and length.
    async fn download_range(
        &self,
        range: Range<u64>,
        mut file: File,
        progress: &Progress,
    ) -> Result<(u64, u64)> {
        let algorithm = self.expected_crc.map_or(CrcAlgorithm::Crc64Nvme, |expected| expected.algorithm);
        let mut crc = Digest::new(algorithm);
        let mut offset = range.start;
        while offset < range.end {
            let rest = offset..range.end;
            let attempt_start = offset;
            let rest =
                PartSource::Object { from: self.s3, at: self.at, etag: self.etag.as_deref(), range: rest };
            let mut data = with_retries(async || rest.open().await).await?;
            let stream_error = loop {
                match data.try_next().await {
                    Ok(Some(chunk)) => {
                        crc.update(&chunk);
                        file.write_all(&chunk).await?;
                        offset += chunk.len() as u64;
                        progress.add(chunk.len() as u64);
                    }
                    Ok(None) => break io::ErrorKind::UnexpectedEof.into(),
                    Err(error) => break error,
                }
            };
            // Keep requesting the remainder as long as each attempt makes progress.
            if offset == attempt_start {
                return Err(S3Error::Broken(stream_error).into());
            }
        }
        file.flush().await?;
        Ok((crc.finalize(), range.end - range.start))
    }

    /// Compares the checksums of the received parts with that of the object.
    fn verify_checksum(&self, checksums: impl IntoIterator<Item = (u64, u64)>) -> Result<(), S3Error> {
        let is_same = self.expected_crc.is_none_or(|expected| expected.matches_parts(checksums));
        if is_same { Ok(()) } else { Err(S3Error::Changed) }
    }
}

impl<'a> PartialFile<'a> {
    /// Creates a temporary file next to `to`, and any missing parent directories.
    fn create(to: &'a Path) -> io::Result<Self> {
        // Not derived from the final name, which may already have the maximum length.
        let name = format!(".photon-{}.part", Uuid::new_v4().simple());
        let partial = Self { path: to.with_file_name(name), to };
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::File::create(&partial.path)?;
        Ok(partial)
    }

    async fn open(&self, offset: u64) -> io::Result<File> {
        let mut file = File::options().write(true).open(&self.path).await?;
        file.seek(io::SeekFrom::Start(offset)).await?;
        Ok(file)
    }

    fn persist(self) -> io::Result<()> {
        fs::rename(&self.path, self.to)
    }
}

impl Drop for PartialFile<'_> {
    fn drop(&mut self) {
        // This fails harmlessly if the file has been renamed.
        drop(fs::remove_file(&self.path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn file_appears_only_when_complete() {
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("new/cat.jpg");
        drop(PartialFile::create(&to).unwrap());
        assert_eq!(fs::read_dir(dir.path().join("new")).unwrap().count(), 0);
        let partial = PartialFile::create(&to).unwrap();
        for (offset, text) in [(2, "cd"), (0, "ab")] {
            let mut file = partial.open(offset).await.unwrap();
            file.write_all(text.as_bytes()).await.unwrap();
            file.flush().await.unwrap();
        }
        assert!(!to.exists());
        partial.persist().unwrap();
        assert_eq!(fs::read_to_string(&to).unwrap(), "abcd");
        assert_eq!(fs::read_dir(dir.path().join("new")).unwrap().count(), 1);
    }

    #[test]
    fn longest_file_name_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("a".repeat(255));
        PartialFile::create(&to).unwrap().persist().unwrap();
        assert!(to.exists());
    }
}
