//! Markers that distinguish lost data from data that never existed.
//!
//! The store assigns a volume to a node before its file is created there. If the file is missing later, its
//! file system may just be unmounted, and recreating it would give the guest a seemingly erased disk. A
//! marker file therefore exists for as long as the volume is being created.

use std::{fs::File, io, path::PathBuf};

use uuid::Uuid;

use super::{Volumes, files::remove_if_exists};

impl Volumes {
    /// Marks a volume as about to be created on this node for the first time.
    pub(crate) fn mark_creating(&self, id: Uuid) -> io::Result<()> {
        File::create(self.creation_marker(id)).map(drop)
    }

    /// Deletes the file of a volume that has never been used, and marks the volume to be created again.
    pub(crate) fn restart_creation(&self, id: Uuid) -> io::Result<()> {
        self.mark_creating(id)?;
        remove_if_exists(&self.path(id))
    }

    /// Returns whether a volume assigned to this node has neither a file nor a creation marker.
    pub(crate) fn is_lost(&self, id: Uuid) -> io::Result<bool> {
        Ok(!self.exists(id)? && !self.creation_marker(id).try_exists()?)
    }

    /// Removes a volume's creation and replica markers.
    pub(crate) fn clear_markers(&self, id: Uuid) -> io::Result<()> {
        remove_if_exists(&self.replica_marker(id))?;
        remove_if_exists(&self.creation_marker(id))
    }

    /// Records the version of the volume's record at which a replica is started on this node.
    pub(crate) fn mark_replica(&self, id: Uuid, version: u64) -> io::Result<()> {
        std::fs::write(self.replica_marker(id), version.to_string())
    }

    /// Returns whether the file is a replica that was started at `version` or later and that no guest has run
    /// on.
    pub(crate) fn is_copied_since(&self, id: Uuid, version: u64) -> bool {
        let marker = std::fs::read_to_string(self.replica_marker(id));
        marker.is_ok_and(|text| text.parse().is_ok_and(|start_version: u64| start_version >= version))
    }

    pub(super) fn replica_marker(&self, id: Uuid) -> PathBuf {
        self.dir().join(format!("{id}.copied"))
    }

    pub(super) fn creation_marker(&self, id: Uuid) -> PathBuf {
        self.dir().join(format!("{id}.begun"))
    }
}
