//! The records of a cloud as a writer of backups. A restore in place keeps them, and a new host clears them.

use anyhow::Result;
use metadata_store::{Commit, Entity, Write, encode};
use photon_projects::layout::control::BACKUPS;

use super::stores::Stores;

fn key_of(name: &str) -> String {
    format!("{BACKUPS}writer/{name}")
}

/// Returns the default if the record does not exist.
pub(super) async fn read<E: Entity + Default>(stores: &Stores<'_>, name: &str) -> Result<E> {
    Ok(stores.read(&key_of(name)).await?.into_values().next().unwrap_or_default())
}

pub(super) async fn write(stores: &Stores<'_>, name: &str, record: &impl Entity) -> Result<()> {
    commit(stores, Write::Put { key: key_of(name), value: encode(record)? }).await
}

pub(super) async fn delete(stores: &Stores<'_>, name: &str) -> Result<()> {
    commit(stores, Write::Delete { key: key_of(name) }).await
}

pub(super) async fn clear(stores: &Stores<'_>) -> Result<()> {
    for key in stores.keys(&key_of("")).await? {
        commit(stores, Write::Delete { key }).await?;
    }
    Ok(())
}

async fn commit(stores: &Stores<'_>, write: Write) -> Result<()> {
    stores.open(BACKUPS).await?.commit(Commit { writes: vec![write], ..Commit::default() }).await?;
    Ok(())
}
