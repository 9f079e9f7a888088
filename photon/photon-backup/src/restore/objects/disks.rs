//! Finds out which of the backup's disks a new host has, and forgets the others.
//!
//! If none remains, the host needs a new disk for the objects, whatever the settings of the backup's node say.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use futures::future::join_all;
use lightningstor_records::{layout::DISKS, records::DiskRecord};
use photon_runtime::output::remark;
use serde::Deserialize;
use tokio::{net::TcpStream, time::timeout};
use toml::{Table, Value};
use uuid::Uuid;

use crate::restore::{
    Cloud, Source,
    records::{last_segment, retain},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The settings of LightningSTOR that locate its disks.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    data_dir: Option<PathBuf>,
    disks: DiskSettings,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DiskSettings {
    folders: Vec<PathBuf>,
    accept: Option<String>,
}

impl Settings {
    /// Whether one of the directories holds the disk with this record key.
    fn has_disk(&self, key: &str) -> bool {
        let Ok(id) = Uuid::try_parse(last_segment(key)) else { return false };
        let mut dirs = self.disks.folders.iter().chain(&self.data_dir);
        dirs.any(|dir| fs::read(dir.join("extents/id")).is_ok_and(|stored| stored == id.as_bytes()))
    }

    /// Whether LightningSTOR would make a disk of one of the directories, if it accepts any.
    fn has_usable_dir(&self) -> bool {
        let device = |dir: &Path| fs::metadata(dir).ok().map(|metadata| metadata.dev());
        let is_drive = |dir: &Path| device(dir).is_some() && device(dir) != device(Path::new("/"));
        let DiskSettings { folders, accept } = &self.disks;
        folders.is_empty()
            || matches!(accept.as_deref(), Some("folders" | "unchecked"))
            || folders.iter().any(|dir| Some(dir) == self.data_dir.as_ref() || is_drive(dir))
    }
}

/// Whether a disk of the backup is on this host, or on another node that accepts connections.
pub(super) async fn any_survives(source: &Source<'_>) -> Result<bool> {
    let manifest = &source.archive.manifest;
    let mut settings: Settings = toml::from_str(manifest.edits.edited("lightningstor").unwrap_or_default())?;
    settings.disks.folders.push(source.workspace.data().join("lightningstor"));
    let disks = source.records.read::<DiskRecord>(DISKS).await?;
    if disks.keys().any(|key| settings.has_disk(key)) {
        return Ok(true);
    }
    let others = disks
        .values()
        .filter_map(DiskRecord::socket_address)
        .filter(|address| address.ip() != manifest.address);
    let connections = join_all(others.map(|address| timeout(CONNECT_TIMEOUT, TcpStream::connect(address))));
    Ok(connections.await.iter().any(|connection| matches!(connection, Ok(Ok(_)))))
}

/// Deletes the records of this node's absent disks, which would keep its new disks from joining. A disk that
/// reappears joins again with its data.
pub(in crate::restore) async fn prepare(_source: &Source<'_>, cloud: &Cloud<'_>) -> Result<()> {
    let layout = &cloud.stores.admin.layout;
    let file = layout.config("lightningstor");
    let settings: Settings = toml::from_str(&fs::read_to_string(&file)?)?;
    let is_retained = |key: &str, disk: &mut DiskRecord| {
        let is_lost = disk.socket_address().is_some_and(|address| address.ip() == layout.address)
            && !settings.has_disk(key);
        if is_lost {
            remark(&format!("removed storage disk {}, which is not on this host", last_segment(key)));
        }
        !is_lost
    };
    retain(cloud.stores, DISKS, is_retained).await?;
    if !cloud.stores.read::<DiskRecord>(DISKS).await?.is_empty() {
        return Ok(());
    }
    allow_new_disk(&file, &settings).with_context(|| format!("{} cannot be changed", file.display()))
}

/// Changes the settings that would leave this host without a disk.
fn allow_new_disk(file: &Path, settings: &Settings) -> Result<()> {
    let stored: Table = fs::read_to_string(file)?.parse()?;
    let mut config = stored.clone();
    let Some(Value::Table(disks)) = config.get_mut("disks") else { return Ok(()) };
    if settings.disks.accept.as_deref() == Some("none") {
        disks.remove("accept");
        remark("the backup's node stored no objects; this one does, because no other disk remains");
    }
    if !settings.has_usable_dir()
        && let Some(data_dir) = &settings.data_dir
        && let Some(Value::Array(folders)) = disks.get_mut("folders")
    {
        let data_dir = data_dir.display().to_string();
        remark(&format!(
            "Warning: no drive of disks.folders is mounted, so objects are stored in {data_dir}"
        ));
        folders.push(data_dir.into());
    }
    if config != stored {
        fs::write(file, config.to_string())?;
    }
    Ok(())
}
