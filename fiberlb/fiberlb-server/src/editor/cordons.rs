//! Takes nodes out of the DNS names. A cordon has a record of its own, which a restore does not roll back.

use metadata_store::{Entity, Version};
use photon_records::{Change, Transaction, read};
use serde::{Deserialize, Serialize};

use super::{EditError, Editor};
use crate::metadata::keys;

/// Only the record's presence matters.
#[derive(Debug, Serialize, Deserialize)]
struct CordonRecord {}

impl Entity for CordonRecord {
    const KIND: &'static str = "Cordon";
    const SCHEMA: u32 = 1;
}

struct SetCordon<'a> {
    key: &'a str,
    is_cordoned: bool,
}

impl Change for SetCordon<'_> {
    type Made = ();
    type Error = EditError;

    async fn decide(&self, records: &mut Transaction<'_>) -> Result<(), EditError> {
        if self.is_cordoned {
            records.put_unchecked(self.key.to_owned(), &CordonRecord {})?;
        } else {
            records.delete_unchecked(self.key.to_owned());
        }
        Ok(())
    }
}

impl Editor {
    /// Takes a node out of the DNS names, or returns it. Writes nothing if that is so already.
    pub(crate) async fn cordon_node(&self, name: &str, is_cordoned: bool) -> Result<Version, EditError> {
        let key = keys::cordon(name);
        let existing: Option<(_, CordonRecord)> = read(self.store(), &key).await?;
        if existing.is_some() == is_cordoned {
            return Ok(existing.map_or(Version::ABSENT, |(version, _)| version));
        }
        let ((), version) = self.runner.edit(&key, &SetCordon { key: &key, is_cordoned }).await?;
        Ok(version)
    }
}
