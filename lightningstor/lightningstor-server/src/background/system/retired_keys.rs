//! Keeps replaced keys of the system project deleted. A node that was off still presents its old key for
//! recreation, and a restore brings the key's record back.

use metadata_store::{Commit, Entity, MetadataStore as _, StoreError, Version, Write, encode};
use serde::{Deserialize, Serialize};

use crate::{background::access_keys, commits::CommitError, metadata::keys, objects::Objects};

#[derive(Serialize, Deserialize)]
struct RetiredKeyRecord {}

impl Entity for RetiredKeyRecord {
    const KIND: &'static str = "RetiredKey";
    const SCHEMA: u32 = 1;
}

pub(crate) async fn contains(objects: &Objects, id: &str) -> Result<bool, StoreError> {
    Ok(objects.store.get(&keys::retired_key(id), Version::ABSENT).await?.is_some())
}

/// Marks a key as retired, and deletes it.
pub(crate) async fn add(objects: &Objects, id: &str) -> Result<(), CommitError> {
    let mark = Write::Put { key: keys::retired_key(id), value: encode(&RetiredKeyRecord {})? };
    objects.store.commit(Commit { writes: vec![mark], ..Commit::default() }).await?;
    delete_all(objects).await
}

/// Deletes the retired keys that exist.
pub(crate) async fn delete_all(objects: &Objects) -> Result<(), CommitError> {
    let mut marks = objects.store.stream_under(keys::RETIRED_KEYS);
    while let Some(mark) = marks.try_next().await? {
        let key = keys::access_key(mark.key.trim_start_matches(keys::RETIRED_KEYS));
        while let Some(entry) = objects.store.get(&key, Version::ABSENT).await? {
            match access_keys::delete(objects, entry).await {
                // Another process has deleted or changed it.
                Ok(()) | Err(CommitError::Conflict(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}
