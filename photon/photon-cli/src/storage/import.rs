//! `photon storage import`: buckets are copied from any other S3, with all that is in them.
//!
//! Nothing is noted anywhere: what is to be copied follows from both sides. So whoever was interrupted begins again, and copies only
//! what is missing or different.

mod bucket;
mod keys;

mod plan;
mod settings;

use std::{env, fs, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use indicatif::HumanBytes;
use lightningstor_client::{Account, S3, Trusted};
use photon_runtime::{
    operator::Misuse,
    output::{Output, Row},
};
use serde::Serialize;

use super::{local_cloud::Cloud, open, progress::Progress};
use crate::connect::LightningStor;

/// Where AWS's tools look as well.
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION: &str = "AWS_SESSION_TOKEN";

/// Another S3, and what is wanted of it.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Buckets to import. Default: all that the access key can list.
    #[arg(value_name = "BUCKET")]
    buckets: Vec<String>,
    /// Source S3 endpoint.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Source access key with read access to the buckets.
    #[arg(long, value_name = "ID", env = "AWS_ACCESS_KEY_ID", hide_env_values = true)]
    access_key: String,
    /// Secret key file. Default: the `AWS_SECRET_ACCESS_KEY` environment variable.
    #[arg(long, value_name = "FILE")]
    secret_key_file: Option<PathBuf>,
    /// Source region.
    #[arg(long, value_name = "NAME", env = "AWS_REGION", default_value = "us-east-1")]
    region: String,
    /// CA certificate for the source (PEM). Default: the system trust store.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

/// What became of a bucket.
#[derive(Debug, Default, Serialize)]
struct BucketRow {
    bucket: String,
    /// Versions and deletions count as well, where the bucket has them.
    copied: u64,
    unchanged: u64,
    failed: u64,
    copied_bytes: u64,
    /// Everything is there.
    complete: bool,
}

impl Row for BucketRow {
    const COLUMNS: &'static [&'static str] = &["BUCKET", "COPIED", "UNCHANGED", "FAILED", "SIZE", "COMPLETE"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.bucket.clone(),
            self.copied.to_string(),
            self.unchanged.to_string(),
            self.failed.to_string(),
            HumanBytes(self.copied_bytes).to_string(),
            if self.complete { "yes" } else { "no" }.to_owned(),
        ]
    }
}

/// Something was not copied.
#[derive(Debug, thiserror::Error)]
#[error("{missing} of {all} buckets are not complete; run the same command again to resume")]
struct Incomplete {
    missing: usize,
    all: usize,
}

/// The secret key of another S3 and its session token, from a file or else from the environment.
pub(crate) fn secrets(file: Option<&std::path::Path>) -> Result<(String, Option<String>), Misuse> {
    Ok(match file {
        Some(file) => {
            // Its name is not told: somebody may have given the secret itself.
            let text = fs::read_to_string(file)
                .map_err(|error| Misuse(format!("the file of --secret-key-file cannot be read: {error}")))?;
            (text.trim().to_owned(), None)
        }
        None => {
            let words =
                format!("the secret of the access key is missing; --secret-key-file FILE, or set {SECRET}");
            (given(SECRET).ok_or(Misuse(words))?, given(SESSION))
        }
    })
}

impl Import {
    fn source(&self) -> Result<S3, Misuse> {
        let (secret_key, session_token) = secrets(self.secret_key_file.as_deref())?;
        let account = Account {
            endpoint: self.from.clone(),
            region: self.region.clone(),
            access_key: self.access_key.clone(),
            secret_key,
            session_token,
        };
        open(account, &self.ca.clone().map_or(Trusted::System, Trusted::Ca))
    }

    /// The buckets that are wanted.
    async fn wanted(&self, source: &S3) -> Result<Vec<String>> {
        if !self.buckets.is_empty() {
            return Ok(self.buckets.clone());
        }
        let listed = source.buckets().await;
        let listed = listed.with_context(|| {
            format!("the buckets of {} cannot be listed; if the key may not, name them", self.from)
        })?;
        Ok(listed.into_iter().map(|bucket| bucket.name).collect())
    }
}

fn given(variable: &str) -> Option<String> {
    env::var(variable).ok().filter(|value| !value.is_empty())
}

/// Copies buckets, and tells what became of each.
///
/// # Errors
/// When not everything is there in the end.
pub(super) async fn run(
    import: Import,
    client: &LightningStor,
    context: Option<&str>,
    output: Output,
) -> Result<()> {
    let source = import.source()?;
    let (cloud, progress) = (Cloud::open(client, context).await?, Progress::new(None));
    let copied = async {
        let mut rows = Vec::new();
        for bucket in import.wanted(&source).await? {
            rows.push(bucket::import(&bucket, &source, &cloud.s3, &progress).await);
        }
        Ok::<_, anyhow::Error>(rows)
    };
    let rows = cloud.during(progress.shown(copied)).await?;
    output.rows(&rows)?;
    match rows.iter().filter(|row| !row.complete).count() {
        0 => Ok(()),
        missing => Err(Incomplete { missing, all: rows.len() }.into()),
    }
}
