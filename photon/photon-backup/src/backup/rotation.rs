//! The archives of one schedule in a directory.
//!
//! A hidden index file lists them in the order of writing. It keeps schedules that share a directory apart,
//! makes retention independent of the clock, and shows that the directory is mounted.

use std::{collections::BTreeSet, fs, io};

use anyhow::{Result, ensure};
use photon_cluster::cloud::{BackupRetention, BackupTarget};

use super::{
    archive::{self, EXTENSION, SCHEDULED},
    cloud::Cloud,
    holds::{BackupRow, Holds},
    location::Location,
    mounts::Mounts,
    retention::{self, Candidate},
    target,
};

const INDEX_BYTES_MAX: u64 = 16 << 20;

pub(super) struct Rotation<'a> {
    cloud: &'a Cloud<'a>,
    passphrase: &'a str,
    dir: Location,
    /// The start of the names of this cloud's scheduled archives.
    prefix: String,
    index: String,
}

impl<'a> Rotation<'a> {
    pub(super) fn new(cloud: &'a Cloud<'a>, target: &'a BackupTarget) -> Result<Self> {
        let prefix = archive::name_prefix(&cloud.admin.layout, SCHEDULED)?;
        let index = format!(".{prefix}{}.index", target.name);
        Ok(Self { cloud, passphrase: &target.passphrase, dir: target::locate(target)?, prefix, index })
    }

    pub(super) async fn has_index(&self) -> bool {
        self.dir.list(&self.index).await.is_ok_and(|names| names.contains(&self.index))
    }

    /// Creates a local directory and its index.
    pub(super) async fn initialize(&self) -> Result<()> {
        Mounts::read(self.cloud.workspace)?.check(&self.dir)?;
        match &self.dir {
            Location::Local(dir) if !dir.join(&self.index).try_exists()? => self.write_index(&[]).await,
            _ => Ok(()),
        }
    }

    pub(super) async fn back_up(&self) -> Result<BackupRow> {
        // Earlier releases wrote no index.
        let is_mounted = matches!(self.dir, Location::Remote { .. })
            || self.has_index().await
            || archive::list(&self.dir, &self.prefix).await.is_ok_and(|names| !names.is_empty());
        ensure!(is_mounted, "{} is not mounted or was emptied; mount it, or schedule again", self.dir);
        Box::pin(super::create(
            self.cloud.workspace,
            &self.cloud.admin,
            &self.dir,
            SCHEDULED,
            self.passphrase,
        ))
        .await
    }

    /// Adds `latest` to the index and deletes the expired archives. Only existing files count.
    pub(super) async fn expire(&self, latest: &str, policy: BackupRetention) -> Result<()> {
        let mut unlisted = BTreeSet::from_iter(archive::list(&self.dir, &self.prefix).await?);
        unlisted.remove(latest);
        let mut names = Vec::new();
        for index in self.dir.list(&format!(".{}", self.prefix)).await? {
            if !index.ends_with(".index") {
                continue;
            }
            let file = self.dir.join(&index).open(&self.cloud.workspace.path("index")).await?;
            let text = io::read_to_string(io::Read::take(file, INDEX_BYTES_MAX))?;
            let listed: Vec<_> = text.lines().filter_map(|name| unlisted.take(name)).collect();
            if index == self.index {
                names = listed;
            }
        }
        // These are from an earlier release, or from a run that was killed before this step.
        names.extend(unlisted);
        names.push(latest.to_owned());
        self.write_index(&names).await?;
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

    async fn write_index(&self, names: &[String]) -> Result<()> {
        let file = self.cloud.workspace.path("index");
        fs::write(&file, names.join("\n") + "\n")?;
        self.dir.join(&self.index).upload(&file).await
    }
}
