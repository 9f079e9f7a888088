//! Returns a restored zone and its record sets to the project files that created them.
//!
//! FlashDNS imports a zone file, which has no marks. They are added to its records afterwards, each on condition that
//! the record is unchanged, and without touching anything that FlashDNS serves.

use anyhow::{Context as _, Result};
use flashdns_records::{layout, zones::ZoneRecord};
use metadata_store::{Commit, Compare, MetadataStore, Record, StoreError, Version};
use serde_json::Value;

use crate::{
    backup::stores::Stores,
    restore::records::{COMMIT_WRITES_MAX, Stored},
};

const ATTEMPTS_MAX: usize = 10;

/// `key` and `saved` are the zone's record in the backup.
pub(super) async fn restore(backup: &Stores<'_>, live: &Stores<'_>, key: &str, saved: &Stored) -> Result<()> {
    let store = live.open(key).await?;
    let restored =
        store.get(key, Version::ABSENT).await?.context("the zone was deleted during the restore")?;
    let saved_rows = layout::rows(saved.decode::<ZoneRecord>(key)?.root);
    let rows = layout::rows(restored.decode::<ZoneRecord>()?.root);
    let marks_of =
        |row: &Record| Ok(Some(Stored::parse(&row.value)?.marks().clone()).filter(|marks| !marks.is_null()));
    let saved_marks = backup.scan(&saved_rows, marks_of).await?;
    let mut marks: Vec<_> =
        saved_marks.into_iter().map(|(key, marks)| (key.replacen(&saved_rows, &rows, 1), marks)).collect();
    if !saved.marks().is_null() {
        marks.push((key.to_owned(), saved.marks().clone()));
    }
    for batch in marks.chunks(COMMIT_WRITES_MAX) {
        let mut attempts = 1;
        loop {
            match add_marks(&*store, batch).await {
                Err(error)
                    if matches!(error.downcast_ref(), Some(StoreError::Conflict(_)))
                        && attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                }
                result => break result?,
            }
        }
    }
    Ok(())
}

/// Skips records that are gone, or that a file owns already.
async fn add_marks(store: &dyn MetadataStore, batch: &[(String, Value)]) -> Result<()> {
    let mut commit = Commit::default();
    for (key, marks) in batch {
        let Some(record) = store.get(key, Version::ABSENT).await? else { continue };
        let mut stored = Stored::parse(&record.value)?;
        if stored.marks().is_null() {
            stored.set_marks(marks.clone());
            commit.compares.push(Compare { key: key.clone(), version: record.version });
            commit.writes.push(stored.to_write(key.clone()));
        }
    }
    if !commit.writes.is_empty() {
        store.commit(commit).await?;
    }
    Ok(())
}
