//! Status reports of the node and its instances.
//!
//! Changed statuses are written in the background. A status that completes an operation is written
//! immediately, because clients wait for it. Progress updates are delayed briefly and batched. Only this node
//! writes these records, so the writes are unconditional.

mod host;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, StoreError, Write, decode, encode};
use parking_lot::Mutex;
use photon_records::unix_ms;
use photon_runtime::errors::chain;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use self::host::{capacity, publish_host};
use crate::metadata::{
    ServiceStore, keys,
    records::{GuestRecord, GuestState},
};

/// How long non-urgent updates are collected before they are written.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of records per commit.
const RECORDS_MAX: usize = 500;
/// Delay before retrying after a store error.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between comparisons with the stored reports.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);

/// The latest status of each instance. `None` means that its stored status must be deleted.
type LatestStatuses = BTreeMap<Uuid, Option<GuestRecord>>;
/// The statuses known to be in the store.
type StoredStatuses = BTreeMap<Uuid, GuestRecord>;

/// Collects this node's instance statuses and writes them to the store. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reports(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    latest: Mutex<LatestStatuses>,
    /// The instances whose QEMU does not answer, with the message that replaces their own.
    unresponsive: Mutex<BTreeMap<Uuid, &'static str>>,
    /// Why running instances could not fail over. A status without a message of its own gets this one.
    failover_warnings: Mutex<BTreeMap<Uuid, String>>,
    /// Notified of an update that can be batched.
    changed: Notify,
    /// Notified of an update that must be written immediately.
    urgent: Notify,
}

impl Reports {
    /// Sets an instance's status. `since_unix_ms` is filled in when the status is written.
    pub(crate) fn set_status(&self, instance: Uuid, guest: GuestRecord) {
        let mut latest = self.0.latest.lock();
        let previous = latest.get(&instance).and_then(Option::as_ref);
        if previous == Some(&guest) {
            return;
        }
        let is_urgent = previous.map_or(0, |previous| previous.generation) != guest.generation;
        latest.insert(instance, Some(guest));
        let notify = if is_urgent { &self.0.urgent } else { &self.0.changed };
        notify.notify_one();
    }

    /// Updates the message and progress of an instance's current operation.
    pub(crate) fn progress(&self, instance: Uuid, reason: &str, percent: u8) {
        let previous = self.0.latest.lock().get(&instance).cloned().flatten();
        // The reason for a failure stays visible until a retry succeeds.
        if let Some(previous) = previous.filter(|previous| previous.state != GuestState::Failed) {
            self.set_status(instance, GuestRecord { reason: reason.to_owned(), percent, ..previous });
        }
    }

    /// Sets the instances whose QEMU does not answer. Their workers may be blocked, and cannot report that.
    pub(crate) fn set_unresponsive(&self, reasons: BTreeMap<Uuid, &'static str>) {
        let mut unresponsive = self.0.unresponsive.lock();
        if *unresponsive != reasons {
            *unresponsive = reasons;
            self.0.changed.notify_one();
        }
    }

    pub(crate) fn set_failover_warnings(&self, warnings: BTreeMap<Uuid, String>) {
        let mut current = self.0.failover_warnings.lock();
        if *current != warnings {
            *current = warnings;
            self.0.changed.notify_one();
        }
    }

    /// Returns the statuses to store.
    fn current(&self) -> LatestStatuses {
        let mut statuses = self.0.latest.lock().clone();
        for (id, warning) in self.0.failover_warnings.lock().iter() {
            if let Some(Some(guest)) = statuses.get_mut(id)
                && guest.state == GuestState::Running
                && guest.reason.is_empty()
            {
                guest.reason.clone_from(warning);
            }
        }
        for (id, reason) in self.0.unresponsive.lock().iter() {
            if let Some(Some(guest)) = statuses.get_mut(id) {
                guest.is_unresponsive = true;
                (*reason).clone_into(&mut guest.reason);
            }
        }
        statuses
    }

    /// Returns the reason if an instance has failed.
    pub(crate) fn failure(&self, instance: Uuid) -> Option<String> {
        let guest = self.0.latest.lock().get(&instance).cloned().flatten()?;
        (guest.state == GuestState::Failed).then_some(guest.reason)
    }

    /// Returns the number of instances whose latest status is `state`.
    pub(crate) fn count(&self, state: GuestState) -> u64 {
        self.0.latest.lock().values().flatten().map(|guest| u64::from(guest.state == state)).sum()
    }

    /// Queues the deletion of an instance's status.
    pub(crate) fn forget(&self, instance: Uuid) {
        self.0.latest.lock().insert(instance, None);
        self.0.changed.notify_one();
    }

    /// Writes status changes until `shutdown` is cancelled. An in-flight write is never cancelled, because it
    /// could then land after the next process's writes.
    pub(crate) async fn run_writer(&self, node: &str, store: &ServiceStore, shutdown: &CancellationToken) {
        shutdown.run_until_cancelled(store.opened()).await;
        while !shutdown.is_cancelled() {
            if let Err(error) = self.sync(node, store, shutdown).await {
                tracing::warn!(error = %chain(&error), "could not report instance status yet");
                shutdown.run_until_cancelled(sleep(RETRY_DELAY)).await;
            }
        }
    }

    /// Writes changes until the next resync or shutdown. First reads the stored statuses, which may come from
    /// an earlier process or from a write with an unknown outcome.
    async fn sync(
        &self,
        node: &str,
        store: &ServiceStore,
        shutdown: &CancellationToken,
    ) -> Result<(), StoreError> {
        let mut stored = read_stored(node, store).await?;
        let resync_at = Instant::now() + RESYNC_INTERVAL;
        loop {
            let batch = next_batch(&self.current(), &stored, unix_ms());
            if !batch.is_empty() {
                commit_or_use_reserve(node, &batch, &mut stored, store).await?;
                mark_stored(&mut stored, batch);
                continue;
            }
            self.0.latest.lock().retain(|id, guest| guest.is_some() || stored.contains_key(id));
            if self.0.latest.lock().is_empty() {
                // Without statuses there is nothing to compare, so the next resync waits for the first one.
                let change = shutdown.run_until_cancelled(self.wait_for_change()).await;
                if change.is_none() || Instant::now() >= resync_at {
                    return Ok(());
                }
                continue;
            }
            // Return periodically so that the stored statuses are read again: a restore of the store may have
            // brought back old ones.
            let next_change = timeout_at(resync_at, self.wait_for_change());
            if !matches!(shutdown.run_until_cancelled(next_change).await, Some(Ok(()))) {
                return Ok(());
            }
        }
    }

    async fn wait_for_change(&self) {
        let Shared { changed, urgent, .. } = &*self.0;
        tokio::select! {
            () = urgent.notified() => {}
            () = changed.notified() => tokio::select! {
                () = urgent.notified() => {}
                () = sleep(BATCH_DELAY) => {}
            }
        }
    }
}

/// Reads this node's stored statuses, including those that earlier processes wrote.
async fn read_stored(node: &str, store: &ServiceStore) -> Result<StoredStatuses, StoreError> {
    let mut stored = StoredStatuses::new();
    let mut records = store.stream_under(&keys::guests(node));
    while let Some(record) = records.try_next().await? {
        // Skip records that cannot be decoded, so that they are overwritten.
        stored.extend(keys::id_of(&record.key).zip(decode(&record.key, &record.value).ok()));
    }
    Ok(stored)
}

/// Returns the statuses that differ from the stored ones, each stamped with the time at which its state
/// began.
fn next_batch(
    latest: &LatestStatuses,
    stored: &StoredStatuses,
    now_unix_ms: u64,
) -> Vec<(Uuid, Option<GuestRecord>)> {
    let stamp_if_changed = |(id, guest): (&Uuid, &Option<GuestRecord>)| {
        let previous = stored.get(id);
        let guest = guest.clone().map(|guest| {
            let same_state = previous.filter(|previous| previous.state == guest.state);
            let since_unix_ms = same_state.map_or(now_unix_ms, |previous| previous.since_unix_ms);
            GuestRecord { since_unix_ms, ..guest }
        });
        (guest.as_ref() != previous).then_some((*id, guest))
    };
    latest.iter().filter_map(stamp_if_changed).take(RECORDS_MAX).collect()
}

/// Commits a batch. If a full database refuses it, the updates in it still pass, because `vm stop` waits for one.
async fn commit_or_use_reserve(
    node: &str,
    batch: &[(Uuid, Option<GuestRecord>)],
    stored: &mut StoredStatuses,
    store: &ServiceStore,
) -> Result<(), StoreError> {
    let result = commit_batch(node, batch, None, store).await;
    if matches!(result, Err(StoreError::NoSpace { .. })) {
        let updates: Vec<_> = batch.iter().filter(|(id, _)| stored.contains_key(id)).cloned().collect();
        if !updates.is_empty() {
            commit_batch(node, &updates, Some(keys::frees_space()), store).await?;
            let is_complete = updates.len() == batch.len();
            mark_stored(stored, updates);
            if is_complete {
                return Ok(());
            }
        }
    }
    result
}

async fn commit_batch(
    node: &str,
    batch: &[(Uuid, Option<GuestRecord>)],
    also_delete: Option<String>,
    store: &ServiceStore,
) -> Result<(), StoreError> {
    let write = |(id, guest): &(Uuid, Option<GuestRecord>)| -> Result<Write, StoreError> {
        let key = keys::guest(node, *id);
        Ok(match guest {
            Some(guest) => Write::Put { key, value: encode(guest)? },
            None => Write::Delete { key },
        })
    };
    let mut writes: Vec<Write> = batch.iter().map(write).collect::<Result<_, _>>()?;
    writes.extend(also_delete.map(|key| Write::Delete { key }));
    store.commit(Commit { writes, ..Commit::default() }).await?;
    Ok(())
}

fn mark_stored(stored: &mut StoredStatuses, batch: Vec<(Uuid, Option<GuestRecord>)>) {
    for (id, guest) in batch {
        match guest {
            Some(guest) => drop(stored.insert(id, guest)),
            None => drop(stored.remove(&id)),
        }
    }
}

#[cfg(test)]
mod tests;
