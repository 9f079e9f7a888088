//! `photon storage replication`: continuous copies of buckets in another S3 service.

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use lightningstor_client::Account;
use lightningstor_proto::v1::{
    Bucket, DeleteBucketReplicationRequest, PauseReplicationRequest, Replication, ReplicationTarget,
    ResumeReplicationRequest, SetBucketReplicationRequest,
};
use photon_backup::{Location, S3Options};
use photon_runtime::{
    operator::{Misuse, NonInteractive},
    output::{Output, Row, remark},
    read_text,
};
use serde::Serialize;
use tonic::Code;

use super::usage;
use crate::{
    connect::LightningStor,
    outcome::report,
    question::confirm,
    selection::{
        hint,
        list::{self, ProjectRow},
    },
};

pub(super) const EXAMPLES: &str = "Examples:
  photon storage replication set photos s3://offsite --endpoint https://minio.example.org:9000 --access-key ada --secret-key-file ada.secret
  photon storage replication status
  photon storage replication resume photos
  photon storage replication delete photos";
/// The server caps its count of pending objects at this value.
const PENDING_MAX: u64 = 1_000;
const PAUSED: &str = "paused";

#[derive(Debug, Subcommand)]
pub(crate) enum ReplicationCommand {
    /// Replicate a bucket's existing objects and all later changes. Replaces the previous target. Operators
    /// only.
    Set {
        /// Source bucket.
        bucket: String,
        /// Existing target bucket, and optionally a path in it.
        #[arg(value_name = "s3://BUCKET/PATH")]
        target: String,
        /// Do not replicate deletions.
        #[arg(long)]
        keep_deleted: bool,
        #[command(flatten)]
        s3: S3Options,
    },
    /// Show the target, lag and errors of replicated buckets.
    #[command(alias = "list")]
    Status {
        /// Only this bucket.
        bucket: Option<String>,
    },
    /// Stop changing the target, and keep queueing changes. A restore does this too. Operators only.
    Pause {
        /// Source bucket.
        bucket: String,
    },
    /// Compare every object with the target again, and continue replicating. Operators only.
    ///
    /// Objects that differ are overwritten at the target, even if they are newer there. After a restore,
    /// first import those that you need.
    Resume {
        /// Source bucket.
        #[arg(required_unless_present = "all")]
        bucket: Option<String>,
        /// Resume all paused buckets.
        #[arg(long, conflicts_with = "bucket")]
        all: bool,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Stop replicating a bucket. The target keeps its objects. Operators only.
    #[command(alias = "remove")]
    Delete {
        /// Source bucket.
        bucket: String,
    },
}

#[derive(Debug, Serialize)]
struct StatusRow {
    project_id: String,
    bucket: String,
    target: String,
    keeps_deleted: bool,
    state: &'static str,
    pending_objects: u64,
    failed_objects: u64,
    lag_ms: u64,
    error: String,
    retained_objects: u64,
}

impl StatusRow {
    fn from_bucket(source: Bucket) -> Option<Self> {
        let Replication {
            target,
            is_scanning,
            pending_objects,
            failed_objects,
            lag_ms,
            error,
            is_paused,
            retained_objects,
        } = source.replication?;
        let ReplicationTarget { endpoint, bucket, prefix, keeps_deleted, .. } = target?;
        let state = match (error.is_empty(), is_scanning, pending_objects) {
            _ if is_paused => PAUSED,
            (false, ..) => "failing",
            (_, true, _) => "initial copy",
            (.., 0) => "in sync",
            _ => "copying",
        };
        let target = format!("{endpoint}/{bucket}/{prefix}");
        Some(Self {
            project_id: source.project,
            bucket: source.name,
            target,
            keeps_deleted,
            state,
            pending_objects,
            failed_objects,
            lag_ms,
            error,
            retained_objects,
        })
    }
}

impl ProjectRow for StatusRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for StatusRow {
    const COLUMNS: &'static [&'static str] = &["BUCKET", "TARGET", "STATE", "PENDING", "LAG", "ERROR"];

    fn cells(&self) -> Vec<String> {
        let overflow_mark = if self.pending_objects < PENDING_MAX { "" } else { "+" };
        vec![
            self.bucket.clone(),
            self.target.clone(),
            self.state.to_owned(),
            format!("{}{overflow_mark}", self.pending_objects),
            format!("{} s", self.lag_ms.div_ceil(1_000)),
            self.error.clone(),
        ]
    }
}

pub(super) async fn run(command: ReplicationCommand, client: &LightningStor, output: Output) -> Result<()> {
    match command {
        ReplicationCommand::Set { bucket, target: location, keep_deleted, s3 } => {
            let (target, secret_key) = target(&location, keep_deleted, &s3)?;
            let request = client.request(SetBucketReplicationRequest {
                bucket: bucket.clone(),
                target: Some(target),
                secret_key,
            });
            client
                .buckets()
                .set_bucket_replication(request)
                .await
                .with_context(|| format!("could not replicate bucket {bucket}"))?;
            if status(client, Some(&bucket))
                .await
                .is_ok_and(|rows| rows.iter().any(|row| row.state == PAUSED))
            {
                return Ok(report(&hint::qualify(&format!(
                    "the target is set, but still paused; run: photon storage replication resume {bucket}"
                )))?);
            }
            Ok(report(&hint::qualify(&format!(
                "replicating {bucket} to {location}; see: photon storage replication status"
            )))?)
        }
        ReplicationCommand::Status { bucket } => {
            let rows = status(client, bucket.as_deref()).await?;
            for row in rows.iter().filter(|row| row.retained_objects > 0) {
                remark(&format!(
                    "{}: deleted objects that stay at the target because their data was lost here: {}",
                    row.bucket, row.retained_objects
                ));
            }
            list::print(&rows, client, output).await
        }
        ReplicationCommand::Pause { bucket } => {
            let request = client.request(PauseReplicationRequest { bucket: bucket.clone() });
            let response = client.replications().pause_replication(request).await;
            response.with_context(|| format!("could not pause the replication of {bucket}"))?;
            Ok(report(&format!("paused the replication of {bucket}"))?)
        }
        ReplicationCommand::Resume { bucket, all, yes } => {
            let mut rows = status(client, bucket.as_deref()).await?;
            rows.retain(|row| !all || row.state == PAUSED);
            resume(client, rows, yes).await
        }
        ReplicationCommand::Delete { bucket } => {
            let request = client.request(DeleteBucketReplicationRequest { bucket: bucket.clone() });
            client
                .buckets()
                .delete_bucket_replication(request)
                .await
                .with_context(|| format!("could not stop replicating bucket {bucket}"))?;
            Ok(report(&format!("stopped replicating {bucket}"))?)
        }
    }
}

async fn status(client: &LightningStor, bucket: Option<&str>) -> Result<Vec<StatusRow>> {
    let mut buckets = usage::buckets(client).await?;
    if client.project.is_empty() {
        match usage::system_buckets(client).await {
            Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unimplemented) => {}
            result => buckets.extend(result.context("the system buckets cannot be listed")?),
        }
    }
    let mut rows: Vec<_> = buckets.into_iter().filter_map(StatusRow::from_bucket).collect();
    if let Some(bucket) = bucket {
        rows.retain(|row| row.bucket == bucket);
        ensure!(!rows.is_empty(), "bucket {bucket} does not exist or is not replicated");
    }
    Ok(rows)
}

async fn resume(client: &LightningStor, rows: Vec<StatusRow>, yes: bool) -> Result<()> {
    if rows.is_empty() {
        return Ok(report("no replication is paused")?);
    }
    let names = rows.iter().map(|row| row.bucket.as_str()).collect::<Vec<_>>().join(", ");
    let warning = format!("This overwrites the replicas of {names} that differ, even if they are newer.");
    confirm(&warning, yes, NonInteractive::Done)?;
    for StatusRow { bucket, .. } in rows {
        let request = client.request(ResumeReplicationRequest { bucket: bucket.clone() });
        let response = client.replications().resume_replication(request).await;
        ensure!(
            !response.as_ref().is_err_and(|status| status.code() == Code::Unimplemented),
            "this cloud runs an older release; to resume, run `photon storage replication set` again"
        );
        response.with_context(|| format!("could not resume the replication of {bucket}"))?;
    }
    Ok(report(&hint::qualify(&format!(
        "resumed the replication of {names}; see: photon storage replication status"
    )))?)
}

/// Builds the replication target from the arguments, and returns it with its secret key.
fn target(location: &str, keeps_deleted: bool, s3: &S3Options) -> Result<(ReplicationTarget, String)> {
    let Location::Remote { bucket, key, .. } = Location::parse(location, s3)? else {
        return Err(Misuse("expected s3://BUCKET or s3://BUCKET/PATH".to_owned()).into());
    };
    let Account { endpoint, region, access_key, secret_key, session_token } = s3.account(location)?;
    ensure!(
        session_token.is_none(),
        Misuse("replication needs a permanent key, but AWS_SESSION_TOKEN is set".to_owned())
    );
    let prefix = if key.is_empty() { key } else { format!("{key}/") };
    let ca_pem = s3.ca.as_deref().map(read_text).transpose()?.unwrap_or_default();
    Ok((
        ReplicationTarget { endpoint, region, bucket, prefix, access_key, ca_pem, keeps_deleted },
        secret_key,
    ))
}
