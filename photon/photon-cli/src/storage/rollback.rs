//! `photon storage bucket rollback`: returns a bucket's objects to their state at an earlier time.

use anyhow::{Context as _, Result};
use clap::Args;
use lightningstor_proto::v1::{RollBackBucketRequest, protection_client::ProtectionClient};
use photon_runtime::{
    operator::NonInteractive,
    output::{Output, Row},
};
use serde::Serialize;

use super::Progress;
use crate::{
    audit::parse_time, connect::LightningStor, outcome::report, question::confirm, timestamp::format_time,
};

/// The arguments of a rollback.
#[derive(Debug, Args)]
pub(crate) struct Rollback {
    /// Bucket name.
    bucket: String,
    /// An age such as 30m or 7d, or a time such as 2026-01-31T09:00:00Z. Without a zone, it is in UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    to: u64,
    /// Change only object keys with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Keep the objects that did not exist at that time.
    #[arg(long)]
    keep_newer: bool,
    /// List the changes, but make none.
    #[arg(long)]
    dry_run: bool,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct ChangeRow {
    change: &'static str,
    key: String,
}

impl Row for ChangeRow {
    const COLUMNS: &'static [&'static str] = &["CHANGE", "KEY"];

    fn cells(&self) -> Vec<String> {
        vec![self.change.to_owned(), self.key.clone()]
    }
}

pub(super) async fn run(args: Rollback, client: &LightningStor, output: Output) -> Result<()> {
    let Rollback { bucket, to: unix_ms, prefix, keep_newer: keeps_newer, dry_run, yes } = args;
    let time = format_time(unix_ms);
    let warning = format!("This returns the objects under {bucket}/{prefix} to their state at {time}.");
    confirm(&warning, yes || dry_run, NonInteractive::Done)?;
    let mut request = RollBackBucketRequest {
        bucket: bucket.clone(),
        unix_ms,
        prefix,
        keeps_newer,
        dry_run,
        page_token: String::new(),
    };
    let mut protection = ProtectionClient::new(client.channel());
    let progress = Progress::new(None);
    let mut changes = Vec::new();
    let mut restored = 0;
    let mut deleted = 0;
    let work = async {
        loop {
            let page = protection.roll_back_bucket(client.request(request.clone())).await?.into_inner();
            restored += page.restored.len();
            deleted += page.deleted.len();
            progress.set_message(format!("{restored} restored, {deleted} deleted"));
            if dry_run {
                changes.extend(page.restored.into_iter().map(|key| ChangeRow { change: "restore", key }));
                changes.extend(page.deleted.into_iter().map(|key| ChangeRow { change: "delete", key }));
            }
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok::<_, tonic::Status>(());
            }
        }
    };
    let result = progress.display_during(Box::pin(work)).await;
    result.with_context(|| {
        format!("could not finish the rollback of {bucket} to {time}; it is safe to repeat")
    })?;
    if dry_run {
        changes.sort_by(|first, second| first.key.cmp(&second.key));
        return Ok(output.rows(&changes)?);
    }
    Ok(report(&format!("rolled {bucket} back to {time}; objects restored: {restored}, deleted: {deleted}"))?)
}
