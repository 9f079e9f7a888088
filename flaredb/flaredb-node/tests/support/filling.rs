//! Fills the disk of a running node, whose data folder is `data` on it.

use std::fs;

use flaredb_engine::format;

use crate::{cloud::wait_for, disk::Disk};

/// A new cluster raises its format within its first second. A node that has no room to note that applies nothing until it
/// has, so this waits for it.
pub(crate) async fn fill(disk: &Disk) {
    wait_for("the node has noted the newest format", async || {
        let text = fs::read(disk.path().join("data/identity.json")).unwrap();
        let identity: serde_json::Value = serde_json::from_slice(&text).unwrap();
        (identity["format"] == format::NEWEST).then_some(())
    })
    .await;
    disk.fill();
}
