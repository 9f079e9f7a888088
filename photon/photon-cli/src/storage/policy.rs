//! `photon storage policy`: grants access to a bucket beyond its project's access keys.
//!
//! The server interprets policies; the CLI sends and prints them verbatim. The exception is the public-read
//! statement. It has a fixed `Sid`, so that the CLI can update or remove it without changing the rest of the
//! policy.

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{Subcommand, builder::NonEmptyStringValueParser};
use lightningstor_client::{ObjectRef, S3, S3Error};
use lightningstor_proto::v1::{SetBucketAclsRequest, SetMinioDefaultsRequest};
use photon_client::storage::policy::{Policy, parse_prefix, public_access};
use photon_runtime::{
    output::{line, remark},
    read_text,
};

use super::{
    local_cloud::{Cloud, with_s3},
    without_byte_order_mark,
};
use crate::{
    connect::{LightningStor, if_supported},
    outcome::report,
    selection::hint,
};

/// S3 subresource names.
const POLICY: &str = "policy";
const PUBLIC_ACCESS: &str = "publicAccessBlock";
/// The file name that stands for stdin.
const STDIN: &str = "-";

/// Subcommands for policies of buckets.
#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Show the policy of a bucket.
    Show {
        /// Bucket name.
        bucket: String,
    },
    /// Set or replace a bucket's policy.
    Set {
        /// Bucket name.
        bucket: String,
        /// Policy file in AWS JSON format; - reads stdin.
        file: PathBuf,
    },
    /// Delete a bucket's policy, restricting access to its project's access keys.
    Delete {
        /// Bucket name.
        bucket: String,
    },
    /// Allow anonymous reads of objects. Other policy statements are kept.
    Public {
        /// Bucket name.
        bucket: String,
        /// Only objects with this key prefix, e.g. public/.
        #[arg(long, default_value = "", hide_default_value = true, value_parser = parse_prefix)]
        prefix: String,
    },
    /// Enable or disable ACLs, for applications that upload with one, such as public-read.
    Acls {
        /// Bucket name.
        bucket: String,
        /// off: reject and ignore ACLs. ignored: accept uploads with an ACL, and drop it. private: allow grants
        /// to projects. public: also allow grants to everyone.
        #[arg(value_parser = ["off", "ignored", "private", "public"])]
        mode: String,
    },
    /// Accept what MinIO accepts: uploads with an ACL, which is dropped, and public policies. No object
    /// becomes public.
    Minio(Minio),
    /// Undo `public` and block public access, as in a new bucket.
    Private {
        /// Bucket name.
        bucket: String,
    },
}

/// Arguments of `photon storage policy minio`.
#[derive(Debug, clap::Args)]
pub(crate) struct Minio {
    /// Bucket names.
    #[arg(value_name = "BUCKET", required_unless_present = "new_buckets", value_parser = NonEmptyStringValueParser::new())]
    buckets: Vec<String>,
    /// Also change the buckets that the project creates from now on.
    #[arg(long)]
    new_buckets: bool,
    /// Let browsers send requests from any origin, unless a bucket has CORS rules.
    #[arg(long)]
    any_origin: bool,
    /// Return to the defaults of S3, which block public policies.
    #[arg(long, conflicts_with = "any_origin")]
    off: bool,
}

/// Runs a `photon storage policy` subcommand.
pub(super) async fn run(command: PolicyCommand, client: &LightningStor, context: Option<&str>) -> Result<()> {
    match command {
        PolicyCommand::Show { bucket } => {
            let error_context = format!("the policy of bucket {bucket} cannot be shown");
            let operation = async |s3: &S3| s3.document(&bucket, POLICY).await;
            let cloud = Cloud::open_read_only(client, context).await?;
            let policy = cloud.run_on_bucket(&bucket, &error_context, operation).await?;
            Ok(line(policy.trim_end())?)
        }
        PolicyCommand::Set { bucket, file } => {
            let text = read(&file)?;
            let error_context = format!("the policy of bucket {bucket} was not set");
            let operation = async |s3: &S3| s3.set(&bucket, POLICY, &text).await;
            with_s3(client, context, &bucket, &error_context, operation).await?;
            Ok(report(&format!("set the policy of {bucket}"))?)
        }
        PolicyCommand::Delete { bucket } => {
            let error_context = format!("the policy of bucket {bucket} was not deleted");
            let operation = async |s3: &S3| s3.unset(&bucket, POLICY).await;
            with_s3(client, context, &bucket, &error_context, operation).await?;
            Ok(report(&format!("deleted the policy of {bucket}"))?)
        }
        PolicyCommand::Public { bucket, prefix } => {
            let error_context = format!("bucket {bucket} was not made public");
            let operation = async |s3: &S3| make_public(s3, &bucket, &prefix).await;
            let (address, has_other_public_grants) =
                with_s3(client, context, &bucket, &error_context, operation).await?;
            if has_other_public_grants {
                remark(&hint::qualify(&format!(
                    "warning: other policy statements also grant public access: photon storage policy show {bucket}"
                )));
            }
            Ok(report(&hint::qualify(&format!(
                "objects under {address} are now public\nto undo: photon storage policy private {bucket}"
            )))?)
        }
        PolicyCommand::Acls { bucket, mode } => {
            let request = client.request(SetBucketAclsRequest { bucket: bucket.clone(), acls: mode.clone() });
            client
                .buckets()
                .set_bucket_acls(request)
                .await
                .with_context(|| format!("could not configure ACLs for bucket {bucket}"))?;
            Ok(report(&format!("ACLs of {bucket}: {mode}"))?)
        }
        PolicyCommand::Minio(args) => set_minio_defaults(args, client).await,
        PolicyCommand::Private { bucket } => {
            let error_context = format!("bucket {bucket} was not made private");
            let operation = async |s3: &S3| make_private(s3, &bucket).await;
            with_s3(client, context, &bucket, &error_context, operation).await?;
            Ok(report(&format!("public access to {bucket} is blocked"))?)
        }
    }
}

async fn set_minio_defaults(args: Minio, client: &LightningStor) -> Result<()> {
    let defaults = if args.off { "S3" } else { "MinIO" };
    // The empty name stands for new buckets.
    for bucket in args.buckets.into_iter().chain(args.new_buckets.then(String::new)) {
        let subject = if bucket.is_empty() { "new buckets".to_owned() } else { bucket.clone() };
        let request = SetMinioDefaultsRequest {
            bucket,
            project: client.project.clone(),
            allows_any_origin: args.any_origin,
            is_cancelled: args.off,
        };
        let response = client.buckets().set_minio_defaults(client.request(request)).await;
        let response = if_supported(response).with_context(|| format!("could not configure {subject}"))?;
        response.context("LightningSTOR runs an older version without this command; upgrade all nodes")?;
        report(&format!("{subject}: the defaults of {defaults}"))?;
    }
    Ok(())
}

fn read(file: &Path) -> Result<String> {
    let text = if file == Path::new(STDIN) { io::read_to_string(io::stdin()) } else { read_text(file) };
    let text = text.with_context(|| format!("{} cannot be read", file.display()))?;
    Ok(without_byte_order_mark(&text).to_owned())
}

/// Allows anonymous reads under `prefix`. Returns the public URL, and whether other statements also grant
/// public access. Those had no effect while public access was blocked.
async fn make_public(s3: &S3, bucket: &str, prefix: &str) -> Result<(String, bool), S3Error> {
    let policy = s3.setting(bucket, POLICY).await?;
    let mut policy = policy.map_or_else(|| Ok(Policy::default()), |text| Policy::parse(&text))?;
    let has_other_public_grants = policy.has_other_public_grants();
    policy.grant_public_read(bucket, prefix);
    let previous_block = s3.setting(bucket, PUBLIC_ACCESS).await?;
    // Lift the public access block first, or the bucket rejects the policy.
    s3.set(bucket, PUBLIC_ACCESS, &public_access(Some(previous_block.as_deref().unwrap_or_default())))
        .await?;
    let result = s3.set(bucket, POLICY, &policy.into_json().unwrap_or_default()).await;
    if let (Err(_), Some(previous_block)) = (&result, previous_block) {
        s3.set(bucket, PUBLIC_ACCESS, &previous_block).await?;
    }
    result.map(|()| (s3.address(ObjectRef::new(bucket, prefix)), has_other_public_grants))
}

/// Removes the public-read statement and blocks public access.
async fn make_private(s3: &S3, bucket: &str) -> Result<(), S3Error> {
    if let Some(text) = s3.setting(bucket, POLICY).await? {
        let mut policy = Policy::parse(&text)?;
        if policy.revoke_public_read() {
            match policy.into_json() {
                Some(rest) => s3.set(bucket, POLICY, &rest).await?,
                None => s3.unset(bucket, POLICY).await?,
            }
        }
    }
    s3.set(bucket, PUBLIC_ACCESS, &public_access(None)).await
}
