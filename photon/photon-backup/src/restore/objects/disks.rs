//! Finds out which of the backup's disks a new host has, and forgets the others.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::Result;
use futures::future::join_all;
use lightningstor_records::{layout::DISKS, records::DiskRecord};
use photon_runtime::output::remark;
use serde::Deserialize;
use tokio::{net::TcpStream, time::timeout};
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
}

impl Settings {
    /// Whether one of the directories holds the disk with this record key.
    fn has_disk(&self, key: &str) -> bool {
        let Ok(id) = Uuid::try_parse(last_segment(key)) else { return false };
        let mut dirs = self.disks.folders.iter().chain(&self.data_dir);
        dirs.any(|dir| fs::read(dir.join("extents/id")).is_ok_and(|stored| stored == id.as_bytes()))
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
    let settings: Settings = toml::from_str(&fs::read_to_string(layout.config("lightningstor"))?)?;
    let is_retained = |key: &str, disk: &mut DiskRecord| {
        let is_lost = disk.socket_address().is_some_and(|address| address.ip() == layout.address)
            && !settings.has_disk(key);
        if is_lost {
            remark(&format!("removed storage disk {}, which is not on this host", last_segment(key)));
        }
        !is_lost
    };
    retain(cloud.stores, DISKS, is_retained).await
}
