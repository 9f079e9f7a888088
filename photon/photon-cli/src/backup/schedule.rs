//! Scheduled backups and their retention. `photon up`, or systemd's timer, calls [`run_if_due`].

use std::{fs, io::Write as _, path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use photon_records::unix_ms;
use photon_runtime::{WholeFile, output::remark};
use photon_up::{admin::Workspace, schedule::FILE};
use serde::{Deserialize, Serialize};

use super::{
    Access,
    archive::{EXTENSION, name_prefix},
    create,
    holds::{BackupRow, Holds},
    location::Location,
    shown_time,
};
use crate::{failure::Misuse, outcome, service::duration::span};

const KIND: &str = "scheduled";
/// A failed backup is tried again after this time at the latest.
const RETRY: Duration = Duration::from_secs(15 * 60);

/// When backups are taken, and where they go.
#[derive(Debug, Args, Serialize, Deserialize)]
pub(super) struct Settings {
    /// A directory, or s3://BUCKET/PREFIX.
    destination: String,
    /// Backup interval, e.g. 6h.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = span)]
    every: Duration,
    /// Number of scheduled backups to keep.
    #[arg(long, value_name = "NUMBER", default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    keep: u16,
    #[command(flatten)]
    access: Access,
}

#[derive(Debug, Serialize, Deserialize)]
struct Schedule {
    settings: Settings,
    next_unix_s: u64,
    /// Why the last attempt has failed.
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

    /// Plans the backup behind an attempt that was begun at this time.
    fn write(
        workspace: &Workspace,
        settings: Settings,
        begun_unix_ms: u64,
        error: Option<String>,
    ) -> Result<()> {
        let pause = if error.is_some() { settings.every.min(RETRY) } else { settings.every };
        let schedule = Self { settings, next_unix_s: begun_unix_ms / 1_000 + pause.as_secs(), error };
        let whole = WholeFile::create(&workspace.data().join(FILE))?;
        whole.file()?.write_all(&serde_json::to_vec_pretty(&schedule)?)?;
        Ok(whole.finish()?)
    }
}

/// Replaces the schedule, once a first backup has shown that the settings work.
pub(super) async fn set(workspace: &Workspace, mut settings: Settings) -> Result<BackupRow> {
    let Access { passphrase_file, s3 } = &mut settings.access;
    let folder = Location::parse(&settings.destination, s3)?;
    ensure!(!settings.every.is_zero(), Misuse("--every must be longer than 0".to_owned()));
    ensure!(
        matches!(folder, Location::Local(_)) || s3.secret_key_file.is_some(),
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
    settings.destination = folder.to_string();
    let backup = take(workspace, &settings).await?;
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

/// Says when the next backup is due, and fails if the last one has.
pub(super) fn report(workspace: &Workspace) -> Result<()> {
    match Schedule::read(workspace)? {
        None => remark("This node takes no scheduled backups; see: photon backup schedule --help"),
        Some(Schedule { error: Some(error), .. }) => bail!("the last scheduled backup has failed: {error}"),
        Some(Schedule { settings, next_unix_s, .. }) => {
            remark(&format!(
                "The next backup goes to {} at {}.",
                settings.destination,
                shown_time(next_unix_s * 1_000)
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
    let taken = take(workspace, &settings).await;
    Schedule::write(workspace, settings, now, taken.as_ref().err().map(|error| format!("{error:#}")))?;
    Ok(outcome::report(&format!("wrote {}", taken?.location))?)
}

/// Takes a backup, and only then deletes the oldest. Files are counted, so a failed attempt displaces no good one.
async fn take(workspace: &Workspace, settings: &Settings) -> Result<BackupRow> {
    let (admin, folder) = (workspace.admin()?, Location::parse(&settings.destination, &settings.access.s3)?);
    let backup = create(workspace, &admin, &folder, KIND, &settings.access.passphrase_file).await?;
    let prefix = name_prefix(&admin.layout, KIND)?;
    let files = folder.list(&prefix).await?;
    let mut names: Vec<_> = files
        .iter()
        .filter_map(|file| file.strip_suffix(EXTENSION))
        .filter(|name| *name != backup.name)
        .collect();
    names.truncate(names.len().saturating_sub(usize::from(settings.keep) - 1));
    let holds = Holds::open(&admin).await?;
    for name in names {
        holds.remove(name).await?;
        folder.join(&format!("{name}{EXTENSION}")).delete().await?;
    }
    Ok(backup)
}
