//! Finds a backup from a command line: an archive, a directory of archives, a repository or a target's name.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use photon_cluster::cloud::BackupTarget;
use photon_runtime::output::remark;
use photon_up::admin::Workspace;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{
    AccessOptions, RESTORE_JOURNAL,
    archive::{self, Archive, EXTENSION},
    cloud::Cloud,
    location::Location,
    read_json,
    repository::{Reader, Repository, Snapshot},
    scope::{Gap, Scope},
    target, write_json,
};
use crate::failure::Misuse;

pub(super) const SUMMARY: &str = "summary.json";
/// The version of a backup's tree.
const LAYOUT: u64 = 1;
const GAPS_MAX: usize = 10_000;

/// The last file of a backup in a repository.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    layout: u64,
    pub(crate) scope: Scope,
    pub(crate) gaps: Vec<Gap>,
}

/// A backup whose metadata is verified and unpacked in the workspace.
pub(crate) struct Opened {
    pub(crate) archive: Archive,
    /// `None` for an archive.
    pub(crate) reader: Option<Reader>,
    pub(crate) summary: Summary,
    pub(crate) passphrase: String,
    _saved_target: SavedTarget,
}

/// A file with the target of a restore. An interrupted restore may leave the database empty, and must still be
/// repeatable by the target's name.
struct SavedTarget(PathBuf);

impl SavedTarget {
    fn is_needed(&self) -> bool {
        self.0.with_file_name(RESTORE_JOURNAL).exists()
    }

    async fn find(&self, workspace: &Workspace, text: &str, access: &AccessOptions) -> Result<Source> {
        if self.is_needed()
            && let Some(target) = read_json::<BackupTarget>(&self.0)?
            && target.name == text
        {
            return Source::from_target(target);
        }
        let source = Source::find(workspace, text, access).await?;
        if let Some(target) = &source.target {
            write_json(&self.0, target)?;
        }
        Ok(source)
    }
}

impl Drop for SavedTarget {
    fn drop(&mut self) {
        if !self.is_needed()
            && self.0.exists()
            && let Err(error) = fs::remove_file(&self.0)
        {
            remark(&format!("{} holds keys, and was not removed: {error}", self.0.display()));
        }
    }
}

/// A location that the user named.
pub(super) struct Source {
    pub(super) location: Location,
    pub(super) target: Option<BackupTarget>,
}

impl Summary {
    pub(super) fn new(scope: Scope, mut gaps: Vec<Gap>) -> Self {
        if gaps.len() > GAPS_MAX {
            let omitted = gaps.split_off(GAPS_MAX).len();
            gaps.push(Gap::new(format!("{omitted} more resources"), "not listed"));
        }
        Self { layout: LAYOUT, scope, gaps }
    }

    pub(super) async fn read(reader: &Reader) -> Result<Self> {
        let summary: serde_json::Value = serde_json::from_slice(&reader.bytes(SUMMARY).await?)?;
        ensure!(
            summary["layout"] == LAYOUT,
            "it has layout {}; use the release that wrote it",
            summary["layout"]
        );
        Ok(serde_json::from_value(summary)?)
    }
}

impl Source {
    pub(super) async fn find(workspace: &Workspace, text: &str, access: &AccessOptions) -> Result<Self> {
        let path = Path::new(text);
        if workspace.has_cloud() && !text.contains('/') && !path.is_file() {
            let lookup = async { Cloud::open(workspace)?.control.find_target(text).await };
            match lookup.await {
                Ok(Some(target)) => return Self::from_target(target),
                // A stopped cloud can still be rebuilt from a directory.
                Err(error) if !path.exists() => return Err(error),
                _ => {}
            }
        }
        Ok(Self { location: Location::parse(text, &access.s3)?, target: None })
    }

    pub(super) fn from_target(target: BackupTarget) -> Result<Self> {
        Ok(Self { location: target::locate(&target)?, target: Some(target) })
    }

    pub(super) fn passphrase(&self, access: &AccessOptions) -> Result<String> {
        self.target.as_ref().map_or_else(|| access.passphrase(), |target| Ok(target.passphrase.clone()))
    }

    fn is_file(&self) -> bool {
        match &self.location {
            Location::Local(path) => !path.is_dir(),
            Location::Remote { key, .. } => key.ends_with(EXTENSION),
        }
    }

    pub(super) async fn has_repository(&self) -> Result<bool> {
        match &self.target {
            Some(target) => Ok(target::has_repository(target)),
            None => Ok(!self.is_file() && Repository::exists(&self.location).await?),
        }
    }

    pub(super) async fn repository(&self, passphrase: &str) -> Result<Repository> {
        match &self.target {
            Some(target) => target::open(target).await,
            None => Repository::open(&self.location, passphrase.as_bytes()).await,
        }
    }

    /// Opens this file, or one archive of this directory.
    pub(super) async fn archive(
        &self,
        workspace: &Workspace,
        name: Option<&str>,
        passphrase: &str,
    ) -> Result<Archive> {
        let names = if self.is_file() { Vec::new() } else { archive::list(&self.location, "").await? };
        let is_dir = matches!(&self.location, Location::Local(path) if path.is_dir());
        let file = if names.is_empty() && !is_dir {
            self.location.clone()
        } else {
            self.location.join(&format!("{}{EXTENSION}", names[choose(&names, name)?]))
        };
        let archive = Archive::open(workspace, &file, passphrase).await?;
        ensure!(name.is_none_or(|name| name == archive.manifest.name), "it is {}", archive.manifest.name);
        Ok(archive)
    }
}

/// Returns the index of the named backup, or else of the last one.
fn choose(names: &[String], name: Option<&str>) -> Result<usize> {
    if let Some(name) = name {
        return Ok(names.iter().position(|other| other == name).ok_or_else(|| no_backup(name))?);
    }
    let latest = names.last().ok_or_else(|| Status::not_found("it has no backups"))?;
    let is_one_cloud = names.iter().all(|name| name.split('-').nth(1) == latest.split('-').nth(1));
    ensure!(
        is_one_cloud,
        Misuse("it has backups of several clouds; choose one with --backup NAME".to_owned())
    );
    remark(&format!("using the latest backup, {latest}"));
    Ok(names.len() - 1)
}

pub(super) fn no_backup(name: &str) -> Status {
    Status::not_found(format!("there is no backup {name:?}; see: photon backup list"))
}

pub(super) fn unusable(location: &str) -> String {
    format!("{location} cannot be used, and nothing was changed")
}

/// Opens the backup `name` at `location`, or the latest one there.
pub(crate) async fn open(
    workspace: &Workspace,
    location: &str,
    name: Option<&str>,
    access: &AccessOptions,
) -> Result<Opened> {
    let opening = async {
        let saved_target = SavedTarget(workspace.data().join("restore-target.json"));
        let source = saved_target.find(workspace, location, access).await?;
        let passphrase = source.passphrase(access)?;
        if !source.has_repository().await? {
            let archive = source.archive(workspace, name, &passphrase).await?;
            let summary = Summary::new(Scope::metadata(), Vec::new());
            return Ok(Opened { archive, reader: None, summary, passphrase, _saved_target: saved_target });
        }
        let repository = source.repository(&passphrase).await?;
        let snapshots = repository.snapshots().await?;
        let names: Vec<_> = snapshots.iter().map(|Snapshot { label, .. }| label.name.clone()).collect();
        let reader = repository.read(&snapshots[choose(&names, name)?]).await?;
        let summary = Summary::read(&reader).await?;
        let archive = Archive::fetch(workspace, &reader).await?;
        anyhow::Ok(Opened { archive, reader: Some(reader), summary, passphrase, _saved_target: saved_target })
    };
    Box::pin(opening).await.with_context(|| unusable(location))
}
