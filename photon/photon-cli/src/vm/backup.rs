//! `photon vm backup`: backups of instances, and their schedules.

mod target;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::{
    operator::{Alone, confirm},
    output::Row,
};
use plasmavmc_proto::v1;
use serde::Serialize;

use super::{Session, answer, launch, parse::shown, span, transfer};
use crate::{connect::PrismNet, dns::display::utc, outcome::report};

#[derive(Debug, Args)]
pub(super) struct Backups {
    /// Backup target, as shown by `photon vm backup target list`.
    #[arg(long, global = true, value_name = "NAME", default_value = "local")]
    target: String,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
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
    /// Create a new instance from a backup.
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
        #[arg(long, value_name = "TIME", value_parser = span, required_unless_present = "off")]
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
    Target(Box<target::Verb>),
}

pub(super) async fn run(
    Backups { target, verb }: Backups,
    session: &Session,
    networks: Option<PrismNet>,
) -> Result<()> {
    let (project, mut backups) = (session.project(), session.client.backups());
    let all =
        v1::ListBackupsRequest { project: project.clone(), target: target.clone(), ..Default::default() };
    match verb {
        Verb::Create { instance } => {
            let failed = format!("the backup of {instance} has failed");
            let begun = session
                .client
                .transfers()
                .create_backup(v1::CreateBackupRequest { project, instance, target })
                .await;
            let backup = transfer::follow(begun, None, failed).await?;
            list(v1::ListBackupsRequest { backup, ..all }, session)
                .await?
                .iter()
                .try_for_each(|row| Ok(session.output.row(row)?))
        }
        Verb::List { instance } => Ok(session.output.rows(
            &list(v1::ListBackupsRequest { instance: instance.unwrap_or_default(), ..all }, session).await?,
        )?),
        Verb::Restore { backup, kernel, options } => {
            let source = kernel.map(v1::create_instance_request::Source::Image);
            let origin = v1::CreateInstanceRequest {
                project,
                source,
                backup,
                backup_target: target,
                ..Default::default()
            };
            launch::launch(origin, *options, session, networks).await
        }
        Verb::Delete { backup, yes } => {
            confirm(&format!("This deletes backup {backup}."), yes, Alone::Done)?;
            let deleted = backups
                .delete_backup(v1::DeleteBackupRequest { project, target, backup: backup.clone() })
                .await;
            answer(deleted, || format!("the deletion of backup {backup} has failed"))?;
            Ok(report(&format!("deleted {backup}"))?)
        }
        Verb::Schedule { instance, every, keep, .. } => {
            let interval_s = every.map(|every| u32::try_from(every.as_secs()).unwrap_or(u32::MAX));
            let schedule = interval_s.map(|interval_s| v1::BackupSchedule {
                target,
                interval_s,
                keep,
                ..Default::default()
            });
            let done = schedule
                .clone()
                .map_or_else(|| "none".to_owned(), |schedule| ScheduleRow::from(schedule).summary());
            let request =
                session.request(v1::ScheduleBackupsRequest { project, instance: instance.clone(), schedule });
            answer(backups.schedule_backups(request).await, || {
                format!("the schedule of {instance} was not changed")
            })?;
            Ok(report(&format!("scheduled backups of {instance}: {done}"))?)
        }
        Verb::Target(verb) => target::run(*verb, session).await,
    }
}

async fn list(request: v1::ListBackupsRequest, session: &Session) -> Result<Vec<BackupRow>> {
    let listed = answer(session.client.backups().list_backups(request).await, || {
        "the backups cannot be listed".to_owned()
    })?;
    let row = |backup: v1::Backup| BackupRow {
        id: backup.id,
        project_id: backup.project_id,
        instance_id: backup.instance_id,
        instance_name: backup.instance_name,
        size_bytes: backup.size_bytes,
        transferred_bytes: backup.transferred_bytes,
        is_scheduled: backup.is_scheduled,
        created_unix_ms: backup.created_unix_ms,
    };
    Ok(listed.backups.into_iter().map(row).collect())
}

/// A backup, as the API has it.
#[derive(Debug, Serialize)]
struct BackupRow {
    id: String,
    project_id: String,
    instance_id: String,
    instance_name: String,
    size_bytes: u64,
    transferred_bytes: u64,
    is_scheduled: bool,
    created_unix_ms: i64,
}

impl Row for BackupRow {
    const COLUMNS: &'static [&'static str] =
        &["BACKUP", "INSTANCE", "CREATED (UTC)", "SIZE", "TRANSFERRED", "KIND"];

    fn cells(&self) -> Vec<String> {
        let kind = if self.is_scheduled { "scheduled" } else { "manual" };
        vec![
            self.id.clone(),
            self.instance_name.clone(),
            utc(self.created_unix_ms),
            shown(self.size_bytes),
            shown(self.transferred_bytes),
            kind.to_owned(),
        ]
    }
}

/// A schedule, as the API has it.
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
        let last = match (self.last_attempt_unix_ms, self.error.as_str()) {
            (0, _) => String::new(),
            (at, "") => format!("; last at {} (UTC)", utc(at)),
            (at, error) => format!("; FAILED at {} (UTC): {error}", utc(at)),
        };
        format!(
            "every {} to {}, keeping {}{last}",
            indicatif::HumanDuration(Duration::from_secs(self.interval_s.into())),
            self.target,
            self.keep
        )
    }
}
