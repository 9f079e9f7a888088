//! Property tests of lease deadlines: keep-alives, abandoned leases, queries, leader changes and
//! indeterminate commands.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// Matches the expiry task's tick.
const TICK: Duration = Duration::from_millis(200);
/// How late a lease may expire: it takes one tick to discover it and one to expire it.
const EXPIRY_SLACK: Duration = Duration::from_millis(500);
/// Small, so that scans need several batches.
const BATCH_SIZE: usize = 2;

#[derive(Debug, Clone)]
enum Step {
    /// Grants a lease (ID, TTL). If the flag is set, renews it immediately, as etcd clients do.
    Grant(i64, i64, bool),
    KeepAlive(i64),
    /// `lease timetolive`.
    TimeToLive(i64),
    Revoke(i64),
    /// Runs this number of ticks. If the flag is false, all proposals fail.
    Ticks(u8, bool),
    /// A new leader takes over after this delay.
    NewLeader(Duration),
    /// The leader's process is paused for this long.
    Stop(Duration),
}

/// A stored lease and the bounds on its expiry.
#[derive(Debug, Clone, Copy)]
struct ModelLease {
    lease: Lease,
    /// The lease must exist until this time.
    valid_until: Duration,
    /// The lease must have expired by this time, unless it is renewed.
    expired_by: Duration,
    /// A keep-alive is waiting for a log commit.
    renewal_pending: bool,
}

/// A store, and the leader's view of it.
#[derive(Debug, Default)]
struct World {
    now: Duration,
    index: u64,
    store: BTreeMap<i64, ModelLease>,
    deadlines: Deadlines,
}

impl World {
    fn step(&mut self, step: &Step) {
        match *step {
            Step::Grant(id, ttl_s, renew_now) => {
                self.grant(id, ttl_s);
                if renew_now {
                    self.keep_alive(id);
                }
            }
            Step::KeepAlive(id) => self.keep_alive(id),
            Step::TimeToLive(id) => {
                if let Some(model) = self.store.get(&id) {
                    self.deadlines.track(&model.lease, self.now);
                    assert!(self.deadlines.time_to_live(id, self.now).is_some());
                }
            }
            Step::Revoke(id) => {
                self.store.remove(&id);
            }
            Step::Ticks(ticks, proposals_succeed) => (0..ticks).for_each(|_| self.tick(proposals_succeed)),
            Step::NewLeader(delay) => {
                self.now += delay;
                self.deadlines = Deadlines::default();
                self.store.values_mut().for_each(|model| model.renewal_pending = false);
                self.extend_expiry_bounds();
            }
            Step::Stop(time) => {
                self.now += time;
                self.deadlines.renew_all(self.now);
                self.extend_expiry_bounds();
            }
        }
    }

    fn grant(&mut self, id: i64, ttl_s: i64) {
        self.index += 1;
        let lease = Lease { id, ttl_s, epoch: self.index, keys: 0, left_ms: 0 };
        let valid_until = self.now + ttl_duration(ttl_s);
        let model =
            ModelLease { lease, valid_until, expired_by: valid_until + EXPIRY_SLACK, renewal_pending: false };
        self.store.entry(id).or_insert(model);
    }

    fn keep_alive(&mut self, id: i64) {
        let Some(model) = self.store.get_mut(&id) else { return };
        self.deadlines.track(&model.lease, self.now);
        match self.deadlines.renew(id, self.now) {
            Renewal::Renewed { ttl_s } => {
                model.valid_until = self.now + ttl_duration(ttl_s);
                model.expired_by = model.valid_until + EXPIRY_SLACK;
            }
            Renewal::Pending => model.renewal_pending = true,
            Renewal::Unknown => panic!("{model:?} must be tracked"),
        }
    }

    /// A new or resumed leader may extend each lease by at most its full TTL.
    fn extend_expiry_bounds(&mut self) {
        for model in self.store.values_mut() {
            model.expired_by =
                model.expired_by.max(self.now + ttl_duration(model.lease.ttl_s) + EXPIRY_SLACK);
        }
    }

    /// Mirrors one tick of the expiry task.
    fn tick(&mut self, proposals_succeed: bool) {
        self.now += TICK;
        while self.scan_grants() {}
        if !proposals_succeed {
            self.fail_proposals();
            return;
        }
        self.commit_checkpoints();
        self.commit_expiries();
        for model in self.store.values() {
            assert!(self.now <= model.expired_by, "lease expired too late: {model:?} at {:?}", self.now);
        }
    }

    fn scan_grants(&mut self) -> bool {
        let cursor = self.deadlines.scan_cursor();
        let mut granted: Vec<_> = self.store.values().map(|model| model.lease).collect();
        granted.retain(|lease| lease.epoch > cursor);
        granted.sort_by_key(|lease| lease.epoch);
        granted.truncate(BATCH_SIZE);
        self.deadlines.record_scan(&granted, self.index, self.now)
    }

    fn fail_proposals(&mut self) {
        self.deadlines.due_checkpoints(self.now, BATCH_SIZE);
        let due = self.deadlines.take_expired(self.now, BATCH_SIZE);
        due.iter().for_each(|lease| self.deadlines.expiry_failed(lease));
        self.store.values_mut().for_each(|model| model.expired_by += TICK);
    }

    fn commit_checkpoints(&mut self) {
        loop {
            let checkpoints = self.deadlines.due_checkpoints(self.now, BATCH_SIZE);
            if checkpoints.is_empty() {
                return;
            }
            for checkpoint in &checkpoints {
                let epoch = checkpoint.lease.unwrap();
                let Some(model) =
                    self.store.get_mut(&epoch.id).filter(|model| model.lease.epoch == epoch.epoch)
                else {
                    self.deadlines.expiry_committed(&epoch);
                    continue;
                };
                model.lease.left_ms = checkpoint.left_ms;
                if checkpoint.left_ms == 0 {
                    let valid_until = self.now + ttl_duration(model.lease.ttl_s);
                    *model = ModelLease {
                        valid_until,
                        expired_by: valid_until + EXPIRY_SLACK,
                        renewal_pending: false,
                        ..*model
                    };
                }
            }
            self.deadlines.checkpoints_committed(&checkpoints, self.now);
        }
    }

    fn commit_expiries(&mut self) {
        for lease in self.deadlines.take_expired(self.now, usize::MAX) {
            if let Some(model) = self.store.get(&lease.id).filter(|model| model.lease.epoch == lease.epoch) {
                assert!(
                    !model.renewal_pending && self.now >= model.valid_until,
                    "{model:?} expired early at {:?}",
                    self.now
                );
                self.store.remove(&lease.id);
            }
            self.deadlines.expiry_committed(&lease);
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let id = || 1..12_i64;
    let time = || (0..9_000_u64).prop_map(Duration::from_millis);
    let step = prop_oneof![
        6 => (id(), 2..12_i64, any::<bool>()).prop_map(|(id, ttl_s, renew_now)| Step::Grant(id, ttl_s, renew_now)),
        4 => id().prop_map(Step::KeepAlive),
        2 => id().prop_map(Step::TimeToLive),
        1 => id().prop_map(Step::Revoke),
        6 => (1..12_u8).prop_map(|ticks| Step::Ticks(ticks, true)),
        1 => (1..12_u8).prop_map(|ticks| Step::Ticks(ticks, false)),
        1 => time().prop_map(Step::NewLeader),
        1 => time().prop_map(Step::Stop),
    ];
    prop::collection::vec(step, 1..80)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    /// A lease never expires before its TTL, and expires within half a second after it.
    #[test]
    fn leases_expire_neither_early_nor_late(steps in steps()) {
        let mut world = World::default();
        steps.iter().for_each(|step| world.step(step));
        // Stop renewing and let all leases expire.
        (0..100).for_each(|_| world.tick(true));
        prop_assert!(world.store.is_empty(), "{:?}", world.store);
        prop_assert!(world.deadlines.leases.is_empty() && world.deadlines.queue.is_empty());
    }
}
