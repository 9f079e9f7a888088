//! `photon storage`: who may use the object storage, its disks, and everyday work with buckets and objects. What else S3 can
//! do is for S3's own tools.

mod bucket;
mod clear;
pub(crate) mod disk;
mod doctor;
mod import;
mod key;
mod local_cloud;
mod object;
mod orphan;
mod policy;
mod profile;
mod progress;
mod quota;
mod replication;
mod size;
mod spellings;
pub(crate) mod upload;
mod usage;

use anyhow::Result;
use clap::Subcommand;
use lightningstor_client::{Account, S3, S3Error, Trusted};
use photon_runtime::{operator::Misuse, output::Output};

use crate::{connect::LightningStor, service::Owner};

pub(crate) use self::{import::secrets, progress::Progress, size::parse_size};

const BUCKET_EXAMPLES: &str = "Examples:
  photon storage bucket create backups
  photon storage bucket list
  photon storage bucket delete backups --recursive";

const OBJECT_EXAMPLES: &str = "Examples:
  photon storage object put photo.jpg backups/2026/
  photon storage object put --recursive photos backups/2026/
  pg_dump shop | photon storage object put - backups/shop.sql
  photon storage object list backups 2026/
  photon storage object get backups/2026/photo.jpg
  photon storage object get --recursive backups/2026/photos .
  photon storage object delete backups/2026/photo.jpg";

const IMPORT_EXAMPLES: &str = "Examples:
  photon storage import --from https://minio.example.org:9000 --access-key ada --secret-key-file ada.secret
  photon storage import --from https://s3.eu-west-1.amazonaws.com --region eu-west-1 photos backups

Rerun the command to resume an interrupted import: objects already copied are skipped, and objects that differ
are overwritten from the source. Exits with 0 when the import is complete.";

const POLICY_EXAMPLES: &str = "Examples:
  photon storage policy public backups --prefix public/
  photon storage policy private backups
  photon storage policy acls media public
  photon storage policy set backups policy.json
  photon storage policy show backups";

const QUOTA_EXAMPLES: &str = "Examples:
  photon storage quota set backups --size 100GiB
  photon storage quota set backups --size 1.5TiB --objects 1000000
  photon storage quota remove backups";

/// Subcommands for object storage.
#[derive(Debug, clap::Args)]
pub(crate) struct Storage {
    #[command(flatten)]
    owner: Owner,
    #[command(subcommand)]
    verb: Verb,
}

/// Subcommands for object storage.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Manage buckets.
    #[command(subcommand, after_help = BUCKET_EXAMPLES)]
    Bucket(bucket::BucketVerb),
    /// List, upload, download and delete objects.
    #[command(subcommand, after_help = OBJECT_EXAMPLES)]
    Object(object::ObjectVerb),
    /// Copy buckets and their contents from another S3 service, such as MinIO, Ceph or AWS.
    #[command(after_help = IMPORT_EXAMPLES)]
    Import(import::Import),
    /// Manage S3 access keys.
    #[command(subcommand)]
    Key(key::KeyVerb),
    /// List, drain and remove storage disks.
    #[command(subcommand)]
    Disk(disk::DiskVerb),
    /// Manage bucket policies, which grant access outside the project or to the public.
    #[command(subcommand, after_help = POLICY_EXAMPLES)]
    Policy(policy::PolicyVerb),
    /// Manage bucket quotas.
    #[command(subcommand, after_help = QUOTA_EXAMPLES)]
    Quota(quota::QuotaVerb),
    /// Replicate buckets continuously to another S3 service.
    #[command(subcommand, after_help = replication::EXAMPLES)]
    Replication(replication::Verb),
    /// Show each bucket's usage and quota.
    Usage {
        /// Show the system project's buckets instead, which hold images and instance backups. Operators only.
        #[arg(long)]
        system: bool,
    },
    /// Check for lost or orphaned data. Exits with 1 if a problem is found.
    Doctor(doctor::Doctor),
    /// Manage orphans: on-disk data without a record, such as objects newer than a restored backup.
    #[command(subcommand)]
    Orphan(orphan::Verb),
}

/// Carries out a verb on object storage.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(crate) async fn run(
    Storage { owner, verb }: Storage,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    if !owner.project.is_empty() && matches!(verb, Verb::Disk(_) | Verb::Doctor(_) | Verb::Orphan(_)) {
        return Err(Misuse("this command applies to all projects; leave out --project".to_owned()).into());
    }
    let mut client = LightningStor::connect(context, timeout_s)?;
    client.project = owner.project;
    match verb {
        Verb::Key(verb) => key::run(verb, &client, output).await,
        Verb::Disk(verb) => disk::run(verb, &client, output).await,
        Verb::Bucket(verb) => bucket::run(verb, &client, context, output).await,
        Verb::Object(verb) => object::run(verb, &client, context, output).await,
        Verb::Import(import) => import::run(import, &client, context, output).await,
        Verb::Policy(verb) => policy::run(verb, &client, context).await,
        Verb::Quota(verb) => quota::run(verb, &client).await,
        Verb::Orphan(verb) => orphan::run(verb, &client, output).await,
        Verb::Replication(verb) => replication::run(verb, &client, output).await,
        Verb::Usage { system } => usage::run(&client, system, output).await,
        Verb::Doctor(verb) => doctor::run(&verb, &client, output, timeout_s).await,
    }
}

/// A project's name. Servers that are older than projects tell the id alone.
fn known(id: &str, name: String) -> String {
    if name.is_empty() { id.to_owned() } else { name }
}

/// A client of S3 that says what to type where it does not trust the server.
pub(crate) fn open(account: Account, trusted: &Trusted) -> Result<S3, Misuse> {
    let s3 = S3::new(account, trusted).map_err(|error| Misuse(error.to_string()))?;
    Ok(s3.advising("check the CA: --ca FILE, or photon context show"))
}

/// Says what S3 has not done and, where that is known, what to type next.
fn failed(error: impl Into<anyhow::Error>, bucket: &str, what: &str) -> anyhow::Error {
    let error = error.into();
    let next = match error.downcast_ref().map_or("", S3Error::code) {
        "NoSuchBucket" => {
            format!("; see photon storage bucket list, or photon storage bucket create {bucket}")
        }
        "BucketNotEmpty" => {
            format!("; to delete its contents too: photon storage bucket delete {bucket} --recursive")
        }
        "NoSuchBucketPolicy" => "; it has none".to_owned(),
        "NoSuchKey" | "NotFound" => format!("; see: photon storage object list {bucket}"),
        _ => String::new(),
    };
    error.context(format!("{what}{next}"))
}

/// A time of S3's, as people read it.
fn time(text: &str) -> String {
    text.get(..19).unwrap_or(text).replace('T', " ")
}
