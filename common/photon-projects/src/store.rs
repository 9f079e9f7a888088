//! Opens a service's metadata store.

use metadata_store::{LazyStore, MetadataConfig, Namespace, OpenError};
use photon_runtime::{Context, errors::chain};

use crate::credentials;

/// Opens the metadata store beside everything else. Until it is open, the process is not ready, and calls are told so.
pub fn attach(config: MetadataConfig, namespace: Namespace, store: LazyStore, context: &Context) {
    let (shutdown, credentials) = (context.tasks.shutdown(), credentials(context));
    let condition = context.health.condition("metadata");
    condition.not_ready("the metadata store is not open yet");
    let takeover = context.takeover.clone();
    context.tasks.spawn_critical("metadata store", async move {
        // One process at a time has a folder of records open.
        if config.data_dir.is_some() {
            shutdown.run_until_cancelled(takeover.old_is_gone()).await;
        }
        let away = |error: &OpenError| {
            tracing::warn!(error = %chain(error), "metadata store is not open; trying again");
            condition.not_ready(chain(error).to_string());
        };
        let opening = store.open(&config, namespace, &credentials, away);
        let opened = shutdown.run_until_cancelled(opening).await;
        if let Some(opened) = opened {
            opened?;
            condition.ok();
            shutdown.cancelled().await;
        }
        Ok::<(), OpenError>(())
    });
}
