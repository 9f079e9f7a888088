//! An optimistic transaction: its writes commit only if the records that it read are unchanged.

use metadata_store::{Commit, Compare, Entity, IdempotencyId, StoreError, Version, Write};

/// The commit while it is put together.
#[derive(Debug, Default)]
pub(super) struct Change(Commit);

impl Change {
    /// Creates a record, which must not be there yet.
    pub(super) fn create<E: Entity>(&mut self, key: String, record: &E) -> Result<(), StoreError> {
        self.replace(key, Version::ABSENT, record)
    }

    /// Replaces the record that was read.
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

    /// Writes a record that changes only together with one that is compared.
    pub(super) fn put_along<E: Entity>(&mut self, key: String, record: &E) -> Result<(), StoreError> {
        self.0.writes.push(Write::Put { key, value: metadata_store::encode(record)? });
        Ok(())
    }

    /// Deletes a record that was read.
    pub(super) fn delete(&mut self, key: String, version: Version) {
        self.write(Write::Delete { key }, version);
    }

    /// Deletes a record that changes only together with one that is compared.
    pub(super) fn delete_along(&mut self, key: String) {
        self.0.writes.push(Write::Delete { key });
    }

    /// Leaves a record as it was read, if it is still so.
    pub(super) fn keep(&mut self, key: String, version: Version) {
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
