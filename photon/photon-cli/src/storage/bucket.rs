//! `photon storage bucket`: buckets as wholes.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use lightningstor_client::{Bucket, S3, S3Error};
use photon_runtime::{
    operator::{Alone, confirm},
    output::{Output, Row},
};
use serde::Serialize;

use super::{
    clear::{Versions, clear},
    local_cloud::{Cloud, with_s3},
    spellings::BothSpellings,
    time,
};
use crate::{connect::LightningStor, outcome::report};

/// Subcommands for buckets.
#[derive(Debug, Subcommand)]
pub(crate) enum BucketVerb {
    /// List buckets.
    List,
    /// Create a bucket, e.g. `photon storage bucket create backups`. An existing bucket is left unchanged.
    Create {
        /// Bucket name: 3 to 63 lower-case letters, digits, dots and hyphens.
        bucket: String,
    },
    /// Enable or suspend versioning. Suspending keeps the existing versions.
    Versioning {
        /// Bucket name.
        bucket: String,
        /// Whether overwritten and deleted objects are kept.
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
    /// Delete a bucket, which must be empty.
    Delete {
        /// Bucket name.
        bucket: String,
        /// Delete all objects and their versions first. Asks for confirmation on a terminal.
        #[arg(long, short, alias = "cascade")]
        recursive: bool,
        /// Also delete versions under a legal hold or a governance-mode retention.
        #[arg(long, requires = "recursive")]
        bypass_locks: bool,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// With the names that S3's API has for it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct BucketRow {
    name: String,
    creation_date: String,
}

impl Row for BucketRow {
    const COLUMNS: &'static [&'static str] = &["BUCKET", "CREATED (UTC)"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), time(&self.creation_date)]
    }
}

/// Carries out a verb on buckets.
///
/// # Errors
/// What S3 says, under a sentence that says what did not happen.
pub(super) async fn run(
    verb: BucketVerb,
    client: &LightningStor,
    context: Option<&str>,
    output: Output,
) -> Result<()> {
    match verb {
        BucketVerb::List => {
            let cloud = Cloud::open_to_read(client, context).await?;
            let listed = async { cloud.s3.buckets().await.context("the buckets cannot be listed") };
            let row = |Bucket { name, created }| BucketRow { name, creation_date: created };
            let rows: Vec<_> = cloud.during(listed).await?.into_iter().map(row).map(BothSpellings).collect();
            Ok(output.rows(&rows)?)
        }
        BucketVerb::Create { bucket } => {
            let cloud = Cloud::open(client, context).await?;
            let created = async {
                let created = cloud.s3.create_bucket(&bucket).await;
                created.with_context(|| format!("bucket {bucket} was not created"))
            };
            cloud.during(created).await?;
            Ok(report(&format!("created {bucket}"))?)
        }
        BucketVerb::Versioning { bucket, state } => {
            let status = if state == "on" { "Enabled" } else { "Suspended" };
            let what = format!("could not change the versioning of bucket {bucket}");
            with_s3(client, context, &bucket, &what, async |s3: &S3| {
                s3.set_versioning(&bucket, status).await
            })
            .await?;
            Ok(report(&format!("versioning of {bucket}: {state}"))?)
        }
        BucketVerb::Delete { bucket, recursive, bypass_locks, yes } => {
            if recursive {
                let what = format!("This deletes bucket {bucket} with all objects in it and their versions.");
                confirm(&what, yes, Alone::Done)?;
            }
            let what = format!("bucket {bucket} was not deleted");
            let deleted = async |s3: &S3| delete(s3, &bucket, recursive, bypass_locks).await;
            with_s3(client, context, &bucket, &what, deleted).await?;
            Ok(report(&format!("deleted {bucket}"))?)
        }
    }
}

async fn delete(s3: &S3, bucket: &str, recursive: bool, bypass_locks: bool) -> Result<(), S3Error> {
    if recursive {
        let versions = if bypass_locks { Versions::AllBypassingLocks } else { Versions::All };
        clear(s3, bucket, "", versions).await?;
    }
    s3.delete_bucket(bucket).await
}
