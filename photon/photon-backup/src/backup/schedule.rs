//! Scheduled backups. The cloud owns the schedules, and any voter's supervisor or systemd calls [`run_due`].

mod archives;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, value_parser};
use photon_cluster::cloud::{
    BackupRetention, BackupSchedule, BackupStatus, BackupTarget, BeginBackupRunRequest,
    DeleteBackupScheduleRequest, PutBackupScheduleRequest,
};
use photon_records::unix_ms;
use photon_runtime::output::{Output, Row, remark};
use serde::{Deserialize, Serialize};

use super::{
    AccessOptions,
    cloud::Cloud,
    format_time,
    job::{self, Job},
    repository::Repository,
    rotation::Rotation,
    scope::Scope,
    target,
};
use crate::{duration::parse_duration, failure::Misuse, outcome};

/// When backups are taken, and where they go.
#[derive(Debug, Args, Serialize, Deserialize)]
pub(super) struct Settings {
    /// A target. A directory or s3://BUCKET/PREFIX gets archives of the metadata only.
    destination: String,
    /// Backup interval, e.g. 6h.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_duration)]
    every: Duration,
    /// Number of latest backups to keep.
    #[arg(long, value_name = "NUMBER", default_value_t = 7, value_parser = value_parser!(u16).range(1..=1_000))]
    keep: u16,
    /// Also keep the last backup of this many earlier days.
    #[arg(long, value_name = "NUMBER", default_value_t = 0, value_parser = value_parser!(u32).range(..=1_000))]
    #[serde(default)]
    keep_daily: u32,
    /// Also keep the last backup of this many earlier weeks.
    #[arg(long, value_name = "NUMBER", default_value_t = 0, value_parser = value_parser!(u32).range(..=1_000))]
    #[serde(default)]
    keep_weekly: u32,
    /// Also keep the last backup of this many earlier months.
    #[arg(long, value_name = "NUMBER", default_value_t = 0, value_parser = value_parser!(u32).range(..=1_000))]
    #[serde(default)]
    keep_monthly: u32,
    /// Schedule name, for several schedules of one target. Default: the target's name.
    #[arg(long, value_name = "NAME", value_parser = target::parse_name)]
    #[serde(skip)]
    name: Option<String>,
    #[command(flatten)]
    #[serde(skip)]
    scope: Scope,
    #[command(flatten)]
    access: AccessOptions,
}

impl Settings {
    fn retention(&self) -> BackupRetention {
        BackupRetention {
            last: self.keep.into(),
            daily: self.keep_daily,
            weekly: self.keep_weekly,
            monthly: self.keep_monthly,
        }
    }

    fn schedule(&self, target: &BackupTarget) -> BackupSchedule {
        let scope = if target::has_repository(target) { self.scope.clone() } else { Scope::metadata() };
        BackupSchedule {
            name: self.name.as_ref().unwrap_or(&target.name).clone(),
            target: target.name.clone(),
            every_s: self.every.as_secs(),
            retention: Some(self.retention()),
            only: scope.only,
            exclude: scope.exclude,
            ..BackupSchedule::default()
        }
    }
}

/// A row of `photon backup schedules`.
#[derive(Debug, Serialize)]
struct ScheduleRow {
    #[serde(flatten)]
    schedule: BackupSchedule,
    running_node: Option<String>,
}

impl Row for ScheduleRow {
    const COLUMNS: &'static [&'static str] =
        &["SCHEDULE", "TARGET", "EVERY", "KEEP", "CONTENTS", "NEXT", "LAST RESULT"];

    fn cells(&self) -> Vec<String> {
        let schedule = &self.schedule;
        let mut units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')].into_iter();
        let (unit_s, unit) =
            units.find(|(unit_s, _)| schedule.every_s.is_multiple_of(*unit_s)).unwrap_or((1, 's'));
        let BackupRetention { last, daily, weekly, monthly } = schedule.retention.unwrap_or_default();
        let tiers = [(last, "last"), (daily, "daily"), (weekly, "weekly"), (monthly, "monthly")];
        let tiers =
            tiers.iter().filter(|(count, _)| *count > 0).map(|(count, tier)| format!("{count} {tier}"));
        let last_node =
            schedule.last_result.as_ref().map(|result| &result.node).filter(|node| !node.is_empty());
        vec![
            schedule.name.clone(),
            schedule.target.clone(),
            format!("{}{unit}", schedule.every_s / unit_s),
            tiers.collect::<Vec<_>>().join(", "),
            scope_of(schedule).to_string(),
            self.running_node
                .as_ref()
                .map_or_else(|| next_time(schedule), |node| format!("running on {node}")),
            fault(schedule)
                .or_else(|| last_node.map(|node| format!("complete on {node}")))
                .unwrap_or_default(),
        ]
    }
}

fn scope_of(schedule: &BackupSchedule) -> Scope {
    Scope::new(schedule.only.clone(), schedule.exclude.clone())
}

fn next_time(schedule: &BackupSchedule) -> String {
    format_time(unix_ms() + schedule.due_in_s * 1_000)
}

/// Describes the last result unless it was a full success.
fn fault(schedule: &BackupSchedule) -> Option<String> {
    let result = schedule.last_result.as_ref()?;
    let faults =
        [("failed:", &result.error), ("lacks", &result.gaps), ("did not prune:", &result.prune_error)];
    faults.iter().find(|(_, text)| !text.is_empty()).map(|(kind, text)| format!("{kind} {text}"))
}

fn job<'a>(cloud: &'a Cloud<'a>, target: &'a BackupTarget, schedule: &'a BackupSchedule) -> Job<'a> {
    Job { cloud, target, schedule: Some(schedule), scope: scope_of(schedule) }
}

fn run_request(schedule: &BackupSchedule) -> BeginBackupRunRequest {
    BeginBackupRunRequest {
        target: schedule.target.clone(),
        schedule: schedule.name.clone(),
        ..BeginBackupRunRequest::default()
    }
}

fn first_run_request(schedule: &BackupSchedule, target: Option<BackupTarget>) -> BeginBackupRunRequest {
    let new_schedule = PutBackupScheduleRequest { schedule: Some(schedule.clone()), target };
    BeginBackupRunRequest { new_schedule: Some(new_schedule), ..run_request(schedule) }
}

/// Adds or replaces a schedule, once a first backup has shown that the settings work.
pub(super) async fn set(cloud: &Cloud<'_>, settings: Settings, output: Output) -> Result<()> {
    ensure!(!settings.every.is_zero(), Misuse("--every must be longer than 0".to_owned()));
    super::ensure_not_restoring(cloud.workspace)?;
    let target = cloud.control.find_target(&settings.destination).await?;
    if !target.as_ref().is_some_and(target::has_repository) {
        super::announce_archive(
            &settings.destination,
            settings.scope.is_everything() && settings.name.is_none(),
        )?;
    }
    let Some(target) = target else { return Box::pin(archives::set(cloud, settings, output)).await };
    let schedule = settings.schedule(&target);
    let run = cloud.control.begin(&first_run_request(&schedule, None)).await?;
    job(cloud, &target, &schedule).run(run).await?.print(output)
}

/// Removes a schedule. The default is the schedule of archives that was set on this node.
pub(super) async fn remove(cloud: &Cloud<'_>, name: Option<String>) -> Result<()> {
    let delete = async |name: &str| {
        let request = DeleteBackupScheduleRequest { name: name.to_owned() };
        cloud.control.call(async |mut client| client.delete_backup_schedule(request.clone()).await).await
    };
    if let Some(name) = name {
        delete(&name).await?;
        return Ok(outcome::report(&format!("removed schedule {name}; its backups are kept"))?);
    }
    archives::remove_local(cloud)?;
    let own_name = archives::own_name(cloud);
    let mut remaining = Vec::new();
    for schedule in cloud.control.status().await?.schedules {
        if schedule.name == own_name {
            delete(&own_name).await?;
        } else {
            remaining.push(schedule.name);
        }
    }
    let message = if remaining.is_empty() {
        "this node takes no scheduled backups".to_owned()
    } else {
        format!("these schedules continue until `photon backup unschedule NAME`: {}", remaining.join(", "))
    };
    Ok(outcome::report(&message)?)
}

pub(super) async fn list(cloud: &Cloud<'_>, output: Output) -> Result<()> {
    let BackupStatus { schedules, running_node, running_schedule, .. } = cloud.control.status().await?;
    let to_row = |schedule: BackupSchedule| ScheduleRow {
        running_node: (schedule.name == running_schedule).then(|| running_node.clone()),
        schedule,
    };
    output.rows(&schedules.into_iter().map(to_row).collect::<Vec<_>>())?;
    archives::report_local(cloud).map(drop)
}

/// Prints when the next backups are due. Returns an error if the last one of any schedule failed.
pub(super) fn report(cloud: &Cloud<'_>, status: &BackupStatus) -> Result<()> {
    if !archives::report_local(cloud)? && status.schedules.is_empty() {
        remark("This node takes no scheduled backups; see: photon backup schedule --help");
    }
    let mut faults = Vec::new();
    for schedule in &status.schedules {
        if let Some(fault) = fault(schedule) {
            faults.push(format!("the last scheduled backup {fault} (schedule {})", schedule.name));
        } else if let Some(target) = status.targets.iter().find(|target| target.name == schedule.target) {
            remark(&format!("The next backup goes to {} at {}.", target.location, next_time(schedule)));
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

/// Takes at most one backup: that of the due schedule whose last run is the oldest.
pub(super) async fn run_due(cloud: &Cloud<'_>) -> Result<()> {
    let local_result = Box::pin(archives::adopt_or_run(cloud)).await;
    if matches!(local_result, Ok(true)) {
        return Ok(());
    }
    let BackupStatus { mut schedules, node, .. } = cloud.control.status().await?;
    schedules.retain(|schedule| schedule.due_in_s == 0);
    let now_ms = unix_ms();
    schedules.sort_by_key(|schedule| {
        let finished_ms = schedule.last_result.as_ref().map(|result| result.finished_unix_ms);
        finished_ms.filter(|finished_ms| *finished_ms <= now_ms)
    });
    for schedule in &schedules {
        let target = archives::current_target(cloud, &schedule.target).await;
        // A directory may exist on only some voters. Its absence is a failure on the one that used it last.
        let ran_last = schedule.last_result.as_ref().is_none_or(|result| result.node == node);
        if !ran_last
            && !cloud.is_only_voter()
            && let Ok(target) = &target
            && !is_available(cloud, target).await
        {
            continue;
        }
        let Some(run) = cloud.control.try_begin(&run_request(schedule)).await? else { continue };
        let target = match target {
            Ok(target) => target,
            Err(error) => {
                run.finish(Some(job::failure(&error))).await;
                return Err(error);
            }
        };
        let written = job(cloud, &target, schedule).run(run).await?;
        outcome::report(&format!("wrote {}", written.backup.location))?;
        return written.check();
    }
    local_result.map(drop)
}

/// Returns false if the target is a directory that this node does not have.
async fn is_available(cloud: &Cloud<'_>, target: &BackupTarget) -> bool {
    let probe = async {
        if target::has_repository(target) {
            Repository::exists(&target::locate(target)?).await
        } else {
            Ok(Rotation::new(cloud, target)?.has_index().await)
        }
    };
    !target.endpoint.is_empty() || probe.await.unwrap_or(false)
}
