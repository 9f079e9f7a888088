//! QMP commands that add devices, with the same JSON as on the command line, and queries of disks and migrations.

use qapi_spec::Empty;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::wire::commands;

commands! {
    AddNode: "blockdev-add" => Empty,
    AddLink: "netdev_add" => Empty,
    AddDevice: "device_add" => Empty,
    AddObject: "object-add" => Empty,
    Reopen: "blockdev-reopen" => Empty,
    Nodes: "query-named-block-nodes" => Vec<Node>,
    Migration: "query-migrate" => Progress,
}

/// Adds the data of a disk.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddNode(pub(super) Value);

/// Adds what is behind a network interface.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddLink(pub(super) Value);

/// Adds a device that the guest sees.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddDevice(pub(super) Value);

/// Adds something that is no device.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct AddObject(pub(super) Value);

/// Makes the data of a disk what is said here.
#[derive(Debug, Serialize)]
pub(super) struct Reopen {
    options: [Value; 1],
}

/// Asks for the data of all disks.
#[derive(Debug, Serialize)]
pub(super) struct Nodes {
    /// Without what is below them.
    flat: bool,
}

/// Asks how far it is to write down what the devices of a guest are.
#[derive(Debug, Serialize)]
pub(super) struct Migration {}

/// How far that is.
#[derive(Debug, Deserialize)]
pub(super) struct Progress {
    #[serde(default)]
    status: String,
    #[serde(rename = "error-desc", default)]
    error: String,
}

/// The data of a disk.
#[derive(Debug, Deserialize)]
pub(super) struct Node {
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
    pub(super) fn as_said(node: Value) -> Self {
        Self { options: [node] }
    }
}

impl Migration {
    pub(super) fn look() -> Self {
        Self {}
    }
}

impl Progress {
    /// What has become of it, if it has ended.
    pub(super) fn end(self) -> Option<Result<(), String>> {
        match self.status.as_str() {
            "completed" => Some(Ok(())),
            "failed" | "cancelled" => Some(Err(self.error)),
            _ => None,
        }
    }
}

impl Nodes {
    pub(super) fn all() -> Self {
        Self { flat: true }
    }
}

impl Node {
    /// How large the disk is.
    pub(super) fn bytes(&self) -> u64 {
        self.image.bytes
    }

    pub(super) fn has_snapshot(&self, name: &str) -> bool {
        self.image.snapshots.iter().any(|snapshot| snapshot.name == name)
    }
}
