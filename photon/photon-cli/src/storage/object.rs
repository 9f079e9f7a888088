//! `photon storage object`: lists, uploads, downloads and deletes objects, following the conventions of `cp`.
//!
//! An object is written as the path `BUCKET/KEY`. A bare bucket, or a path that ends with a slash, is treated
//! as a directory.

mod fetch;
mod files;
mod get;
mod names;
mod presign;
mod put;

use anyhow::{Result, ensure};
use clap::Subcommand;
use lightningstor_client::{Listed, ObjectRef, Pages, S3, S3Error};
use photon_runtime::{
    operator::{Misuse, NonInteractive},
    output::{Output, Row},
};
use serde::Serialize;

use super::{
    clear::{Versions, clear},
    field_case::DualCaseFields,
    format_timestamp,
    local_cloud::{Cloud, with_s3},
};
use crate::{connect::LightningStor, outcome::report, question::confirm};

/// Subcommands for objects.
#[derive(Debug, Subcommand)]
pub(crate) enum ObjectCommand {
    /// List the objects of a bucket, e.g. `photon storage object list backups 2026/`.
    List {
        /// Bucket name.
        bucket: String,
        /// Filter by key prefix.
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
    },
    /// Upload files, e.g. `photon storage object put photo.jpg backups/2026/`.
    Put(put::Put),
    /// Download an object, e.g. `photon storage object get backups/2026/photo.jpg`.
    Get(get::Get),
    /// Print a presigned URL with which anyone can download an object until the URL expires.
    Presign(presign::Presign),
    /// Delete an object, e.g. `photon storage object delete backups/2026/photo.jpg`.
    Delete {
        /// The object: BUCKET/KEY.
        #[arg(value_name = "BUCKET/KEY")]
        object: String,
        /// Delete all objects under this path.
        #[arg(long, short)]
        recursive: bool,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// Output row for an object, with the S3 API's field names.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectRow {
    key: String,
    size: u64,
    last_modified: String,
    e_tag: String,
}

impl From<Listed> for ObjectRow {
    fn from(entry: Listed) -> Self {
        let Listed { key, bytes, modified, etag, .. } = entry;
        Self { key, size: bytes, last_modified: modified, e_tag: format!("\"{etag}\"") }
    }
}

impl Row for ObjectRow {
    const COLUMNS: &'static [&'static str] = &["BYTES", "CHANGED (UTC)", "KEY"];

    fn cells(&self) -> Vec<String> {
        // Escape control characters, which could inject terminal commands.
        let is_plain = !self.key.chars().any(char::is_control);
        let key = if is_plain { self.key.clone() } else { format!("{:?}", self.key) };
        vec![self.size.to_string(), format_timestamp(&self.last_modified), key]
    }
}

/// Runs a `photon storage object` subcommand.
pub(super) async fn run(
    command: ObjectCommand,
    client: &LightningStor,
    context: Option<&str>,
    output: Output,
) -> Result<()> {
    match command {
        ObjectCommand::List { bucket, prefix } => {
            // `BUCKET/PREFIX` is accepted too.
            let (bucket, key) = names::parse(&bucket)?;
            let prefix = format!("{key}{prefix}");
            let error_context = format!("{bucket} cannot be listed");
            let operation = async |s3: &S3| list(s3, bucket, &prefix).await;
            let cloud = Cloud::open_read_only(client, context).await?;
            Ok(output.rows(&cloud.run_on_bucket(bucket, &error_context, operation).await?)?)
        }
        ObjectCommand::Presign(args) => presign::run(args, client, output).await,
        ObjectCommand::Put(put) => put::run(put, client, context).await,
        ObjectCommand::Get(get) => get::run(get, client, context).await,
        ObjectCommand::Delete { object, recursive, yes } => {
            let (bucket, key) = names::parse(&object)?;
            if recursive {
                let warning = format!("This deletes all objects below {bucket}/{}.", names::dir_prefix(key));
                confirm(&warning, yes, NonInteractive::Done)?;
            } else if names::is_dir_prefix(key) {
                let message =
                    format!("{object} is not an object; to delete everything under it, add --recursive");
                return Err(Misuse(message).into());
            } else {
                confirm(&format!("This deletes object {bucket}/{key}."), yes, NonInteractive::Done)?;
            }
            let error_context = format!("{bucket}/{key} was not deleted");
            if recursive {
                let prefix = names::dir_prefix(key);
                let operation = async |s3: &S3| clear(s3, bucket, &prefix, Versions::Current).await;
                let count = with_s3(client, context, bucket, &error_context, operation).await?;
                ensure!(count > 0, "no objects found under {bucket}/{prefix}");
                return Ok(report(&format!("deleted {count} objects"))?);
            }
            let operation = async |s3: &S3| delete(s3, ObjectRef::new(bucket, key)).await;
            with_s3(client, context, bucket, &error_context, operation).await?;
            Ok(report(&format!("deleted {bucket}/{key}"))?)
        }
    }
}

async fn list(s3: &S3, bucket: &str, prefix: &str) -> Result<Vec<DualCaseFields<ObjectRow>>, S3Error> {
    let mut pages = Pages::new(s3, bucket, prefix, false);
    let mut rows = Vec::new();
    while let Some(page) = pages.next().await? {
        rows.extend(page.into_iter().map(ObjectRow::from).map(DualCaseFields));
    }
    Ok(rows)
}

/// Deletes an object, failing if it does not exist. S3 reports success for a missing key, which would hide a
/// typo.
async fn delete(s3: &S3, at: ObjectRef<'_>) -> Result<(), S3Error> {
    s3.head(at).await?;
    s3.delete(at).await
}
