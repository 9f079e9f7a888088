//! Keeps the events of reads from crowding out changes.
//!
//! A read's event is admitted only while its queue is less than half full, and smaller than the unused part of
//! the project's metadata budget. A process measures a queue, and takes a small part of the free slots as
//! credit. It measures again once those events are committed, so several processes exceed the half only slightly.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::{OwnedRwLockReadGuard, RwLock, watch},
    time::Instant,
};
use uuid::Uuid;

use super::{ASSUMED_WRITERS, Budgets, Footprint, Reservation};
use crate::{accounting::quotas::BucketUsage, commits::CommitError};

const MEASUREMENT_TTL: Duration = Duration::from_secs(1);

/// This process's admissions and drops of read events.
#[derive(Debug, Default)]
pub(crate) struct ReadEvents {
    queues: Mutex<HashMap<Uuid, Arc<Queue>>>,
    pub(crate) dropped: Counter,
    /// Describes the latest drop.
    pub(crate) last_drop: watch::Sender<String>,
}

#[derive(Debug, Default)]
struct Queue {
    credit: tokio::sync::Mutex<Credit>,
    /// Each permit holds a read guard.
    in_flight: Arc<RwLock<()>>,
}

#[derive(Debug, Default)]
struct Credit {
    /// `None` if the next event needs a new measurement.
    measured_at: Option<Instant>,
    events: u64,
    /// The size of the queue, with the events that were admitted since the measurement.
    queued: Footprint,
}

/// Admits one event. It must be held until the commit ends.
#[derive(Debug)]
pub(crate) struct ReadEventPermit {
    reservation: Reservation,
    _in_flight: OwnedRwLockReadGuard<()>,
}

impl ReadEventPermit {
    /// Releases the permit after a failed commit.
    pub(crate) fn cancel(self) {
        self.reservation.cancel();
    }
}

impl Credit {
    fn new(usage: &BucketUsage) -> Self {
        let limit = usage.quota().and_then(|quota| quota.objects).unwrap_or(u64::MAX);
        let pending = u64::try_from(usage.used().objects).unwrap_or_default();
        let free = (limit / 2).saturating_sub(pending);
        Self {
            measured_at: Some(Instant::now()),
            events: free.div_ceil(ASSUMED_WRITERS.unsigned_abs()),
            queued: usage.footprint(),
        }
    }

    fn is_current(&self) -> bool {
        self.measured_at.is_some_and(|measured_at| measured_at.elapsed() < MEASUREMENT_TTL)
    }

    fn spend(&mut self, event: Footprint) {
        self.queued += event;
        self.events -= 1;
        if self.events == 0 {
            self.measured_at = None;
        }
    }
}

impl Queue {
    fn is_idle(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1
            && Arc::strong_count(&self.in_flight) == 1
            && self.credit.try_lock().is_ok_and(|credit| !credit.is_current())
    }
}

impl ReadEvents {
    pub(crate) fn record_drop(&self, bucket: &str, reason: &str) {
        self.dropped.inc();
        self.last_drop.send_replace(format!("read events of bucket {bucket} are dropped: {reason}"));
    }

    fn queue(&self, webhook: Uuid) -> Arc<Queue> {
        let mut queues = self.queues.lock();
        if !queues.contains_key(&webhook) {
            queues.retain(|_, queue| !queue.is_idle());
        }
        Arc::clone(queues.entry(webhook).or_default())
    }
}

impl Budgets {
    /// Admits a read's event to a webhook of `project`. Returns `None` if the queue is half full.
    pub(crate) async fn admit_read_event(
        &self,
        project: &str,
        webhook: Uuid,
        event: Footprint,
    ) -> Result<Option<ReadEventPermit>, CommitError> {
        let queue = self.read_events.queue(webhook);
        let mut credit = queue.credit.lock().await;
        if !credit.is_current() {
            let _committed = queue.in_flight.write().await;
            *credit = Credit::new(&BucketUsage::read(&self.store, webhook).await?);
        }
        if credit.events == 0 {
            return Ok(None);
        }
        let in_flight = Arc::clone(&queue.in_flight).read_owned().await;
        let reservation = self.reserve_leaving(project, event, credit.queued + event).await?;
        credit.spend(event);
        Ok(Some(ReadEventPermit { reservation, _in_flight: in_flight }))
    }
}
