//! Admission control: limits the number, total size and queueing time of in-flight operations.
//!
//! A write that exceeds the concurrency limit queues briefly. Rejecting it immediately would make the caller
//! back off and retry, which costs both sides more than the write itself. The wait is bounded because an
//! error is more useful to the caller than a long delay.
//!
//! Namespaces share the log fairly. The queue in front of Raft is first in, first out, so each namespace may
//! have only a small *window* of writes in it, and the rest wait in that namespace's own queue. When busy
//! namespaces have used up the node's limits, one with few writes is admitted from a *reserve*.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use flaredb_engine::NamespaceId;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::timeout,
};

use crate::metrics::Metrics;

const KIB: u64 = 1 << 10;

/// The size of a namespace's window. It is about two of the batches in which entries are applied, so that
/// replication and apply still overlap.
const WINDOW_KIB: u32 = 2 << 10;
/// The least that a write takes of its window, since an entry has a cost regardless of its size.
const WINDOW_WEIGHT_MIN_KIB: u32 = 2;
/// How long a write may wait for its window.
const WINDOW_TIMEOUT: Duration = Duration::from_secs(5);
/// The reserve is this fraction of each limit, in addition to it.
const RESERVE_DIVISOR: u32 = 4;
/// A namespace may use the reserve while it has at most this fraction of each limit.
const LIGHT_DIVISOR: u32 = 16;
/// Beyond this many shares, those without writes are dropped.
const IDLE_SHARES_MAX: usize = 256;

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

    /// Like [`Admission::try_acquire_weighted`], but falls back to `reserve`.
    fn try_acquire_or<'a>(
        &'a self,
        weight: u32,
        reserve: Option<&'a Self>,
    ) -> Result<SemaphorePermit<'a>, Busy> {
        let from_reserve = |busy| reserve.and_then(|pool| pool.try_acquire_weighted(weight).ok()).ok_or(busy);
        self.try_acquire_weighted(weight).or_else(from_reserve)
    }

    /// Queues for `weight` permits.
    async fn wait(
        &self,
        weight: u32,
        wait_max: Duration,
        metrics: &Metrics,
    ) -> Result<SemaphorePermit<'_>, Busy> {
        let _gauge_guard = metrics.waiting();
        let result = timeout(wait_max, self.semaphore.acquire_many(weight)).await;
        result.ok().and_then(Result::ok).ok_or_else(|| self.busy())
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
    reserved_slots: Admission,
    reserved_kib: Admission,
    shares: Mutex<HashMap<NamespaceId, Arc<Share>>>,
    wait_timeout: Duration,
}

/// The writes of one namespace.
#[derive(Debug)]
pub(crate) struct Share {
    window: Admission,
    /// The number and size of the writes that are admitted or ask for admission.
    writes: AtomicU64,
    kib: AtomicU64,
}

/// Counts writes in their namespace's [`Share`].
#[derive(Debug)]
struct ShareUse<'a> {
    share: &'a Share,
    writes: u64,
    kib: u64,
}

/// The permits held by an in-flight write, or by a group of them.
#[derive(Debug)]
pub(crate) struct WritePermit<'a> {
    _memory: SemaphorePermit<'a>,
    _slot: SemaphorePermit<'a>,
    _share: Option<(ShareUse<'a>, SemaphorePermit<'a>)>,
}

impl WriteAdmission {
    pub(crate) fn new(config: WriteLimits) -> Self {
        let kib = u32::try_from(config.proposals_bytes_max.div_ceil(KIB)).unwrap_or(u32::MAX);
        Self {
            in_flight: Admission::new("writes", config.proposals_max),
            kib: Admission::new("KiB of writes", kib),
            reserved_slots: Admission::new("writes", config.proposals_max.div_ceil(RESERVE_DIVISOR)),
            reserved_kib: Admission::new("KiB of writes", kib.div_ceil(RESERVE_DIVISOR)),
            shares: Mutex::default(),
            wait_timeout: config.proposal_wait,
        }
    }

    /// Returns a namespace's share, for [`WriteAdmission::acquire_for`].
    pub(crate) fn share(&self, namespace: NamespaceId) -> Arc<Share> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(share) = shares.get(&namespace) {
            return Arc::clone(share);
        }
        if shares.len() >= IDLE_SHARES_MAX {
            shares.retain(|_, share| Arc::strong_count(share) > 1);
        }
        let window = Admission::new("KiB of this namespace's writes", WINDOW_KIB);
        let share = Arc::new(Share { window, writes: AtomicU64::new(0), kib: AtomicU64::new(0) });
        shares.insert(namespace, Arc::clone(&share));
        share
    }

    /// Admits a write that belongs to no namespace, waiting briefly for a slot. Fails immediately if the byte
    /// limit is reached.
    pub(crate) async fn acquire(&self, bytes: usize, metrics: &Metrics) -> Result<WritePermit<'_>, Busy> {
        self.acquire_limits(to_kib(bytes), false, metrics).await
    }

    /// Like [`WriteAdmission::acquire`], for a write to a namespace. Also waits for the namespace's window.
    pub(crate) async fn acquire_for<'a>(
        &'a self,
        share: &'a Share,
        bytes: usize,
        metrics: &Metrics,
    ) -> Result<WritePermit<'a>, Busy> {
        let kib = to_kib(bytes);
        let share_use = ShareUse::new(share, 1, kib.into());
        let is_within = |used: &AtomicU64, of: &Admission| {
            used.load(Ordering::Relaxed) <= u64::from(of.limit.div_ceil(LIGHT_DIVISOR))
        };
        let is_light = is_within(&share.writes, &self.in_flight) && is_within(&share.kib, &self.kib);
        let permit = self.acquire_limits(kib, is_light, metrics).await?;
        let weight = window_weight(kib);
        let window = match share.window.try_acquire_weighted(weight) {
            Ok(window) => window,
            Err(_full) => share.window.wait(weight, WINDOW_TIMEOUT, metrics).await?,
        };
        Ok(WritePermit { _share: Some((share_use, window)), ..permit })
    }

    /// Admits writes of these sizes to one namespace, if all fit without waiting and without the reserve. They
    /// count as they would one by one.
    pub(crate) fn try_acquire_group<'a>(
        &'a self,
        share: &'a Share,
        sizes: impl Iterator<Item = usize>,
    ) -> Option<WritePermit<'a>> {
        let mut writes = 0_u32;
        let mut kib = 0_u32;
        let mut weight = 0_u32;
        for write_kib in sizes.map(to_kib) {
            writes = writes.checked_add(1)?;
            kib = kib.checked_add(write_kib)?;
            weight = weight.checked_add(window_weight(write_kib))?;
        }
        let window = share.window.semaphore.try_acquire_many(weight).ok()?;
        let memory = self.kib.semaphore.try_acquire_many(kib).ok()?;
        let slots = self.in_flight.semaphore.try_acquire_many(writes).ok()?;
        let share_use = ShareUse::new(share, writes.into(), kib.into());
        Some(WritePermit { _memory: memory, _slot: slots, _share: Some((share_use, window)) })
    }

    async fn acquire_limits(
        &self,
        kib: u32,
        may_use_reserve: bool,
        metrics: &Metrics,
    ) -> Result<WritePermit<'_>, Busy> {
        let memory = self.kib.try_acquire_or(kib, may_use_reserve.then_some(&self.reserved_kib))?;
        let slot = match self.in_flight.try_acquire_or(1, may_use_reserve.then_some(&self.reserved_slots)) {
            Ok(slot) => slot,
            Err(_full) => self.in_flight.wait(1, self.wait_timeout, metrics).await?,
        };
        Ok(WritePermit { _memory: memory, _slot: slot, _share: None })
    }
}

impl<'a> ShareUse<'a> {
    fn new(share: &'a Share, writes: u64, kib: u64) -> Self {
        share.writes.fetch_add(writes, Ordering::Relaxed);
        share.kib.fetch_add(kib, Ordering::Relaxed);
        Self { share, writes, kib }
    }
}

impl Drop for ShareUse<'_> {
    fn drop(&mut self) {
        self.share.writes.fetch_sub(self.writes, Ordering::Relaxed);
        self.share.kib.fetch_sub(self.kib, Ordering::Relaxed);
    }
}

/// Two of the largest writes fit a window, so that one is replicated while the other is applied.
fn window_weight(kib: u32) -> u32 {
    kib.clamp(WINDOW_WEIGHT_MIN_KIB, WINDOW_KIB / 2)
}

fn to_kib(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future::BoxFuture};
    use tokio::task::unconstrained;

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

    /// Starts writes of `bytes` until one is rejected. Returns those that were proposed, and the queued ones.
    fn saturate<'a>(
        writes: &'a WriteAdmission,
        share: &'a Share,
        bytes: usize,
        metrics: &'a Metrics,
    ) -> (Vec<WritePermit<'a>>, Vec<BoxFuture<'a, Result<WritePermit<'a>, Busy>>>) {
        let mut proposed = Vec::new();
        let mut queued = Vec::new();
        loop {
            let mut write = unconstrained(writes.acquire_for(share, bytes, metrics)).boxed();
            match write.as_mut().now_or_never() {
                Some(Ok(permit)) => proposed.push(permit),
                Some(Err(_busy)) => return (proposed, queued),
                None => queued.push(write),
            }
        }
    }

    #[tokio::test]
    async fn saturating_namespace_neither_delays_nor_blocks_another() {
        for (bulk_bytes, proposed_max) in [(8 << 20, 2), (64 << 10, 32), (300, 1_024)] {
            let writes = writes(4_096, 3_600_000, 64 << 20);
            let metrics = Metrics::default();
            let bulk = writes.share(NamespaceId(1));
            let leases = writes.share(NamespaceId(2));
            let (proposed, _queued) = saturate(&writes, &bulk, bulk_bytes, &metrics);

            let small_write = || writes.acquire_for(&leases, 300, &metrics).now_or_never()?.ok();
            let small_writes: Option<Vec<_>> = (0..100).map(|_| small_write()).collect();

            assert_eq!(proposed.len(), proposed_max, "bulk writes ahead in the log");
            assert!(small_writes.is_some(), "beside writes of {bulk_bytes} bytes");
        }
    }

    #[tokio::test]
    async fn groups_share_the_window_and_never_pass_queued_writes() {
        let writes = writes(4_096, 3_600_000, 64 << 20);
        let metrics = Metrics::default();
        let bulk = writes.share(NamespaceId(1));
        let group = || writes.try_acquire_group(&bulk, [300; 64].into_iter());
        let mut groups: Vec<_> = std::iter::from_fn(group).collect();
        assert_eq!(groups.len() * 64, 1_024, "as many writes as fit one by one");
        let mut queued = Box::pin(writes.acquire_for(&bulk, 1 << 20, &metrics));
        assert!(queued.as_mut().now_or_never().is_none());

        groups.pop();
        assert!(group().is_none());

        groups.clear();
        drop(queued.await.unwrap());
        assert_eq!((writes.in_flight.in_flight(), bulk.writes.load(Ordering::Relaxed)), (0, 0));
    }

    #[tokio::test]
    async fn write_beyond_window_is_proposed_when_one_completes() {
        let writes = writes(4_096, 1, 64 << 20);
        let metrics = Metrics::default();
        let bulk = writes.share(NamespaceId(1));
        let (mut proposed, mut queued) = saturate(&writes, &bulk, 1 << 20, &metrics);
        assert_eq!(proposed.len() + queued.len(), 64, "a busy namespace gets none of the reserve");

        proposed.pop();

        let _next = queued.remove(0).await.unwrap();
        assert!(queued[0].as_mut().now_or_never().is_none());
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
