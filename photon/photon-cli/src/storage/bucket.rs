//! `photon storage bucket`: lists, creates and deletes buckets, sets their versioning, and rolls them back.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use lightningstor_client::{Bucket, S3, S3Error};
use photon_client::interruptions::Announcer;
use photon_runtime::{
    operator::NonInteractive,
    output::{Output, Row},
};
use serde::Serialize;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{
    clear::{Versions, clear},
    field_case::DualCaseFields,
    format_timestamp,
    local_cloud::{Cloud, with_s3},
    rollback, usage,
};
use crate::{
    connect::LightningStor,
    outcome::report,
    question::{self, confirm},
    selection,
};

/// Subcommands for buckets.
#[derive(Debug, Subcommand)]
pub(crate) enum BucketCommand {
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
    /// Return a versioned bucket's objects to their state at an earlier time.
    ///
    /// Deleted and overwritten objects come back as new versions, and newer objects get delete markers. No
    /// version is removed, so a rollback to the time before this one undoes it.
    Rollback(rollback::Rollback),
    /// Delete a bucket, which must be empty.
    Delete {
        /// Bucket name.
        bucket: String,
        /// Delete all objects and their versions first.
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

/// Output row for a bucket, with the S3 API's field names.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct BucketRow {
    name: String,
    creation_date: String,
}

impl Row for BucketRow {
    const COLUMNS: &'static [&'static str] = &["BUCKET", "CREATED (UTC)"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), format_timestamp(&self.creation_date)]
    }
}

#[derive(Debug, Serialize)]
struct ProjectBucketRow {
    #[serde(flatten)]
    bucket: DualCaseFields<BucketRow>,
    project_id: String,
    project_name: String,
}

impl Row for ProjectBucketRow {
    const COLUMNS: &'static [&'static str] = &["BUCKET", "CREATED (UTC)", "PROJECT"];

    fn cells(&self) -> Vec<String> {
        let mut cells = self.bucket.cells();
        cells.push(self.project_name.clone());
        cells
    }
}

/// Runs a `photon storage bucket` subcommand.
pub(super) async fn run(
    command: BucketCommand,
    client: &LightningStor,
    context: Option<&str>,
    output: Output,
) -> Result<()> {
    match command {
        BucketCommand::List if selection::is_all_projects() => list_all_projects(client, output).await,
        BucketCommand::List => {
            let cloud = Cloud::open_read_only(client, context).await?;
            let listing = async { cloud.s3.buckets().await.context("the buckets cannot be listed") };
            let row = |Bucket { name, created }| BucketRow { name, creation_date: created };
            let buckets = cloud.run_with_cleanup(listing).await?;
            let rows: Vec<_> = buckets.into_iter().map(row).map(DualCaseFields).collect();
            Ok(output.rows(&rows)?)
        }
        BucketCommand::Create { bucket } => {
            let cloud = Cloud::open(client, context).await?;
            let creation = async {
                let result = cloud.s3.create_bucket(&bucket).await;
                result.with_context(|| format!("bucket {bucket} was not created"))
            };
            cloud.run_with_cleanup(creation).await?;
            Ok(report(&format!("created {bucket}"))?)
        }
        BucketCommand::Versioning { bucket, state } => {
            let status = if state == "on" { "Enabled" } else { "Suspended" };
            let error_context = format!("could not change the versioning of bucket {bucket}");
            with_s3(client, context, &bucket, &error_context, async |s3: &S3| {
                s3.set_versioning(&bucket, status).await
            })
            .await?;
            Ok(report(&format!("versioning of {bucket}: {state}"))?)
        }
        BucketCommand::Rollback(args) => rollback::run(args, client, output).await,
        BucketCommand::Delete { bucket, recursive, bypass_locks, yes } => {
            let contents = if recursive { " with all objects in it and their versions" } else { "" };
            // Otherwise only an empty bucket is deleted, from which no site serves anything.
            if recursive {
                let announcer = Announcer::new(&crate::context::load(context)?);
                question::announce_bucket_deletion(&announcer, &bucket).await;
            }
            confirm(&format!("This deletes bucket {bucket}{contents}."), yes, NonInteractive::Done)?;
            let error_context = format!("bucket {bucket} was not deleted");
            let delete_bucket = async |s3: &S3| delete(s3, &bucket, recursive, bypass_locks).await;
            with_s3(client, context, &bucket, &error_context, delete_bucket).await?;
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

/// S3 lists the buckets of one project, so this uses the control API.
async fn list_all_projects(client: &LightningStor, output: Output) -> Result<()> {
    let mut rows = Vec::new();
    for bucket in usage::buckets(client).await? {
        let created =
            OffsetDateTime::from_unix_timestamp_nanos(i128::from(bucket.created_unix_ms) * 1_000_000)?;
        rows.push(ProjectBucketRow {
            bucket: DualCaseFields(BucketRow { name: bucket.name, creation_date: created.format(&Rfc3339)? }),
            project_id: bucket.project,
            project_name: bucket.project_name,
        });
    }
    Ok(output.rows(&rows)?)
}
