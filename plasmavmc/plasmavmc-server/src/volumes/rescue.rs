//! Finds volumes whose files are gone, and saves one that a guest still has open.

use std::{fs, fs::File, io};

use photon_runtime::config::lacks_inodes;
use uuid::Uuid;

use super::{Volumes, files::has_entry};
use crate::{
    hypervisor::Disk,
    images::files::{create_private_dir, run_blocking},
};

impl Volumes {
    /// Whether a volume's file is gone from a drive that works. For a named pool, that is as of its latest probe.
    pub(crate) fn is_missing(&self, id: Uuid) -> bool {
        self.is_lost(id).unwrap_or(false) || self.pools.has_lost(id)
    }

    /// Whether the data directory refuses new files although it may have space. Blocks.
    pub(crate) fn lacks_inodes(&self) -> bool {
        lacks_inodes(&self.data_dir) || lacks_inodes(&self.dir())
    }

    /// Makes a copy of `content` the file of a missing volume, in the selected pool.
    pub(crate) async fn rescue(&self, disk: &Disk, content: File) -> io::Result<()> {
        create_private_dir(&self.dir())?;
        let new_file = self.new_file(disk.id).await?;
        let mut file = new_file.open().await?;
        run_blocking(move || io::copy(&mut &content, &mut file)).await?;
        let path = self.path(disk.id);
        let is_dangling = {
            let path = path.clone();
            move || Ok(has_entry(&path)? && !fs::exists(&path)?)
        };
        if run_blocking(is_dangling).await? {
            self.links().remove(&path)?;
        }
        let base = disk.base.as_ref().map(|(image, _)| self.link_target(image));
        self.publish(disk.id, new_file, base).await
    }
}
