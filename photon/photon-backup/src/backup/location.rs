//! Backup locations: a local directory or any S3 service.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Write as _},
    path::{self, Path, PathBuf},
    sync::Arc,
};

use anyhow::{Result, ensure};
use clap::Args;
use futures::{TryStreamExt as _, stream};
use lightningstor_client::{Account, ObjectRef, Pages, S3, Trusted};
use photon_runtime::WholeFile;
use serde::{Deserialize, Serialize};

use super::pace;
use crate::{
    failure::Misuse,
    storage::{
        self, Progress,
        upload::{PartSource, part_bytes, ranges, upload_multipart},
    },
};

/// The step in which a local copy records progress.
const COPY_BYTES: u64 = 1 << 20;

/// S3 connection options.
#[derive(Debug, Clone, Args, Serialize, Deserialize)]
#[command(next_help_heading = "S3")]
pub struct S3Options {
    /// S3 endpoint, e.g. `https://s3.example.org`.
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL")]
    endpoint: Option<String>,
    /// S3 access key.
    #[arg(long, value_name = "ID", env = "AWS_ACCESS_KEY_ID", hide_env_values = true)]
    access_key: Option<String>,
    /// Secret key file. Default: the `AWS_SECRET_ACCESS_KEY` environment variable.
    #[arg(long, value_name = "FILE")]
    pub(super) secret_key_file: Option<PathBuf>,
    /// S3 region.
    #[arg(long, value_name = "NAME", env = "AWS_REGION", default_value = "us-east-1")]
    region: String,
    /// CA certificate for the endpoint. Default: the system trust store.
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

impl S3Options {
    /// Returns the S3 account, including its secret key. `location` is used only in the error message.
    pub fn account(&self, location: &str) -> Result<Account> {
        let endpoint_and_key = self.endpoint.clone().zip(self.access_key.clone());
        let (endpoint, access_key) = endpoint_and_key
            .ok_or_else(|| Misuse(format!("{location} needs --endpoint and --access-key")))?;
        let (secret_key, session_token) = storage::secrets(self.secret_key_file.as_deref())?;
        Ok(Account { endpoint, region: self.region.clone(), access_key, secret_key, session_token })
    }
}

/// A file or directory, local or in S3.
#[derive(Clone)]
#[allow(missing_docs, missing_debug_implementations, reason = "`Display` shows a location without its keys")]
pub enum Location {
    Local(PathBuf),
    Remote { s3: Arc<S3>, bucket: String, key: String },
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) => write!(f, "{}", path.display()),
            Self::Remote { bucket, key, .. } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}

impl Location {
    /// Parses a path, or `s3://BUCKET/KEY`.
    pub fn parse(text: &str, options: &S3Options) -> Result<Self> {
        let trust = options.ca.clone().map_or(Trusted::System, Trusted::Ca);
        Self::with_account(text, &trust, "check the CA: --ca FILE", || options.account(text))
    }

    /// Parses a location, and calls `account` if it is in S3.
    pub(super) fn with_account(
        text: &str,
        trust: &Trusted,
        certificate_hint: &'static str,
        account: impl FnOnce() -> Result<Account>,
    ) -> Result<Self> {
        let Some((scheme, rest)) = text.split_once("://") else {
            return Ok(Self::Local(path::absolute(text)?));
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        ensure!(
            scheme.eq_ignore_ascii_case("s3") && !bucket.is_empty(),
            Misuse("expected a path, or s3://BUCKET/PATH with --endpoint URL".to_owned())
        );
        let s3 = storage::open(account()?, trust)?.with_certificate_hint(certificate_hint);
        Ok(Self::Remote {
            s3: Arc::new(s3),
            bucket: bucket.to_owned(),
            key: key.trim_matches('/').to_owned(),
        })
    }

    /// Returns the location of a file in this directory.
    pub(super) fn join(&self, name: &str) -> Self {
        match self {
            Self::Local(path) => Self::Local(path.join(name)),
            Self::Remote { s3, bucket, key } => {
                Self::Remote { s3: Arc::clone(s3), bucket: bucket.clone(), key: child_key(key, name) }
            }
        }
    }

    /// Returns the sorted names of the files in this directory that start with `prefix`.
    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        match self {
            Self::Local(path) => {
                let mut entries = tokio::fs::read_dir(path).await?;
                while let Some(entry) = entries.next_entry().await? {
                    names.extend(entry.file_name().into_string().ok());
                }
            }
            Self::Remote { s3, bucket, key } => {
                let dir = child_key(key, "");
                let key_prefix = child_key(key, prefix);
                let mut pages = Pages::new(s3, bucket, &key_prefix, false);
                while let Some(page) = pages.next().await? {
                    names.extend(
                        page.iter().filter_map(|entry| Some(entry.key.strip_prefix(&dir)?.to_owned())),
                    );
                }
            }
        }
        names.retain(|name| name.starts_with(prefix));
        names.sort_unstable();
        Ok(names)
    }

    /// Atomically copies the local file at `path` to this location.
    pub(super) async fn upload(&self, path: &Path) -> Result<()> {
        match self {
            Self::Local(target) => {
                target.parent().into_iter().try_for_each(fs::create_dir_all)?;
                let atomic_file = WholeFile::create(target)?;
                let source = File::open(path)?;
                while io::copy(&mut io::Read::take(&source, COPY_BYTES), &mut atomic_file.file()?)? > 0 {
                    pace::record_progress();
                }
                Ok(atomic_file.finish()?)
            }
            Self::Remote { s3, bucket, key } => {
                let bytes = fs::metadata(path)?.len();
                let pieces = stream::iter(
                    ranges(bytes, part_bytes(bytes))
                        .inspect(|_| pace::record_progress())
                        .map(|range| Ok(PartSource::File { path, range })),
                );
                let progress = Progress::new(Some(bytes));
                Ok(progress
                    .display_during(upload_multipart(
                        s3,
                        ObjectRef::new(bucket, key),
                        http::HeaderMap::new(),
                        pieces,
                        &progress,
                    ))
                    .await?)
            }
        }
    }

    /// Opens this file. An S3 object is downloaded to `spool` first.
    pub(super) async fn open(&self, spool: &Path) -> Result<File> {
        match self {
            Self::Local(path) => Ok(File::open(path)?),
            Self::Remote { s3, bucket, key } => {
                let mut data = s3.open(ObjectRef::new(bucket, key), None, None).await?.data;
                let mut file = File::create(spool)?;
                while let Some(piece) = data.try_next().await? {
                    file.write_all(&piece)?;
                    pace::record_progress();
                }
                Ok(File::open(spool)?)
            }
        }
    }

    /// Deletes this file if it exists.
    pub(super) async fn delete(&self) -> Result<()> {
        match self {
            Self::Local(path) if !path.try_exists()? => Ok(()),
            Self::Local(path) => Ok(fs::remove_file(path)?),
            Self::Remote { s3, bucket, key } => Ok(s3.delete(ObjectRef::new(bucket, key)).await?),
        }
    }
}

fn child_key(dir: &str, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }
}
