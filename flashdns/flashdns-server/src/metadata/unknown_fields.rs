//! During a rolling upgrade, zones and record sets keep the fields that a newer process has given them.

use std::collections::HashSet;

use futures::future::try_join_all;
use metadata_store::{Commit, MetadataStore, StoreError, Version, Write, decode, rewrite};

use super::{
    projects::Account,
    records::{RecordSetRecord, ZoneRecord},
    settings::Settings,
};

const READ_CONCURRENCY: usize = 64;

/// Copies unknown fields from the stored records into the values that replace them. If a record changes in
/// the meantime, the commit's compare fails anyway.
pub(crate) async fn keep_unknown_fields(
    store: &impl MetadataStore,
    mut commit: Commit,
) -> Result<Commit, StoreError> {
    let existing = commit.compares.iter().filter(|compare| compare.version != Version::ABSENT);
    let existing: HashSet<&str> = existing.map(|compare| compare.key.as_str()).collect();
    for writes in commit.writes.chunks_mut(READ_CONCURRENCY) {
        let replacing = writes.iter_mut().filter(|write| existing.contains(write.key()));
        let merges: Vec<_> = replacing.map(|write| merge(store, write)).collect();
        try_join_all(merges).await?;
    }
    Ok(commit)
}

async fn merge(store: &impl MetadataStore, write: &mut Write) -> Result<(), StoreError> {
    let Write::Put { key, value } = write else { return Ok(()) };
    let Some(stored) = store.get(key, Version::ABSENT).await? else { return Ok(()) };
    if let Ok(zone) = decode::<ZoneRecord>(key, value) {
        *value = rewrite(key, &zone, &stored.value)?;
    } else if let Ok(set) = decode::<RecordSetRecord>(key, value) {
        *value = rewrite(key, &set, &stored.value)?;
    } else if let Ok(settings) = decode::<Settings>(key, value) {
        *value = rewrite(key, &settings, &stored.value)?;
    } else if let Ok(account) = decode::<Account>(key, value) {
        *value = rewrite(key, &account, &stored.value)?;
    }
    Ok(())
}
