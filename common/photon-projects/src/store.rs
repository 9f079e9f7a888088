//! Opens a service's metadata store.

use std::{sync::Arc, time::Duration};

use metadata_store::{
    Credentials, LazyStore, MetadataConfig, MetadataStore, Namespace, OpenError, StoreGuard, WrongDatabase,
};
use photon_runtime::{Condition, Context, Health, errors::chain};
use tokio::{sync::watch, time::timeout};

use crate::credentials;

/// The name of the warning that a process refuses its database. `photon up` and `photon doctor` know it.
const DATABASE_NOTICE: &str = "database";

/// A restore in place briefly empties the database, which is not worth a warning.
const NOTICE_DELAY: Duration = Duration::from_secs(3);

/// Opens the metadata store in the background. Until it is open, the process is not ready and calls fail.
pub fn attach(config: MetadataConfig, namespace: Namespace, store: LazyStore, context: &Context) {
    let credentials = credentials(context);
    spawn(context, config.data_dir.is_some(), |condition| async move {
        store.open(&config, namespace, &credentials, |error| report(&condition, error)).await
    });
}

/// Like [`attach`], but uses the service's `open` function. The process exits if the guard finds the records
/// in another store.
pub fn attach_guarded<F>(
    guard: StoreGuard,
    open: fn(MetadataConfig, Credentials) -> F,
    store: LazyStore,
    context: &Context,
) where
    F: Future<Output = Result<Arc<dyn MetadataStore>, OpenError>> + Send + 'static,
{
    let credentials = credentials(context);
    supervise_guard(&guard, context);
    spawn(context, guard.config().data_dir.is_some(), |condition| async move {
        let backend = guard.open(open, &credentials, |error| report(&condition, error)).await?;
        store.attach(backend);
        Ok(())
    });
}

/// Runs a guard's background work: it remembers FlareDB's nodes, and warns while it refuses the database.
pub fn supervise_guard(guard: &StoreGuard, context: &Context) {
    let nodes = guard.remember_nodes();
    let refusals = report_refusals(guard.refusals(), context.health.clone());
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn("store guard", async move {
        shutdown.run_until_cancelled(async { tokio::join!(nodes, refusals) }).await;
    });
}

async fn report_refusals(mut refusals: watch::Receiver<Option<WrongDatabase>>, health: Health) {
    while refusals.wait_for(Option::is_some).await.is_ok() {
        match timeout(NOTICE_DELAY, refusals.wait_for(Option::is_none)).await {
            Ok(Ok(_)) => continue,
            Ok(Err(_closed)) => return,
            Err(_elapsed) => {}
        }
        let notice = health.notice(DATABASE_NOTICE);
        loop {
            let Some(refusal) = refusals.borrow_and_update().clone() else { break };
            notice.warn(refusal.problem, refusal.fix);
            if refusals.changed().await.is_err() {
                return;
            }
        }
        notice.ok();
    }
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
