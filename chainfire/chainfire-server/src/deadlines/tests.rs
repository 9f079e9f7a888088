//! Unit tests of lease deadlines.

use super::*;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn lease(id: i64, epoch: u64) -> Lease {
    Lease { id, ttl_s: 10, epoch, keys: 0, left_ms: 0 }
}

fn ids(due: &[LeaseEpoch]) -> Vec<i64> {
    due.iter().map(|lease| lease.id).collect()
}

#[test]
fn renewal_postpones_expiry() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&lease(1, 5), at(0));
    deadlines.track(&lease(2, 6), at(0));
    assert_eq!(deadlines.renew(1, at(9)), Renewal::Renewed { ttl_s: 10 });
    assert_eq!(ids(&deadlines.take_expired(at(10), 9)), [2]);
    assert!(deadlines.take_expired(at(18), 9).is_empty());
    assert_eq!(ids(&deadlines.take_expired(at(19), 9)), [1]);
}

#[test]
fn renewal_waits_for_in_flight_expiry() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&lease(1, 5), at(0));
    let due = deadlines.take_expired(at(10), 9);
    assert_eq!(deadlines.renew(1, at(10)), Renewal::Pending);
    assert!(deadlines.take_expired(at(99), 9).is_empty());
    deadlines.expiry_failed(&due[0]);
    assert_eq!(deadlines.renew(1, at(11)), Renewal::Renewed { ttl_s: 10 });
    let due = deadlines.take_expired(at(21), 9);
    deadlines.expiry_committed(&due[0]);
    assert_eq!(deadlines.renew(1, at(21)), Renewal::Unknown);
}

#[test]
fn renew_all_restores_ttl_after_stall() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&lease(1, 5), at(0));
    deadlines.renew_all(at(50));
    assert!(deadlines.take_expired(at(59), 9).is_empty());
    assert_eq!(deadlines.time_to_live(1, at(53)), Some(TimeToLive { ttl_s: 10, remaining: at(7) }));
    assert_eq!(ids(&deadlines.take_expired(at(60), 9)), [1]);
}

#[test]
fn regranted_id_is_a_new_lease() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&lease(1, 5), at(0));
    let due = deadlines.take_expired(at(10), 9);
    deadlines.track(&lease(1, 7), at(10));
    deadlines.track(&lease(1, 5), at(10));
    deadlines.expiry_committed(&due[0]);
    assert_eq!(deadlines.renew(1, at(11)), Renewal::Renewed { ttl_s: 10 });
}

#[test]
fn expired_leases_are_batched() {
    let mut deadlines = Deadlines::default();
    (1..=5).for_each(|id| deadlines.track(&lease(id, 5), at(0)));
    assert_eq!(ids(&deadlines.take_expired(at(10), 3)), [1, 2, 3]);
    assert_eq!(ids(&deadlines.take_expired(at(10), 3)), [4, 5]);
}

/// The due checkpoints, as (lease ID, remaining seconds).
fn due_checkpoints(deadlines: &mut Deadlines, seconds: u64) -> Vec<(i64, u64)> {
    let summarize = |checkpoint: &LeaseLeft| (checkpoint.lease.unwrap().id, checkpoint.left_ms / 1_000);
    deadlines.due_checkpoints(at(seconds), 9).iter().map(summarize).collect()
}

#[test]
fn idle_lease_is_checkpointed_from_half_ttl() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&Lease { ttl_s: 80, ..lease(1, 5) }, at(0));
    deadlines.track(&Lease { ttl_s: 80, ..lease(2, 6) }, at(0));
    assert!(due_checkpoints(&mut deadlines, 39).is_empty());
    deadlines.renew(2, at(39));
    assert_eq!(due_checkpoints(&mut deadlines, 41), [(1, 39)]);
    assert!(due_checkpoints(&mut deadlines, 50).is_empty());
    assert_eq!(due_checkpoints(&mut deadlines, 51), [(1, 29)]);
    assert_eq!(due_checkpoints(&mut deadlines, 61), [(1, 19)]);
    assert_eq!(due_checkpoints(&mut deadlines, 71), [(1, 9)]);
    assert!(due_checkpoints(&mut deadlines, 78).is_empty());
    assert_eq!(ids(&deadlines.take_expired(at(80), 9)), [1]);
}

#[test]
fn new_or_resumed_leader_starts_from_checkpoint() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&Lease { left_ms: 3_000, ..lease(1, 5) }, at(100));
    assert_eq!(deadlines.time_to_live(1, at(100)), Some(TimeToLive { ttl_s: 10, remaining: at(3) }));
    deadlines.renew_all(at(150));
    assert!(deadlines.take_expired(at(152), 9).is_empty());
    assert_eq!(ids(&deadlines.take_expired(at(153), 9)), [1]);
}

#[test]
fn late_renewal_waits_for_checkpoint_reset() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&lease(1, 5), at(0));
    let checkpoints = deadlines.due_checkpoints(at(6), 9);
    assert_eq!(deadlines.renew(1, at(9)), Renewal::Pending);
    assert!(deadlines.take_expired(at(11), 9).is_empty());
    deadlines.checkpoints_committed(&checkpoints, at(11));
    assert_eq!(deadlines.renew(1, at(11)), Renewal::Pending);
    let resets = deadlines.due_checkpoints(at(11), 9);
    assert_eq!(resets[0].left_ms, 0);
    assert_eq!(deadlines.due_checkpoints(at(11), 9), resets, "the reset is proposed until it commits");
    deadlines.checkpoints_committed(&resets, at(12));
    assert_eq!(deadlines.time_to_live(1, at(12)), Some(TimeToLive { ttl_s: 10, remaining: at(10) }));
    assert_eq!(deadlines.renew(1, at(13)), Renewal::Renewed { ttl_s: 10 });
    assert!(deadlines.due_checkpoints(at(17), 9).is_empty());
}

#[test]
fn checkpoint_of_earlier_grant_is_ignored() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&Lease { left_ms: 3_000, ..lease(1, 5) }, at(0));
    deadlines.renew(1, at(1));
    let resets = deadlines.due_checkpoints(at(1), 9);
    deadlines.track(&lease(1, 7), at(1));
    deadlines.checkpoints_committed(&resets, at(5));
    assert_eq!(deadlines.time_to_live(1, at(5)), Some(TimeToLive { ttl_s: 10, remaining: at(6) }));
}

#[test]
fn tracking_later_lease_does_not_advance_scan() {
    let mut deadlines = Deadlines::default();
    deadlines.track(&lease(2, 6), at(0));
    assert_eq!(deadlines.renew(2, at(0)), Renewal::Renewed { ttl_s: 10 });
    assert_eq!(deadlines.scan_cursor(), 0);
    assert!(deadlines.record_scan(&[lease(1, 5), lease(2, 6)], 6, at(0)));
    assert_eq!((deadlines.scan_cursor(), deadlines.take_expired(at(10), 9).len()), (6, 2));
}

#[test]
fn regrant_during_scan_skips_no_grants() {
    let mut deadlines = Deadlines::default();
    // The scan found lease 1 at index 5. Before it was read, it expired and was granted again at 9, after
    // lease 2.
    assert!(!deadlines.record_scan(&[lease(1, 9)], 7, at(0)));
    assert!(deadlines.record_scan(&[lease(2, 8), lease(1, 9)], 9, at(0)));
    assert!(!deadlines.record_scan(&[], 9, at(0)));
    assert_eq!(ids(&deadlines.take_expired(at(10), 9)), [1, 2]);
}
