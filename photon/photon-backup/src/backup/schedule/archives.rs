//! A node's schedule of metadata archives, as `photon backup schedule DIR` sets it.
//!
//! The cloud adopts it with a target of the same name, so that it outlives the node. Until all nodes are
//! upgraded, it stays in the local file of earlier releases and only this node runs it.

use std::{fs, path, time::Duration};

use anyhow::{Result, bail, ensure};
use photon_cluster::cloud::{BackupResult, BackupTarget, PutBackupScheduleRequest};
use photon_records::unix_ms;
use photon_runtime::output::{Output, remark};
use photon_up::schedule::FILE;
use serde::{Deserialize, Serialize};

use super::{Settings, first_run_request, job};
use crate::{
    backup::{
        AccessOptions, cloud::Cloud, format_time, holds::BackupRow, location::Location, read_json,
        rotation::Rotation, target, write_json,
    },
    failure::Misuse,
    outcome,
};

const ADOPTED_FILE: &str = "backup-schedule-adopted.json";
/// The longest delay before a failed backup is retried.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(15 * 60);

/// A schedule that the cloud has not adopted.
#[derive(Debug, Serialize, Deserialize)]
struct LocalSchedule {
    settings: Settings,
    next_unix_s: u64,
    /// The error of the last attempt, if it failed.
    error: Option<String>,
}

/// The name of this node's schedule in the cloud, and the files from which its secrets are refreshed.
#[derive(Debug, Serialize, Deserialize)]
struct Adopted {
    name: String,
    destination: String,
    access: AccessOptions,
}

impl LocalSchedule {
    fn read(cloud: &Cloud<'_>) -> Result<Option<Self>> {
        read_json(&cloud.workspace.data().join(FILE))
    }

    /// Saves the schedule, with the next backup timed from the start of the last attempt.
    fn write(
        cloud: &Cloud<'_>,
        settings: Settings,
        started_unix_ms: u64,
        error: Option<String>,
    ) -> Result<()> {
        let delay = if error.is_some() { settings.every.min(RETRY_DELAY_MAX) } else { settings.every };
        let schedule = Self { settings, next_unix_s: started_unix_ms / 1_000 + delay.as_secs(), error };
        write_json(&cloud.workspace.data().join(FILE), &schedule)
    }

    async fn adopt(&self, cloud: &Cloud<'_>) -> Result<()> {
        let target = own_target(cloud, &self.settings)?;
        let mut schedule = self.settings.schedule(&target);
        schedule.last_result = Some(BackupResult {
            node: cloud.control.status().await?.node,
            finished_unix_ms: self.next_unix_s.saturating_sub(schedule.every_s).saturating_mul(1_000),
            error: self.error.clone().unwrap_or_default(),
            ..BackupResult::default()
        });
        let request = PutBackupScheduleRequest { schedule: Some(schedule), target: Some(target) };
        cloud.control.call(async |mut client| client.put_backup_schedule(request.clone()).await).await?;
        Adopted::write(cloud, &self.settings)
    }
}

impl Adopted {
    fn read(cloud: &Cloud<'_>) -> Option<Self> {
        read_json(&cloud.workspace.data().join(ADOPTED_FILE)).ok()?
    }

    fn write(cloud: &Cloud<'_>, Settings { destination, access, .. }: &Settings) -> Result<()> {
        let adopted =
            Self { name: own_name(cloud), destination: destination.clone(), access: access.clone() };
        write_json(&cloud.workspace.data().join(ADOPTED_FILE), &adopted)?;
        remove_local(cloud)
    }
}

/// The name stays when a single node gets an address and a name.
pub(super) fn own_name(cloud: &Cloud<'_>) -> String {
    let node = cloud.admin.layout.machine.as_deref().unwrap_or("node-1");
    Adopted::read(cloud).map_or_else(|| format!("archives-{node}"), |adopted| adopted.name)
}

fn own_target(cloud: &Cloud<'_>, settings: &Settings) -> Result<BackupTarget> {
    target::from_options(&own_name(cloud), &settings.destination, &settings.access)
}

/// Returns a target. If it is this node's, the cloud first gets any changed passphrase or keys.
pub(super) async fn current_target(cloud: &Cloud<'_>, name: &str) -> Result<BackupTarget> {
    let stored = cloud.control.target(name).await?;
    let is_own = |adopted: &Adopted| {
        adopted.name == name && adopted.destination == stored.location && !target::has_repository(&stored)
    };
    let Some(adopted) = Adopted::read(cloud).filter(is_own) else { return Ok(stored) };
    let current = target::from_options(name, &adopted.destination, &adopted.access)?;
    if current != stored {
        cloud.control.call(async |mut client| client.put_backup_target(current.clone()).await).await?;
    }
    Ok(current)
}

pub(super) async fn set(cloud: &Cloud<'_>, mut settings: Settings, output: Output) -> Result<()> {
    let AccessOptions { passphrase_file, s3 } = &mut settings.access;
    let dir = Location::parse(&settings.destination, s3)?;
    ensure!(
        matches!(dir, Location::Local(_)) || s3.secret_key_file.is_some(),
        Misuse("a schedule needs --secret-key-file".to_owned())
    );
    for file in passphrase_file.iter_mut().chain(&mut s3.secret_key_file).chain(&mut s3.ca) {
        let message = "a schedule reads its passphrase and keys each time, so they must be in regular files";
        ensure!(file.is_file(), Misuse(message.to_owned()));
        *file = path::absolute(&file)?;
    }
    settings.destination = dir.to_string();
    let target = own_target(cloud, &settings)?;
    Rotation::new(cloud, &target)?.initialize().await?;
    let schedule = settings.schedule(&target);
    match cloud.control.begin(&first_run_request(&schedule, Some(target.clone()))).await {
        Ok(run) => {
            let written = job(cloud, &target, &schedule).run(run).await?;
            Adopted::write(cloud, &settings)?;
            written.print(output)
        }
        Err(status) => {
            remark(&format!(
                "only this node runs the schedule until the cloud accepts it: {}",
                status.message()
            ));
            let backup = run_locally(cloud, &settings).await?;
            LocalSchedule::write(cloud, settings, backup.created_unix_ms, None)?;
            Ok(output.row(&backup)?)
        }
    }
}

pub(super) fn remove_local(cloud: &Cloud<'_>) -> Result<()> {
    let file = cloud.workspace.data().join(FILE);
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(())
}

/// Prints when the local schedule is due, and returns whether there is one. Fails if its last backup failed.
pub(super) fn report_local(cloud: &Cloud<'_>) -> Result<bool> {
    let Some(LocalSchedule { settings, next_unix_s, error }) = LocalSchedule::read(cloud)? else {
        return Ok(false);
    };
    if let Some(error) = error {
        bail!("the last scheduled backup failed: {error}");
    }
    remark(&format!(
        "The next backup goes to {} at {}.",
        settings.destination,
        format_time(next_unix_s * 1_000)
    ));
    Ok(true)
}

/// Hands the local schedule to the cloud, or else runs it if it is due. Returns true if it wrote a backup.
pub(super) async fn adopt_or_run(cloud: &Cloud<'_>) -> Result<bool> {
    let Some(local) = LocalSchedule::read(cloud)? else { return Ok(false) };
    let Err(error) = local.adopt(cloud).await else { return Ok(false) };
    let now_ms = unix_ms();
    if !photon_up::schedule::is_due(local.next_unix_s, local.settings.every.as_secs(), now_ms / 1_000) {
        return Ok(false);
    }
    remark(&format!("the cloud has not adopted this node's schedule: {error:#}"));
    let result = run_locally(cloud, &local.settings).await;
    LocalSchedule::write(
        cloud,
        local.settings,
        now_ms,
        result.as_ref().err().map(|error| format!("{error:#}")),
    )?;
    outcome::report(&format!("wrote {}", result?.location))?;
    Ok(true)
}

async fn run_locally(cloud: &Cloud<'_>, settings: &Settings) -> Result<BackupRow> {
    let target = own_target(cloud, settings)?;
    let rotation = Rotation::new(cloud, &target)?;
    let (backup, _hazard) = rotation.back_up().await?;
    Box::pin(rotation.expire(&backup.name, settings.retention())).await?;
    Ok(backup)
}
