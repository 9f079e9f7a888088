//! Scheduled backups. The cloud owns the schedules, and any voter's supervisor or systemd calls [`run_due`].

mod archives;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, value_parser};
use photon_cluster::{
    backups::spec::has_upkeep_settings,
    cloud::{
        BackupRetention, BackupSchedule, BackupStatus, BackupTarget, BeginBackupRunRequest,
        DeleteBackupScheduleRequest, GetBackupTargetRequest, PutBackupScheduleRequest,
        SetBackupSchedulePausedRequest,
    },
};
use photon_records::unix_ms;
use photon_runtime::output::{Output, Row, remark};
use rustic_core::jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    AccessOptions,
    cloud::Cloud,
    format_time,
    job::{self, Job},
    pace::{self, Limits},
    repository::Repository,
    rotation::Rotation,
    scope::Scope,
    target,
};
use crate::{duration::parse_duration, failure::Misuse, outcome};

/// How long a voter waits for a directory to show whether it has the target.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The schedules to pause or resume.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct Selection {
    /// Schedule name.
    name: Option<String>,
    /// Select all schedules.
    #[arg(long)]
    all: bool,
}

/// When backups are taken, and where they go.
#[derive(Debug, Args, Serialize, Deserialize)]
pub(super) struct Settings {
    /// A target. A directory or s3://BUCKET/PREFIX gets archives of the metadata only.
    destination: String,
    /// Backup interval, e.g. 6h.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = parse_duration)]
    every: Duration,
    /// Time of day at which backups start. The interval must be whole days.
    #[arg(long, value_name = "HH:MM")]
    #[serde(skip)]
    at: Option<String>,
    /// Time zone of --at, e.g. Europe/Berlin. Default: this node's.
    #[arg(long, value_name = "ZONE", requires = "at")]
    #[serde(skip)]
    time_zone: Option<String>,
    /// Share of the target's data to read and verify after each backup, a different part each time.
    #[arg(long, value_name = "NUMBER", default_value_t = 0, value_parser = value_parser!(u32).range(..=100))]
    #[serde(skip)]
    verify_percent: u32,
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
        let local_zone =
            || self.at.as_ref().map(|_| TimeZone::system().iana_name().unwrap_or("UTC").to_owned());
        BackupSchedule {
            name: self.name.as_ref().unwrap_or(&target.name).clone(),
            target: target.name.clone(),
            every_s: self.every.as_secs(),
            retention: Some(self.retention()),
            only: scope.only,
            exclude: scope.exclude,
            at: self.at.clone().unwrap_or_default(),
            time_zone: self.time_zone.clone().or_else(local_zone).unwrap_or_default(),
            verify_percent: self.verify_percent,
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
        &["SCHEDULE", "TARGET", "EVERY", "KEEP", "CONTENTS", "NEXT", "LAST RESULT", "VERIFY", "RATE LIMIT"];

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
        let mut every = format!("{}{unit}", schedule.every_s / unit_s);
        if !schedule.at.is_empty() {
            let zone = if schedule.time_zone.is_empty() { "UTC" } else { &schedule.time_zone };
            every = format!("{every} at {} {zone}", schedule.at);
        }
        vec![
            schedule.name.clone(),
            schedule.target.clone(),
            every,
            tiers.collect::<Vec<_>>().join(", "),
            scope_of(schedule).to_string(),
            self.running_node
                .as_ref()
                .map_or_else(|| next_time(schedule), |node| format!("running on {node}")),
            fault(schedule)
                .or_else(|| last_node.map(|node| format!("complete on {node}")))
                .unwrap_or_default(),
            format!("{}%", schedule.verify_percent),
            match schedule.rate_limit_bytes_per_s {
                0 => String::new(),
                rate => format!("{}/s", indicatif::HumanBytes(rate)),
            },
        ]
    }
}

fn scope_of(schedule: &BackupSchedule) -> Scope {
    Scope::new(schedule.only.clone(), schedule.exclude.clone())
}

fn next_time(schedule: &BackupSchedule) -> String {
    if schedule.paused {
        return "paused".to_owned();
    }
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
pub(super) async fn set(cloud: &Cloud<'_>, settings: Settings, limits: Limits, output: Output) -> Result<()> {
    ensure!(!settings.every.is_zero(), Misuse("--every must be longer than 0".to_owned()));
    super::ensure_not_restoring(cloud.workspace)?;
    let target = cloud.control.find_target(&settings.destination).await?;
    let Limits { rate_limit_bytes_per_s, stall_timeout_s } = limits;
    let schedule = settings.schedule(&target.clone().unwrap_or_default());
    let schedule = BackupSchedule { rate_limit_bytes_per_s, stall_timeout_s, ..schedule };
    if !target.as_ref().is_some_and(target::has_repository) {
        super::announce_archive(
            &settings.destination,
            settings.scope.is_everything() && settings.name.is_none() && !has_upkeep_settings(&schedule),
        )?;
    }
    let Some(target) = target else { return Box::pin(archives::set(cloud, settings, output)).await };
    if has_upkeep_settings(&schedule) {
        // An earlier release would drop these settings without an error. It lacks this service.
        let request = GetBackupTargetRequest { name: target.name.clone() };
        cloud.control.upkeep(async |mut client| client.get_backup_check(request.clone()).await).await?;
    }
    let run = cloud.control.begin(&first_run_request(&schedule, None)).await?;
    job(cloud, &target, &schedule).run(run).await?.print(output)
}

pub(super) async fn set_paused(cloud: &Cloud<'_>, selection: Selection, paused: bool) -> Result<()> {
    let mut names = Vec::from_iter(selection.name);
    if selection.all {
        names.extend(cloud.control.status().await?.schedules.into_iter().map(|schedule| schedule.name));
    }
    for name in &names {
        let request = SetBackupSchedulePausedRequest { name: name.clone(), paused };
        cloud
            .control
            .upkeep(async |mut client| client.set_backup_schedule_paused(request.clone()).await)
            .await?;
    }
    let action = if paused { "paused" } else { "resumed" };
    let message = if names.is_empty() {
        "there are no schedules".to_owned()
    } else {
        format!("{action} {}", names.join(", "))
    };
    Ok(outcome::report(&message)?)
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
        } else if schedule.paused {
            remark(&format!("Schedule {} is paused; see: photon backup resume --help", schedule.name));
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
    Box::pin(target::requests::serve(cloud)).await?;
    schedules.retain(|schedule| schedule.due_in_s == 0);
    let now_ms = unix_ms();
    schedules.sort_by_key(|schedule| {
        let finished_ms = schedule.last_result.as_ref().map(|result| result.finished_unix_ms);
        finished_ms.filter(|finished_ms| *finished_ms <= now_ms)
    });
    for schedule in &schedules {
        pace::record_progress();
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
        let BackupSchedule { rate_limit_bytes_per_s, stall_timeout_s, .. } = *schedule;
        Limits { rate_limit_bytes_per_s, stall_timeout_s }.apply();
        let written = job(cloud, &target, schedule).run(run).await?;
        outcome::report(&format!("wrote {}", written.backup.location))?;
        return written.check();
    }
    local_result.map(drop)
}

/// Returns false if the target is a directory that this node does not have. One that hangs counts as
/// available, so that the run reports it.
async fn is_available(cloud: &Cloud<'_>, target: &BackupTarget) -> bool {
    let probe = async {
        if target::has_repository(target) {
            Repository::exists(&target::locate(target)?).await
        } else {
            Ok(Rotation::new(cloud, target)?.has_index().await)
        }
    };
    !target.endpoint.is_empty() || matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(true)) | Err(_))
}
