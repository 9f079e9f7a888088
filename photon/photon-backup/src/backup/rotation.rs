//! The archives of one schedule in a directory.
//!
//! A hidden index file lists them in the order of writing. It keeps schedules that share a directory apart,
//! makes retention independent of the clock, and shows that the directory is mounted. The archives and
//! the index of a restored copy have its writer ID in their names, which also hides them from earlier releases.

use std::{collections::BTreeSet, fs, io};

use anyhow::{Result, ensure};
use photon_cluster::cloud::{BackupRetention, BackupTarget};

use super::{
    archive::{self, EXTENSION, SCHEDULED},
    cloud::Cloud,
    holds::{BackupRow, Holds},
    location::Location,
    mounts::Mounts,
    ownership::Ownership,
    retention::{self, Candidate},
    target,
};

const INDEX_SUFFIX: &str = ".index";
const INDEX_BYTES_MAX: u64 = 16 << 20;

pub(super) struct Rotation<'a> {
    cloud: &'a Cloud<'a>,
    target: &'a BackupTarget,
    dir: Location,
    /// The start of the names of this cloud's archives.
    cloud_prefix: String,
}

/// Returns the part of an archive's name between the cloud's ID and the time.
fn kind(ownership: &Ownership) -> String {
    ownership.writer.as_ref().map_or_else(|| SCHEDULED.to_owned(), |writer| format!("{writer}-{SCHEDULED}"))
}

/// Splits the name of a scheduled archive or an index into the writer's prefix and the rest.
fn split(name: &str) -> Option<(&str, &str)> {
    name.split_once(&format!("-{SCHEDULED}-"))
}

impl<'a> Rotation<'a> {
    pub(super) fn new(cloud: &'a Cloud<'a>, target: &'a BackupTarget) -> Result<Self> {
        let cloud_prefix = format!("photon-{}-", archive::cloud_id(&cloud.admin.layout)?);
        Ok(Self { cloud, target, dir: target::locate(target)?, cloud_prefix })
    }

    fn own_prefix(&self, ownership: &Ownership) -> String {
        format!("{}{}-", self.cloud_prefix, kind(ownership))
    }

    fn own_index(&self, ownership: &Ownership) -> String {
        format!(".{}{}{INDEX_SUFFIX}", self.own_prefix(ownership), self.target.name)
    }

    fn is_index_of_target(&self, index: &str) -> bool {
        split(index).and_then(|(_, rest)| rest.strip_suffix(INDEX_SUFFIX)) == Some(&self.target.name)
    }

    /// Lists the indexes of all writers and schedules of this cloud.
    async fn indexes(&self) -> Result<Vec<String>> {
        let mut names = self.dir.list(&format!(".{}", self.cloud_prefix)).await?;
        names.retain(|name| name.ends_with(INDEX_SUFFIX));
        Ok(names)
    }

    pub(super) async fn has_index(&self) -> bool {
        self.indexes().await.is_ok_and(|names| names.iter().any(|name| self.is_index_of_target(name)))
    }

    /// Creates a local directory and its index.
    pub(super) async fn initialize(&self) -> Result<()> {
        Mounts::read(self.cloud.workspace)?.check(&self.dir)?;
        let index = self.own_index(&Ownership::read(self.cloud, self.target).await?);
        match &self.dir {
            Location::Local(dir) if !dir.join(&index).try_exists()? => self.write_index(&index, &[]).await,
            _ => Ok(()),
        }
    }

    pub(super) async fn back_up(&self) -> Result<(BackupRow, String)> {
        // Earlier releases wrote no index.
        let is_mounted = matches!(self.dir, Location::Remote { .. })
            || self.has_index().await
            || self.archives().await.is_ok_and(|names| !names.is_empty());
        ensure!(is_mounted, "{} is not mounted or was emptied; mount it, or schedule again", self.dir);
        let kind = kind(&Ownership::read(self.cloud, self.target).await?);
        let Cloud { workspace, admin, .. } = self.cloud;
        Box::pin(super::create(workspace, admin, &self.dir, &kind, &self.target.passphrase)).await
    }

    /// Lists the schedule's existing archives. Those of each writer are in the order of writing.
    async fn archives(&self) -> Result<Vec<String>> {
        let mut unlisted = BTreeSet::from_iter(archive::list(&self.dir, &self.cloud_prefix).await?);
        unlisted.retain(|name| split(name).is_some());
        let mut histories = Vec::new();
        for index in self.indexes().await? {
            let file = self.dir.join(&index).open(&self.cloud.workspace.path("index")).await?;
            let text = io::read_to_string(io::Read::take(file, INDEX_BYTES_MAX))?;
            let listed: Vec<_> = text.lines().filter_map(|name| unlisted.take(name)).collect();
            if self.is_index_of_target(&index) {
                histories.push(listed);
            }
        }
        histories.sort_by_key(|names| names.last().and_then(|name| archive::time_of(name)));
        // The unlisted ones are from an earlier release, or from a run that was killed before it expired any.
        Ok(histories.into_iter().flatten().chain(unlisted).collect())
    }

    pub(super) async fn of_other_writers(&self, ownership: &Ownership) -> Result<Vec<String>> {
        let own_prefix = self.own_prefix(ownership);
        let mut names = self.archives().await?;
        names.retain(|name| !name.starts_with(&own_prefix));
        Ok(names)
    }

    /// Adds `latest` to the index and deletes the expired archives. Only existing files count.
    pub(super) async fn expire(&self, latest: &str, policy: BackupRetention) -> Result<()> {
        let ownership = Ownership::read(self.cloud, self.target).await?;
        let own_prefix = self.own_prefix(&ownership);
        let mut names = self.archives().await?;
        names.retain(|name| name != latest);
        let mut own: Vec<_> = names.extract_if(.., |name| name.starts_with(&own_prefix)).collect();
        own.push(latest.to_owned());
        self.write_index(&self.own_index(&ownership), &own).await?;
        names.retain(|name| ownership.adopted.contains(name));
        names.extend(own);
        let to_candidate = |name: &String| Candidate {
            created_unix_ms: archive::time_of(name).unwrap_or_default(),
            is_complete: true,
        };
        let candidates: Vec<_> = names.iter().map(to_candidate).collect();
        let holds = Holds::open(&self.cloud.admin).await?;
        for index in retention::expired(&candidates, policy) {
            holds.remove(&names[index]).await?;
            self.dir.join(&format!("{}{EXTENSION}", names[index])).delete().await?;
        }
        Ok(())
    }

    async fn write_index(&self, index: &str, names: &[String]) -> Result<()> {
        let file = self.cloud.workspace.path("index");
        fs::write(&file, names.join("\n") + "\n")?;
        self.dir.join(index).upload(&file).await
    }
}
