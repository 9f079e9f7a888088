//! Changes the medium of a running guest's CD drive.

use std::path::PathBuf;

use serde_json::json;
use uuid::Uuid;

use super::{
    Guest, HypervisorError,
    commands::{AddNode, QueryBlockNodes},
    files,
    peripherals::{CDROM, read_only_node},
    qmp::{BlockdevDel, RemoveFd},
    windows::DRIVER_CDROM,
};

/// One of a guest's CD drives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CdDrive {
    Boot,
    /// The second drive of a Windows guest.
    Drivers,
}

impl Guest {
    /// Ejects the medium, even if the guest has locked the tray, and inserts the new one, if any.
    pub(crate) async fn change_cdrom(
        &self,
        drive: CdDrive,
        medium: Option<(Uuid, PathBuf)>,
    ) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let mut record = self.history().last().clone();
        let (name, recorded_medium) = match drive {
            CdDrive::Boot => (CDROM, &mut record.order.cdrom),
            CdDrive::Drivers => (DRIVER_CDROM, &mut record.order.driver_cdrom),
        };
        let monitor = self.monitor();
        monitor.call("eject", json!({ "id": name, "force": true })).await?;
        if monitor.execute(QueryBlockNodes::all()).await?.iter().any(|node| node.name == name) {
            monitor.execute(BlockdevDel { node_name: name.to_owned() }).await?;
        }
        if let Some((_, path)) = &medium {
            let fd_set = monitor.add_fd(files::disk(path, true)?).await?;
            let added = monitor.execute(AddNode(read_only_node(name, &format!("/dev/fdset/{fd_set}")))).await;
            monitor.execute(RemoveFd { fdset_id: fd_set }).await?;
            added?;
            monitor.call("blockdev-insert-medium", json!({ "id": name, "node-name": name })).await?;
        }
        monitor.call("blockdev-close-tray", json!({ "id": name })).await?;
        *recorded_medium = medium;
        self.dir().write_record(&record)?;
        self.history().add(record);
        Ok(())
    }
}
