//! `photon backup list`, `delete` and `prune`. Repositories list their own backups; archives are known from
//! their holds.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Result, ensure};
use clap::Args;
use photon_cluster::cloud::BackupTarget;
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::{Output, remark},
};
use photon_up::admin::Workspace;

use super::{
    AccessOptions,
    archive::{self, EXTENSION},
    cloud::Cloud,
    holds::{BackupRow, Holds, State},
    job::delete_and_prune,
    location::{Location, S3Options},
    mounts::Mounts,
    repository::Repository,
    schedule,
    source::{Source, no_backup},
    target,
};
use crate::{failure::Misuse, outcome::report};

/// Arguments of `photon backup delete`.
#[derive(Debug, Args)]
pub(super) struct Delete {
    /// Backup name, as shown by `photon backup list`.
    name: String,
    /// Free the data but keep the file. Only for an archive.
    #[arg(long)]
    keep_file: bool,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    s3: S3Options,
}

/// Lists the backups at one location. This needs no cloud.
pub(super) async fn list_location(
    workspace: &Workspace,
    text: &str,
    access: &AccessOptions,
) -> Result<Vec<BackupRow>> {
    let source = Source::find(workspace, text, access).await?;
    if source.has_repository().await? {
        let repository = source.repository(&source.passphrase(access)?).await?;
        return repository_rows(&repository, &source.location.to_string()).await;
    }
    let to_row = |name: String| {
        let file = source.location.join(&format!("{name}{EXTENSION}"));
        let created_unix_ms = archive::time_of(&name).unwrap_or_default();
        BackupRow::new(name, created_unix_ms, file.to_string(), State::Present)
    };
    Ok(archive::list(&source.location, "").await?.into_iter().map(to_row).collect())
}

async fn repository_rows(repository: &Repository, location: &str) -> Result<Vec<BackupRow>> {
    let snapshots = repository.snapshots().await?;
    Ok(snapshots.iter().map(|snapshot| BackupRow::from_snapshot(snapshot, location)).collect())
}

/// Lists all backups that the cloud knows of.
pub(super) async fn list(cloud: &Cloud<'_>, s3: &S3Options, output: Output) -> Result<()> {
    let mut rows = Holds::open(&cloud.admin).await?.archives().await?;
    let status = cloud.control.status().await;
    let targets = status.as_ref().map_or(&[][..], |status| &status.targets);
    mark_missing(cloud, targets, s3, &mut rows).await?;
    for BackupTarget { name, location, .. } in targets.iter().filter(|target| target::has_repository(target))
    {
        let listing = async { repository_rows(&open_target(cloud, name).await?, location).await };
        match listing.await {
            Ok(listed) => rows.extend(listed),
            Err(error) => warn_unreadable(name, &error),
        }
    }
    output.rows(&rows)?;
    schedule::report(cloud, &status?)
}

/// Marks the archives whose files are gone, in the directories that this node can check.
async fn mark_missing(
    cloud: &Cloud<'_>,
    targets: &[BackupTarget],
    s3: &S3Options,
    rows: &mut [BackupRow],
) -> Result<()> {
    let mounts = Mounts::read(cloud.workspace)?;
    let dirs: BTreeSet<_> = rows.iter().map(|row| parent(&row.location).to_owned()).collect();
    for dir in dirs {
        let listing = async { archive::list(&locate(cloud, targets, &dir, s3).await?, "").await };
        let is_expected_here =
            dir.starts_with('/') && (cloud.is_only_voter() || mounts.contains(Path::new(&dir)));
        let names = match listing.await {
            Ok(names) => BTreeSet::from_iter(names),
            Err(_) if is_expected_here => BTreeSet::new(),
            Err(error) => {
                remark(&format!("the files in {dir} were not checked: {error:#}"));
                continue;
            }
        };
        for row in rows.iter_mut().filter(|row| parent(&row.location) == dir && !names.contains(&row.name)) {
            row.set_state(State::Missing);
        }
    }
    Ok(())
}

fn parent(location: &str) -> &str {
    location.rsplit_once('/').map(|(dir, _)| dir).filter(|dir| !dir.is_empty()).unwrap_or("/")
}

/// Opens a directory of archives with the keys of its target, if it has one.
async fn locate(cloud: &Cloud<'_>, targets: &[BackupTarget], dir: &str, s3: &S3Options) -> Result<Location> {
    match targets.iter().find(|target| target.location.trim_end_matches('/') == dir) {
        Some(target) => target::locate(&cloud.control.target(&target.name).await?),
        None => Location::parse(dir, s3),
    }
}

async fn open_target(cloud: &Cloud<'_>, name: &str) -> Result<Repository> {
    target::open(&cloud.control.target(name).await?).await
}

fn warn_unreadable(target: &str, error: &anyhow::Error) {
    remark(&format!("warning: this node cannot read target {target}: {error:#}"));
}

pub(super) async fn delete(cloud: &Cloud<'_>, Delete { name, keep_file, yes, s3 }: Delete) -> Result<()> {
    let confirm_deletion = || confirm(&format!("This deletes backup {name}."), yes, NonInteractive::Refused);
    let holds = Holds::open(&cloud.admin).await?;
    if let Some(backup) = holds.archives().await?.into_iter().find(|backup| backup.name == name) {
        confirm_deletion()?;
        if !keep_file {
            Location::parse(&backup.location, &s3)?.delete().await?;
        }
        holds.remove(&name).await?;
        return Ok(report(&format!("deleted {name}"))?);
    }
    for target in cloud.control.status().await?.targets.into_iter().filter(target::has_repository) {
        let repository = open_target(cloud, &target.name).await;
        let Ok(repository) = repository.inspect_err(|error| warn_unreadable(&target.name, error)) else {
            continue;
        };
        let mut snapshots = repository.snapshots().await?;
        snapshots.retain(|snapshot| snapshot.label.name == name);
        if !snapshots.is_empty() {
            ensure!(!keep_file, Misuse("--keep-file applies only to archives".to_owned()));
            confirm_deletion()?;
            let deletion = Box::pin(delete_and_prune(cloud, &target, &repository, &snapshots));
            cloud.control.exclusively(&target.name, deletion).await?;
            return Ok(report(&format!("deleted {name}"))?);
        }
    }
    Err(no_backup(&name).into())
}

pub(super) async fn prune(cloud: &Cloud<'_>, name: &str) -> Result<()> {
    let target = cloud.control.target(name).await?;
    let repository = target::open(&target).await?;
    cloud.control.exclusively(name, Box::pin(delete_and_prune(cloud, &target, &repository, &[]))).await?;
    Ok(report(&format!("pruned {name}"))?)
}
