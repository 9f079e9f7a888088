//! `photon storage`: manages access to object storage, its disks, and common bucket and object operations.
//! Other S3 features are left to standard S3 tools.

mod bucket;
mod disk;
mod doctor;
mod event;
mod field_case;
mod import;
mod key;
pub(crate) mod local_cloud;
pub(crate) mod object;
mod orphan;
mod placement;
pub(crate) mod policy;
mod profile;
mod quota;
mod replication;
mod rollback;
mod usage;
mod webhook;

use std::path::Path;

use anyhow::Result;
use clap::Subcommand;
use lightningstor_client::S3Error;
pub(crate) use photon_client::storage::{
    Progress, clear, open, progress, secrets, upload, without_byte_order_mark,
};
use photon_runtime::{operator::Misuse, output::Output, read_text};

use crate::{connect::LightningStor, selection};

pub(crate) use self::{
    key::{access_key_ids, project_of_key},
    usage::project_of_bucket,
};
pub(crate) use photon_client::size::parse_size;

const BUCKET_EXAMPLES: &str = "Examples:
  photon storage bucket create backups
  photon storage bucket list
  photon storage bucket rollback backups --to 2h --dry-run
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
  photon storage import --from https://s3.eu-west-1.amazonaws.com --region eu-west-1 --access-key ID photos backups

Rerun the command to resume an interrupted import: objects already copied are skipped, and objects that differ
are overwritten from the source. Exits with 0 when the import is complete.";

const POLICY_EXAMPLES: &str = "Examples:
  photon storage policy public backups --prefix public/
  photon storage policy private backups
  photon storage policy acls media public
  photon storage policy minio media --new-buckets --any-origin
  photon storage policy set backups policy.json
  photon storage policy show backups";

const QUOTA_EXAMPLES: &str = "Examples:
  photon storage quota set backups --size 100GiB
  photon storage quota set backups --size 1.5TiB --objects 1000000
  photon storage quota delete backups";

/// Subcommands for object storage.
#[derive(Debug, clap::Args)]
pub(crate) struct Storage {
    #[command(subcommand)]
    command: StorageCommand,
}

/// Subcommands for object storage.
#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// Manage buckets.
    #[command(subcommand, after_help = BUCKET_EXAMPLES)]
    Bucket(bucket::BucketCommand),
    /// List, upload, download and delete objects.
    #[command(subcommand, after_help = OBJECT_EXAMPLES)]
    Object(object::ObjectCommand),
    /// Copy buckets and their contents from another S3 service, such as MinIO, Ceph or AWS.
    #[command(after_help = IMPORT_EXAMPLES)]
    Import(import::Import),
    /// Manage S3 access keys.
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Show the usable space, the scheme, the failures tolerated, and data that is degraded or moving.
    Status,
    /// Set the cloud's redundancy scheme. Stored objects are converted in the background.
    Scheme(placement::Scheme),
    /// Choose between more copies and more space, if a small disk does not allow both.
    Copies(placement::Copies),
    /// List, drain, remove and add storage disks.
    #[command(subcommand)]
    Disk(disk::DiskCommand),
    /// Manage bucket policies, which grant access outside the project or to the public.
    #[command(subcommand, after_help = POLICY_EXAMPLES)]
    Policy(policy::PolicyCommand),
    /// Manage bucket quotas.
    #[command(subcommand, after_help = QUOTA_EXAMPLES)]
    Quota(quota::QuotaCommand),
    /// Replicate buckets continuously to another S3 service.
    #[command(subcommand, after_help = replication::EXAMPLES)]
    Replication(replication::ReplicationCommand),
    /// Manage the HTTP receivers of bucket events.
    #[command(subcommand, after_help = webhook::EXAMPLES)]
    Webhook(webhook::WebhookCommand),
    /// Choose which events of a bucket are sent to a webhook.
    #[command(subcommand, after_help = event::EXAMPLES)]
    Event(event::EventCommand),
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
    Orphan(orphan::OrphanCommand),
}

/// Runs a `photon storage` subcommand.
pub(crate) async fn run(
    Storage { command }: Storage,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    if selection::project().is_some()
        && matches!(
            command,
            StorageCommand::Status
                | StorageCommand::Scheme(_)
                | StorageCommand::Copies(_)
                | StorageCommand::Disk(_)
                | StorageCommand::Doctor(_)
                | StorageCommand::Orphan(_)
        )
    {
        return Err(Misuse("this command applies to all projects; leave out --project".to_owned()).into());
    }
    let mut client = LightningStor::connect(context, timeout_s)?;
    client.project = selection::project().unwrap_or_default();
    match command {
        StorageCommand::Key(command) => key::run(command, &client, output).await,
        StorageCommand::Status => placement::show_status(&client, output).await,
        StorageCommand::Scheme(args) => placement::set_scheme(args, &client).await,
        StorageCommand::Copies(args) => placement::set_copies(args, &client).await,
        StorageCommand::Disk(command) => disk::run(command, &client, output).await,
        StorageCommand::Bucket(command) => bucket::run(command, &client, context, output).await,
        StorageCommand::Object(command) => object::run(command, &client, context, output).await,
        StorageCommand::Import(import) => import::run(import, &client, context, output).await,
        StorageCommand::Policy(command) => policy::run(command, &client, context).await,
        StorageCommand::Quota(command) => quota::run(command, &client).await,
        StorageCommand::Orphan(command) => orphan::run(command, &client, output).await,
        StorageCommand::Replication(command) => replication::run(command, &client, output).await,
        StorageCommand::Webhook(command) => webhook::run(command, &client, output).await,
        StorageCommand::Event(command) => event::run(command, &client, output).await,
        StorageCommand::Usage { system } => usage::run(&client, system, output).await,
        StorageCommand::Doctor(command) => doctor::run(&command, &client, output, timeout_s).await,
    }
}

/// Returns a project's name, or its ID for servers that predate projects and return no name.
fn project_label(id: &str, name: String) -> String {
    if name.is_empty() { id.to_owned() } else { name }
}

/// Reads a secret from the file of `option`. The error omits the path, in case the user passed the secret itself.
fn read_secret(option: &str, file: &Path) -> Result<String, Misuse> {
    let text =
        read_text(file).map_err(|error| Misuse(format!("the file of {option} cannot be read: {error}")))?;
    match without_byte_order_mark(&text).trim() {
        "" => Err(Misuse(format!("the file of {option} is empty"))),
        secret => Ok(secret.to_owned()),
    }
}

/// Adds `message` to an S3 error as context, with a suggested command for known error codes.
fn with_s3_hint(error: impl Into<anyhow::Error>, bucket: &str, message: &str) -> anyhow::Error {
    let error = error.into();
    let hint = match error.downcast_ref().map_or("", S3Error::code) {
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
    error.context(format!("{message}{hint}"))
}

/// Formats an S3 timestamp as `YYYY-MM-DD HH:MM:SS`.
fn format_timestamp(text: &str) -> String {
    text.get(..19).unwrap_or(text).replace('T', " ")
}
