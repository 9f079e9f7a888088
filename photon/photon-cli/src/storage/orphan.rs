//! `photon storage orphan`: manages on-disk data that no record references.

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use lightningstor_proto::v1::{Orphan, OrphanAction, ResolveOrphansRequest};
use photon_runtime::{
    operator::NonInteractive,
    output::{Output, Row},
};
use serde::Serialize;
use tonic::Status;

use crate::{connect::LightningStor, question::confirm, timestamp::format_time};

/// Subcommands for orphans.
#[derive(Debug, Subcommand)]
pub(crate) enum OrphanCommand {
    /// List orphans, newest first.
    List,
    /// Recover orphans as objects. Never overwrites: if the key exists, `.recovered-ID` is appended.
    Recover {
        #[command(flatten)]
        selection: OrphanSelection,
        /// Recover into this bucket instead of the original one.
        #[arg(long)]
        bucket: Option<String>,
    },
    /// Delete orphans.
    Discard {
        #[command(flatten)]
        selection: OrphanSelection,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct OrphanSelection {
    /// Orphan IDs, as shown by `photon storage orphan list`.
    ids: Vec<String>,
    /// All orphans.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Serialize)]
struct OrphanRow {
    id: String,
    bucket: String,
    key: String,
    bytes: u64,
    written_unix_ms: i64,
    error: String,
}

impl Row for OrphanRow {
    const COLUMNS: &'static [&'static str] = &["ID", "BUCKET", "KEY", "SIZE", "WRITTEN", "PROBLEM"];

    fn cells(&self) -> Vec<String> {
        let size = if self.bytes == 0 { String::new() } else { HumanBytes(self.bytes).to_string() };
        let key = self.key.escape_debug().to_string();
        let written = format_time(self.written_unix_ms.unsigned_abs());
        vec![self.id.clone(), self.bucket.clone(), key, size, written, self.error.clone()]
    }
}

pub(super) async fn run(command: OrphanCommand, client: &LightningStor, output: Output) -> Result<()> {
    let (action, OrphanSelection { ids, all }, bucket) = match command {
        OrphanCommand::List => {
            (OrphanAction::Unspecified, OrphanSelection { ids: Vec::new(), all: true }, None)
        }
        OrphanCommand::Recover { selection, bucket } => (OrphanAction::Recover, selection, bucket),
        OrphanCommand::Discard { selection, yes } => {
            confirm("This deletes data that may be the only copy of objects.", yes, NonInteractive::Refused)?;
            (OrphanAction::Discard, selection, None)
        }
    };
    let request = ResolveOrphansRequest {
        action: action.into(),
        ids: ids.clone(),
        is_all: all,
        bucket: bucket.unwrap_or_default(),
    };
    let mut orphans =
        client.doctor().resolve_orphans(request).await.context("could not scan the disks")?.into_inner();
    let mut rows = Vec::new();
    while let Some(Orphan { id, bucket, key, bytes, written_unix_ms, error }) = orphans.message().await? {
        rows.push(OrphanRow { id, bucket, key, bytes, written_unix_ms, error });
    }
    output.rows(&rows)?;
    if let Some(unknown_id) = ids.iter().find(|id| rows.iter().all(|row| row.id != **id)) {
        return Err(Status::not_found(format!(
            "there is no orphan {unknown_id:?}; see: photon storage orphan list"
        ))
        .into());
    }
    let failed_count = rows.iter().filter(|row| !row.error.is_empty()).count();
    ensure!(failed_count == 0, "{failed_count} of {} are still orphans", rows.len());
    Ok(())
}
