//! Makes the nodes accept restored records, whichever database they used before.

use anyhow::{Context as _, Result};
use metadata_store::SERVICES;

use crate::backup::stores::{Store, Stores};

/// Marks each namespace that has an identity as restored. A backup of an earlier release gets its identities
/// here.
pub(super) async fn mark_restored(stores: &Stores<'_>) -> Result<()> {
    for namespace in SERVICES.into_iter().chain([photon_projects::NAMESPACE]) {
        if *stores.store_for(namespace) != Store::External {
            let store = stores.open(namespace.prefix).await?;
            let result = metadata_store::mark_restored(store.as_ref(), namespace).await;
            result.with_context(|| format!("cannot mark the records of {} as restored", namespace.name))?;
        }
    }
    Ok(())
}
