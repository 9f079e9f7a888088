//! Runs random commands against the reference model, comparing every response, readable revision and event.

use std::collections::BTreeMap;

use bytes::Bytes;
use chainfire_proto::{
    etcdserverpb::{
        CompactionRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, RangeRequest,
    },
    mvccpb::{KeyValue, event::EventType},
};
use chainfire_store::{
    Store, StoreError,
    internal::{
        BeginTerm, Caller, Free, LeaseEpoch, LeaseExpire, LeasesExpired, command::Request, outcome::Outcome,
    },
    is_read_only,
    refusal::{self, Refusal},
};
use flaredb_engine::EventLimits;
use proptest::prelude::*;

use crate::{
    driver::{Driver, encode},
    random::{LEASES, Step, range, step, txn},
    reference::{Change, Reference},
};

const LIMITS: EventLimits = EventLimits { revisions_max: usize::MAX, bytes_max: usize::MAX };

/// The expected state.
struct Model {
    reference: Reference,
    epochs: BTreeMap<i64, u64>,
    term: u64,
}

fn outcome<T>(result: Result<T, Refusal>, to_outcome: impl FnOnce(T) -> Outcome) -> Outcome {
    result.map_or_else(|refusal| Outcome::Refused(refusal.into()), to_outcome)
}

impl Model {
    fn new() -> Self {
        Self { reference: Reference::new(), epochs: BTreeMap::new(), term: 0 }
    }

    fn done(&self) -> Outcome {
        Outcome::Done(self.reference.revision())
    }

    /// Applies a step to the model at log `index`. Returns its command and, if predictable, the expected
    /// outcome.
    fn apply_step(&mut self, step: &Step, index: u64) -> Option<(Request, Option<Outcome>)> {
        Some(match step.clone() {
            Step::Put(put) => {
                let expected = outcome(self.reference.put(&put), Outcome::Put);
                (Request::Put(put), Some(expected))
            }
            Step::Delete(delete) => {
                let expected = Outcome::DeleteRange(self.reference.delete(&delete));
                (Request::DeleteRange(delete), Some(expected))
            }
            Step::Txn(txn) => {
                let expected = outcome(self.reference.txn(&txn), Outcome::Txn);
                (Request::Txn(txn), Some(expected))
            }
            Step::Compact(back) => self.compact(self.reference.revision() - back),
            Step::Free => (Request::Free(Free {}), None),
            Step::Grant(id) => self.grant(id, index),
            Step::Revoke(id) => {
                let exists = self.reference.leases.contains(&id);
                self.reference.revoke(id);
                let expected =
                    if exists { self.done() } else { Outcome::Refused(refusal::LEASE_NOT_FOUND.into()) };
                (Request::LeaseRevoke(LeaseRevokeRequest { id }), Some(expected))
            }
            Step::Expire(id, term, epoch) => self.expire(id, term, epoch),
            Step::BeginTerm => {
                self.term += 1;
                (Request::BeginTerm(BeginTerm { term: self.term }), Some(self.done()))
            }
            Step::Range(_) | Step::Restart => return None,
        })
    }

    fn compact(&mut self, revision: i64) -> (Request, Option<Outcome>) {
        let expected = if revision <= self.reference.compacted {
            Outcome::Refused(refusal::COMPACTED.into())
        } else if revision > self.reference.revision() {
            Outcome::Refused(refusal::FUTURE_REVISION.into())
        } else {
            self.reference.compacted = revision;
            self.done()
        };
        (Request::Compaction(CompactionRequest { revision, physical: false }), Some(expected))
    }

    fn grant(&mut self, id: i64, index: u64) -> (Request, Option<Outcome>) {
        let expected = if id == 0 {
            Outcome::Refused(refusal::LEASE_NOT_FOUND.into())
        } else if !self.reference.leases.insert(id) {
            Outcome::Refused(refusal::LEASE_EXISTS.into())
        } else {
            self.epochs.insert(id, index);
            let header = self.reference.range(&RangeRequest::default()).unwrap().header;
            Outcome::LeaseGrant(LeaseGrantResponse { header, id, ttl: 7, error: String::new() })
        };
        (Request::LeaseGrant(LeaseGrantRequest { id, ttl: 7 }), Some(expected))
    }

    fn expire(&mut self, id: i64, term: bool, epoch: bool) -> (Request, Option<Outcome>) {
        let current_epoch = self.epochs.get(&id).copied().unwrap_or_default();
        let lease = LeaseEpoch { id, epoch: if epoch { current_epoch } else { current_epoch + 1 } };
        let expires = term && epoch && self.reference.leases.contains(&id);
        let ids = if expires { vec![id] } else { Vec::new() };
        if expires {
            self.reference.revoke(id);
        }
        let expected = Outcome::Expired(LeasesExpired { ids, revision: self.reference.revision() });
        let term = if term { self.term } else { self.term + 1 };
        (Request::LeaseExpire(LeaseExpire { term, leases: vec![lease] }), Some(expected))
    }

    /// Runs the steps and compares the outcomes. Appends the commands to `log`.
    fn run_steps(&mut self, mut driver: Driver, steps: Vec<Step>, log: &mut Vec<Bytes>) -> Driver {
        for step in steps {
            match &step {
                Step::Restart => driver = driver.restart(),
                Step::Range(range) => {
                    assert_same_result(
                        driver.store.range(&Caller::default(), range),
                        self.reference.range(range),
                    );
                }
                step => {
                    let (request, expected) = self.apply_step(step, driver.index + 1).unwrap();
                    let command = encode(&Caller::default(), request);
                    let actual = driver.apply_all(std::slice::from_ref(&command)).remove(0);
                    if let Some(expected) = expected {
                        assert_eq!(actual, expected, "{step:?}");
                    }
                    log.push(command);
                }
            }
        }
        driver
    }

    fn check(&self, store: &Store) {
        let reference = &self.reference;
        assert_eq!(store.revision(), reference.revision());
        assert_eq!(store.compacted().unwrap(), reference.compacted);
        assert_eq!(store.term().unwrap(), self.term);
        let leases: Vec<i64> = store.leases(None, 100).unwrap().iter().map(|lease| lease.id).collect();
        assert!(leases.iter().eq(&reference.leases));
        let mut epochs: Vec<u64> = reference.leases.iter().map(|id| self.epochs[id]).collect();
        epochs.sort_unstable();
        let granted: Vec<u64> = store.granted(0, 100).unwrap().iter().map(|lease| lease.epoch).collect();
        assert_eq!(granted, epochs);
        if let [first, rest @ ..] = &epochs[..] {
            assert_eq!(store.granted(*first, 100).unwrap().len(), rest.len());
        }
        for id in LEASES {
            let keys = store.lease_keys(id).unwrap();
            assert_eq!(keys, if id == 0 { Vec::new() } else { reference.keys_of(id) });
            if let Some(lease) = store.lease(id).unwrap() {
                assert_eq!((lease.ttl_s, lease.epoch), (7, self.epochs[&id]));
                assert_eq!(usize::try_from(lease.keys).unwrap(), keys.len());
            }
        }
        for revision in 0..reference.revision() + 2 {
            let all = RangeRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                revision,
                ..RangeRequest::default()
            };
            assert_same_result(store.range(&Caller::default(), &all), reference.range(&all));
        }
        self.check_events(store);
    }

    fn check_events(&self, store: &Store) {
        for from in 1..self.reference.revision() + 2 {
            let events = store.events(from, LIMITS);
            if from < self.reference.compacted {
                assert!(matches!(events, Err(StoreError::Refused(refusal)) if refusal == refusal::COMPACTED));
                continue;
            }
            let events = events.unwrap();
            let mut next = from.max(2);
            for revision in &events.revisions {
                assert_eq!(revision.revision, next);
                let expected_revision = &self.reference.history[usize::try_from(next).unwrap()];
                let actual: Vec<Change> = revision.events.iter().map(|event| change(store, event)).collect();
                assert_eq!(actual, expected_revision.changes);
                next += 1;
            }
            assert_eq!(next, self.reference.revision() + 1);
        }
    }
}

fn change(store: &Store, event: &chainfire_store::StoreEvent) -> Change {
    let previous: Option<KeyValue> = store.previous(event).unwrap();
    let kv = (event.kind == EventType::Put).then(|| event.kv.clone());
    assert_eq!(event.previous_revision, previous.as_ref().map_or(0, |previous| previous.mod_revision));
    (event.kv.key.clone(), kv, previous)
}

fn assert_same_result<T: PartialEq + std::fmt::Debug>(
    actual: Result<T, StoreError>,
    expected: Result<T, Refusal>,
) {
    match actual {
        Ok(actual) => assert_eq!(Ok(actual), expected),
        Err(StoreError::Refused(refusal)) => assert_eq!(Err(refusal), expected),
        Err(other) => panic!("{other}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(photon_testkit::cases(16, 64)))]

    #[test]
    fn store_matches_etcd_model(
        steps in prop::collection::vec(step(), 1..40),
        ranges in prop::collection::vec(range(), 10),
        txns in prop::collection::vec(txn(), 10),
        batch_sizes in prop::collection::vec(1..6_usize, 40),
        later in prop::collection::vec(step(), 0..10),
        is_newest: bool,
    ) {
        let new = if is_newest { Driver::newest } else { Driver::new };
        let mut driver = new();
        let mut model = Model::new();
        let mut log = Vec::new();
        driver = model.run_steps(driver, steps, &mut log);
        model.check(&driver.store);
        for range in ranges {
            assert_same_result(driver.store.range(&Caller::default(), &range), model.reference.range(&range));
        }
        for txn in txns.iter().filter(|txn| is_read_only(txn)) {
            assert_same_result(driver.store.read_txn(&Caller::default(), txn), model.reference.txn(txn));
        }
        assert_batching_is_irrelevant(&driver, new(), &log, &batch_sizes);
        let copy = driver.copy();
        model.term = 0;
        model.epochs = copy.store.leases(None, 100).unwrap().iter().map(|lease| (lease.id, lease.epoch)).collect();
        model.check(&copy.store);
        let copy = model.run_steps(copy, later, &mut Vec::new());
        model.check(&copy.store);
    }
}

/// Replicas batch entries differently, and must still reach identical state.
fn assert_batching_is_irrelevant(driver: &Driver, mut other: Driver, log: &[Bytes], batch_sizes: &[usize]) {
    let mut rest = log;
    for size in batch_sizes {
        let (batch, later) = rest.split_at(rest.len().min(*size));
        other.apply_all(batch);
        rest = later;
    }
    other.apply_all(rest);
    let left = &driver.store;
    let right = &other.store;
    if !log.is_empty() {
        assert_eq!(left.region().state_hash().unwrap(), right.region().state_hash().unwrap());
    }
    assert_eq!(left.hash_kv(0).unwrap(), right.hash_kv(0).unwrap());
}
