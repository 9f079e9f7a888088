//! Edits records while no service can access them, and keeps the fields that this release does not know.

use std::{collections::BTreeMap, mem};

use anyhow::Result;
use lightningstor_records::{layout::GARBAGE, records::GarbageRecord};
use metadata_store::{Commit, Entity, Record, Scan, Write, decode, encode, layout::covers, rewrite};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::backup::stores::Stores;

/// See [`photon_records::declarations`].
const MARKS_FIELD: &str = "declared";
pub(super) const COMMIT_WRITES_MAX: usize = 100;
/// A commit has at most this many bytes of values, or one value.
const COMMIT_BYTES_MAX: usize = 1 << 20;

/// A record as it is stored, with the fields of any release. Restore journals contain these.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Stored(Value);

/// Stored records by their keys.
pub(super) type Records = BTreeMap<String, Stored>;

impl Stored {
    pub(super) fn new<E: Entity>(record: &E) -> Result<Self> {
        Self::parse(&encode(record)?)
    }

    pub(super) fn parse(value: &[u8]) -> Result<Self> {
        Ok(Self(serde_json::from_slice(value)?))
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    pub(super) fn to_write(&self, key: String) -> Write {
        Write::Put { key, value: self.to_bytes().into() }
    }

    pub(super) fn decode<E: Entity>(&self, key: &str) -> Result<E> {
        Ok(decode(key, &self.to_bytes())?)
    }

    /// Changes the record through its type.
    pub(super) fn edit<E: Entity>(&mut self, key: &str, change: impl FnOnce(&mut E)) -> Result<()> {
        let before = self.to_bytes();
        let mut record = decode(key, &before)?;
        change(&mut record);
        *self = Self::parse(&rewrite(key, &record, &before)?)?;
        Ok(())
    }

    /// The record's fields.
    pub(super) fn fields(&self) -> &Value {
        &self.0["record"]
    }

    /// The marks of the project file that created the resource, or null.
    pub(super) fn marks(&self) -> &Value {
        &self.0[MARKS_FIELD]
    }

    pub(super) fn set_marks(&mut self, marks: Value) {
        self.0[MARKS_FIELD] = marks;
    }

    /// Replaces a field with that of another record. Both must have been decoded as the same type.
    pub(super) fn copy_field(&mut self, field: &str, source: &Self) {
        self.0["record"][field] = source.0["record"][field].clone();
    }
}

/// Reads the records at a key prefix or a key, without decoding them.
pub(super) async fn read(stores: &Stores<'_>, path: &str) -> Result<Records> {
    stores.scan(path, |record| Stored::parse(&record.value).map(Some)).await
}

/// Lets `change` edit each record under a prefix. A record for which it returns false is deleted.
pub(super) async fn retain<E: Entity + PartialEq>(
    stores: &Stores<'_>,
    prefix: &str,
    change: impl Fn(&str, &mut E) -> bool,
) -> Result<()> {
    let writes = stores.scan(prefix, |record| plan_change(record, &change)).await?;
    commit(stores, prefix, writes.into_values()).await
}

/// Lets `change` edit each record under a prefix.
pub(super) async fn edit<E: Entity + PartialEq>(
    stores: &Stores<'_>,
    prefix: &str,
    change: impl Fn(&str, &mut E),
) -> Result<()> {
    let change = |key: &str, record: &mut E| {
        change(key, record);
        true
    };
    retain(stores, prefix, change).await
}

fn plan_change<E: Entity + PartialEq>(
    stored: &Record,
    change: impl Fn(&str, &mut E) -> bool,
) -> Result<Option<Write>> {
    let key = stored.key.clone();
    let mut record = stored.decode()?;
    if !change(&key, &mut record) {
        return Ok(Some(Write::Delete { key }));
    }
    if record == stored.decode::<E>()? {
        return Ok(None);
    }
    let value = rewrite(&key, &record, &stored.value)?;
    Ok(Some(Write::Put { key, value }))
}

/// Deletes the records at `path` whose keys match.
pub(super) async fn delete(stores: &Stores<'_>, path: &str, matches: impl Fn(&str) -> bool) -> Result<()> {
    let store = stores.open(path).await?;
    let name_start = path.rfind('/').map_or(0, |index| index + 1);
    let (prefix, name) = path.split_at(name_start);
    let begins = name.to_owned();
    let scan = Scan { begins, limit: COMMIT_WRITES_MAX, value_bytes_max: Some(0), ..Scan::under(prefix) };
    let mut token = None;
    loop {
        let page = store.page(&scan, token.as_ref()).await?;
        let keys = page.records.into_iter().map(|record| record.key);
        let matching = keys.filter(|key| covers(path, key) && matches(key));
        let writes: Vec<_> = matching.map(|key| Write::Delete { key }).collect();
        if !writes.is_empty() {
            store.commit(Commit { writes, ..Commit::default() }).await?;
        }
        token = page.next;
        if token.is_none() {
            return Ok(());
        }
    }
}

/// Applies writes to the store that contains `path`, in commits of limited size.
pub(super) async fn commit(
    stores: &Stores<'_>,
    path: &str,
    writes: impl IntoIterator<Item = Write>,
) -> Result<()> {
    let store = stores.open(path).await?;
    let mut batch = Commit::default();
    let mut batch_bytes = 0;
    for write in writes {
        let bytes = match &write {
            Write::Put { value, .. } => value.len(),
            Write::Delete { .. } => 0,
        };
        let is_full = batch.writes.len() == COMMIT_WRITES_MAX || batch_bytes + bytes > COMMIT_BYTES_MAX;
        if is_full && !batch.writes.is_empty() {
            store.commit(mem::take(&mut batch)).await?;
            batch_bytes = 0;
        }
        batch.writes.push(write);
        batch_bytes += bytes;
    }
    if !batch.writes.is_empty() {
        store.commit(batch).await?;
    }
    Ok(())
}

/// Deletes the garbage records of uploads that were in flight at the time of the snapshot. Those uploads may
/// have been acknowledged since. Without the records, their data becomes an orphan instead of being
/// garbage-collected.
pub(super) async fn forget_pending_uploads(stores: &Stores<'_>) -> Result<()> {
    retain(stores, GARBAGE, |_, garbage: &mut GarbageRecord| !garbage.is_pending).await
}

/// Returns the last segment of a key, which is a resource ID or a node name.
pub(super) fn last_segment(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use lightningstor_records::records::DiskRecord;
    use metadata_store::Version;
    use serde_json::json;

    use super::*;

    fn disk(schema: u32, address: &str) -> Value {
        let record = json!({
            "address": address, "zone": "", "bytes": 1, "state": "used", "added_unix_ms": 2, "wear": [3],
        });
        json!({ "kind": "Disk", "schema": schema, "record": record })
    }

    fn readdress(disk: &Value, address: &str) -> Result<Option<Write>> {
        let stored = Record { key: "disk".to_owned(), value: disk.to_string().into(), version: Version(1) };
        plan_change(&stored, |_, disk: &mut DiskRecord| {
            address.clone_into(&mut disk.address);
            true
        })
    }

    #[test]
    fn edit_keeps_fields_of_other_releases() {
        let Some(Write::Put { value, .. }) = readdress(&disk(1, "old"), "new").unwrap() else {
            panic!("the disk was not written");
        };
        assert_eq!(Stored::parse(&value).unwrap().0, disk(1, "new"));
    }

    #[test]
    fn unchanged_record_is_not_written() {
        assert_eq!(readdress(&disk(1, "old"), "old").unwrap(), None);
    }

    #[test]
    fn record_of_a_newer_schema_is_refused() {
        let error = readdress(&disk(2, "old"), "new").unwrap_err();
        assert!(format!("{error:#}").contains("it has schema 2"), "{error:#}");
    }
}
