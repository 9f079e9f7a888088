//! A collection of records of one kind, with a secondary index. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

/// A record with a secondary index key, such as its node.
pub(crate) trait Grouped {
    /// The index key.
    type Group: Clone + Ord + fmt::Debug;

    /// Returns the record's index key, if it has one.
    fn group(&self) -> Option<&Self::Group>;

    /// Returns all index keys. Override this for records with several.
    fn groups(&self) -> impl Iterator<Item = &Self::Group> {
        self.group().into_iter()
    }
}

/// Records of one kind.
pub(crate) struct Records<T: Grouped> {
    all: BTreeMap<Uuid, Arc<T>>,
    groups: BTreeMap<T::Group, BTreeSet<Uuid>>,
}

impl<T: Grouped> Records<T> {
    pub(crate) fn get(&self, id: Uuid) -> Option<&Arc<T>> {
        self.all.get(&id)
    }

    /// Returns the records in a group, ordered by ID.
    pub(crate) fn in_group(&self, group: &T::Group) -> impl Iterator<Item = (Uuid, &Arc<T>)> {
        let ids = self.groups.get(group).into_iter().flatten();
        ids.filter_map(|id| Some((*id, self.all.get(id)?)))
    }

    pub(super) fn put(&mut self, id: Uuid, record: Arc<T>) {
        self.remove(id);
        for group in record.groups() {
            self.groups.entry(group.clone()).or_default().insert(id);
        }
        self.all.insert(id, record);
    }

    pub(super) fn remove(&mut self, id: Uuid) {
        let Some(record) = self.all.remove(&id) else { return };
        for group in record.groups() {
            let Some(ids) = self.groups.get_mut(group) else { continue };
            ids.remove(&id);
            if ids.is_empty() {
                self.groups.remove(group);
            }
        }
    }
}

impl<T: Grouped> Clone for Records<T> {
    fn clone(&self) -> Self {
        Self { all: self.all.clone(), groups: self.groups.clone() }
    }
}

impl<T: Grouped> Default for Records<T> {
    fn default() -> Self {
        Self { all: BTreeMap::new(), groups: BTreeMap::new() }
    }
}

impl<T: Grouped> fmt::Debug for Records<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").field("all", &self.all.len()).finish_non_exhaustive()
    }
}

impl<T: Grouped + Serialize> Serialize for Records<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.all.iter().map(|(id, record)| (id, &**record)))
    }
}

impl<'de, T: Grouped + Deserialize<'de>> Deserialize<'de> for Records<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut records = Self::default();
        for (id, record) in BTreeMap::<Uuid, T>::deserialize(deserializer)? {
            records.put(id, Arc::new(record));
        }
        Ok(records)
    }
}
