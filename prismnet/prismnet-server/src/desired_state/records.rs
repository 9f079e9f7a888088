//! Copy-on-write containers for records. Pure.

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use prismnet_fabric::PersistentMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

/// A copy-on-write map of one kind of record, by ID.
#[derive(Debug)]
pub(crate) struct Records<T>(PersistentMap<T>);

impl<T> Records<T> {
    pub(super) fn put(&mut self, id: Uuid, record: Arc<T>) {
        drop(self.0.insert(id, record));
    }

    pub(super) fn remove(&mut self, id: Uuid) {
        drop(self.0.remove(&id));
    }
}

impl<T> Clone for Records<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Default for Records<T> {
    fn default() -> Self {
        Self(PersistentMap::default())
    }
}

impl<T> Deref for Records<T> {
    type Target = PersistentMap<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T: Serialize> Serialize for Records<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter().map(|(id, record)| (id, &**record)))
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Records<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let records = BTreeMap::<Uuid, T>::deserialize(deserializer)?;
        Ok(Self(records.into_iter().map(|(id, record)| (id, Arc::new(record))).collect()))
    }
}

/// A copy-on-write value. Comparing pointers shows whether it may have changed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shared<T>(Arc<T>);

impl<T: Clone> Shared<T> {
    pub(crate) fn edit(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }

    pub(crate) fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Serialize> Serialize for Shared<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        T::serialize(&self.0, serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(|value| Self(Arc::new(value)))
    }
}
