//! Publishes this node's status record.
//!
//! The record is written at startup, so that callers know to wait for this node, and after every status
//! change. During a burst of changes the delay between writes grows. The record is informational: while the
//! metadata store is unavailable, the node keeps working and reports later.
//!
//! At shutdown the record is deleted so that callers stop waiting for the node, unless a successor process
//! takes over. If another party deletes the record because it considers the node permanently gone, the record
//! is recreated.

use std::{future::pending, time::Duration};

use metadata_store::{Commit, Entity, LazyStore, MetadataStore as _, Version, Write, encode};
use photon_runtime::{BoxError, Takeover, errors::chain, next_tick};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::unix_ms;

/// Under continuous changes, the delay between writes grows to at most this multiple of the base interval.
const BACKOFF_FACTOR_MAX: u32 = 20;
/// How often to check that the record still exists.
const EXISTENCE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Bounds each write, because it may delay shutdown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// A node's status record. Every schema version must have the fields `node` and `version`.
pub trait Machine: Entity + Clone + Default + Send + Sync + 'static {
    /// Returns the node's name in ChainFire.
    fn node(&self) -> &str;

    /// Returns the last revision that the node has applied.
    fn version(&self) -> Version;

    /// Creates a placeholder for a status record whose schema is too new for this version.
    fn newer(node: String, version: Version) -> Self;

    /// Returns the record with its write time set.
    #[must_use]
    fn stamped(self, unix_ms: u64) -> Self;
}

/// Keeps a node's status record in sync with `status` until the process starts draining.
///
/// `interval` is the minimum time between writes. While changes are rare, it bounds the reporting delay for a
/// command that waits for this node.
pub async fn report_status<M: Machine>(
    key: String,
    status: watch::Receiver<M>,
    interval: Duration,
    store: LazyStore,
    takeover: Takeover,
    draining: CancellationToken,
) {
    report_status_as(key, (status, M::clone), interval, store, takeover, draining).await;
}

/// Like [`report_status`], for a status of another type. `to_record` converts it only when the record is
/// written.
pub async fn report_status_as<S, M: Machine>(
    key: String,
    (mut status, to_record): (watch::Receiver<S>, impl Fn(&S) -> M),
    interval: Duration,
    store: LazyStore,
    takeover: Takeover,
    draining: CancellationToken,
) {
    let startup = async {
        store.opened().await;
        takeover.turn().await
    };
    let Some(_turn) = draining.run_until_cancelled(startup).await else { return };
    let mut backoff_factor = 1;
    let mut retry_delay = Duration::ZERO;
    loop {
        let status_record = to_record(&status.borrow_and_update()).stamped(unix_ms());
        if let Err(error) = put(&key, &status_record, &store).await {
            tracing::warn!(error = %chain(error.as_ref()), "could not report this node's status");
            status.mark_changed();
            retry_delay = (retry_delay * 2).clamp(interval, interval * BACKOFF_FACTOR_MAX);
        } else {
            retry_delay = Duration::ZERO;
        }
        // Only the wait is cancellable. A cancelled write could be applied after the final one.
        let next_report = async {
            sleep(retry_delay).await;
            backoff_factor = pause(status.clone(), interval, backoff_factor).await;
            let status_changed = async {
                if status.changed().await.is_err() {
                    // The sender is gone, so the status will not change again.
                    pending::<()>().await;
                }
            };
            tokio::select! {
                () = status_changed => {}
                () = wait_until_deleted(&key, &store) => {}
            }
        };
        if draining.run_until_cancelled(next_report).await.is_none() {
            break;
        }
    }
    if !takeover.is_superseded()
        && let Err(error) = commit(Write::Delete { key }, &store).await
    {
        tracing::warn!(error = %chain(error.as_ref()), "could not remove this node's record");
    }
}

/// Waits for up to `factor` intervals, and returns the next factor.
///
/// An interval without a change ends the backoff. A client that waits for each report before its next change
/// would otherwise look like a burst, and wait for the longest delay every time.
async fn pause<S>(mut recent: watch::Receiver<S>, interval: Duration, factor: u32) -> u32 {
    for _ in 0..factor {
        sleep(interval).await;
        if !recent.has_changed().unwrap_or_default() {
            return 1;
        }
        recent.mark_unchanged();
    }
    (factor * 2).min(BACKOFF_FACTOR_MAX)
}

/// Waits until the record has been deleted.
async fn wait_until_deleted(key: &str, store: &LazyStore) {
    loop {
        next_tick(EXISTENCE_CHECK_INTERVAL).await;
        if matches!(store.get(key, Version::ABSENT).await, Ok(None)) {
            return;
        }
    }
}

async fn put<M: Machine>(key: &str, record: &M, store: &LazyStore) -> Result<(), BoxError> {
    commit(Write::Put { key: key.to_owned(), value: encode(record)? }, store).await
}

/// Commits without a version check, because only this node writes its record.
async fn commit(write: Write, store: &LazyStore) -> Result<(), BoxError> {
    let commit = Commit { writes: vec![write], ..Commit::default() };
    timeout(WRITE_TIMEOUT, store.commit(commit)).await??;
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn single_change_ends_the_backoff() {
        let (sender, status) = watch::channel(());
        let start = Instant::now();
        sender.send_replace(());

        assert_eq!(pause(status, INTERVAL, BACKOFF_FACTOR_MAX).await, 1);
        assert_eq!(start.elapsed(), 2 * INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn continuous_changes_extend_the_backoff() {
        let (sender, status) = watch::channel(());
        let changes = async {
            for _ in 0..20 {
                sender.send_replace(());
                sleep(INTERVAL / 4).await;
            }
        };

        let (factor, ()) = tokio::join!(pause(status, INTERVAL, 4), changes);

        assert_eq!(factor, 8);
    }
}
