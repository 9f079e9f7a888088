//! `photon storage quota`: sets and removes bucket quotas.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use lightningstor_proto::v1::{Quota, SetBucketQuotaRequest};

use super::parse_size;
use crate::{connect::LightningStor, outcome::report};

/// Subcommands for quotas.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Replace a bucket's quota on size, object count or both. A bucket over quota keeps its data but cannot
    /// grow.
    Set {
        /// Bucket name.
        bucket: String,
        /// Maximum total size of all object versions, e.g. 500GB, 100GiB or 1.5TiB.
        #[arg(long, value_parser = parse_size, required_unless_present = "objects")]
        size: Option<u64>,
        /// Maximum number of objects; each version counts.
        #[arg(long)]
        objects: Option<u64>,
    },
    /// Remove a bucket's quota.
    #[command(alias = "remove")]
    Delete {
        /// Bucket name.
        bucket: String,
    },
}

/// Runs a `photon storage quota` subcommand.
pub(super) async fn run(command: QuotaCommand, client: &LightningStor) -> Result<()> {
    let (bucket, quota, action) = match command {
        QuotaCommand::Set { bucket, size, objects } => (bucket, Some(Quota { bytes: size, objects }), "set"),
        QuotaCommand::Delete { bucket } => (bucket, None, "removed"),
    };
    let request = client.request(SetBucketQuotaRequest { bucket: bucket.clone(), quota });
    let response = client.buckets().set_bucket_quota(request).await;
    response.with_context(|| format!("the quota of bucket {bucket} was not {action}"))?;
    Ok(report(&format!("{action} the quota of {bucket}"))?)
}
