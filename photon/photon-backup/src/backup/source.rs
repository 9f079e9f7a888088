//! Finds a backup from a command line: an archive, a directory of archives, a repository or a target's name.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use futures::TryStreamExt as _;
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
    namespaces::Namespaces,
    objects, ownership, read_json,
    repository::{Reader, Repository, Snapshot},
    scope::{Gap, Scope},
    stores::Stores,
    target, write_json,
};
use crate::{failure::Misuse, restore::Unsuitable};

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
}

/// The backups at a location that a restore may use.
pub(crate) struct Candidates {
    /// The preferred one first. Never empty.
    pub(crate) list: Vec<Candidate>,
    location: String,
    source: Source,
    repository: Option<Repository>,
    passphrase: String,
    _saved_target: SavedTarget,
}

pub(crate) struct Candidate {
    /// Empty for an archive that is known only by its location.
    pub(crate) name: String,
    /// `None` for an archive.
    pub(crate) snapshot: Option<Snapshot>,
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

    async fn archives(&self) -> Result<Vec<Candidate>> {
        let names = if self.is_file() { Vec::new() } else { archive::list(&self.location, "").await? };
        Ok(names.into_iter().map(|name| Candidate { name, snapshot: None }).collect())
    }

    /// Opens this file, or one archive of this directory.
    pub(super) async fn archive(
        &self,
        workspace: &Workspace,
        name: Option<&str>,
        passphrase: &str,
        namespaces: &Namespaces,
    ) -> Result<Archive> {
        let archives = self.archives().await?;
        let is_dir = matches!(&self.location, Location::Local(path) if path.is_dir());
        let file = if archives.is_empty() && !is_dir {
            self.location.clone()
        } else {
            self.location.join(&format!(
                "{}{EXTENSION}",
                select(archives, name, own_cloud(workspace).as_deref())?[0].name
            ))
        };
        let archive = Archive::open(workspace, &file, passphrase, namespaces).await?;
        ensure!(name.is_none_or(|name| name == archive.manifest.name), "it is {}", archive.manifest.name);
        Ok(archive)
    }
}

/// Returns the ID of the cloud in the data directory, if it has one.
fn own_cloud(workspace: &Workspace) -> Option<String> {
    archive::cloud_id(&workspace.admin().ok()?.layout).ok()
}

/// Returns the named backup, or else those of one cloud, the newest first.
fn select(
    mut backups: Vec<Candidate>,
    name: Option<&str>,
    own_cloud: Option<&str>,
) -> Result<Vec<Candidate>> {
    backups.reverse();
    if let Some(name) = name {
        return Ok(vec![
            backups.into_iter().find(|backup| backup.name == name).ok_or_else(|| no_backup(name))?,
        ]);
    }
    let latest = backups.first().ok_or_else(|| Status::not_found("it has no backups"))?;
    if backups.iter().any(|backup| backup.cloud() != latest.cloud()) {
        let count = backups.len();
        backups.retain(|backup| own_cloud.is_some() && backup.cloud() == own_cloud);
        ensure!(
            !backups.is_empty(),
            Misuse("it has backups of several clouds; choose one with --backup NAME".to_owned())
        );
        remark(&format!("skipping the backups of other clouds: {} of {count}", count - backups.len()));
    }
    Ok(backups)
}

pub(super) fn no_backup(name: &str) -> Status {
    Status::not_found(format!("there is no backup {name:?}; see: photon backup list"))
}

pub(super) fn unusable(location: &str) -> String {
    format!("{location} cannot be used, and nothing was changed")
}

/// Puts the backups of a running cloud before those of its restored copies and of its original.
async fn prefer_own_writer(workspace: &Workspace, backups: &mut [Candidate]) {
    let Some(other) = backups.iter().find(|backup| backup.writer() != backups[0].writer()) else { return };
    let own_writer = async {
        let admin = workspace.admin()?;
        ensure!(admin.is_running(), "the cloud is not running");
        ownership::writer_id(&Stores::locate(&admin).await?).await
    };
    match Box::pin(own_writer).await {
        Ok(writer) if backups.iter().any(|backup| backup.writer() == writer.as_ref()) => {
            if backups[0].writer() != writer.as_ref() {
                remark(&format!("skipping backup {}: another copy of this cloud wrote it", backups[0].name));
            }
            backups.sort_by_key(|backup| backup.writer() != writer.as_ref());
        }
        _ => remark(&format!(
            "Warning: several copies of the cloud wrote these backups. If the latest is from a trial restore, \
             add: --backup {}",
            other.name
        )),
    }
}

impl Candidate {
    fn writer(&self) -> Option<&String> {
        self.snapshot.as_ref()?.label.writer.as_ref()
    }

    fn cloud(&self) -> Option<&str> {
        self.name.split('-').nth(1)
    }
}

impl Candidates {
    /// Finds the backup `name` at `location`, or else all backups of one cloud.
    pub(crate) async fn find(
        workspace: &Workspace,
        location: &str,
        name: Option<&str>,
        access: &AccessOptions,
    ) -> Result<Self> {
        let finding = async {
            let saved_target = SavedTarget(workspace.data().join("restore-target.json"));
            let source = saved_target.find(workspace, location, access).await?;
            let passphrase = source.passphrase(access)?;
            let mut repository = None;
            let backups = if source.has_repository().await? {
                let snapshots = repository.insert(source.repository(&passphrase).await?).snapshots().await?;
                let to_candidate = |snapshot: Snapshot| Candidate {
                    name: snapshot.label.name.clone(),
                    snapshot: Some(snapshot),
                };
                snapshots.into_iter().map(to_candidate).collect()
            } else {
                source.archives().await?
            };
            let mut list = if repository.is_none() && backups.is_empty() {
                vec![Candidate { name: name.unwrap_or_default().to_owned(), snapshot: None }]
            } else {
                select(backups, name, own_cloud(workspace).as_deref())?
            };
            prefer_own_writer(workspace, &mut list).await;
            let location = location.to_owned();
            anyhow::Ok(Self { list, location, source, repository, passphrase, _saved_target: saved_target })
        };
        Box::pin(finding).await.with_context(|| unusable(location))
    }

    /// Unpacks a backup's metadata in the workspace, in place of the previous candidate's.
    pub(crate) async fn open(
        &self,
        workspace: &Workspace,
        candidate: &Candidate,
        namespaces: &Namespaces,
    ) -> Result<Opened> {
        objects::remove_scratch(workspace)?;
        let unpacked = workspace.path("unpacked");
        if unpacked.exists() {
            fs::remove_dir_all(unpacked)?;
        }
        let context = || unusable(&self.location);
        let passphrase = self.passphrase.clone();
        let Some((repository, snapshot)) = self.repository.as_ref().zip(candidate.snapshot.as_ref()) else {
            let archive = if self.source.archives().await?.is_empty() {
                let name = Some(candidate.name.as_str()).filter(|name| !name.is_empty());
                self.source.archive(workspace, name, &passphrase, namespaces).await
            } else {
                let file = self.source.location.join(&format!("{}{EXTENSION}", candidate.name));
                Archive::open(workspace, &file, &passphrase, namespaces).await
            };
            let summary = Summary::new(Scope::metadata(), Vec::new());
            return Ok(Opened { archive: archive.with_context(context)?, reader: None, summary, passphrase });
        };
        let reader = repository.read(snapshot).await.with_context(context)?;
        let fetching = async {
            let summary = Summary::read(&reader).await?;
            let archive = Archive::fetch(workspace, &reader, namespaces).await?;
            anyhow::Ok(Opened { archive, reader: Some(reader.clone()), summary, passphrase })
        };
        match fetching.await.with_context(context) {
            Err(error) if is_metadata_damaged(&reader).await => Err(Unsuitable::because(error)),
            result => result,
        }
    }
}

/// Distinguishes damage from a failure of the target or of the local disk.
async fn is_metadata_damaged(reader: &Reader) -> bool {
    let reading = async {
        reader.bytes(SUMMARY).await?;
        for entry in reader.list("cloud").await? {
            reader.open(&format!("cloud/{}", entry.name)).try_for_each(async |_| Ok(())).await?;
        }
        anyhow::Ok(())
    };
    reading.await.is_err() && reader.missing("").await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_cloud_is_preferred_unless_a_backup_is_named() {
        let choose = |name, own_cloud| {
            let backups = ["photon-a-1", "photon-a-2", "photon-b-3"]
                .map(|name| Candidate { name: name.to_owned(), snapshot: None });
            let selected = select(backups.into(), name, own_cloud).ok()?;
            Some(selected.into_iter().map(|backup| backup.name).collect::<Vec<_>>())
        };
        assert_eq!(choose(None, Some("a")).unwrap(), ["photon-a-2", "photon-a-1"]);
        assert_eq!(choose(Some("photon-b-3"), Some("a")).unwrap(), ["photon-b-3"]);
        assert_eq!(choose(None, Some("c")), None);
        assert_eq!(choose(None, None), None);
    }
}
