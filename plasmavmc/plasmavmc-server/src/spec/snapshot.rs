//! Validates requests to create snapshots.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::CreateSnapshotRequest;
use uuid::Uuid;

use super::{InvalidField, validate_name, validate_text};
use crate::metadata::records::{SnapshotRecord, SnapshotState, Stamp};

/// Builds a new snapshot's record. The caller fills in the instance and volumes.
pub(crate) fn new_snapshot(request: &CreateSnapshotRequest) -> Result<SnapshotRecord, InvalidField> {
    Ok(SnapshotRecord {
        name: validate_name(&request.name)?,
        description: validate_text("description", &request.description)?,
        instance: Uuid::nil(),
        volumes: BTreeSet::new(),
        state: SnapshotState::Wanted,
        error: String::new(),
        quota_gib: None,
        is_temporary: false,
        keys: None,
        stamp: Stamp::default(),
    })
}
