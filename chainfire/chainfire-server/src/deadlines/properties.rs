//! Property tests of lease deadlines: keep-alives, abandoned leases, queries, leader changes and indeterminate commands.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// As the expiry task's.
const BEAT: Duration = Duration::from_millis(200);
/// How late an end may be: it is learnt of with a beat, and decided with one.
const LATE: Duration = Duration::from_millis(500);
/// Few, so that looks have to go on.
const AT_ONCE: usize = 2;

#[derive(Debug, Clone)]
enum Step {
    /// Somebody begins a session; with `true`, they keep it alive at once, as etcd's clients do.
    Grant(i64, i64, bool),
    KeepAlive(i64),
    /// `lease timetolive`.
    Look(i64),
    Revoke(i64),
    /// The leader goes on for so many beats; with `false`, nothing that it proposes is answered.
    Beats(u8, bool),
    /// The leader is lost, and another one begins after so long.
    NewLeader(Duration),
    /// The leader's process is stopped for so long.
    Stop(Duration),
}

/// A lease as a store has it, and what its holder was promised.
#[derive(Debug, Clone, Copy)]
struct Held {
    lease: Lease,
    /// It must be there until then.
    promised: Duration,
    /// It must be gone by then, if nobody asks for it again.
    over_by: Duration,
    /// It was kept alive, and the answer waits for the log.
    waits: bool,
}

/// A store, and the leader's view of it.
#[derive(Debug, Default)]
struct World {
    now: Duration,
    index: u64,
    store: BTreeMap<i64, Held>,
    deadlines: Deadlines,
}

impl World {
    fn step(&mut self, step: &Step) {
        match *step {
            Step::Grant(id, ttl_s, at_once) => {
                self.grant(id, ttl_s);
                if at_once {
                    self.keep_alive(id);
                }
            }
            Step::KeepAlive(id) => self.keep_alive(id),
            Step::Look(id) => {
                if let Some(held) = self.store.get(&id) {
                    self.deadlines.learn(&held.lease, self.now);
                    assert!(self.deadlines.left(id, self.now).is_some());
                }
            }
            Step::Revoke(id) => {
                self.store.remove(&id);
            }
            Step::Beats(beats, answered) => (0..beats).for_each(|_| self.beat(answered)),
            Step::NewLeader(after) => {
                self.now += after;
                self.deadlines = Deadlines::default();
                self.store.values_mut().for_each(|held| held.waits = false);
                self.begin_anew();
            }
            Step::Stop(time) => {
                self.now += time;
                self.deadlines.renew_all(self.now);
                self.begin_anew();
            }
        }
    }

    fn grant(&mut self, id: i64, ttl_s: i64) {
        self.index += 1;
        let lease = Lease { id, ttl_s, epoch: self.index, keys: 0, left_ms: 0 };
        let promised = self.now + whole(ttl_s);
        let held = Held { lease, promised, over_by: promised + LATE, waits: false };
        self.store.entry(id).or_insert(held);
    }

    fn keep_alive(&mut self, id: i64) {
        let Some(held) = self.store.get_mut(&id) else { return };
        self.deadlines.learn(&held.lease, self.now);
        match self.deadlines.renew(id, self.now) {
            Renewal::Renewed { ttl_s } => {
                held.promised = self.now + whole(ttl_s);
                held.over_by = held.promised + LATE;
            }
            Renewal::Undecided => held.waits = true,
            Renewal::Unknown => panic!("{held:?} is there"),
        }
    }

    /// Whoever leads from now on gives leases at most their whole time.
    fn begin_anew(&mut self) {
        for held in self.store.values_mut() {
            held.over_by = held.over_by.max(self.now + whole(held.lease.ttl_s) + LATE);
        }
    }

    /// As the expiry task does it.
    fn beat(&mut self, answered: bool) {
        self.now += BEAT;
        while self.look() {}
        if !answered {
            self.propose_in_vain();
            return;
        }
        self.say();
        self.end();
        for held in self.store.values() {
            assert!(self.now <= held.over_by, "it never ends: {held:?} at {:?}", self.now);
        }
    }

    fn look(&mut self) -> bool {
        let after = self.deadlines.looked_at();
        let mut granted: Vec<_> = self.store.values().map(|held| held.lease).collect();
        granted.retain(|lease| lease.epoch > after);
        granted.sort_by_key(|lease| lease.epoch);
        granted.truncate(AT_ONCE);
        self.deadlines.look_at(&granted, self.index, self.now)
    }

    fn propose_in_vain(&mut self) {
        self.deadlines.unsaid(self.now, AT_ONCE);
        let due = self.deadlines.due(self.now, AT_ONCE);
        due.iter().for_each(|lease| self.deadlines.still_there(lease));
        self.store.values_mut().for_each(|held| held.over_by += BEAT);
    }

    fn say(&mut self) {
        loop {
            let unsaid = self.deadlines.unsaid(self.now, AT_ONCE);
            if unsaid.is_empty() {
                return;
            }
            for said in &unsaid {
                let epoch = said.lease.unwrap();
                let Some(held) = self.store.get_mut(&epoch.id).filter(|held| held.lease.epoch == epoch.epoch)
                else {
                    self.deadlines.ended(&epoch);
                    continue;
                };
                held.lease.left_ms = said.left_ms;
                if said.left_ms == 0 {
                    let promised = self.now + whole(held.lease.ttl_s);
                    *held = Held { promised, over_by: promised + LATE, waits: false, ..*held };
                }
            }
            self.deadlines.said(&unsaid, self.now);
        }
    }

    fn end(&mut self) {
        for lease in self.deadlines.due(self.now, usize::MAX) {
            if let Some(held) = self.store.get(&lease.id).filter(|held| held.lease.epoch == lease.epoch) {
                assert!(!held.waits && self.now >= held.promised, "{held:?} ends at {:?}", self.now);
                self.store.remove(&lease.id);
            }
            self.deadlines.ended(&lease);
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let id = || 1..12_i64;
    let time = || (0..9_000_u64).prop_map(Duration::from_millis);
    let step = prop_oneof![
        6 => (id(), 2..12_i64, any::<bool>()).prop_map(|(id, ttl_s, kept)| Step::Grant(id, ttl_s, kept)),
        4 => id().prop_map(Step::KeepAlive),
        2 => id().prop_map(Step::Look),
        1 => id().prop_map(Step::Revoke),
        6 => (1..12_u8).prop_map(|beats| Step::Beats(beats, true)),
        1 => (1..12_u8).prop_map(|beats| Step::Beats(beats, false)),
        1 => time().prop_map(Step::NewLeader),
        1 => time().prop_map(Step::Stop),
    ];
    prop::collection::vec(step, 1..80)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    /// Each lease is there for as long as its holder was promised, and gone within half a second of its time.
    #[test]
    fn lease_that_is_kept_alive_stays_and_one_that_is_not_ends_in_time(steps in steps()) {
        let mut world = World::default();
        steps.iter().for_each(|step| world.step(step));
        // Nobody keeps anything alive any more.
        (0..100).for_each(|_| world.beat(true));
        prop_assert!(world.store.is_empty(), "{:?}", world.store);
        prop_assert!(world.deadlines.leases.is_empty() && world.deadlines.queue.is_empty());
    }
}
