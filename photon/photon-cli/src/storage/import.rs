//! `photon storage import`: copies buckets and their contents from another S3 service.
//!
//! The import keeps no state: it compares the source with the destination. Rerunning an interrupted import
//! therefore copies only missing, changed or unreadable objects.

mod bucket;
mod differences;
mod keys;
mod plan;
mod route;
mod settings;

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use indicatif::HumanBytes;
use lightningstor_client::{Account, Pages, S3, Trusted};
use photon_runtime::{
    operator::Misuse,
    output::{Output, Row, remark},
};
use serde::Serialize;

use self::route::Route;
use super::{local_cloud::Cloud, open, progress::Progress, secrets};
use crate::{connect::LightningStor, selection::hint};

/// The source S3 service and the buckets to import.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Buckets to import, or one BUCKET/PREFIX with --to. Default: all that the access key can list.
    #[arg(value_name = "BUCKET")]
    buckets: Vec<String>,
    /// Destination bucket for a single source. A prefix is removed from the keys.
    #[arg(long, value_name = "BUCKET")]
    to: Option<String>,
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
    /// Delete objects that the source does not have, instead of reporting them.
    #[arg(long, requires = "buckets")]
    delete: bool,
    /// Read existing copies to the end to find lost data. Default: only their first block.
    #[arg(long)]
    verify: bool,
    /// Do not copy retention periods and legal holds.
    #[arg(long)]
    without_locks: bool,
}

/// The result of importing one bucket.
#[derive(Debug, Default, Serialize)]
struct BucketRow {
    bucket: String,
    /// Objects copied. In a versioned bucket, each version and delete marker counts.
    copied: u64,
    unchanged: u64,
    failed: u64,
    copied_bytes: u64,
    /// Objects and versions that only the destination has.
    extra: u64,
    deleted: u64,
    /// Whether the bucket was imported without failures.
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

/// At least one bucket was not imported completely.
#[derive(Debug, thiserror::Error)]
#[error("{missing} of {all} buckets are not complete; run the same command again to resume")]
struct Incomplete {
    missing: usize,
    all: usize,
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
        let s3 = open(account, &self.ca.clone().map_or(Trusted::System, Trusted::Ca))?;
        Ok(s3.with_certificate_hint("check the CA: --ca FILE"))
    }

    async fn routes(&self, source: &S3) -> Result<Vec<Route>> {
        let mut routes = Vec::new();
        for name in self.bucket_names(source).await? {
            let route = Route::parse(&name, self.to.as_deref())?;
            // A mistyped source must neither pass as complete nor empty the destination.
            if self.delete || !route.prefix.is_empty() {
                let has_versions =
                    source.versioning(&route.source).await.is_ok_and(|status| status.is_some());
                let mut pages = Pages::new(source, &route.source, &route.prefix, has_versions);
                let page = pages.next().await.with_context(|| format!("cannot list {name}"))?;
                ensure!(
                    page.is_some_and(|page| !page.is_empty()) || !pages.is_at_end(),
                    Misuse(format!("{name} has no objects at the source, and nothing was changed"))
                );
            }
            routes.push(route);
        }
        Ok(routes)
    }

    /// Returns the buckets given on the command line or, by default, all source buckets.
    async fn bucket_names(&self, source: &S3) -> Result<Vec<String>> {
        if !self.buckets.is_empty() {
            return Ok(self.buckets.clone());
        }
        let result = source.buckets().await;
        let buckets = result.with_context(|| {
            format!(
                "cannot list the buckets of {}; if the key lacks that permission, give the bucket names",
                self.from
            )
        })?;
        Ok(buckets.into_iter().map(|bucket| bucket.name).collect())
    }
}

/// Imports the buckets and prints a row for each. Fails if any bucket is incomplete.
pub(super) async fn run(
    import: Import,
    client: &LightningStor,
    context: Option<&str>,
    output: Output,
) -> Result<()> {
    ensure!(
        import.to.is_none() || import.buckets.len() == 1,
        Misuse("--to needs exactly one source bucket".to_owned())
    );
    let source = import.source()?;
    let cloud = Cloud::open(client, context).await?;
    let progress = Progress::new(None);
    let import_all = async {
        let mut rows = Vec::new();
        let routes = import.routes(&source).await?;
        for route in &routes {
            rows.push(Box::pin(bucket::import(route, &import, &source, &cloud.s3, &progress)).await);
        }
        let differences = Box::pin(differences::describe(&routes, &source, &cloud.s3)).await;
        Ok::<_, anyhow::Error>((rows, differences))
    };
    let (rows, differences) = cloud.run_with_cleanup(progress.display_during(import_all)).await?;
    output.rows(&rows)?;
    if let Some(differences) = differences {
        remark(&hint::qualify(&differences));
    }
    match rows.iter().filter(|row| !row.complete).count() {
        0 => Ok(()),
        missing => Err(Incomplete { missing, all: rows.len() }.into()),
    }
}
