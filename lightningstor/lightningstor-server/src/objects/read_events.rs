//! Queues the events of reads. Unlike a change, a read succeeds without its event, which is then counted as
//! dropped.

use std::time::Duration;

use futures::future::join_all;
use metadata_store::Compare;
use photon_runtime::errors::chain;
use tokio::time::timeout;
use uuid::Uuid;

use super::{ATTEMPTS_MAX, ObjectError, Objects, events::Event};
use crate::{
    catalog::Bucket,
    commits::{Change, CommitError},
    metadata::{head::Head, keys},
};

/// The longest time that a read waits for its event to be stored.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Objects {
    /// Queues the event of a read. Each webhook has its own change, so a full queue affects no other.
    pub(crate) async fn record_read(&self, bucket: &Bucket, key: &str, name: &'static str, head: &Head) {
        let event = Event::on(name, head);
        let mut attempts = Vec::new();
        for webhook in event.webhooks(bucket, key) {
            attempts.push(timeout(TIMEOUT, self.queue_read(webhook, bucket.clone(), key, event)));
        }
        for outcome in join_all(attempts).await {
            let reason = match outcome {
                Ok(Ok(())) => continue,
                Ok(Err(ObjectError::EventQueueFull)) => "a webhook's queue is at least half full".to_owned(),
                Ok(Err(ObjectError::Commit(CommitError::OverBudget(_)))) => {
                    "the rest of the project's metadata budget is reserved for changes".to_owned()
                }
                Ok(Err(error)) => chain(&error).to_string(),
                Err(_elapsed) => "the metadata store is too slow".to_owned(),
            };
            self.budgets.read_events.record_drop(&bucket.name, &reason);
        }
    }

    async fn queue_read(
        &self,
        webhook: Uuid,
        mut bucket: Bucket,
        key: &str,
        event: Event<'_>,
    ) -> Result<(), ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            let mut change = Change::default();
            event.enqueue_for(webhook, &bucket, key, &mut change)?;
            if change.writes.is_empty() {
                return Ok(());
            }
            change.compares.push(Compare { key: keys::bucket(&bucket.name), version: bucket.version });
            let permit =
                self.budgets.admit_read_event(&bucket.record.project, webhook, change.footprint()).await?;
            let permit = permit.ok_or(ObjectError::EventQueueFull)?;
            let Err(error) = self.commits.commit(change).await else { return Ok(()) };
            permit.cancel();
            match error {
                CommitError::Conflict(_) => bucket = self.reload_bucket(&bucket).await?,
                error => return Err(ObjectError::in_bucket(&bucket, error)),
            }
        }
        Err(ObjectError::Contended)
    }
}
