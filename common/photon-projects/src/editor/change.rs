//! An optimistic transaction: its writes commit only if the records that it read are unchanged.

use metadata_store::{Commit, Compare, Entity, IdempotencyId, StoreError, Version, Write};

/// A commit under construction.
#[derive(Debug, Default)]
pub(super) struct Change(Commit);

impl Change {
    /// Creates a record, provided that it does not exist.
    pub(super) fn create<E: Entity>(&mut self, key: String, record: &E) -> Result<(), StoreError> {
        self.replace(key, Version::ABSENT, record)
    }

    /// Replaces a record, provided that it is still at `version`.
    pub(super) fn replace<E: Entity>(
        &mut self,
        key: String,
        version: Version,
        record: &E,
    ) -> Result<(), StoreError> {
        let value = metadata_store::encode(record)?;
        self.write(Write::Put { key, value }, version);
        Ok(())
    }

    /// Writes a record without a version check. The check on another record must cover it.
    pub(super) fn put_unchecked<E: Entity>(&mut self, key: String, record: &E) -> Result<(), StoreError> {
        self.0.writes.push(Write::Put { key, value: metadata_store::encode(record)? });
        Ok(())
    }

    /// Deletes a record, provided that it is still at `version`.
    pub(super) fn delete(&mut self, key: String, version: Version) {
        self.write(Write::Delete { key }, version);
    }

    /// Deletes a record without a version check, for example because the check on another record covers it.
    pub(super) fn delete_unchecked(&mut self, key: String) {
        self.0.writes.push(Write::Delete { key });
    }

    /// Requires a record to still be at `version`, without writing it.
    pub(super) fn require_unchanged(&mut self, key: String, version: Version) {
        self.0.compares.push(Compare { key, version });
    }

    fn write(&mut self, write: Write, version: Version) {
        self.0.compares.push(Compare { key: write.key().to_owned(), version });
        self.0.writes.push(write);
    }
}

impl From<Change> for Commit {
    fn from(Change(commit): Change) -> Self {
        Self { idempotency_id: Some(IdempotencyId::random()), ..commit }
    }
}
