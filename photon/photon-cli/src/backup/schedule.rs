//! Scheduled backups and their retention. `photon up`, or systemd's timer, calls [`run_if_due`].

use std::{fs, io::Write as _, path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use photon_records::unix_ms;
use photon_runtime::{WholeFile, output::remark};
use photon_up::{admin::Workspace, schedule::FILE};
use serde::{Deserialize, Serialize};

use super::{
    AccessOptions,
    archive::{EXTENSION, name_prefix},
    create, format_time,
    holds::{BackupRow, Holds},
    location::Location,
};
use crate::{failure::Misuse, outcome, service::duration::parse_duration};

const KIND: &str = "scheduled";
/// The longest delay before a failed backup is retried.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(15 * 60);

/// When backups are taken, and where they go.
#[derive(Debug, Args, Serialize, Deserialize)]
pub(super) struct Settings {
    /// A directory, or s3://BUCKET/PREFIX.
    destination: String,
    /// Backup interval, e.g. 6h.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_duration)]
    every: Duration,
    /// Number of scheduled backups to keep.
    #[arg(long, value_name = "NUMBER", default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    keep: u16,
    #[command(flatten)]
    access: AccessOptions,
}

#[derive(Debug, Serialize, Deserialize)]
struct Schedule {
    settings: Settings,
    next_unix_s: u64,
    /// The error of the last attempt, if it failed.
    error: Option<String>,
}

impl Schedule {
    fn read(workspace: &Workspace) -> Result<Option<Self>> {
        let file = workspace.data().join(FILE);
        let read = || {
            serde_json::from_slice(&fs::read(&file)?)
                .with_context(|| format!("{} is damaged; schedule again", file.display()))
        };
        file.exists().then(read).transpose()
    }

    /// Saves the schedule, with the next backup timed from the start of the last attempt.
    fn write(
        workspace: &Workspace,
        settings: Settings,
        started_unix_ms: u64,
        error: Option<String>,
    ) -> Result<()> {
        let delay = if error.is_some() { settings.every.min(RETRY_DELAY_MAX) } else { settings.every };
        let schedule = Self { settings, next_unix_s: started_unix_ms / 1_000 + delay.as_secs(), error };
        let atomic_file = WholeFile::create(&workspace.data().join(FILE))?;
        atomic_file.file()?.write_all(&serde_json::to_vec_pretty(&schedule)?)?;
        Ok(atomic_file.finish()?)
    }
}

/// Replaces the schedule, once a first backup has shown that the settings work.
pub(super) async fn set(workspace: &Workspace, mut settings: Settings) -> Result<BackupRow> {
    let AccessOptions { passphrase_file, s3 } = &mut settings.access;
    let dir = Location::parse(&settings.destination, s3)?;
    ensure!(!settings.every.is_zero(), Misuse("--every must be longer than 0".to_owned()));
    ensure!(
        matches!(dir, Location::Local(_)) || s3.secret_key_file.is_some(),
        Misuse("a schedule needs --secret-key-file".to_owned())
    );
    for file in [passphrase_file].into_iter().chain(&mut s3.secret_key_file).chain(&mut s3.ca) {
        ensure!(
            file.is_file(),
            Misuse(
                "a schedule reads its passphrase and keys each time, so they must be in regular files"
                    .to_owned()
            )
        );
        *file = path::absolute(&file)?;
    }
    settings.destination = dir.to_string();
    let backup = back_up_and_prune(workspace, &settings).await?;
    Schedule::write(workspace, settings, backup.created_unix_ms, None)?;
    Ok(backup)
}

pub(super) fn remove(workspace: &Workspace) -> Result<()> {
    let file = workspace.data().join(FILE);
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(outcome::report("this node takes no scheduled backups")?)
}

/// Prints when the next backup is due. Returns an error if the last one failed.
pub(super) fn report(workspace: &Workspace) -> Result<()> {
    match Schedule::read(workspace)? {
        None => remark("This node takes no scheduled backups; see: photon backup schedule --help"),
        Some(Schedule { error: Some(error), .. }) => bail!("the last scheduled backup failed: {error}"),
        Some(Schedule { settings, next_unix_s, .. }) => {
            remark(&format!(
                "The next backup goes to {} at {}.",
                settings.destination,
                format_time(next_unix_s * 1_000)
            ));
        }
    }
    Ok(())
}

pub(super) async fn run_if_due(workspace: &Workspace) -> Result<()> {
    let now = unix_ms();
    let Some(Schedule { settings, .. }) =
        Schedule::read(workspace)?.filter(|schedule| schedule.next_unix_s <= now / 1_000)
    else {
        return Ok(());
    };
    let result = back_up_and_prune(workspace, &settings).await;
    Schedule::write(workspace, settings, now, result.as_ref().err().map(|error| format!("{error:#}")))?;
    Ok(outcome::report(&format!("wrote {}", result?.location))?)
}

/// Takes a backup and only then deletes the oldest ones. Retention counts files, so a failed attempt never
/// evicts a good backup.
async fn back_up_and_prune(workspace: &Workspace, settings: &Settings) -> Result<BackupRow> {
    let admin = workspace.admin()?;
    let dir = Location::parse(&settings.destination, &settings.access.s3)?;
    let backup = create(workspace, &admin, &dir, KIND, &settings.access.passphrase_file).await?;
    let prefix = name_prefix(&admin.layout, KIND)?;
    let files = dir.list(&prefix).await?;
    let mut names: Vec<_> = files
        .iter()
        .filter_map(|file| file.strip_suffix(EXTENSION))
        .filter(|name| *name != backup.name)
        .collect();
    names.truncate(names.len().saturating_sub(usize::from(settings.keep) - 1));
    let holds = Holds::open(&admin).await?;
    for name in names {
        holds.remove(name).await?;
        dir.join(&format!("{name}{EXTENSION}")).delete().await?;
    }
    Ok(backup)
}
