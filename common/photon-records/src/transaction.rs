//! An optimistic transaction: its writes, and the versions that they depend on.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use metadata_store::{
    Commit, Compare, Entity, IdempotencyId, LazyStore, MetadataStore as _, Record, Scan, StoreError, Version,
    Write, decode, encode,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{CommitError, declarations::Mark, scan_keys};

/// Maximum compares and writes per commit. The database accepts 1,024.
const OPERATIONS_MAX: usize = 1_000;

/// An index entry from a name to the resources of one kind that have it. There is at most one, unless a
/// protocol allows duplicate names. The field name is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRecord {
    /// The ids of the resources with this name.
    pub ids: Vec<Uuid>,
}

impl Entity for NameRecord {
    const KIND: &'static str = "Name";
    const SCHEMA: u32 = 1;
}

/// The resources that have a name, before and after the transaction.
#[derive(Debug, Default)]
struct Holders {
    /// The version of the [`NameRecord`] that was read.
    version: Version,
    before: Vec<Uuid>,
    after: Vec<Uuid>,
}

/// The results of [`Transaction::fetch`].
#[derive(Debug, Default)]
struct Prefetched {
    /// Records by key. `None` means that the record does not exist.
    records: BTreeMap<String, Option<Record>>,
    /// Key listings by prefix.
    keys: BTreeMap<String, Vec<String>>,
}

/// The size of a record's key and value before and after a write. `None` means that the record does not
/// exist.
pub(crate) struct WriteSize<'a> {
    pub(crate) key: &'a str,
    pub(crate) bytes_before: Option<usize>,
    pub(crate) bytes_after: Option<usize>,
}

/// Collects the reads, version checks and writes of one attempt at a change.
#[derive(Debug)]
pub struct Transaction<'a> {
    store: &'a LazyStore,
    is_first_attempt: bool,
    prefetched: Prefetched,
    /// The raw values that were read, by key.
    read_values: BTreeMap<String, Bytes>,
    /// Pending updates of the name index, by index key.
    names: BTreeMap<String, Holders>,
    commit: Commit,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(store: &'a LazyStore, is_first_attempt: bool) -> Self {
        Self {
            store,
            is_first_attempt,
            prefetched: Prefetched::default(),
            read_values: BTreeMap::new(),
            names: BTreeMap::new(),
            commit: Commit::default(),
        }
    }

    /// Returns the underlying store.
    pub fn store(&self) -> &'a LazyStore {
        self.store
    }

    /// Whether this is the first attempt. If so, a change can skip reads for conditions that the commit
    /// checks anyway.
    pub fn is_first(&self) -> bool {
        self.is_first_attempt
    }

    /// Prefetches records concurrently for later reads in this transaction. A key that ends with a slash
    /// prefetches the list of keys under that prefix.
    pub async fn fetch(&mut self, keys_and_prefixes: Vec<String>) -> Result<(), StoreError> {
        let (prefixes, keys): (Vec<String>, Vec<String>) =
            keys_and_prefixes.into_iter().partition(|key| key.ends_with('/'));
        let store = self.store;
        let cached = &self.prefetched;
        let keys = keys.into_iter().filter(|key| !cached.records.contains_key(key));
        let records: Vec<_> = keys
            .map(|key| async move {
                let entry = store.get(&key, Version::ABSENT).await?;
                Ok::<_, StoreError>((key, entry))
            })
            .collect();
        let lists: Vec<_> = prefixes
            .into_iter()
            .map(|prefix| async move {
                let keys = scan_keys(store, Scan::under(prefix.as_str())).await?;
                Ok::<_, StoreError>((prefix, keys))
            })
            .collect();
        let (records, lists) = try_join(try_join_all(records), try_join_all(lists)).await?;
        self.prefetched.records.extend(records);
        self.prefetched.keys.extend(lists);
        Ok(())
    }

    async fn get_raw(&self, key: &str) -> Result<Option<Record>, StoreError> {
        match self.prefetched.records.get(key) {
            Some(cached) => Ok(cached.clone()),
            None => self.store.get(key, Version::ABSENT).await,
        }
    }

    /// Returns the keys under a prefix, which must end with a slash.
    pub async fn keys_under(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        match self.prefetched.keys.get(prefix) {
            Some(cached) => Ok(cached.clone()),
            None => scan_keys(self.store, Scan::under(prefix)).await,
        }
    }

    /// Reads a record and its version, if it exists. Use [`Self::read`] for a record that will be replaced.
    ///
    /// # Errors
    /// If the store fails or the record cannot be decoded.
    pub async fn peek<E: Entity>(&self, key: &str) -> Result<Option<(Version, E)>, StoreError> {
        let entry = self.get_raw(key).await?;
        entry.map(|entry| Ok((entry.version, entry.decode()?))).transpose()
    }

    /// Reads a record and its version, if it exists, and remembers the raw value so that [`Self::replace`]
    /// can preserve unknown fields.
    ///
    /// # Errors
    /// If the store fails or the record cannot be decoded.
    pub async fn read<E: Entity>(&mut self, key: &str) -> Result<Option<(Version, E)>, StoreError> {
        let Some(entry) = self.get_raw(key).await? else { return Ok(None) };
        let record = entry.decode()?;
        self.read_values.insert(entry.key, entry.value);
        Ok(Some((entry.version, record)))
    }

    /// Creates a record, provided that it does not exist.
    ///
    /// # Errors
    /// [`CommitError::TooMuch`] if the commit is full.
    pub fn create<E: Entity>(&mut self, key: String, record: &E) -> Result<(), CommitError> {
        self.replace(key, Version::ABSENT, record)
    }

    /// Replaces a record, provided that it is still at `version`. If it was loaded with [`Self::read`],
    /// fields written by a newer version are preserved.
    ///
    /// # Errors
    /// [`CommitError::TooMuch`] if the commit is full.
    pub fn replace<E: Entity>(
        &mut self,
        key: String,
        version: Version,
        record: &E,
    ) -> Result<(), CommitError> {
        // Fail early, instead of encoding thousands of records for an oversized request.
        if self.operations() >= OPERATIONS_MAX {
            return Err(CommitError::TooMuch);
        }
        let value = match self.read_values.get(&key) {
            Some(before) => metadata_store::rewrite(&key, record, before)?,
            None => encode(record)?,
        };
        self.require_unchanged(key.clone(), version);
        self.commit.writes.push(Write::Put { key, value });
        Ok(())
    }

    /// Writes a record without a version check. The check on another record must cover it.
    ///
    /// # Errors
    /// If the record cannot be encoded as JSON.
    pub fn put_unchecked<E: Entity>(&mut self, key: String, record: &E) -> Result<(), CommitError> {
        let value = encode(record)?;
        self.commit.writes.push(Write::Put { key, value });
        Ok(())
    }

    /// Changes the value that this transaction already writes at `key`.
    ///
    /// # Errors
    /// If the record cannot be encoded as JSON.
    pub fn amend<E: Entity>(&mut self, key: &str, record: &E) -> Result<(), CommitError> {
        for write in self.commit.writes.iter_mut().filter(|write| write.key() == key) {
            if let Write::Put { value, .. } = write {
                *value = metadata_store::rewrite(key, record, value)?;
            }
        }
        Ok(())
    }

    /// Returns a restored record, which this transaction has written, to the project file that created it.
    ///
    /// # Errors
    /// If the record is not a JSON object.
    pub fn set_mark(&mut self, key: &str, mark: &Mark) -> Result<(), CommitError> {
        for write in self.commit.writes.iter_mut().filter(|write| write.key() == key) {
            if let Write::Put { value, .. } = write {
                *value = mark.add_to(key, value)?;
            }
        }
        Ok(())
    }

    /// Deletes a record, provided that it is still at `version`.
    pub fn delete(&mut self, key: String, version: Version) {
        self.require_unchanged(key.clone(), version);
        self.delete_unchecked(key);
    }

    /// Deletes a record without a version check. The check on another record must cover it.
    pub fn delete_unchecked(&mut self, key: String) {
        self.commit.writes.push(Write::Delete { key });
    }

    /// Requires a record to still be at `version` at commit time. Otherwise the change is retried.
    pub fn require_unchanged(&mut self, key: String, version: Version) {
        self.commit.compares.push(Compare { key, version });
    }

    /// Requires that no key exists under `prefix` at commit time.
    pub fn require_empty_prefix(&mut self, prefix: String) {
        self.commit.nothing_under.push(prefix);
    }

    /// Whether the transaction writes or deletes this key.
    pub fn writes(&self, key: &str) -> bool {
        self.find_write(key).is_some()
    }

    /// Returns the record that this transaction writes at `key`, if any.
    ///
    /// # Errors
    /// If the record is of another kind.
    pub fn written<E: Entity>(&self, key: &str) -> Result<Option<E>, StoreError> {
        match self.find_write(key) {
            Some(Write::Put { value, .. }) => decode(key, value).map(Some),
            _ => Ok(None),
        }
    }

    fn find_write(&self, key: &str) -> Option<&Write> {
        self.commit.writes.iter().find(|write| write.key() == key)
    }

    /// Whether the transaction checks the version of this key.
    pub fn has_version_check(&self, key: &str) -> bool {
        self.commit.compares.iter().any(|compare| compare.key == key)
    }

    /// Whether `operations` more compares and writes fit within the limit of 1,000 per commit.
    pub fn has_capacity_for(&self, operations: usize) -> bool {
        self.operations() + 2 * self.names.len() + operations <= OPERATIONS_MAX
    }

    fn operations(&self) -> usize {
        let Commit { compares, nothing_under, writes, .. } = &self.commit;
        compares.len() + nothing_under.len() + writes.len()
    }

    /// Returns the ids in the [`NameRecord`] at `key`, for modification. The commit stores the modified list.
    pub async fn holders(&mut self, key: &str) -> Result<&mut Vec<Uuid>, CommitError> {
        let holders = match self.names.remove(key) {
            Some(cached) => cached,
            None => {
                let (version, NameRecord { ids }) = self.read(key).await?.unwrap_or_default();
                Holders { version, before: ids.clone(), after: ids }
            }
        };
        Ok(&mut self.names.entry(key.to_owned()).or_insert(holders).after)
    }

    /// Like [`Self::holders`], but read-only. Adds no version check, so the entry may change before the
    /// commit.
    pub async fn named(&self, key: &str) -> Result<Vec<Uuid>, StoreError> {
        if let Some(cached) = self.names.get(key) {
            return Ok(cached.after.clone());
        }
        let entry = self.peek::<NameRecord>(key).await?;
        Ok(entry.map(|(_, names)| names.ids).unwrap_or_default())
    }

    /// Moves a resource from one name to another. An empty name means no name. `key` maps a name to its index
    /// key. Returns whether another resource already has the new name.
    pub async fn rename(
        &mut self,
        id: Uuid,
        (from, to): (&str, &str),
        key: impl Fn(&str) -> String,
    ) -> Result<bool, CommitError> {
        if from == to {
            return Ok(false);
        }
        if !from.is_empty() {
            self.holders(&key(from)).await?.retain(|other| *other != id);
        }
        if to.is_empty() {
            return Ok(false);
        }
        let holders = self.holders(&key(to)).await?;
        holders.push(id);
        Ok(holders.len() > 1)
    }

    /// The sizes of all writes so far. An existing record that was not read counts as empty.
    pub(crate) fn write_sizes(&self) -> impl Iterator<Item = WriteSize<'_>> {
        let compares = self.commit.compares.iter().filter(|compare| compare.version != Version::ABSENT);
        let existing: BTreeSet<_> = compares.map(|compare| compare.key.as_str()).collect();
        self.commit.writes.iter().map(move |write| {
            let key = write.key();
            let bytes_after = match write {
                Write::Put { value, .. } => Some(key.len() + value.len()),
                Write::Delete { .. } => None,
            };
            let bytes_before = match self.read_values.get(key) {
                Some(value) => Some(key.len() + value.len()),
                None => existing.contains(key).then_some(key.len()),
            };
            WriteSize { key, bytes_before, bytes_after }
        })
    }

    /// Adds the name index updates and returns the complete commit.
    pub(crate) fn finish(mut self) -> Result<Commit, CommitError> {
        for (key, Holders { version, before, after }) in mem::take(&mut self.names) {
            if before == after {
                self.require_unchanged(key, version);
            } else if after.is_empty() {
                self.delete(key, version);
            } else {
                self.replace(key, version, &NameRecord { ids: after })?;
            }
        }
        if self.operations() > OPERATIONS_MAX {
            return Err(CommitError::TooMuch);
        }
        Ok(Commit { idempotency_id: Some(IdempotencyId::random()), ..self.commit })
    }
}

/// Reads a record and its version outside a transaction, if it exists.
///
/// # Errors
/// If the store fails or the record cannot be decoded.
pub async fn read<E: Entity>(store: &LazyStore, key: &str) -> Result<Option<(Version, E)>, StoreError> {
    let entry = store.get(key, Version::ABSENT).await?;
    entry.map(|entry| Ok((entry.version, entry.decode()?))).transpose()
}
