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

use crate::{CommitError, scan_keys};

/// Most compares and writes of a commit. The database takes 1,024.
const OPERATIONS_MAX: usize = 1_000;

/// Which of a kind have a name. One at most, unless a protocol allows a name twice. Its field is read for ever.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRecord {
    /// Their ids.
    pub ids: Vec<Uuid>,
}

impl Entity for NameRecord {
    const KIND: &'static str = "Name";
    const SCHEMA: u32 = 1;
}

/// Who has a name.
#[derive(Debug, Default)]
struct Holders {
    /// Of the record that was read.
    version: Version,
    before: Vec<Uuid>,
    after: Vec<Uuid>,
}

/// What was read before the change asks for it.
#[derive(Debug, Default)]
struct Fetched {
    /// By their keys; `None`: there is none.
    records: BTreeMap<String, Option<Record>>,
    /// All keys, by the prefixes that they are under.
    keys: BTreeMap<String, Vec<String>>,
}

/// The size of a record's key and value around a write. `None`: the record does not exist.
pub(crate) struct WriteSize<'a> {
    pub(crate) key: &'a str,
    pub(crate) bytes_before: Option<usize>,
    pub(crate) bytes_after: Option<usize>,
}

/// A commit while a change puts it together.
#[derive(Debug)]
pub struct Transaction<'a> {
    store: &'a LazyStore,
    is_first: bool,
    fetched: Fetched,
    /// The values that were read, by their keys.
    seen: BTreeMap<String, Bytes>,
    /// By the keys of the names.
    names: BTreeMap<String, Holders>,
    commit: Commit,
}

impl<'a> Transaction<'a> {
    /// `is_first`: nobody was faster yet.
    pub(crate) fn new(store: &'a LazyStore, is_first: bool) -> Self {
        Self {
            store,
            is_first,
            fetched: Fetched::default(),
            seen: BTreeMap::new(),
            names: BTreeMap::new(),
            commit: Commit::default(),
        }
    }

    /// Where the records are.
    pub fn store(&self) -> &'a LazyStore {
        self.store
    }

    /// Whether the change is decided for the first time. What the commit finds out as well need not be asked then.
    pub fn is_first(&self) -> bool {
        self.is_first
    }

    /// Reads several records in the time of one, so that they are here when the change asks for them. A key that ends with a slash stands for all
    /// keys below it.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn fetch(&mut self, wanted: Vec<String>) -> Result<(), StoreError> {
        let (prefixes, keys): (Vec<String>, Vec<String>) =
            wanted.into_iter().partition(|key| key.ends_with('/'));
        let (store, known) = (self.store, &self.fetched);
        let keys = keys.into_iter().filter(|key| !known.records.contains_key(key));
        let records: Vec<_> = keys
            .map(|key| async move {
                let found = store.get(&key, Version::ABSENT).await?;
                Ok::<_, StoreError>((key, found))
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
        self.fetched.records.extend(records);
        self.fetched.keys.extend(lists);
        Ok(())
    }

    async fn found(&self, key: &str) -> Result<Option<Record>, StoreError> {
        match self.fetched.records.get(key) {
            Some(fetched) => Ok(fetched.clone()),
            None => self.store.get(key, Version::ABSENT).await,
        }
    }

    /// The keys under a prefix, which ends with a slash.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn keys_under(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        match self.fetched.keys.get(prefix) {
            Some(fetched) => Ok(fetched.clone()),
            None => scan_keys(self.store, Scan::under(prefix)).await,
        }
    }

    /// A record with its version, if it is there. The change does not replace it.
    ///
    /// # Errors
    /// Those of the store, also when this program cannot read the record.
    pub async fn look<E: Entity>(&self, key: &str) -> Result<Option<(Version, E)>, StoreError> {
        let found = self.found(key).await?;
        found.map(|found| Ok((found.version, found.decode()?))).transpose()
    }

    /// A record with its version, if it is there.
    ///
    /// # Errors
    /// Those of the store, also when this program cannot read the record.
    pub async fn read<E: Entity>(&mut self, key: &str) -> Result<Option<(Version, E)>, StoreError> {
        let Some(found) = self.found(key).await? else { return Ok(None) };
        let record = found.decode()?;
        self.seen.insert(found.key, found.value);
        Ok(Some((found.version, record)))
    }

    /// Creates a record, which is not there yet.
    ///
    /// # Errors
    /// [`CommitError::TooMuch`] when the commit is full.
    pub fn create<E: Entity>(&mut self, key: String, record: &E) -> Result<(), CommitError> {
        self.replace(key, Version::ABSENT, record)
    }

    /// Replaces the record that was read. What a newer program has put into that stays.
    ///
    /// # Errors
    /// [`CommitError::TooMuch`] when the commit is full.
    pub fn replace<E: Entity>(
        &mut self,
        key: String,
        version: Version,
        record: &E,
    ) -> Result<(), CommitError> {
        // Whoever asks for thousands of things is not kept busy with them.
        if self.operations() >= OPERATIONS_MAX {
            return Err(CommitError::TooMuch);
        }
        let value = match self.seen.get(&key) {
            Some(before) => metadata_store::rewrite(&key, record, before)?,
            None => encode(record)?,
        };
        self.keep(key.clone(), version);
        self.commit.writes.push(Write::Put { key, value });
        Ok(())
    }

    /// Writes a record, whatever there is, that changes only together with one that is compared.
    ///
    /// # Errors
    /// When JSON cannot hold it.
    pub fn put_along<E: Entity>(&mut self, key: String, record: &E) -> Result<(), CommitError> {
        let value = encode(record)?;
        self.commit.writes.push(Write::Put { key, value });
        Ok(())
    }

    /// Deletes the record that was read.
    pub fn delete(&mut self, key: String, version: Version) {
        self.keep(key.clone(), version);
        self.delete_along(key);
    }

    /// Deletes a record that changes only together with one that is compared.
    pub fn delete_along(&mut self, key: String) {
        self.commit.writes.push(Write::Delete { key });
    }

    /// Leaves a record as it was read. If it is not so any more, the change is decided anew.
    pub fn keep(&mut self, key: String, version: Version) {
        self.commit.compares.push(Compare { key, version });
    }

    /// Makes sure that there is still nothing under a prefix.
    pub fn keep_empty(&mut self, prefix: String) {
        self.commit.nothing_under.push(prefix);
    }

    /// Whether the commit writes or deletes the record of this key.
    pub fn writes(&self, key: &str) -> bool {
        self.write(key).is_some()
    }

    /// The record that the commit itself puts there, if it does.
    ///
    /// # Errors
    /// When it is one of another kind.
    pub fn written<E: Entity>(&self, key: &str) -> Result<Option<E>, StoreError> {
        match self.write(key) {
            Some(Write::Put { value, .. }) => decode(key, value).map(Some),
            _ => Ok(None),
        }
    }

    fn write(&self, key: &str) -> Option<&Write> {
        self.commit.writes.iter().find(|write| write.key() == key)
    }

    /// Whether the commit compares the record of this key.
    pub fn keeps(&self, key: &str) -> bool {
        self.commit.compares.iter().any(|compare| compare.key == key)
    }

    /// Whether so many compares and writes fit in, of the 1,000 that a commit takes.
    pub fn has_room_for(&self, operations: usize) -> bool {
        self.operations() + 2 * self.names.len() + operations <= OPERATIONS_MAX
    }

    fn operations(&self) -> usize {
        let Commit { compares, nothing_under, writes, .. } = &self.commit;
        compares.len() + nothing_under.len() + writes.len()
    }

    /// Who has a name after the change, to be changed in place. `key` is the name's, whose record is a [`NameRecord`].
    ///
    /// # Errors
    /// Those of the store.
    pub async fn holders(&mut self, key: &str) -> Result<&mut Vec<Uuid>, CommitError> {
        let holders = match self.names.remove(key) {
            Some(known) => known,
            None => {
                let (version, NameRecord { ids }) = self.read(key).await?.unwrap_or_default();
                Holders { version, before: ids.clone(), after: ids }
            }
        };
        Ok(&mut self.names.entry(key.to_owned()).or_insert(holders).after)
    }

    /// The same for who only wants to know. Somebody else may change it before the commit.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn named(&self, key: &str) -> Result<Vec<Uuid>, StoreError> {
        if let Some(known) = self.names.get(key) {
            return Ok(known.after.clone());
        }
        let found = self.look::<NameRecord>(key).await?;
        Ok(found.map(|(_, names)| names.ids).unwrap_or_default())
    }

    /// Moves a resource from one name to another; an empty name stands for none. `key` gives a name's index key. Returns whether
    /// another resource already has the new name.
    ///
    /// # Errors
    /// Those of the store.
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
            let bytes_before = match self.seen.get(key) {
                Some(value) => Some(key.len() + value.len()),
                None => existing.contains(key).then_some(key.len()),
            };
            WriteSize { key, bytes_before, bytes_after }
        })
    }

    /// The whole commit.
    pub(crate) fn finish(mut self) -> Result<Commit, CommitError> {
        for (key, Holders { version, before, after }) in mem::take(&mut self.names) {
            if before == after {
                self.keep(key, version);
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

/// A record with its version, if it is there.
///
/// # Errors
/// Those of the store, also when this program cannot read the record.
pub async fn read<E: Entity>(store: &LazyStore, key: &str) -> Result<Option<(Version, E)>, StoreError> {
    let found = store.get(key, Version::ABSENT).await?;
    found.map(|found| Ok((found.version, found.decode()?))).transpose()
}
