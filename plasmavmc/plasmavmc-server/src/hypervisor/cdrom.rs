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
};

impl Guest {
    /// Ejects the medium, even if the guest has locked the tray, and inserts the new one, if any.
    pub(crate) async fn change_cdrom(&self, medium: Option<(Uuid, PathBuf)>) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        monitor.call("eject", json!({ "id": CDROM, "force": true })).await?;
        if monitor.execute(QueryBlockNodes::all()).await?.iter().any(|node| node.name == CDROM) {
            monitor.execute(BlockdevDel { node_name: CDROM.to_owned() }).await?;
        }
        if let Some((_, path)) = &medium {
            let fd_set = monitor.add_fd(files::disk(path, true)?).await?;
            let added =
                monitor.execute(AddNode(read_only_node(CDROM, &format!("/dev/fdset/{fd_set}")))).await;
            monitor.execute(RemoveFd { fdset_id: fd_set }).await?;
            added?;
            monitor.call("blockdev-insert-medium", json!({ "id": CDROM, "node-name": CDROM })).await?;
        }
        monitor.call("blockdev-close-tray", json!({ "id": CDROM })).await?;
        let mut record = self.history().last().clone();
        record.order.cdrom = medium;
        self.dir().write_record(&record)?;
        self.history().add(record);
        Ok(())
    }
}
