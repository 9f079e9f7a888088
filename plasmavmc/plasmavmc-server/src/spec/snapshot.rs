//! Snapshots, as people ask for them.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::CreateSnapshotRequest;
use uuid::Uuid;

use super::{Invalid, name, text};
use crate::metadata::records::{SnapshotRecord, SnapshotState, Stamp};

/// A new snapshot, without what it is of.
pub(crate) fn snapshot(request: &CreateSnapshotRequest) -> Result<SnapshotRecord, Invalid> {
    Ok(SnapshotRecord {
        name: name(&request.name)?,
        description: text("description", &request.description)?,
        instance: Uuid::nil(),
        volumes: BTreeSet::new(),
        state: SnapshotState::Wanted,
        error: String::new(),
        quota_gib: None,
        is_temporary: false,
        stamp: Stamp::default(),
    })
}
