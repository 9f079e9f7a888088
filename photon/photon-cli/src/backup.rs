//! `photon backup`: the cloud's metadata and keys in one encrypted file.
//!
//! Object and volume data is not copied. Before the snapshot is taken, LightningSTOR and PlasmaVMC each get a
//! [hold](photon_records::BackupHold), which makes them retain data that is deleted afterwards.

mod age;
pub(crate) mod archive;
pub(crate) mod dump;
pub(crate) mod holds;
pub(crate) mod location;
mod schedule;
pub(crate) mod stores;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::{Output, remark},
};
use photon_up::{
    Servers,
    admin::{Admin, Workspace},
};
use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tonic::Status;

use self::{
    archive::{Archive, Manifest},
    holds::{BackupRow, Holds},
    location::{Location, S3Options},
    stores::Stores,
};
use crate::outcome::report;

/// The journal of an in-place restore. It exists in the data directory while the records are incomplete.
pub(crate) const RESTORE_JOURNAL: &str = "unfinished-restore.json";
pub(crate) const EXAMPLES: &str = "Examples:
  photon backup create /mnt/backups --passphrase-file /root/passphrase
  photon backup schedule /mnt/backups --every 1d --keep 7 --passphrase-file /root/passphrase
  photon backup list
Run these on a voter. Backups do not include the data of large objects or volumes.";

/// Backups of the cloud on this node.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "DIR", global = true)]
    data: Option<PathBuf>,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Take a backup now.
    Create {
        /// A directory, or s3://BUCKET/PREFIX.
        destination: String,
        #[command(flatten)]
        access: AccessOptions,
    },
    /// Back up now and then periodically, pruning the oldest backups.
    Schedule(schedule::Settings),
    /// Stop scheduled backups. Existing backups are kept.
    Unschedule,
    /// List backups, and whether the objects and volumes they reference are still retained.
    List,
    /// Check that a backup is intact and that the passphrase decrypts it.
    Verify {
        /// A file, or s3://BUCKET/KEY.
        backup: String,
        #[command(flatten)]
        access: AccessOptions,
    },
    /// Delete a backup and free the data that only it references.
    Delete {
        /// Backup name, as shown by `photon backup list`.
        name: String,
        /// Free the data but keep the file.
        #[arg(long)]
        keep_file: bool,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        s3: S3Options,
    },
    /// Take the scheduled backup if it is due.
    #[command(hide = true)]
    RunSchedule,
}

/// The passphrase and S3 options for reading or writing a backup.
#[derive(Debug, Clone, Args, Serialize, Deserialize)]
pub(crate) struct AccessOptions {
    /// Passphrase file. Keep a copy off this host: backups cannot be read without it.
    #[arg(long, value_name = "FILE", env = "PHOTON_PASSPHRASE_FILE")]
    pub(crate) passphrase_file: PathBuf,
    #[command(flatten)]
    pub(crate) s3: S3Options,
}

pub(crate) async fn run(Backup { data, command }: Backup, servers: Servers, output: Output) -> Result<()> {
    let workspace = Workspace::open(data.as_deref(), servers)?;
    match command {
        BackupCommand::Create { destination, access } => {
            let dir = Location::parse(&destination, &access.s3)?;
            let admin = workspace.admin()?;
            let backup = create(&workspace, &admin, &dir, "manual", &access.passphrase_file).await?;
            Ok(output.row(&backup)?)
        }
        BackupCommand::Schedule(settings) => Ok(output.row(&schedule::set(&workspace, settings).await?)?),
        BackupCommand::Unschedule => schedule::remove(&workspace),
        BackupCommand::RunSchedule => schedule::run_if_due(&workspace).await,
        BackupCommand::List => {
            output.rows(&Holds::open(&workspace.admin()?).await?.list().await?)?;
            schedule::report(&workspace)
        }
        BackupCommand::Verify { backup, access } => {
            let Manifest { name, created_unix_ms, .. } =
                Archive::open(&workspace, &backup, &access).await?.manifest;
            Ok(report(&format!("{name} of {} is intact", format_time(created_unix_ms)))?)
        }
        BackupCommand::Delete { name, keep_file, yes, s3 } => {
            let holds = Holds::open(&workspace.admin()?).await?;
            let backup = holds.list().await?.into_iter().find(|backup| backup.name == name);
            let backup = backup.ok_or_else(|| {
                Status::not_found(format!("there is no backup {name:?}; see: photon backup list"))
            })?;
            confirm(&format!("This deletes backup {name}."), yes, NonInteractive::Refused)?;
            if !keep_file {
                Location::parse(&backup.location, &s3)?.delete().await?;
            }
            holds.remove(&name).await?;
            Ok(report(&format!("deleted {name}"))?)
        }
    }
}

/// Writes a backup into a directory. `kind` becomes part of its name.
pub(crate) async fn create(
    workspace: &Workspace,
    admin: &Admin,
    dir: &Location,
    kind: &str,
    passphrase_file: &Path,
) -> Result<BackupRow> {
    ensure!(
        !workspace.data().join(RESTORE_JOURNAL).exists(),
        "a restore was interrupted; run `photon restore` again first"
    );
    let passphrase = age::read_passphrase(passphrase_file)?;
    let stores = Stores::locate(admin).await?;
    let manifest = Manifest::new(&admin.layout, kind, stores.map.clone())?;
    let file = dir.join(&format!("{}{}", manifest.name, archive::EXTENSION));
    let backup = BackupRow {
        name: manifest.name.clone(),
        created_unix_ms: manifest.created_unix_ms,
        complete: true,
        location: file.to_string(),
    };
    let holds = Holds::from_stores(&stores).await?;
    let result = async {
        holds.create(&backup).await?;
        let packed_file = Box::pin(archive::pack(workspace, &stores, &manifest, &passphrase)).await?;
        file.upload(&packed_file).await
    };
    let result = result.await;
    if result.is_err() && holds.remove(&backup.name).await.is_err() {
        remark(&format!(
            "the failed backup is still listed; remove it with: photon backup delete {}",
            backup.name
        ));
    }
    if result.is_ok()
        && let Err(error) = std::fs::write(
            workspace.data().join(photon_join::LAST_BACKUP_FILE),
            backup.created_unix_ms.to_string(),
        )
    {
        remark(&format!("cannot record this backup for `photon doctor`: {error}"));
    }
    result.map(|()| backup).with_context(|| format!("no backup was written to {dir}"))
}

/// Formats a timestamp as RFC 3339, e.g. `2026-12-28T04:30:00Z`.
pub(crate) fn format_time(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1_000).cast_signed());
    time.ok().and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}
