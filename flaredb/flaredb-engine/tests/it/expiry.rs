//! Records that expire, under a timer whose clock the tests set.

use std::time::Duration;

use bytes::Bytes;
use flaredb_engine::{EventLimits, ExpiryTimer, NamespaceId, Renewal, format};
use flaredb_proto::v1::{
    CasCommit, ExpiringCommit, ExpiryCommand, LeaveRequest, NamespaceMode, RecordWithTtl, Write,
    flare_request::Command, flare_response::Outcome, write::Op,
};
use proptest::{collection::vec, prelude::*};
use prost::Message as _;

use crate::{
    restores::{backup, restore},
    store::{Store, delete, put},
};

const NAMESPACE: NamespaceId = NamespaceId(1);
const ROUND_MS: u64 = 500;
const LATE_MS_MAX: u64 = 1_100;
const MONTH_MS: u64 = 30 * 86_400_000;

/// A leader with a store of one namespace.
struct Leader {
    store: Store,
    timer: ExpiryTimer,
    now_ms: u64,
}

impl Leader {
    fn new() -> Self {
        Self::of(Store::strong().in_newest_format())
    }

    fn of(store: Store) -> Self {
        Self { store, timer: ExpiryTimer::new(0), now_ms: 0 }
    }

    fn next_command(&mut self) -> Option<Bytes> {
        self.timer.next_command(&self.store.region, || Duration::from_millis(self.now_ms))
    }

    /// Runs the rounds of the next `ms`, and returns the number of commands.
    fn run(&mut self, ms: u64) -> usize {
        let mut commands = 0;
        for _ in 0..ms / ROUND_MS {
            self.now_ms += ROUND_MS;
            while let Some(command) = self.next_command() {
                assert!(ExpiryTimer::is_command(&command));
                self.store.apply_encoded(&[command]);
                commands += 1;
            }
        }
        commands
    }

    /// Runs until the record is gone, and returns the time that took.
    fn run_until_expired(&mut self, key: &str) -> u64 {
        let start_ms = self.now_ms;
        while self.store.get(key).is_some() {
            assert!(self.now_ms < start_ms + 100_000, "{key} does not expire");
            self.run(ROUND_MS);
        }
        self.now_ms - start_ms
    }

    fn put(&mut self, key: &str, ttl_ms: u64) -> Outcome {
        self.store.apply_encoded(&[expiring(1, &[key.to_owned()], ttl_ms, "")]).remove(0)
    }

    fn left_ms(&self, key: &'static str) -> u64 {
        self.store.region.get_with_ttl(NAMESPACE, key.into()).unwrap().0.unwrap().ttl_ms
    }
}

fn expiring(namespace_id: u32, keys: &[String], ttl_ms: u64, id: &'static str) -> Bytes {
    let write = |key: &String| Write { key: key.clone().into(), op: Some(Op::Put("value".into())) };
    let writes = keys.iter().map(write).collect();
    let commit = CasCommit { namespace_id, writes, idempotency_id: id.into(), ..CasCommit::default() };
    let commit = ExpiringCommit { commit: Some(commit), ttls_ms: vec![ttl_ms; keys.len()] };
    ExpiryCommand { commit: Some(commit), ticks: Vec::new() }.encode_to_vec().into()
}

#[track_caller]
fn assert_on_time(actual_ms: u64, ttl_ms: u64) {
    assert!((ttl_ms..=ttl_ms + LATE_MS_MAX).contains(&actual_ms), "{actual_ms} ms instead of {ttl_ms}");
}

#[test]
fn expiry_is_a_deletion_that_watches_see() {
    let mut leader = Leader::new();
    leader.put("lock", 10_000);
    assert_eq!(leader.left_ms("lock"), 10_000);
    leader.run(4_500);
    assert_eq!(leader.left_ms("lock"), 6_000);

    assert_on_time(4_500 + leader.run_until_expired("lock"), 10_000);

    let limits = EventLimits { revisions_max: 10, bytes_max: 1 << 20 };
    let revisions = leader.store.region.events(NAMESPACE, b"", 2, limits).unwrap().revisions;
    let event = &revisions[0].events[0];
    assert_eq!((revisions.len(), &event.value, event.previous_version), (1, &None, 1));
    let info = leader.store.region.namespace("strong").unwrap();
    assert_eq!((info.keys, info.bytes, info.expiring_records()), (0, 0, 0));
}

#[test]
fn each_write_replaces_the_time_to_live() {
    let mut leader = Leader::new();
    for key in ["permanent", "recreated", "renewed", "shortened"] {
        leader.put(key, 5_000);
    }
    leader.run(2_000);
    leader.store.apply_all(vec![put("permanent", "v", 1), delete("recreated", 2), put("recreated", "v", 0)]);
    leader.put("renewed", 5_000);
    leader.put("shortened", 1);

    let shortened_ms = leader.run_until_expired("shortened");
    assert_on_time(shortened_ms, 1);
    assert_on_time(shortened_ms + leader.run_until_expired("renewed"), 5_000);
    assert_eq!((leader.left_ms("permanent"), leader.left_ms("recreated")), (0, 0));
    assert_eq!(leader.run(10_000), 0, "nothing is written without expiring records");
    assert_eq!(leader.store.region.aux_rows(NAMESPACE, &[], &[0xff; 2], 1).unwrap(), []);
}

#[test]
fn failover_does_not_restart_a_month() {
    let mut leader = Leader::new();
    leader.put("lease", MONTH_MS);
    leader.run(ROUND_MS);
    // Lost ticks lose no time.
    while leader.now_ms < MONTH_MS - 20_000 {
        leader.now_ms += 4_999;
        leader.next_command().unwrap();
    }
    leader.run(ROUND_MS);
    let left_ms = MONTH_MS - leader.now_ms;

    let mut successor = Leader { timer: ExpiryTimer::new(1 << 32), now_ms: 7, ..leader };

    assert_on_time(successor.run_until_expired("lease") - ROUND_MS, left_ms);
}

#[test]
fn jumps_of_the_clock_are_not_counted() {
    let mut leader = Leader::new();
    leader.put("lock", 10_000);
    leader.run(2_000);
    leader.now_ms += MONTH_MS;
    leader.run(2_000);
    leader.now_ms = 0;

    assert_on_time(4_000 + leader.run_until_expired("lock") - 2 * ROUND_MS, 10_000);
}

#[test]
fn restore_gives_a_record_the_time_it_had_left() {
    let mut old = Leader::new();
    old.put("started", 10_000);
    old.run(6_500);
    old.put("waiting", 20_000);
    let chunks = backup(&old.store);
    old.run(3_000);
    let refusal = chunks.iter().find_map(|chunk| Renewal::new(0, format::PROJECTS, 0).rows(chunk).err());
    assert!(refusal.unwrap().to_string().ends_with("upgrade all of its nodes first"));

    // The same timer keeps running, as in a restore in place.
    let mut new = Leader { store: Store::new().in_newest_format(), ..old };
    restore(&mut new.store, &chunks, MONTH_MS);

    assert_eq!((new.left_ms("started"), new.left_ms("waiting")), (4_000, 20_000));
    let started_ms = new.run_until_expired("started");
    assert_on_time(started_ms, 4_000);
    assert_on_time(started_ms + new.run_until_expired("waiting"), 20_000);
}

#[test]
fn mass_expiry_does_not_delay_another_namespace() {
    let mut leader = Leader::new();
    leader.store.create("sessions", NamespaceMode::Strong, "");
    let keys: Vec<String> = (0..3_000).map(|number| number.to_string()).collect();
    let commands: Vec<Bytes> = keys.chunks(1_000).map(|keys| expiring(2, keys, 1_000, "")).collect();
    leader.store.apply_encoded(&commands);
    leader.put("lock", 1_000);
    leader.run(1_500);
    let sessions = |leader: &Leader| leader.store.region.namespace("sessions").unwrap().keys;
    assert_eq!(sessions(&leader), 3_000);

    leader.now_ms += ROUND_MS;
    let command = leader.next_command().unwrap();
    leader.store.apply_encoded(&[command]);

    assert_eq!((leader.store.get("lock"), sessions(&leader)), (None, 3_000 - 256));
    leader.run(ROUND_MS);
    assert_eq!(sessions(&leader), 0);
}

#[test]
fn retry_does_not_renew() {
    let mut leader = Leader::new();
    let command = |ttl_ms| [expiring(1, &["lock".to_owned()], ttl_ms, "id")];
    leader.store.apply_encoded(&command(5_000));
    leader.run(2_500);

    assert_eq!(leader.store.apply_encoded(&command(5_000)), [Outcome::Done(1)]);
    assert!(matches!(leader.store.apply_encoded(&command(6_000))[0], Outcome::Refused(_)));
    assert_eq!(leader.left_ms("lock"), 3_000);
}

#[test]
fn scanned_record_that_has_changed_is_not_reported_as_permanent() {
    let mut leader = Leader::new();
    leader.put("expired", 1);
    leader.put("alive", 9_000);
    leader.run_until_expired("expired");
    let record =
        |key: &'static str, version| RecordWithTtl { key: key.into(), version, ..Default::default() };
    let mut records = [record("expired", 1), record("alive", 2)];

    leader.store.region.add_ttls(NAMESPACE, 2, &mut records).unwrap();

    assert_eq!(records.map(|record| (record.superseded, record.ttl_ms)), [(true, 0), (false, 8_500)]);
}

#[test]
fn time_to_live_is_refused_where_it_could_be_lost() {
    let mut old_format = Leader::of(Store::strong());
    assert!(matches!(old_format.put("lock", 1), Outcome::Refused(_)));
    assert_eq!(old_format.store.get("lock"), None);

    let mut leader = Leader::new();
    leader.put("lock", 1);
    let leave = || Command::Leave(LeaveRequest { namespace: "strong".to_owned(), ..LeaveRequest::default() });
    assert!(matches!(leader.store.apply(leave()), Outcome::Refused(_)));
    leader.run_until_expired("lock");
    assert!(matches!(leader.store.apply(leave()), Outcome::Namespace(_)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn competing_timers_with_delayed_ticks_are_never_early(
        steps in vec((0..10, 0..3_usize, 0..900_u64), 50..250),
    ) {
        let mut leader = Leader::new();
        let mut timers = [1 << 20, 2 << 20, 3 << 20].map(ExpiryTimer::new);
        let mut deadlines_ms = [0; 3];
        let mut proposed: Vec<Bytes> = Vec::new();
        for (action, index, ms) in steps {
            match action {
                0 => {
                    leader.put(&index.to_string(), 5 * ms + 1);
                    deadlines_ms[index] = leader.now_ms + 5 * ms + 1;
                }
                1..=2 => leader.now_ms += ms,
                3..=7 => {
                    let now = Duration::from_millis(leader.now_ms);
                    let command = timers[index].next_command(&leader.store.region, || now);
                    if action > 4 {
                        leader.store.apply_encoded(command.as_slice());
                    }
                    proposed.extend(command);
                }
                _ => {
                    let age = usize::try_from(ms % 12).unwrap();
                    leader.store.apply_encoded(proposed.iter().nth_back(age).cloned().as_slice());
                }
            }
            for (index, deadline_ms) in deadlines_ms.iter().enumerate() {
                prop_assert!(leader.store.get(&index.to_string()).is_some() || *deadline_ms <= leader.now_ms);
            }
        }
        leader.run(6_000);
        prop_assert_eq!(leader.store.region.namespace("strong").unwrap().keys, 0);
    }
}
