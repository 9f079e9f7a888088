//! The garbage collector. It deletes the rows of deleted zones, replaced generations and abandoned imports,
//! and stored idempotency responses that are older than a day.
//!
//! Rows are deleted only if a trash record lists them, and only after that record is marked as doomed, so
//! that a late import cannot claim them. A pass runs on demand and on a timer. Every step is idempotent, so
//! the next pass finishes a failed one.

use std::time::Duration;

use metadata_store::{MetadataStore as _, Record, Scan, StoreError, Version, Write};
use photon_runtime::errors::chain;
use tokio_util::sync::CancellationToken;

use crate::{
    clock,
    editor::new_commit,
    metadata::{
        ServiceStore, decode, keys,
        records::{DoneRecord, TrashRecord},
    },
    plan,
    primary::replays,
};

/// Maximum number of keys per commit.
const KEYS_MAX: usize = 500;

/// How long a response is kept for idempotent retries.
const RESPONSE_RETENTION_MS: i64 = 24 * 60 * 60 * 1000;

/// Time between passes, unless the sweeper is woken.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

/// Delay before a pass. It lets a list page in progress finish from the store's history, and lets consecutive
/// deletions share a pass.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

/// Runs a pass periodically and whenever `wake` is notified, until `shutdown`.
pub(crate) async fn run(
    store: ServiceStore,
    wake: std::sync::Arc<tokio::sync::Notify>,
    shutdown: CancellationToken,
) {
    shutdown.run_until_cancelled(store.opened()).await;
    loop {
        if let Some(Err(error)) = shutdown.run_until_cancelled(pass(&store, clock::unix_ms())).await {
            tracing::warn!(error = %chain(&error), "garbage collection failed; it will be retried");
        }
        let wait = async {
            let _elapsed = tokio::time::timeout(SWEEP_INTERVAL, wake.notified()).await;
            tokio::time::sleep(SETTLE_DELAY).await;
        };
        if shutdown.run_until_cancelled(wait).await.is_none() {
            return;
        }
    }
}

/// Runs one garbage collection pass.
///
/// # Errors
/// If a store operation fails. The next pass collects the rest.
pub async fn pass(store: &ServiceStore, now_ms: i64) -> Result<(), StoreError> {
    let mut records = store.stream(Scan { limit: KEYS_MAX, ..Scan::under(keys::TRASH) });
    while let Some(record) = records.try_next().await? {
        collect(store, &record, now_ms).await?;
    }
    delete_expired_responses(store, now_ms).await
}

/// No record is kept longer than a response, so a later deadline comes from a wrong clock.
fn is_due(due_unix_ms: i64, now_ms: i64) -> bool {
    let delay_max = Duration::from_millis(RESPONSE_RETENTION_MS.unsigned_abs());
    photon_records::is_due(due_unix_ms.unsigned_abs(), now_ms.unsigned_abs(), delay_max)
}

pub(crate) async fn collect(store: &ServiceStore, record: &Record, now_ms: i64) -> Result<(), StoreError> {
    let trash: TrashRecord = match decode(record) {
        Ok(trash) => trash,
        // Continue with the other records.
        Err(error) => {
            tracing::warn!(error = %chain(&error), "skipping an unreadable garbage collection record");
            return Ok(());
        }
    };
    if !is_due(trash.not_before_unix_ms, now_ms) && !trash.doomed {
        return Ok(());
    }
    let Some(version) = mark_doomed(store, record, &trash).await? else { return Ok(()) };
    for prefix in &trash.prefixes {
        delete_all(store, prefix).await?;
    }
    tracing::info!(prefixes = ?trash.prefixes, "deleted orphaned records");
    let compares = vec![plan::compare(record.key.clone(), version)];
    let result = store.commit(new_commit(compares, vec![Write::Delete { key: record.key.clone() }])).await;
    ignore_conflict(result).map(|_version| ())
}

/// Marks a trash record as doomed, so that no import can claim its rows. Returns `None` on a concurrent
/// change.
async fn mark_doomed(
    store: &ServiceStore,
    record: &Record,
    trash: &TrashRecord,
) -> Result<Option<Version>, StoreError> {
    if trash.doomed {
        return Ok(Some(record.version));
    }
    let doomed = TrashRecord { doomed: true, ..trash.clone() };
    let value = crate::metadata::encode(&doomed)?;
    let compares = vec![plan::compare(record.key.clone(), record.version)];
    let write = Write::Put { key: record.key.clone(), value };
    ignore_conflict(store.commit(new_commit(compares, vec![write])).await)
}

fn ignore_conflict(result: Result<Version, StoreError>) -> Result<Option<Version>, StoreError> {
    match result {
        Err(StoreError::Conflict(_)) => Ok(None),
        other => other.map(Some),
    }
}

async fn delete_all(store: &ServiceStore, prefix: &str) -> Result<(), StoreError> {
    loop {
        let page = store.scan(prefix, KEYS_MAX, None).await?;
        if page.records.is_empty() {
            return Ok(());
        }
        delete(store, page.records.into_iter().map(|record| record.key)).await?;
    }
}

async fn delete(store: &ServiceStore, keys: impl Iterator<Item = String>) -> Result<(), StoreError> {
    let writes: Vec<Write> = keys.map(|key| Write::Delete { key }).collect();
    if writes.is_empty() {
        return Ok(());
    }
    store.commit(new_commit(Vec::new(), writes)).await.map(|_version| ())
}

async fn delete_expired_responses(store: &ServiceStore, now_ms: i64) -> Result<(), StoreError> {
    let mut token = None;
    loop {
        let page = store.scan(keys::DONE, KEYS_MAX, token.as_ref()).await?;
        let expired = page.records.iter().filter(|record| {
            let is_update =
                record.key.rsplit('/').next().is_some_and(|id| id.starts_with(replays::ID_PREFIX));
            let retention_ms = if is_update { replays::REPLAY_WINDOW_MS } else { RESPONSE_RETENTION_MS };
            decode::<DoneRecord>(record)
                .is_ok_and(|response| is_due(response.at_unix_ms + retention_ms, now_ms))
        });
        delete(store, expired.map(|record| record.key.clone())).await?;
        token = page.next;
        if token.is_none() {
            return Ok(());
        }
    }
}
