//! Uncached reads of the store. A copy may be old, and nobody ends a guest because a copy does not have it.

use metadata_store::{MetadataStore as _, StoreError, Version};
use uuid::Uuid;

use super::job::Tools;
use crate::metadata::{
    keys::{self, Kind},
    records::InstanceRecord,
};

/// What the store says of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LiveReader {
    /// It is one of this machine.
    Here(Box<InstanceRecord>),
    /// It is one of another machine, or there is none.
    Gone,
    /// A newer program has written it.
    Unreadable,
}

impl LiveReader {
    /// Whether the instance is not here any more in the way that somebody works by: it is at another machine, was there since, or is gone.
    pub(super) fn has_left(&self, epoch: u64) -> bool {
        match self {
            Self::Here(record) => record.epoch != epoch,
            Self::Gone => true,
            Self::Unreadable => false,
        }
    }
}

impl Tools {
    pub(super) async fn ask(&self, id: Uuid) -> Result<LiveReader, StoreError> {
        let Some(project) = self.editor.home(id).await? else { return Ok(LiveReader::Gone) };
        let key = keys::object(Kind::Instance, &project, id);
        let Some(found) = self.editor.store().get(&key, Version::ABSENT).await? else {
            return Ok(LiveReader::Gone);
        };
        Ok(match found.decode::<InstanceRecord>() {
            Ok(record) if record.machine == self.machine => LiveReader::Here(Box::new(record)),
            Ok(_elsewhere) => LiveReader::Gone,
            Err(_newer) => LiveReader::Unreadable,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::examples;

    #[test]
    fn instance_that_was_elsewhere_has_left() {
        let here =
            |epoch| LiveReader::Here(Box::new(InstanceRecord { epoch, ..examples::instance(&[], &[]) }));
        for (truth, expected) in
            [(here(2), false), (here(3), true), (LiveReader::Gone, true), (LiveReader::Unreadable, false)]
        {
            assert_eq!(truth.has_left(2), expected, "{truth:?}");
        }
    }
}
