//! Admission control: limits the number, total size and queueing time of in-flight operations.
//!
//! A write that exceeds the concurrency limit queues briefly. Rejecting it immediately would make the caller
//! back off and retry, which costs both sides more than the write itself. The wait is bounded because an
//! error is more useful to the caller than a long delay.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::timeout,
};

use crate::metrics::Metrics;

const KIB: u64 = 1 << 10;

/// An admission limit was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{limit} {what} are already in progress; try again in a moment")]
pub struct Busy {
    /// The limited resource, such as "writes".
    pub what: &'static str,
    /// The limit that was reached.
    pub limit: u32,
}

/// The admission limits for a region's writes.
#[derive(Debug, Clone, Copy)]
pub struct WriteLimits {
    /// The maximum number of in-flight writes. Further writes queue.
    pub proposals_max: u32,
    /// The maximum time that a write spends queued.
    pub proposal_wait: Duration,
    /// The maximum total size of in-flight and queued writes.
    pub proposals_bytes_max: u64,
}

/// A limit on concurrent operations.
#[derive(Debug)]
pub struct Admission {
    resource: &'static str,
    limit: u32,
    semaphore: Arc<Semaphore>,
}

impl Admission {
    /// Admits at most `limit` operations at a time. `resource` names them in the [`Busy`] error.
    pub fn new(resource: &'static str, limit: u32) -> Self {
        let permits = usize::try_from(limit).unwrap_or(Semaphore::MAX_PERMITS);
        Self { resource, limit, semaphore: Arc::new(Semaphore::new(permits)) }
    }

    /// Acquires a permit that can outlive `self`, without waiting.
    ///
    /// # Errors
    /// [`Busy`] if the limit is reached.
    pub fn enter_owned(&self) -> Result<OwnedSemaphorePermit, Busy> {
        Arc::clone(&self.semaphore).try_acquire_owned().map_err(|_full| self.busy())
    }

    /// Returns the number of in-flight operations.
    pub fn in_flight(&self) -> u32 {
        self.limit.saturating_sub(u32::try_from(self.semaphore.available_permits()).unwrap_or(u32::MAX))
    }

    /// Returns the maximum number of in-flight operations.
    pub fn limit(&self) -> u32 {
        self.limit
    }

    /// Acquires `weight` permits without waiting. The weight is capped at the limit, because a heavier
    /// operation could otherwise never be admitted.
    fn try_acquire_weighted(&self, weight: u32) -> Result<SemaphorePermit<'_>, Busy> {
        self.semaphore.try_acquire_many(weight.min(self.limit)).map_err(|_full| self.busy())
    }

    fn busy(&self) -> Busy {
        Busy { what: self.resource, limit: self.limit }
    }
}

/// Admission control for one region's writes.
#[derive(Debug)]
pub(crate) struct WriteAdmission {
    in_flight: Admission,
    kib: Admission,
    wait_timeout: Duration,
}

/// The permits held by an in-flight write.
#[derive(Debug)]
pub(crate) struct WritePermit<'a> {
    _memory: SemaphorePermit<'a>,
    _slot: SemaphorePermit<'a>,
}

impl WriteAdmission {
    pub(crate) fn new(config: WriteLimits) -> Self {
        let kib = u32::try_from(config.proposals_bytes_max.div_ceil(KIB)).unwrap_or(u32::MAX);
        Self {
            in_flight: Admission::new("writes", config.proposals_max),
            kib: Admission::new("KiB of writes", kib),
            wait_timeout: config.proposal_wait,
        }
    }

    /// Admits a write, waiting briefly for a slot. Fails immediately if the byte limit is reached.
    pub(crate) async fn acquire(&self, bytes: usize, metrics: &Metrics) -> Result<WritePermit<'_>, Busy> {
        let kib = u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX);
        let memory = self.kib.try_acquire_weighted(kib)?;
        let slot = match self.in_flight.semaphore.try_acquire() {
            Ok(slot) => slot,
            Err(_full) => self.wait_for_slot(metrics).await?,
        };
        Ok(WritePermit { _memory: memory, _slot: slot })
    }

    async fn wait_for_slot(&self, metrics: &Metrics) -> Result<SemaphorePermit<'_>, Busy> {
        let _gauge_guard = metrics.waiting();
        let result = timeout(self.wait_timeout, self.in_flight.semaphore.acquire()).await;
        result.ok().and_then(Result::ok).ok_or_else(|| self.in_flight.busy())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn writes(proposals_max: u32, proposal_wait_ms: u64, proposals_bytes_max: u64) -> WriteAdmission {
        let proposal_wait = Duration::from_millis(proposal_wait_ms);
        WriteAdmission::new(WriteLimits { proposals_max, proposal_wait, proposals_bytes_max })
    }

    #[tokio::test]
    async fn queued_write_is_admitted_when_slot_frees() {
        let writes = writes(1, 3_600_000, 1 << 20);
        let metrics = Metrics::default();
        let first = writes.acquire(100, &metrics).await.unwrap();
        let mut second = Box::pin(writes.acquire(100, &metrics));
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert!(second.await.is_ok());
    }

    #[tokio::test]
    async fn queued_write_is_rejected_after_timeout() {
        let writes = writes(1, 1, 1 << 20);
        let metrics = Metrics::default();
        let _first = writes.acquire(100, &metrics).await.unwrap();
        let error = writes.acquire(100, &metrics).await.unwrap_err();
        assert_eq!(error.to_string(), "1 writes are already in progress; try again in a moment");
    }

    #[tokio::test]
    async fn byte_limit_rejects_immediately_but_admits_one_oversized_write() {
        let writes = writes(10, 3_600_000, 8 << 10);
        let metrics = Metrics::default();
        let large = writes.acquire(1 << 20, &metrics).await.unwrap();
        let error = writes.acquire(1, &metrics).now_or_never().unwrap().unwrap_err();
        assert_eq!(error.to_string(), "8 KiB of writes are already in progress; try again in a moment");
        drop(large);
        assert!(writes.acquire(1, &metrics).await.is_ok());
    }
}
