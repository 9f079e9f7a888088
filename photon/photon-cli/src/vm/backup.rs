//! `photon vm backup`: backups of instances, and their schedules.

mod target;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::{
    operator::NonInteractive,
    output::{Row, remark},
};
use plasmavmc_proto::v1;
use serde::Serialize;

use super::{Session, check_response, launch, parse::format_size, parse_duration, transfer};
use crate::{
    connect::{LightningStor, PrismNet},
    dns::display::format_utc,
    outcome::report,
    question::confirm,
    selection::list::ProjectRow,
};

#[derive(Debug, Args)]
pub(super) struct Backups {
    /// Backup target, as shown by `photon vm backup target list`.
    #[arg(long, global = true, value_name = "NAME", default_value = "local")]
    target: String,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up all disks of an instance, which may be running. Only changed data is sent.
    Create {
        /// Instance name or ID.
        instance: String,
    },
    /// List backups, including those of deleted instances.
    List {
        /// Filter by the name or ID that the instance had.
        instance: Option<String>,
    },
    /// Bring back a deleted instance as it was, or create a copy under another name.
    #[command(mut_args = super::defaults::of_restore)]
    Restore {
        /// Backup ID.
        backup: String,
        /// Kernel image, for an instance without a boot disk.
        #[arg(long, value_name = "IMAGE")]
        kernel: Option<String>,
        #[command(flatten)]
        options: Box<launch::Options>,
    },
    /// Delete a backup. Other backups remain complete. Asks for confirmation on a terminal.
    Delete {
        /// Backup ID.
        backup: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Back up an instance periodically, starting now.
    Schedule {
        /// Instance name or ID.
        instance: String,
        /// Backup interval, e.g. 6h or 1d.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, required_unless_present = "off")]
        every: Option<Duration>,
        /// Number of scheduled backups to keep.
        #[arg(long, value_name = "NUMBER", default_value_t = 7)]
        keep: u32,
        /// Remove the schedule. Existing backups are kept.
        #[arg(long, conflicts_with = "every")]
        off: bool,
    },
    /// Manage backup targets in any S3 service.
    #[command(subcommand)]
    Target(Box<target::TargetCommand>),
}

/// Lists what a restore did not bring back. The instance exists by now, so this never fails.
async fn print_differences(report: v1::RestoreReport, storage: Option<LightningStor>) {
    let v1::RestoreReport { mut notes, access_keys } = report;
    let valid = match storage.filter(|_| !access_keys.is_empty()) {
        Some(storage) => crate::storage::access_key_ids(&storage).await.ok(),
        None => None,
    };
    for id in access_keys {
        match valid.as_ref().map(|valid| valid.contains(&id)) {
            Some(true) => {}
            Some(false) => {
                notes.push(format!("access key {id}, which is in its user data, has been revoked"))
            }
            None => notes.push(format!("access key {id}, which is in its user data, could not be checked")),
        }
    }
    if !notes.is_empty() {
        remark("Not as in the backup:");
    }
    for note in notes {
        remark(&format!("  {note}"));
    }
}

pub(super) async fn run(
    Backups { target, command }: Backups,
    session: &Session,
    networks: Option<PrismNet>,
    storage: Option<LightningStor>,
) -> Result<()> {
    let project = session.project();
    let mut backups = session.client.backups();
    let list_request =
        v1::ListBackupsRequest { project: project.clone(), target: target.clone(), ..Default::default() };
    match command {
        BackupCommand::Create { instance } => {
            let error_context = format!("the backup of {instance} has failed");
            let request = v1::CreateBackupRequest { project, instance, target };
            let response = session.client.transfers().create_backup(request).await;
            let backup = transfer::wait_for_transfer(response, None, error_context).await?;
            let rows = list(v1::ListBackupsRequest { backup, ..list_request }, session).await?;
            rows.iter().try_for_each(|row| Ok(session.output.row(row)?))
        }
        BackupCommand::List { instance } => {
            let request = v1::ListBackupsRequest { instance: instance.unwrap_or_default(), ..list_request };
            let rows = list(request, session).await?;
            session.print_list(&rows).await
        }
        BackupCommand::Restore { backup, kernel, options } => {
            let source = kernel.map(v1::create_instance_request::Source::Image);
            let request = v1::CreateInstanceRequest {
                project,
                source,
                backup,
                backup_target: target,
                ..Default::default()
            };
            let wait = options.wait();
            let mut pending = launch::begin(request, *options, session, networks).await?;
            print_differences(pending.restore.take().unwrap_or_default(), storage).await;
            launch::finish(pending, &wait, session).await
        }
        BackupCommand::Delete { backup, yes } => {
            confirm(&format!("This deletes backup {backup}."), yes, NonInteractive::Done)?;
            let response = backups
                .delete_backup(v1::DeleteBackupRequest { project, target, backup: backup.clone() })
                .await;
            check_response(response, || format!("the deletion of backup {backup} has failed"))?;
            Ok(report(&format!("deleted {backup}"))?)
        }
        BackupCommand::Schedule { instance, every, keep, .. } => {
            let interval_s = every.map(|every| u32::try_from(every.as_secs()).unwrap_or(u32::MAX));
            let schedule = interval_s.map(|interval_s| v1::BackupSchedule {
                target,
                interval_s,
                keep,
                ..Default::default()
            });
            let summary = schedule
                .clone()
                .map_or_else(|| "none".to_owned(), |schedule| ScheduleRow::from(schedule).summary());
            let request =
                session.request(v1::ScheduleBackupsRequest { project, instance: instance.clone(), schedule });
            let response = backups.schedule_backups(request).await;
            check_response(response, || format!("the schedule of {instance} was not changed"))?;
            Ok(report(&format!("scheduled backups of {instance}: {summary}"))?)
        }
        BackupCommand::Target(command) => target::run(*command, session).await,
    }
}

async fn list(request: v1::ListBackupsRequest, session: &Session) -> Result<Vec<BackupRow>> {
    let response = session.client.backups().list_backups(request).await;
    let listing = check_response(response, || "the backups cannot be listed".to_owned())?;
    let row = |backup: v1::Backup| BackupRow {
        id: backup.id,
        project_id: backup.project_id,
        instance_id: backup.instance_id,
        instance_name: backup.instance_name,
        size_bytes: backup.size_bytes,
        read_bytes: backup.read_bytes,
        transferred_bytes: backup.transferred_bytes,
        is_scheduled: backup.is_scheduled,
        created_unix_ms: backup.created_unix_ms,
    };
    Ok(listing.backups.into_iter().map(row).collect())
}

/// Output row for a backup, with the API's field names.
#[derive(Debug, Serialize)]
struct BackupRow {
    id: String,
    project_id: String,
    instance_id: String,
    instance_name: String,
    size_bytes: u64,
    read_bytes: u64,
    transferred_bytes: u64,
    is_scheduled: bool,
    created_unix_ms: i64,
}

impl ProjectRow for BackupRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for BackupRow {
    const COLUMNS: &'static [&'static str] =
        &["BACKUP", "INSTANCE", "CREATED (UTC)", "SIZE", "TRANSFERRED", "KIND"];

    fn cells(&self) -> Vec<String> {
        let kind = if self.is_scheduled { "scheduled" } else { "manual" };
        vec![
            self.id.clone(),
            self.instance_name.clone(),
            format_utc(self.created_unix_ms),
            format_size(self.size_bytes),
            format_size(self.transferred_bytes),
            kind.to_owned(),
        ]
    }
}

/// A backup schedule, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct ScheduleRow {
    target: String,
    interval_s: u32,
    keep: u32,
    last_attempt_unix_ms: i64,
    error: String,
}

impl From<v1::BackupSchedule> for ScheduleRow {
    fn from(
        v1::BackupSchedule { target, interval_s, keep, last_attempt_unix_ms, error }: v1::BackupSchedule,
    ) -> Self {
        Self { target, interval_s, keep, last_attempt_unix_ms, error }
    }
}

impl ScheduleRow {
    pub(super) fn summary(&self) -> String {
        let last_attempt = match (self.last_attempt_unix_ms, self.error.as_str()) {
            (0, _) => String::new(),
            (time, "") => format!("; last at {} (UTC)", format_utc(time)),
            (time, error) => format!("; FAILED at {} (UTC): {error}", format_utc(time)),
        };
        format!(
            "every {} to {}, keeping {}{last_attempt}",
            indicatif::HumanDuration(Duration::from_secs(self.interval_s.into())),
            self.target,
            self.keep
        )
    }
}
