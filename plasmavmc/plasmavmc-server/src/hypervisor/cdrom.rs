//! Changes the medium of a running guest's CD drive.

use std::path::PathBuf;

use serde_json::json;
use uuid::Uuid;

use super::{
    Guest, HypervisorError,
    commands::{AddNode, Nodes},
    files,
    peripherals::{CDROM, read_only_node},
    qmp::{BlockdevDel, RemoveFd},
};

impl Guest {
    /// Ejects the medium, also if the guest has locked the tray, and inserts another one.
    pub(crate) async fn change_cdrom(&self, medium: Option<(Uuid, PathBuf)>) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        let monitor = self.monitor();
        monitor.call("eject", json!({ "id": CDROM, "force": true })).await?;
        if monitor.ask(Nodes::all()).await?.iter().any(|node| node.name == CDROM) {
            monitor.ask(BlockdevDel { node_name: CDROM.to_owned() }).await?;
        }
        if let Some((_, path)) = &medium {
            let set = monitor.lend(files::disk(path, true)?).await?;
            let added = monitor.ask(AddNode(read_only_node(CDROM, &format!("/dev/fdset/{set}")))).await;
            monitor.ask(RemoveFd { fdset_id: set }).await?;
            added?;
            monitor.call("blockdev-insert-medium", json!({ "id": CDROM, "node-name": CDROM })).await?;
        }
        monitor.call("blockdev-close-tray", json!({ "id": CDROM })).await?;
        let mut record = self.history().last().clone();
        record.order.cdrom = medium;
        self.folder().write_record(&record)?;
        self.history().add(record);
        Ok(())
    }
}
