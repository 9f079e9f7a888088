//! Opens a service's metadata store.

use std::sync::Arc;

use metadata_store::{
    Credentials, LazyStore, MetadataConfig, MetadataStore, Namespace, OpenError, StoreGuard,
};
use photon_runtime::{Condition, Context, errors::chain};

use crate::credentials;

/// Opens the metadata store in the background. Until it is open, the process is not ready and calls fail.
pub fn attach(config: MetadataConfig, namespace: Namespace, store: LazyStore, context: &Context) {
    let credentials = credentials(context);
    spawn(context, config.data_dir.is_some(), |condition| async move {
        store.open(&config, namespace, &credentials, |error| report(&condition, error)).await
    });
}

/// Like [`attach`], but uses the service's `open` function. The process exits if the guard rejects the store.
pub fn attach_guarded<F>(
    guard: StoreGuard,
    open: fn(MetadataConfig, Credentials) -> F,
    store: LazyStore,
    context: &Context,
) where
    F: Future<Output = Result<Arc<dyn MetadataStore>, OpenError>> + Send + 'static,
{
    let credentials = credentials(context);
    spawn(context, guard.config().data_dir.is_some(), |condition| async move {
        let backend = guard.open(open, &credentials, |error| report(&condition, error)).await?;
        store.attach(backend);
        Ok(())
    });
}

fn spawn<F>(context: &Context, is_embedded: bool, open: impl FnOnce(Arc<Condition>) -> F)
where
    F: Future<Output = Result<(), OpenError>> + Send + 'static,
{
    let condition = Arc::new(context.health.condition("metadata"));
    condition.not_ready("the metadata store is not open yet");
    let opening = Box::pin(open(Arc::clone(&condition)));
    let shutdown = context.tasks.shutdown();
    let takeover = context.takeover.clone();
    context.tasks.spawn_critical("metadata store", async move {
        // Only one process at a time can open an embedded store.
        if is_embedded {
            shutdown.run_until_cancelled(takeover.old_is_gone()).await;
        }
        if let Some(result) = shutdown.run_until_cancelled(opening).await {
            result?;
            condition.ok();
            shutdown.cancelled().await;
        }
        Ok::<(), OpenError>(())
    });
}

fn report(condition: &Condition, error: &OpenError) {
    tracing::warn!(error = %chain(error), "metadata store is not open; trying again");
    condition.not_ready(chain(error).to_string());
}
