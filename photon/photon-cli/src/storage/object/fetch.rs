//! An object on its way into a file: in parts, several at once, each of which goes on where its answer broke off. In the end its
//! checksum is compared, and only then is the file there.

use std::{
    ffi::OsString,
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    process,
};

use anyhow::{Context as _, Result};
use crc_fast::{CrcAlgorithm, Digest};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_client::{At, Crc, S3, S3Error, multipart::Content as _, patiently, text};
use tokio::{
    fs::File,
    io::{AsyncSeekExt as _, AsyncWriteExt as _},
};

use crate::storage::{
    progress::Progress,
    upload::{Piece, part_bytes, ranges},
};

const PARTS_AT_ONCE: usize = 4;

/// An object as it was when it was found.
struct Object<'a> {
    s3: &'a S3,
    at: At<'a>,
    bytes: u64,
    etag: Option<String>,
    /// Its checksum, if it has one that can be compared.
    stated: Option<Crc>,
}

/// A file that is not complete yet. It is deleted on drop, unless it is kept.
struct Partial<'a> {
    path: PathBuf,
    to: &'a Path,
}

/// Fetches an object into a file.
///
/// # Errors
/// When the file cannot be written, and what S3 says.
pub(super) async fn into_file(s3: &S3, at: At<'_>, to: &Path, progress: &Progress) -> Result<()> {
    let unwritten = || format!("{} cannot be written", to.display());
    // Links are followed, and what is no file is written as it is.
    let to = &to.canonicalize().unwrap_or_else(|_new| to.to_owned());
    if to.exists() && !to.is_file() {
        let opened = File::options().write(true).open(to).await;
        return into_open(s3, at, opened.with_context(unwritten)?, progress).await;
    }
    let object = Object::find(s3, at, progress).await?;
    let partial = Partial::create(to).with_context(unwritten)?;
    let parts = ranges(object.bytes, part_bytes(object.bytes));
    let parts = stream::iter(parts).map(|range| object.part(range, &partial, progress));
    let sums: Vec<_> = parts.buffered(PARTS_AT_ONCE).try_collect().await?;
    object.compare(sums)?;
    partial.keep().with_context(unwritten)
}

/// Writes an object into what is open, from the beginning to the end.
///
/// # Errors
/// As [`into_file`], when some of it may be written.
pub(super) async fn into_open(s3: &S3, at: At<'_>, file: File, progress: &Progress) -> Result<()> {
    let object = Object::find(s3, at, progress).await?;
    let sum = object.write(0..object.bytes, file, progress).await?;
    Ok(object.compare([sum])?)
}

impl<'a> Object<'a> {
    async fn find(s3: &'a S3, at: At<'a>, progress: &Progress) -> Result<Self, S3Error> {
        let (headers, bytes) = s3.head(at).await?;
        progress.expect(bytes);
        let etag = text(&headers, "etag").map(str::to_owned);
        Ok(Self { s3, at, bytes, etag, stated: Crc::stated(&headers) })
    }

    async fn part(
        &self,
        range: Range<u64>,
        partial: &Partial<'_>,
        progress: &Progress,
    ) -> Result<(u64, u64)> {
        let file = partial.open(range.start).await.context("the file cannot be written")?;
        self.write(range, file, progress).await
    }

    /// Writes a range of the object. Gives its checksum and its length.
    async fn write(&self, range: Range<u64>, mut file: File, progress: &Progress) -> Result<(u64, u64)> {
        let algorithm = self.stated.map_or(CrcAlgorithm::Crc64Nvme, |stated| stated.algorithm);
        let (mut crc, mut at) = (Digest::new(algorithm), range.start);
        while at < range.end {
            let (rest, begun) = (at..range.end, at);
            let rest = Piece::Object { from: self.s3, at: self.at, etag: self.etag.as_deref(), range: rest };
            let mut data = patiently(async || rest.open().await).await?;
            let end = loop {
                match data.try_next().await {
                    Ok(Some(piece)) => {
                        crc.update(&piece);
                        file.write_all(&piece).await?;
                        at += piece.len() as u64;
                        progress.add(piece.len() as u64);
                    }
                    Ok(None) => break io::ErrorKind::UnexpectedEof.into(),
                    Err(error) => break error,
                }
            };
            // As long as something comes, it is asked for the rest.
            if at == begun {
                return Err(S3Error::Broken(end).into());
            }
        }
        file.flush().await?;
        Ok((crc.finalize(), range.end - range.start))
    }

    /// Compares the checksums of the received parts with that of the object.
    fn compare(&self, sums: impl IntoIterator<Item = (u64, u64)>) -> Result<(), S3Error> {
        let is_same = self.stated.is_none_or(|stated| stated.is_of(sums));
        if is_same { Ok(()) } else { Err(S3Error::Changed) }
    }
}

impl<'a> Partial<'a> {
    /// Makes a file beside the one that it is to become, and the folder for both.
    fn create(to: &'a Path) -> io::Result<Self> {
        let mut name = OsString::from(".");
        name.push(to.file_name().unwrap_or_default());
        name.push(format!(".{}.part", process::id()));
        let partial = Self { path: to.with_file_name(name), to };
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::File::create(&partial.path)?;
        Ok(partial)
    }

    async fn open(&self, at: u64) -> io::Result<File> {
        let mut file = File::options().write(true).open(&self.path).await?;
        file.seek(io::SeekFrom::Start(at)).await?;
        Ok(file)
    }

    fn keep(self) -> io::Result<()> {
        fs::rename(&self.path, self.to)
    }
}

impl Drop for Partial<'_> {
    fn drop(&mut self) {
        // After it was renamed, it is not there.
        drop(fs::remove_file(&self.path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn file_is_there_when_it_is_complete_and_not_before() {
        let folder = tempfile::tempdir().unwrap();
        let to = folder.path().join("new/cat.jpg");
        drop(Partial::create(&to).unwrap());
        assert_eq!(fs::read_dir(folder.path().join("new")).unwrap().count(), 0);
        let partial = Partial::create(&to).unwrap();
        for (at, text) in [(2, "cd"), (0, "ab")] {
            let mut file = partial.open(at).await.unwrap();
            file.write_all(text.as_bytes()).await.unwrap();
            file.flush().await.unwrap();
        }
        assert!(!to.exists());
        partial.keep().unwrap();
        assert_eq!(fs::read_to_string(&to).unwrap(), "abcd");
        assert_eq!(fs::read_dir(folder.path().join("new")).unwrap().count(), 1);
    }
}
