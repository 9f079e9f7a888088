//! Adds resources' names to the audit log, so that a change by ID can be found by name.

use metadata_store::{LazyStore, MetadataStore as _, StoreError, Version};
use photon_runtime::audit;
use serde::Deserialize;

#[derive(Deserialize)]
struct Envelope {
    record: Named,
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

/// Adds the name of the resource at `key`, if it has one, to the current call's entry. Reads nothing unless
/// the call is a change. The caller must be allowed to see the resource.
///
/// # Errors
/// If the store cannot be read.
pub async fn audit_name(store: &LazyStore, kind: &str, key: &str) -> Result<(), StoreError> {
    let call = audit::current();
    if call.is_change()
        && let Some(entry) = store.get(key, Version::ABSENT).await?
        && let Ok(Envelope { record }) = serde_json::from_slice(&entry.value)
    {
        call.add_resource(&kind.to_lowercase().replace(' ', "_"), &record.name);
    }
    Ok(())
}
