//! Lease expiry on a paused clock.

use std::{cell::RefCell, collections::BTreeMap};

use chainfire_store::{Lease, internal::LeasesExpired};
use tokio::time::advance;

use super::*;

const TERM: u64 = 3;

fn with_a_lease() -> (LeaseExpiry, StallDetector) {
    let lease_expiry = LeaseExpiry::new();
    let stall_detector = StallDetector::new();
    lease_expiry.begin(TERM);
    let lease = Lease { id: 1, ttl_s: 10, epoch: 5, keys: 0, left_ms: 0 };
    lease_expiry.in_term(TERM, |deadlines, now| deadlines.track(&lease, now));
    (lease_expiry, stall_detector)
}

fn due(lease_expiry: &LeaseExpiry, cutoff: Duration) -> usize {
    lease_expiry.in_term(TERM, |deadlines, _| deadlines.take_expired(cutoff, LEASES_MAX).len()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn pause_before_or_after_stall_check_expires_no_lease() {
    let (lease_expiry, mut stall_detector) = with_a_lease();
    let cutoff = extend_leases_if_stalled(&lease_expiry, TERM, &mut stall_detector);
    advance(Duration::from_secs(60)).await;
    assert_eq!(due(&lease_expiry, cutoff), 0);
    let cutoff = extend_leases_if_stalled(&lease_expiry, TERM, &mut stall_detector);
    assert_eq!(due(&lease_expiry, cutoff), 0);
}

#[tokio::test(start_paused = true)]
async fn lease_expires_under_regular_ticks() {
    let (lease_expiry, mut stall_detector) = with_a_lease();
    let mut ticks = 0;
    while due(&lease_expiry, extend_leases_if_stalled(&lease_expiry, TERM, &mut stall_detector)) == 0 {
        stall_detector.tick().await;
        ticks += 1;
    }
    assert!((100..110).contains(&ticks), "{ticks}");
}

#[tokio::test(start_paused = true)]
async fn ticks_are_slow_until_a_deadline_is_near() {
    let (lease_expiry, mut stall_detector) = with_a_lease();
    let mut rounds = 0;
    while lease_expiry.is_idle(TERM) {
        stall_detector.next_round(true).await;
        assert!(!stall_detector.check().1);
        rounds += 1;
    }
    // The first checkpoint is due after half of the TTL.
    assert!((9..=10).contains(&rounds), "{rounds}");
    assert!(lease_expiry.now() <= Duration::from_millis(5_001));
}

#[tokio::test(start_paused = true)]
async fn pause_during_slow_tick_is_detected() {
    let mut stall_detector = StallDetector::new();
    let pause = advance(SLOW_TICK_INTERVAL + STALL_THRESHOLD + TICK_INTERVAL);

    tokio::join!(biased; stall_detector.next_round(true), pause);

    assert!(stall_detector.check().1);
}

/// A leader whose every commit takes as long as on a busy spinning disk.
struct SlowLeader {
    lease_expiry: LeaseExpiry,
    expired: RefCell<BTreeMap<i64, Instant>>,
}

impl Leader for SlowLeader {
    fn lease_expiry(&self) -> &LeaseExpiry {
        &self.lease_expiry
    }

    fn leads_in(&self, _term: u64) -> bool {
        true
    }

    fn has_lease(&self, lease: &LeaseEpoch) -> Result<bool, StoreError> {
        Ok(!self.expired.borrow().contains_key(&lease.id))
    }

    async fn commit(&self, request: Request) -> Result<Outcome, Status> {
        sleep(Duration::from_millis(200)).await;
        let mut ids = Vec::new();
        if let Request::LeaseExpire(expire) = request {
            ids.extend(expire.leases.iter().map(|lease| lease.id));
        }
        self.expired.borrow_mut().extend(ids.iter().map(|id| (*id, Instant::now())));
        Ok(Outcome::Expired(LeasesExpired { ids, revision: 0 }))
    }
}

/// Checkpoints fall due during every commit, and must not starve expiry.
#[tokio::test(start_paused = true)]
async fn leases_expire_on_time_on_slow_disk() {
    let leader = SlowLeader { lease_expiry: LeaseExpiry::new(), expired: RefCell::default() };
    leader.lease_expiry.begin(TERM);
    let mut stall_detector = StallDetector::new();
    let mut due = BTreeMap::new();
    let grant = async {
        for id in 1..=1_000_i64 {
            let lease = Lease { id, ttl_s: 2 + id % 5, epoch: id.unsigned_abs(), keys: 0, left_ms: 0 };
            leader.lease_expiry.in_term(TERM, |deadlines, now| deadlines.track(&lease, now));
            due.insert(id, Instant::now() + Duration::from_secs(lease.ttl_s.unsigned_abs()));
            sleep(Duration::from_millis(8)).await;
        }
        sleep(Duration::from_secs(60)).await;
    };
    tokio::select! {
        () = grant => {}
        () = run_expiry_loop(&leader, TERM, &mut stall_detector) => panic!("the leader has stopped"),
    }
    assert!(
        leader.lease_expiry.checkpoint.load(Ordering::Relaxed) > 20,
        "there were too few checkpoints to compete"
    );
    for (id, due) in due {
        let late = leader.expired.borrow()[&id].checked_duration_since(due);
        assert!(late.is_some_and(|late| late <= Duration::from_secs(1)), "lease {id} was late by {late:?}");
    }
}
