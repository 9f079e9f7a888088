//! Schedules the transfers of one bucket. Small and large objects have a lane each, which reads the queue in
//! passes from its first key to its last while its transfers run.

use std::{convert::Infallible, sync::Arc, time::Duration};

use lightningstor_client::S3;
use metadata_store::{MetadataStore as _, Scan};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    ReplicationError,
    queue::BATCH_MAX,
    target,
    worker::{RETRY_MS_MAX, Worker, describe},
};
use crate::{clock, metadata::keys, objects::outbox::Entry};

const CONCURRENCY: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STALL_INTERVAL: Duration = Duration::from_secs(5);
/// The retry delay while the target is unavailable.
const BACKOFF: Duration = Duration::from_secs(3);

/// Runs both lanes until it is aborted, which is safe at any point.
pub(super) async fn run(worker: Worker) {
    let worker = Arc::new(worker);
    let lane = |is_large| Lane { worker: Arc::clone(&worker), is_large, transfers: JoinSet::new() };
    tokio::join!(lane(false).run(), lane(true).run());
}

struct Lane {
    worker: Arc<Worker>,
    /// The other lane also queues the existing objects and records the lag.
    is_large: bool,
    transfers: JoinSet<Result<(), ReplicationError>>,
}

impl Lane {
    async fn run(mut self) {
        let mut last_error = String::new();
        loop {
            let Err(error) = Box::pin(self.replicate()).await;
            let error = describe(&error);
            if error != last_error {
                tracing::warn!(bucket = self.worker.bucket.name, error, "replication failed; retrying");
                last_error.clone_from(&error);
            }
            // If this fails too, the lag still shows the problem.
            drop(self.worker.update(Vec::new(), |record| record.error = Some(error)).await);
            sleep(BACKOFF).await;
        }
    }

    async fn replicate(&mut self) -> Result<Infallible, ReplicationError> {
        let client = Arc::new(target::connect(&self.worker.target, self.worker.objects.catalog.sealing())?);
        target::probe(&self.worker.target, &client).await?;
        // Failures during the outage are outdated, and their keys are still queued.
        while self.transfers.try_join_next().is_some() {}
        self.worker.update(Vec::new(), |record| record.error = None).await?;
        let worker = Arc::clone(&self.worker);
        let is_large = self.is_large;
        tokio::select! {
            result = self.drain(&client) => result,
            result = watch_target(&worker, &client), if !is_large => result,
        }
    }

    async fn drain(&mut self, client: &Arc<S3>) -> Result<Infallible, ReplicationError> {
        loop {
            let is_scanning = !self.is_large && self.worker.queue_existing().await?;
            let pass_start = Instant::now();
            if !self.pass(client).await? && !is_scanning {
                // A long queue of waiting objects must not keep the metadata store busy.
                sleep(POLL_INTERVAL + pass_start.elapsed() * 4).await;
            }
            while let Some(result) = self.transfers.try_join_next() {
                result??;
            }
        }
    }

    /// Starts a transfer for each entry of this lane that is due. Returns whether there were any.
    async fn pass(&mut self, client: &Arc<S3>) -> Result<bool, ReplicationError> {
        let pass_start = clock::unix_ms();
        let mut scan = Scan { limit: BATCH_MAX, ..Scan::under(keys::replication_queue(self.worker.id)) };
        let mut behind_since = self.worker.oldest_in_flight();
        let mut has_started = false;
        loop {
            // No page token: its revision could be compacted during a long transfer.
            let page = self.worker.objects.store.page(&scan, None).await?;
            for record in page.records {
                let entry: Entry = record.decode()?;
                behind_since = Some(behind_since.unwrap_or(pass_start).min(entry.unix_ms));
                if entry.is_large != self.is_large || !is_due(&entry, clock::unix_ms()) {
                    continue;
                }
                if !has_started && !self.is_large {
                    self.record_lag(|recorded| recorded.or(behind_since)).await?;
                }
                has_started |= self.start(client, record.key, entry.unix_ms).await?;
            }
            let Some(next) = page.next else { break };
            scan.from = next.start().to_vec().into();
        }
        if !self.is_large {
            self.record_lag(|_| behind_since).await?;
        }
        Ok(has_started)
    }

    async fn record_lag(
        &self,
        behind_since: impl FnOnce(Option<u64>) -> Option<u64>,
    ) -> Result<(), ReplicationError> {
        let update = self.worker.update(Vec::new(), |record| {
            if record.scan_after.is_none() {
                record.behind_since_unix_ms = behind_since(record.behind_since_unix_ms);
            }
        });
        update.await
    }

    /// Waits for a free slot and starts a transfer. Returns false if the key is already in flight.
    async fn start(&mut self, client: &Arc<S3>, key: String, unix_ms: u64) -> Result<bool, ReplicationError> {
        if self.worker.in_flight.lock().contains_key(&key) {
            return Ok(false);
        }
        if self.transfers.len() >= CONCURRENCY
            && let Some(result) = self.transfers.join_next().await
        {
            result??;
        }
        if self.worker.in_flight.lock().insert(key.clone(), unix_ms).is_some() {
            return Ok(false);
        }
        let claim = Claim { worker: Arc::clone(&self.worker), key };
        let client = Arc::clone(client);
        let is_large = self.is_large;
        self.transfers.spawn(async move { claim.worker.attempt(&client, &claim.key, is_large).await });
        Ok(true)
    }
}

/// Probes the target while a transfer is slow. The transfer's own retries would hide an outage for a minute.
async fn watch_target(worker: &Worker, client: &S3) -> Result<Infallible, ReplicationError> {
    loop {
        let oldest = worker.oldest_in_flight();
        sleep(STALL_INTERVAL).await;
        if oldest.is_some() && oldest == worker.oldest_in_flight() {
            target::probe(&worker.target, client).await?;
        }
    }
}

/// Keeps a queue key in [`Worker::in_flight`], so that its changes reach the target in order.
struct Claim {
    worker: Arc<Worker>,
    key: String,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.worker.in_flight.lock().remove(&self.key);
    }
}

/// A retry time beyond the longest delay was set by a wrong clock, and is ignored.
fn is_due(entry: &Entry, now_ms: u64) -> bool {
    let waiting = now_ms + 1..=now_ms + RETRY_MS_MAX;
    entry.failure.as_ref().is_none_or(|failure| !waiting.contains(&failure.retry_unix_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::outbox::Failure;

    #[test]
    fn retry_time_of_a_fast_clock_is_ignored() {
        for (retry_unix_ms, expected) in [(1_000, true), (3_000, false), (86_400_000, true)] {
            let failure = Some(Failure { error: String::new(), retry_unix_ms });
            assert_eq!(is_due(&Entry { failure, ..Entry::default() }, 1_000), expected);
        }
    }
}
