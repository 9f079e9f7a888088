//! Markers that distinguish lost data from data that never existed.
//!
//! The store assigns a volume to a node before its file is created there. If the file is missing later, its
//! file system may just be unmounted, and recreating it would give the guest a seemingly erased disk. A
//! marker file therefore exists for as long as the volume is being created.
//!
//! A second marker describes a replica, or says that a volume's bitmaps can be trusted. Releases that know no
//! bitmaps delete or replace that file before they use a volume, which invalidates both statements.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::PathBuf,
};

use photon_runtime::WholeFile;
use uuid::Uuid;

use super::{Volumes, files::remove_if_exists};
use crate::images::files::run_blocking;

/// Words of the replica marker.
const TRACKED: &str = "tracked";
const INCOMPLETE: &str = "incomplete";

/// The state of a replica's file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ReplicaState {
    /// The version of the volume's record at which the latest synchronization began.
    pub(crate) start_version: u64,
    /// Names the writer's bitmap of the blocks that this file may lack.
    pub(crate) sync_id: Option<Uuid>,
    /// Whether a synchronization is unfinished. The file is then a mixture of old and new blocks.
    pub(crate) is_incomplete: bool,
}

impl Volumes {
    /// Marks a volume as about to be created on this node for the first time.
    pub(crate) fn mark_creating(&self, id: Uuid) -> io::Result<()> {
        File::create(self.creation_marker(id)).map(drop)
    }

    /// Deletes the file of a volume that has never been used, and marks the volume to be created again.
    pub(crate) fn restart_creation(&self, id: Uuid) -> io::Result<()> {
        self.mark_creating(id)?;
        self.links().remove(&self.path(id))
    }

    /// Returns whether a volume assigned to this node has neither a file nor a creation marker.
    pub(crate) fn is_lost(&self, id: Uuid) -> io::Result<bool> {
        Ok(!self.exists(id)? && !self.creation_marker(id).try_exists()?)
    }

    /// Removes a volume's creation and replica markers.
    pub(crate) fn clear_markers(&self, id: Uuid) -> io::Result<()> {
        if !self.has_trusted_bitmaps(id)? {
            remove_if_exists(&self.replica_marker(id))?;
        }
        remove_if_exists(&self.creation_marker(id))
    }

    /// Returns whether the file is a replica that was started at `version` or later and that no guest has run
    /// on.
    pub(crate) fn is_copied_since(&self, id: Uuid, version: u64) -> bool {
        self.replica_state(id).ok().flatten().is_some_and(|state| state.start_version >= version)
    }

    /// Returns `None` unless the file was created as a replica and no guest has run on it.
    pub(crate) fn replica_state(&self, id: Uuid) -> io::Result<Option<ReplicaState>> {
        let marker = self.read_replica_marker(id)?;
        let mut words = marker.split(' ');
        let Some(Ok(start_version)) = words.next().map(str::parse) else { return Ok(None) };
        let sync_id = words.next().and_then(|word| word.parse().ok());
        Ok(Some(ReplicaState { start_version, sync_id, is_incomplete: words.next() == Some(INCOMPLETE) }))
    }

    pub(crate) async fn set_replica_state(&self, id: Uuid, state: ReplicaState) -> io::Result<()> {
        let sync_id = state.sync_id.map(String::from).unwrap_or_default();
        let progress = if state.is_incomplete { INCOMPLETE } else { "complete" };
        self.write_replica_marker(id, format!("{} {sync_id} {progress}", state.start_version)).await
    }

    /// Returns false if the volume may have been changed without its bitmaps, as by an older release's rollback.
    pub(crate) fn has_trusted_bitmaps(&self, id: Uuid) -> io::Result<bool> {
        Ok(self.read_replica_marker(id)? == TRACKED)
    }

    /// Call this only when the volume has no bitmaps.
    pub(crate) async fn trust_new_bitmaps(&self, id: Uuid) -> io::Result<()> {
        self.write_replica_marker(id, TRACKED.to_owned()).await
    }

    fn read_replica_marker(&self, id: Uuid) -> io::Result<String> {
        match fs::read(self.replica_marker(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            bytes => Ok(String::from_utf8_lossy(&bytes?).into_owned()),
        }
    }

    async fn write_replica_marker(&self, id: Uuid, text: String) -> io::Result<()> {
        let path = self.replica_marker(id);
        let write = move || {
            let new_file = WholeFile::create(&path)?;
            new_file.file()?.write_all(text.as_bytes())?;
            new_file.finish()
        };
        run_blocking(write).await
    }

    pub(crate) fn replica_marker(&self, id: Uuid) -> PathBuf {
        self.dir().join(format!("{id}.copied"))
    }

    pub(super) fn creation_marker(&self, id: Uuid) -> PathBuf {
        self.dir().join(format!("{id}.begun"))
    }
}
