//! Paces one project's requests, and bounds how many run at once.
//!
//! A request takes slots of its project, waits until the project's earlier requests are paid for, and then
//! takes slots that all projects share. So a project that is over its rate holds nothing that others need.
//! Responses are charged afterwards, and the slots bound that debt.
//!
//! Watches get only the rate that requests leave. A watch waits until everything is paid for, but a request
//! never waits for the debt of watches.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use prost::Message;
use tokio::{
    sync::{Mutex as FifoMutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until},
};

use super::work::{Work, response_units};
use crate::{
    leader,
    region::{Region, Route},
    status::RequestError,
};

const PROJECT_SLOTS: u32 = 32;
/// The slots of all projects together.
pub(super) const NODE_SLOTS: u32 = 2 * PROJECT_SLOTS;
/// The size of a project's waiting and running writes.
const QUEUE_KIB: u32 = 16 << 10;
/// An idle project saves up the units of this period.
const BURST: Duration = Duration::from_millis(250);

/// Reads and writes have separate slots, so that a slow disk for one does not stop the other.
#[derive(Debug)]
pub(super) struct Lanes {
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
}

/// One project's use of this node.
#[derive(Debug)]
pub(super) struct Meter {
    lanes: Lanes,
    queue_kib: Arc<Semaphore>,
    /// Held by the request that starts next.
    head: FifoMutex<()>,
    /// Held by the one watch that reads, so that watches never queue for the slots of requests.
    watch: Arc<FifoMutex<()>>,
    paid_at: Mutex<PaidAt>,
    compaction: FifoMutex<()>,
}

/// When the rate has covered the units charged so far.
#[derive(Debug, Clone, Copy)]
struct PaidAt {
    requests: Instant,
    /// Requests and watches together.
    all: Instant,
}

/// Lets a request run until it is dropped. The default is that of an operator or a service, and does nothing.
#[derive(Debug, Default)]
pub(crate) struct Turn(Option<MemberTurn>);

#[derive(Debug)]
struct MemberTurn {
    meter: Arc<Meter>,
    units_per_second: u32,
    _permits: [OwnedSemaphorePermit; 3],
    watch: Option<OwnedMutexGuard<()>>,
}

impl Lanes {
    pub(super) fn new(slots: u32) -> Self {
        let lane = || Arc::new(Semaphore::new(slots as usize));
        Self { reads: lane(), writes: lane() }
    }

    async fn enter(&self, work: Work) -> Result<OwnedSemaphorePermit, RequestError> {
        let lane = if work.is_write { &self.writes } else { &self.reads };
        let permit = Arc::clone(lane).acquire_many_owned(saturate(work.slots).min(PROJECT_SLOTS)).await;
        permit.map_err(|closed| RequestError::Unavailable(closed.to_string()))
    }
}

impl Meter {
    pub(super) fn new() -> Self {
        Self {
            lanes: Lanes::new(PROJECT_SLOTS),
            queue_kib: Arc::new(Semaphore::new(QUEUE_KIB as usize)),
            head: FifoMutex::default(),
            watch: Arc::default(),
            paid_at: Mutex::new(PaidAt { requests: burst_start(), all: burst_start() }),
            compaction: FifoMutex::default(),
        }
    }

    /// Waits for a request's turn. Cancel-safe.
    pub(super) async fn wait(
        self: Arc<Self>,
        node_lanes: &Lanes,
        work: Work,
        units_per_second: u32,
    ) -> Result<Turn, RequestError> {
        let memory = Arc::clone(&self.queue_kib)
            .try_acquire_many_owned(saturate(work.bytes.div_ceil(1 << 10)))
            .map_err(|_full| RequestError::Busy { what: "KiB of this project's writes", limit: QUEUE_KIB })?;
        let mut watch = None;
        if work.is_watch {
            watch = Some(Arc::clone(&self.watch).lock_owned().await);
            self.repay(|paid_at| paid_at.all).await;
        }
        let project_slots = self.lanes.enter(work).await?;
        let head = self.head.lock().await;
        self.repay(|paid_at| paid_at.requests).await;
        self.charge(work.units, units_per_second, work.is_watch);
        drop(head);
        let node_slots = node_lanes.enter(work).await?;
        let permits = [memory, project_slots, node_slots];
        Ok(Turn(Some(MemberTurn { meter: self, units_per_second, _permits: permits, watch })))
    }

    /// Waits until one of the two debts is paid. It may grow meanwhile.
    async fn repay(&self, debt_end: fn(PaidAt) -> Instant) {
        loop {
            let paid_at = debt_end(*self.paid_at.lock());
            if paid_at <= Instant::now() {
                return;
            }
            sleep_until(paid_at).await;
        }
    }

    fn charge(&self, units: usize, units_per_second: u32, is_watch: bool) {
        let cost = Duration::from_secs(saturate(units).into()) / units_per_second.max(1);
        let mut paid_at = self.paid_at.lock();
        paid_at.all = burst_start().max(paid_at.all) + cost;
        if !is_watch {
            paid_at.requests = burst_start().max(paid_at.requests) + cost;
        }
    }
}

impl Turn {
    /// Charges for a response whose records were counted with the request.
    pub(crate) fn charge_response(&self, response: &impl Message) {
        self.charge(0, || response.encoded_len());
    }

    /// Charges for the records that were read, and for their size.
    pub(crate) fn charge(&self, records: usize, bytes: impl FnOnce() -> usize) {
        if let Some(turn) = &self.0 {
            turn.meter.charge(response_units(records, bytes()), turn.units_per_second, turn.watch.is_some());
        }
    }

    /// Compacts a namespace's excess history before a member writes to it, so that writes cannot outrun
    /// compaction.
    pub(crate) async fn trim_history(
        &self,
        region: &Region,
        route: Route,
        name: &str,
    ) -> Result<(), RequestError> {
        let Some(turn) = &self.0 else { return Ok(()) };
        let _compacting = turn.meter.compaction.lock().await;
        Box::pin(leader::trim_history(region, route, name)).await
    }
}

fn burst_start() -> Instant {
    let now = Instant::now();
    now.checked_sub(BURST).unwrap_or(now)
}

fn saturate(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::iter;

    use futures::{FutureExt as _, future::join_all};
    use tokio::time::sleep;

    use super::*;

    /// Needs no runtime, because an unlimited rate never sleeps.
    fn saturating_turns(node: &Lanes, work: Work) -> Vec<Turn> {
        let meter = Arc::new(Meter::new());
        iter::from_fn(|| Arc::clone(&meter).wait(node, work, u32::MAX).now_or_never()?.ok()).collect()
    }

    #[test]
    fn project_gets_half_of_the_slots_of_all_projects() {
        for (work, expected) in [(Work::write(1, 100), 32), (Work::write(1, 1 << 20), 1), (Work::scan(), 2)] {
            let node = Lanes::new(NODE_SLOTS);

            let projects = [(); 3].map(|()| saturating_turns(&node, work));

            assert_eq!(projects.map(|turns| turns.len()), [expected, expected, 0]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn watches_share_the_rate_and_delay_no_request() {
        const RATE: u32 = 100;
        let node = Lanes::new(NODE_SLOTS);
        let meter = Arc::new(Meter::new());
        let started_at = Instant::now();
        let watch = async || {
            let turn = Arc::clone(&meter).wait(&node, Work::events(), RATE).await.unwrap();
            // With the turn's own unit, this takes a second to repay.
            turn.charge(0, || 99 * 4_096);
        };
        let requests = async {
            for _ in 0..100 {
                sleep(Duration::from_millis(100)).await;
                let turn = Arc::clone(&meter).wait(&node, Work::get(5), RATE).now_or_never();
                assert!(turn.is_some(), "a request had to wait");
            }
        };

        tokio::join!(join_all((0..30).map(|_| watch())), requests);

        // The last watch starts once 29 watches and the 500 units of the requests are paid for.
        assert_eq!(started_at.elapsed().as_secs(), 33);
    }

    #[tokio::test]
    async fn project_in_debt_holds_no_shared_slots() {
        let node = Lanes::new(NODE_SLOTS);
        let meter = Arc::new(Meter::new());
        Arc::clone(&meter).wait(&node, Work::scan(), 1).await.unwrap().charge(0, || 1 << 30);

        let mut next = Box::pin(meter.wait(&node, Work::scan(), 1));

        assert!(next.as_mut().now_or_never().is_none());
        assert_eq!(node.reads.available_permits(), NODE_SLOTS as usize);
    }
}
