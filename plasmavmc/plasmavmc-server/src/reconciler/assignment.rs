//! Uncached reads of the store. The cache may be stale, so a guest is never killed only because the cache
//! lacks its instance.

use metadata_store::{MetadataStore as _, StoreError, Version};
use uuid::Uuid;

use super::job::NodeServices;
use crate::metadata::{
    keys::{self, Kind},
    records::InstanceRecord,
};

/// An instance's node assignment, as read directly from the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Assignment {
    /// The instance is assigned to this node.
    Local(Box<InstanceRecord>),
    /// The instance is assigned to another node or does not exist.
    Gone,
    /// The record was written by a newer release and cannot be decoded.
    Unreadable,
}

impl Assignment {
    /// Returns whether the instance has left this node since `epoch`: it was deleted, or moved away even if
    /// it has moved back.
    pub(super) fn has_left(&self, epoch: u64) -> bool {
        match self {
            Self::Local(record) => record.epoch != epoch,
            Self::Gone => true,
            Self::Unreadable => false,
        }
    }
}

impl NodeServices {
    pub(super) async fn read_assignment(&self, id: Uuid) -> Result<Assignment, StoreError> {
        let Some(project) = self.editor.owning_project(id).await? else { return Ok(Assignment::Gone) };
        let key = keys::object(Kind::Instance, &project, id);
        let Some(stored) = self.editor.store().get(&key, Version::ABSENT).await? else {
            return Ok(Assignment::Gone);
        };
        Ok(match stored.decode::<InstanceRecord>() {
            Ok(record) if record.machine == self.node => Assignment::Local(Box::new(record)),
            Ok(_remote) => Assignment::Gone,
            Err(_error) => Assignment::Unreadable,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::examples;

    #[test]
    fn has_left_if_gone_or_epoch_changed() {
        let local =
            |epoch| Assignment::Local(Box::new(InstanceRecord { epoch, ..examples::instance(&[], &[]) }));
        for (assignment, expected) in
            [(local(2), false), (local(3), true), (Assignment::Gone, true), (Assignment::Unreadable, false)]
        {
            assert_eq!(assignment.has_left(2), expected, "{assignment:?}");
        }
    }
}
