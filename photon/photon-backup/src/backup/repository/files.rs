//! Blocking access to the files of a repository, in a directory or in S3. Writes are atomic and durable.

use std::{
    fmt,
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    ops::Range,
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::HeaderMap;
use lightningstor_client::{ObjectRef, Pages, S3, S3Error, with_retries};
use md5::{Digest as _, Md5};
use photon_runtime::WholeFile;
use tokio::runtime::{Builder, Runtime};

use crate::backup::location::Location;

/// The file whose presence makes a location a repository.
pub(super) const CONFIG: &str = "config";
/// Twice restic's largest pack.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// A file that is deleted when the disk is full, because deleting backups first writes a lock and an index.
const RESERVE: &str = "photon-reserve";
const RESERVE_BYTES: usize = 4 << 20;
const SHORT_OF_SPACE_BYTES: u64 = 32 << 20;

/// S3 requests have their own runtime, so that locks are refreshed while a command blocks its only thread.
static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());

/// The root of a repository.
#[derive(Clone)]
pub(super) enum Files {
    Local(PathBuf),
    Remote(Remote),
}

#[derive(Clone)]
pub(super) struct Remote {
    s3: Arc<S3>,
    bucket: String,
    /// Empty, or ends with `/`.
    prefix: String,
    runtime: &'static Runtime,
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(root) => write!(f, "{}", root.display()),
            Self::Remote(remote) => {
                write!(f, "s3://{}/{}", remote.bucket, remote.prefix.trim_end_matches('/'))
            }
        }
    }
}

impl Files {
    pub(super) fn new(location: &Location) -> Result<Self> {
        Ok(match location {
            Location::Local(root) => Self::Local(root.clone()),
            Location::Remote { s3, bucket, key } => Self::Remote(Remote {
                s3: Arc::clone(s3),
                bucket: bucket.clone(),
                prefix: if key.is_empty() { String::new() } else { format!("{key}/") },
                runtime: RUNTIME.as_ref().map_err(|error| anyhow!("cannot start a thread: {error}"))?,
            }),
        })
    }

    pub(super) fn is_remote(&self) -> bool {
        matches!(self, Self::Remote(_))
    }

    pub(super) fn ensure_present(&self) -> Result<()> {
        let hint = if self.is_remote() { "" } else { "; is its disk mounted?" };
        ensure!(self.exists(CONFIG)?, "there is no backup repository at {self}{hint}");
        Ok(())
    }

    /// Creates the directories that are needed before [`CONFIG`] exists.
    pub(super) fn create_dirs(&self, names: &[&str]) -> io::Result<()> {
        match self {
            Self::Local(root) => names.iter().try_for_each(|name| create_dir(&root.join(name))),
            Self::Remote(_) => Ok(()),
        }
    }

    pub(super) fn is_short_of_space(&self) -> bool {
        let Self::Local(root) = self else {
            return false;
        };
        let space = rustix::fs::statvfs(root);
        space.is_ok_and(|space| space.f_bavail.saturating_mul(space.f_frsize) < SHORT_OF_SPACE_BYTES)
    }

    pub(super) fn create_reserve(&self) -> Result<()> {
        match self {
            Self::Local(root) if !root.join(RESERVE).exists() => {
                self.write(RESERVE, &[vec![0; RESERVE_BYTES].into()])
            }
            _ => Ok(()),
        }
    }

    /// Lends the reserve to work that frees space.
    pub(super) fn with_reserve(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        if !self.is_short_of_space() {
            return work();
        }
        self.ensure_present()?;
        self.delete(RESERVE)?;
        let result = work();
        // If it does not fit yet, the next backup creates it.
        self.create_reserve().ok();
        result
    }

    pub(super) fn exists(&self, path: &str) -> Result<bool> {
        Ok(self.read(path, None)?.is_some())
    }

    /// Returns the name and size of each file in `dir` and its subdirectories.
    pub(super) fn list(&self, dir: &str) -> Result<Vec<(String, u64)>> {
        let result = match self {
            Self::Local(root) => list_local(&root.join(dir)),
            Self::Remote(remote) => remote.runtime.block_on(remote.list(dir)),
        };
        result.with_context(|| format!("cannot list {self}/{dir}"))
    }

    /// Returns `None` if the file does not exist.
    pub(super) fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let result = match self {
            Self::Local(root) => read_local(&root.join(path), range),
            Self::Remote(remote) => remote.runtime.block_on(remote.read(path, range)),
        };
        result.with_context(|| format!("cannot read {self}/{path}"))
    }

    pub(super) fn write(&self, path: &str, pieces: &[Bytes]) -> Result<()> {
        let result = match self {
            Self::Local(root) => self.write_local(&root.join(path), pieces),
            Self::Remote(remote) => remote.runtime.block_on(remote.write(path, pieces)),
        };
        result.with_context(|| format!("cannot write {self}/{path}"))
    }

    fn create_parent(&self, path: &Path) -> Result<()> {
        if let Some(dir) = path.parent().filter(|dir| !dir.exists()) {
            // If the disk was unmounted, nothing may go to the one beneath it.
            self.ensure_present()?;
            create_dir(dir)?;
        }
        Ok(())
    }

    fn write_local(&self, path: &Path, pieces: &[Bytes]) -> Result<()> {
        self.create_parent(path)?;
        let atomic_file = WholeFile::create(path)?;
        let mut file = atomic_file.file()?;
        pieces.iter().try_for_each(|piece| file.write_all(piece))?;
        Ok(atomic_file.finish()?)
    }

    /// Moves a local file, which needs no space for a copy.
    pub(super) fn rename(&self, from: &str, to: &str) -> Result<()> {
        let Self::Local(root) = self else { bail!("S3 cannot rename {self}/{from}") };
        let source = root.join(from);
        let destination = root.join(to);
        self.create_parent(&destination)?;
        fs::rename(&source, &destination).with_context(|| format!("cannot move {self}/{from}"))?;
        sync_parent(&destination)?;
        Ok(sync_parent(&source)?)
    }

    /// Deletes a file if it exists.
    pub(super) fn delete(&self, path: &str) -> Result<()> {
        let result = match self {
            Self::Local(root) => delete_local(&root.join(path)),
            Self::Remote(remote) => remote.runtime.block_on(remote.delete(path)),
        };
        result.with_context(|| format!("cannot delete {self}/{path}"))
    }
}

impl Remote {
    async fn list(&self, dir: &str) -> Result<Vec<(String, u64)>> {
        let prefix = format!("{}{dir}/", self.prefix);
        let mut pages = Pages::new(&self.s3, &self.bucket, &prefix, false);
        let mut files = Vec::new();
        while let Some(page) = pages.next().await? {
            for object in page {
                let name = object.key.rsplit('/').next().unwrap_or_default();
                files.push((name.to_owned(), object.bytes));
            }
        }
        Ok(files)
    }

    async fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let key = format!("{}{path}", self.prefix);
        let object = ObjectRef::new(&self.bucket, &key);
        let attempt = async || {
            let download = self.s3.open(object, range.clone(), None).await?;
            if download.bytes > FILE_BYTES_MAX {
                return Err(S3Error::Strange(format!("the file exceeds {FILE_BYTES_MAX} bytes")));
            }
            let pieces = download.data.try_collect::<Vec<_>>().await;
            pieces.map_err(|error| S3Error::Unreached {
                at: self.s3.address(object),
                why: error.to_string(),
                is_known: true,
            })
        };
        match with_retries(attempt).await {
            Err(error) if error.code() == "NoSuchKey" => Ok(None),
            pieces => Ok(Some(pieces?.concat().into())),
        }
    }

    async fn write(&self, path: &str, pieces: &[Bytes]) -> Result<()> {
        let key = format!("{}{path}", self.prefix);
        let size = pieces.iter().map(|piece| piece.len() as u64).sum();
        // Every S3 service verifies Content-MD5, whereas some reject checksum trailers.
        let digest = pieces.iter().fold(Md5::new(), Md5::chain_update).finalize();
        let mut headers = HeaderMap::new();
        headers.insert("content-md5", BASE64_STANDARD.encode(digest).parse()?);
        let attempt = || {
            let data = stream::iter(Vec::from(pieces)).map(Ok).boxed();
            self.s3.put(ObjectRef::new(&self.bucket, &key), headers.clone(), size, data)
        };
        Ok(with_retries(attempt).await?)
    }

    async fn delete(&self, path: &str) -> Result<()> {
        let key = format!("{}{path}", self.prefix);
        match self.s3.delete(ObjectRef::new(&self.bucket, &key)).await {
            Err(error) if error.code() == "NoSuchKey" => Ok(()),
            result => Ok(result?),
        }
    }
}

fn list_local(dir: &Path) -> Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in if_found(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        match if_found(entry.metadata())? {
            Some(metadata) if metadata.is_dir() => files.extend(list_local(&entry.path())?),
            Some(metadata) => files.push((entry.file_name().to_string_lossy().into_owned(), metadata.len())),
            None => {}
        }
    }
    Ok(files)
}

fn read_local(path: &Path, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
    let Some(file) = if_found(File::open(path))? else {
        return Ok(None);
    };
    let whole = 0..file.metadata()?.len();
    let range = range.unwrap_or(whole);
    let size = range.end - range.start;
    ensure!(size <= FILE_BYTES_MAX, "the file exceeds {FILE_BYTES_MAX} bytes");
    let mut data = vec![0; usize::try_from(size)?];
    file.read_exact_at(&mut data, range.start)?;
    Ok(Some(data.into()))
}

fn delete_local(path: &Path) -> Result<()> {
    if if_found(fs::remove_file(path))?.is_some() {
        sync_parent(path)?;
    }
    Ok(())
}

fn create_dir(dir: &Path) -> io::Result<()> {
    let new_dirs: Vec<_> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    new_dirs.into_iter().try_for_each(sync_parent)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
