//! QMP commands that add devices, with the same JSON as on the command line, and queries of disks and
//! migrations.

use qapi_spec::Empty;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::wire::commands;

commands! {
    AddNode: "blockdev-add" => Empty,
    AddNetdev: "netdev_add" => Empty,
    AddDevice: "device_add" => Empty,
    AddObject: "object-add" => Empty,
    Reopen: "blockdev-reopen" => Empty,
    QueryBlockNodes: "query-named-block-nodes" => Vec<BlockNode>,
    QueryMigration: "query-migrate" => Progress,
}

/// Adds a block node.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddNode(pub(super) Value);

/// Adds a network backend.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddNetdev(pub(super) Value);

/// Adds a device that the guest sees.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddDevice(pub(super) Value);

/// Adds a QOM object.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddObject(pub(super) Value);

/// Reopens a block node with new options.
#[derive(Debug, Serialize)]
pub(super) struct Reopen {
    options: [Value; 1],
}

/// Lists all named block nodes.
#[derive(Debug, Serialize)]
pub(super) struct QueryBlockNodes {
    /// Omit nested backing images.
    flat: bool,
}

/// Queries the progress of saving a guest's device state.
#[derive(Debug, Serialize)]
pub(super) struct QueryMigration {}

/// The result of `query-migrate`.
#[derive(Debug, Deserialize)]
pub(super) struct Progress {
    #[serde(default)]
    status: String,
    #[serde(rename = "error-desc", default)]
    error: String,
}

/// A QEMU block node.
#[derive(Debug, Deserialize)]
pub(super) struct BlockNode {
    #[serde(rename = "node-name", default)]
    pub(super) name: String,
    image: Image,
}

#[derive(Debug, Deserialize)]
struct Image {
    #[serde(rename = "virtual-size")]
    bytes: u64,
    #[serde(default)]
    snapshots: Vec<Snapshot>,
}

#[derive(Debug, Deserialize)]
struct Snapshot {
    name: String,
}

impl Reopen {
    pub(super) fn with_options(node: Value) -> Self {
        Self { options: [node] }
    }
}

impl QueryMigration {
    pub(super) fn new() -> Self {
        Self {}
    }
}

impl Progress {
    /// Returns the migration's result, or `None` while it is in progress.
    pub(super) fn outcome(self) -> Option<Result<(), String>> {
        match self.status.as_str() {
            "completed" => Some(Ok(())),
            "failed" | "cancelled" => Some(Err(self.error)),
            _ => None,
        }
    }
}

impl QueryBlockNodes {
    pub(super) fn all() -> Self {
        Self { flat: true }
    }
}

impl BlockNode {
    /// The disk's virtual size.
    pub(super) fn bytes(&self) -> u64 {
        self.image.bytes
    }

    pub(super) fn has_snapshot(&self, name: &str) -> bool {
        self.image.snapshots.iter().any(|snapshot| snapshot.name == name)
    }
}
