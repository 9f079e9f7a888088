//! `photon backup`: backups of the whole cloud in a target's [`repository`], or of its metadata in an [`archive`].
//!
//! Before the metadata is saved, LightningSTOR and PlasmaVMC each get a [hold](photon_records::BackupHold), which
//! makes them retain data that is deleted afterwards. The hold stays unless the backup has copied all data.

mod age;
pub(crate) mod archive;
mod catalog;
mod checks;
pub(crate) mod cloud;
pub(crate) mod dump;
mod hazards;
pub(crate) mod holds;
pub(crate) mod instances;
mod job;
pub(crate) mod location;
mod mounts;
pub(crate) mod namespaces;
pub(crate) mod objects;
pub(crate) mod ownership;
pub(crate) mod pace;
mod pack;
pub(crate) mod repository;
mod retention;
mod rotation;
mod runner;
mod schedule;
pub(crate) mod scope;
pub(crate) mod source;
pub(crate) mod stores;
mod target;
mod verify;
mod watchdog;
mod writer_records;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use futures::FutureExt as _;
pub(crate) use photon_client::timestamp::format_time;
use photon_cluster::cloud::BeginBackupRunRequest;
use photon_runtime::{
    WholeFile,
    output::{Output, remark},
};
pub(crate) use photon_up::recovery::RESTORE_JOURNAL;
use photon_up::{
    Servers,
    admin::{Admin, Workspace},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::{
    archive::Manifest,
    cloud::Cloud,
    holds::{BackupRow, Holds, State},
    job::Job,
    location::{Location, S3Options},
    mounts::Mounts,
    scope::Scope,
    stores::Stores,
    target::TargetCommand,
    watchdog::Watchdog,
};
use crate::failure::Misuse;

/// The examples in the help of `photon backup`.
pub const EXAMPLES: &str = "Examples:
  photon backup target add nas /mnt/backups --passphrase-file /root/passphrase
  photon backup schedule nas --at 02:30 --keep 7 --keep-weekly 4 --keep-monthly 6 --verify-percent 5
  photon backup create nas --exclude bucket:cache
  photon backup list
  photon backup verify nas
Run these on a voter. A backup to a target includes all objects, images and instance disks.";

/// Backups of the cloud on this node.
#[derive(Debug, Args)]
pub struct Backup {
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "DIR", global = true)]
    data: Option<PathBuf>,
    #[command(flatten)]
    limits: pace::Limits,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Manage the places that store backups.
    #[command(subcommand)]
    Target(TargetCommand),
    /// Take a backup now.
    Create(Create),
    /// Make an archive from database snapshots and this node's keys, while the cloud is down.
    Pack(pack::Pack),
    /// Back up now and then periodically, pruning the oldest backups.
    Schedule(schedule::Settings),
    /// List schedules and their last results.
    Schedules,
    /// Pause schedules. They then take and expire no backups.
    Pause(schedule::Selection),
    /// Resume paused schedules, as after a restore on a new host.
    Resume(schedule::Selection),
    /// Stop scheduled backups. Existing backups are kept.
    Unschedule {
        /// Schedule name. Default: the schedule of archives that was set on this node.
        name: Option<String>,
    },
    /// List backups with their state and contents.
    List {
        /// A target, a directory or s3://BUCKET/PREFIX. Default: all backups that the cloud knows of.
        location: Option<String>,
        #[command(flatten)]
        access: AccessOptions,
    },
    /// Read backups completely, and name any damaged data.
    Verify(verify::Verify),
    /// Delete a backup and free the data that only it references.
    Delete(catalog::Delete),
    /// Let the schedules expire the backups from before a restore on a new host.
    Adopt(ownership::Adopt),
    /// Free the space that interrupted backups use in a target.
    Prune {
        /// Target name.
        target: String,
    },
    /// Take the scheduled backup if it is due.
    #[command(hide = true)]
    RunSchedule {
        /// Take it in this process, and send the result to the socket on stdin.
        #[arg(long)]
        child: bool,
    },
}

/// The passphrase and S3 options for reading or writing a backup.
#[derive(Debug, Clone, Args, Serialize, Deserialize)]
pub(crate) struct AccessOptions {
    /// Passphrase file, unless a target is named. Keep a copy off this host: backups cannot be read without it.
    #[arg(long, value_name = "FILE", env = "PHOTON_PASSPHRASE_FILE")]
    pub(crate) passphrase_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) s3: S3Options,
}

impl AccessOptions {
    fn passphrase(&self) -> Result<String> {
        let message = "--passphrase-file is required unless an existing target is named";
        age::read_passphrase(self.passphrase_file.as_ref().ok_or_else(|| Misuse(message.to_owned()))?)
    }
}

/// Arguments of `photon backup create`.
#[derive(Debug, Args)]
struct Create {
    /// A target. A directory or s3://BUCKET/PREFIX gets an archive of the metadata only.
    destination: String,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    access: AccessOptions,
}

/// Runs a `photon backup` subcommand.
pub async fn run(backup: Backup, servers: Servers, output: Output) -> Result<()> {
    match backup.command {
        BackupCommand::RunSchedule { child: false } => runner::run_in_child(),
        BackupCommand::RunSchedule { child: true } => {
            runner::run_as_child(execute(backup, servers, output, runner::report_stall).boxed_local()).await
        }
        _ => {
            execute(backup, servers, output, |message| remark(&format!("error: {message}")))
                .boxed_local()
                .await
        }
    }
}

async fn execute(backup: Backup, servers: Servers, output: Output, report_stall: fn(&str)) -> Result<()> {
    let Backup { data, limits, command } = backup;
    let workspace = match command {
        // These need not wait for a backup, which can take hours.
        BackupCommand::Target(
            TargetCommand::Add { .. } | TargetCommand::List | TargetCommand::Remove { .. },
        )
        | BackupCommand::Schedules
        | BackupCommand::Pause(_)
        | BackupCommand::Resume(_)
        | BackupCommand::List { .. }
        | BackupCommand::Unschedule { name: Some(_) } => Workspace::open_unlocked(data.as_deref(), servers)?,
        _ => Workspace::open(data.as_deref(), servers)?,
    };
    let workspace = Arc::new(workspace);
    limits.apply();
    let _watchdog = match command {
        // The cloud is down, so no backup waits for this.
        BackupCommand::Pack(_) => None,
        _ => Some(Watchdog::start(Arc::clone(&workspace), report_stall)?),
    };
    let cloud = || Cloud::open(&workspace);
    match command {
        BackupCommand::Target(command) => target::run(&cloud()?, command, output).boxed_local().await,
        BackupCommand::Create(create) => create_manual(&cloud()?, create, output).boxed_local().await,
        BackupCommand::Pack(pack) => pack::run(&workspace, pack, output).boxed_local().await,
        BackupCommand::Schedule(settings) => {
            schedule::set(&cloud()?, settings, limits, output).boxed_local().await
        }
        BackupCommand::Schedules => schedule::list(&cloud()?, output).await,
        BackupCommand::Unschedule { name } => schedule::remove(&cloud()?, name).await,
        BackupCommand::Pause(selection) => schedule::set_paused(&cloud()?, selection, true).await,
        BackupCommand::Resume(selection) => schedule::set_paused(&cloud()?, selection, false).await,
        BackupCommand::RunSchedule { .. } => schedule::run_due(&cloud()?).boxed_local().await,
        BackupCommand::List { location: None, access } => {
            catalog::list(&cloud()?, &access.s3, output).boxed_local().await
        }
        BackupCommand::List { location: Some(location), access } => {
            Ok(output.rows(&catalog::list_location(&workspace, &location, &access).boxed_local().await?)?)
        }
        BackupCommand::Verify(verify) => verify::run(&workspace, verify).boxed_local().await,
        BackupCommand::Delete(delete) => catalog::delete(&cloud()?, delete).boxed_local().await,
        BackupCommand::Adopt(adopt) => ownership::adopt(&cloud()?, adopt).boxed_local().await,
        BackupCommand::Prune { target } => catalog::prune(&cloud()?, &target).boxed_local().await,
    }
}

async fn create_manual(cloud: &Cloud<'_>, arguments: Create, output: Output) -> Result<()> {
    let Create { destination, scope, access } = arguments;
    ensure_not_restoring(cloud.workspace)?;
    let Some(target) = cloud.control.find_target(&destination).await? else {
        announce_archive(&destination, scope.is_everything())?;
        let dir = Location::parse(&destination, &access.s3)?;
        let (backup, _hazard) =
            create(cloud.workspace, &cloud.admin, &dir, archive::MANUAL, &access.passphrase()?).await?;
        return Ok(output.row(&backup)?);
    };
    let request = BeginBackupRunRequest { target: destination, ..BeginBackupRunRequest::default() };
    let run = cloud.control.begin(&request).await?;
    Job { cloud, target: &target, schedule: None, scope }.run(run).await?.print(output)
}

/// Makes a misspelled target visible, and rejects the options that need a target.
fn announce_archive(destination: &str, has_default_options: bool) -> Result<()> {
    let message =
        format!("these options need a target, and {destination} is none; see: photon backup target list");
    ensure!(has_default_options, Misuse(message));
    remark(
        "This destination gets metadata and keys only. For all data, see: photon backup target add --help",
    );
    Ok(())
}

fn ensure_not_restoring(workspace: &Workspace) -> Result<()> {
    ensure!(
        !workspace.data().join(RESTORE_JOURNAL).exists(),
        "a restore was interrupted; run `photon restore` again first"
    );
    Ok(())
}

/// Writes an archive into a directory. `kind` becomes part of its name. Also returns why the archive would not
/// outlive the cloud, if so.
pub(crate) async fn create(
    workspace: &Workspace,
    admin: &Admin,
    dir: &Location,
    kind: &str,
    passphrase: &str,
) -> Result<(BackupRow, String)> {
    ensure_not_restoring(workspace)?;
    let mounts = Mounts::read(workspace)?;
    let stores = Stores::locate(admin).await?;
    let manifest = Manifest::new(&admin.layout, kind, stores.map.clone())?;
    let file = dir.join(&format!("{}{}", manifest.name, archive::EXTENSION));
    let backup =
        BackupRow::new(manifest.name.clone(), manifest.created_unix_ms, file.to_string(), State::Complete);
    let holds = Holds::from_stores(&stores).await?;
    let result = async {
        holds.create(&backup).await?;
        let wait = pace::BoundedWait::begin();
        let packed_file = Box::pin(archive::pack(workspace, &stores, &manifest, passphrase)).await?;
        drop(wait);
        mounts.check(dir)?;
        file.upload(&packed_file).await
    };
    let result = result.await;
    if result.is_err() && holds.remove(&backup.name).await.is_err() {
        remark(&format!(
            "the failed backup is still listed; remove it with: photon backup delete {}",
            backup.name
        ));
    }
    result.with_context(|| format!("no backup was written to {dir}"))?;
    // The archive from before a restore belongs in the data directory.
    let is_local_copy = kind == archive::BEFORE_RESTORE;
    let hazard =
        if is_local_copy { "it is a local copy".to_owned() } else { hazards::check(admin, &file).await };
    note_backup(workspace, backup.created_unix_ms, &hazard);
    if let Err(error) = mounts.remember(dir) {
        remark(&format!("cannot record the mount point of {dir}: {error:#}"));
    }
    Ok((backup, hazard))
}

/// Records a backup for `photon doctor`, if it would outlive the cloud.
fn note_backup(workspace: &Workspace, created_unix_ms: u64, hazard: &str) {
    if hazard.is_empty()
        && let Err(error) =
            fs::write(workspace.data().join(photon_cluster::LAST_BACKUP_FILE), created_unix_ms.to_string())
    {
        remark(&format!("cannot record this backup for `photon doctor`: {error}"));
    }
}

/// Returns `None` if the file does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(file: &Path) -> Result<Option<T>> {
    let read = || {
        serde_json::from_slice(&fs::read(file)?)
            .with_context(|| format!("{} is damaged; delete it", file.display()))
    };
    file.exists().then(read).transpose()
}

pub(crate) fn write_json(file: &Path, value: &impl Serialize) -> Result<()> {
    let atomic_file = WholeFile::create(file)?;
    atomic_file.file()?.write_all(&serde_json::to_vec_pretty(value)?)?;
    Ok(atomic_file.finish()?)
}
