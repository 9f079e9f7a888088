//! `photon storage object`: objects and files, in the words that people have for copying files.
//!
//! An object is written `BUCKET/KEY`, as a path. A name that ends with a slash is a folder, and so is a bucket alone.

mod fetch;
mod files;
mod get;
mod kinds;
mod names;
mod presign;
mod put;

use anyhow::{Result, ensure};
use clap::Subcommand;
use lightningstor_client::{At, Listed, Pages, S3, S3Error};
use photon_runtime::{
    operator::{Alone, Misuse, confirm},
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

/// Subcommands for objects.
#[derive(Debug, Subcommand)]
pub(crate) enum ObjectVerb {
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
        /// Delete all objects under this path. Asks for confirmation on a terminal.
        #[arg(long, short)]
        recursive: bool,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// With the names that S3's API has for it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectRow {
    key: String,
    size: u64,
    last_modified: String,
    e_tag: String,
}

impl From<Listed> for ObjectRow {
    fn from(listed: Listed) -> Self {
        let Listed { key, bytes, modified, etag, .. } = listed;
        Self { key, size: bytes, last_modified: modified, e_tag: format!("\"{etag}\"") }
    }
}

impl Row for ObjectRow {
    const COLUMNS: &'static [&'static str] = &["BYTES", "CHANGED (UTC)", "KEY"];

    fn cells(&self) -> Vec<String> {
        // A control character could do anything to a terminal.
        let is_plain = !self.key.chars().any(char::is_control);
        let key = if is_plain { self.key.clone() } else { format!("{:?}", self.key) };
        vec![self.size.to_string(), time(&self.last_modified), key]
    }
}

/// Carries out a verb on objects.
///
/// # Errors
/// What S3 says, under a sentence that says what did not happen.
pub(super) async fn run(
    verb: ObjectVerb,
    client: &LightningStor,
    context: Option<&str>,
    output: Output,
) -> Result<()> {
    match verb {
        ObjectVerb::List { bucket, prefix } => {
            // As a path, it is understood as well.
            let (bucket, key) = names::parse(&bucket)?;
            let (prefix, what) = (format!("{key}{prefix}"), format!("{bucket} cannot be listed"));
            let listed = async |s3: &S3| list(s3, bucket, &prefix).await;
            let cloud = Cloud::open_to_read(client, context).await?;
            Ok(output.rows(&cloud.work_on(bucket, &what, listed).await?)?)
        }
        ObjectVerb::Presign(wanted) => presign::run(wanted, client, output).await,
        ObjectVerb::Put(put) => put::run(put, client, context).await,
        ObjectVerb::Get(get) => get::run(get, client, context).await,
        ObjectVerb::Delete { object, recursive, yes } => {
            let (bucket, key) = names::parse(&object)?;
            if recursive {
                let what = format!("This deletes all objects below {bucket}/{}.", names::folder(key));
                confirm(&what, yes, Alone::Done)?;
            } else if names::is_folder(key) {
                let words =
                    format!("{object} is not an object; to delete everything under it, add --recursive");
                return Err(Misuse(words).into());
            }
            let what = format!("{bucket}/{key} was not deleted");
            if recursive {
                let folder = names::folder(key);
                let deleted = async |s3: &S3| clear(s3, bucket, &folder, Versions::Current).await;
                let count = with_s3(client, context, bucket, &what, deleted).await?;
                ensure!(count > 0, "there is nothing below {bucket}/{folder}");
                return Ok(report(&format!("deleted {count} objects"))?);
            }
            let deleted = async |s3: &S3| delete(s3, At::new(bucket, key)).await;
            with_s3(client, context, bucket, &what, deleted).await?;
            Ok(report(&format!("deleted {bucket}/{key}"))?)
        }
    }
}

async fn list(s3: &S3, bucket: &str, prefix: &str) -> Result<Vec<BothSpellings<ObjectRow>>, S3Error> {
    let (mut pages, mut rows) = (Pages::new(s3, bucket, prefix, false), Vec::new());
    while let Some(page) = pages.next().await? {
        rows.extend(page.into_iter().map(ObjectRow::from).map(BothSpellings));
    }
    Ok(rows)
}

/// Deletes an object that is there. S3 deletes also what is not there, and nobody would notice a mistyped name.
async fn delete(s3: &S3, at: At<'_>) -> Result<(), S3Error> {
    s3.head(at).await?;
    s3.delete(at).await
}
