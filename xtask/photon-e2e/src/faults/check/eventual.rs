//! Checks Eventual namespaces: last write wins, deletes persist, replicas converge, and sessions get
//! read-your-writes and monotonic reads.

use std::collections::{BTreeMap, BTreeSet};

use super::Violations;
use crate::faults::history::{RawAction, RawOperation, RawOutcome};

/// The records of one replica: key → timestamp and value.
pub(in crate::faults) type Records = BTreeMap<String, (u64, String)>;

/// Returns all violations. `replicas` holds each replica's records after all faults have healed.
pub(in crate::faults) fn check(operations: &[RawOperation], replicas: &[(String, Records)]) -> Violations {
    let mut violations = check_convergence(replicas);
    let mut keys: BTreeMap<&str, Vec<&RawOperation>> = BTreeMap::new();
    for operation in operations {
        keys.entry(&operation.key).or_default().push(operation);
    }
    for (key, operations) in &keys {
        for (name, records) in replicas {
            let winner = records.get(*key);
            violations.extend(
                check_last_write_wins(operations, winner).map(|reason| format!("{name}: {key}: {reason}")),
            );
        }
        violations.extend(check_sessions(operations));
    }
    let known: BTreeSet<&str> = keys.into_keys().collect();
    for (name, records) in replicas {
        let unwritten = records.keys().filter(|key| !known.contains(key.as_str()));
        violations.extend(unwritten.map(|key| format!("{name}: no client wrote {key}")));
    }
    violations
}

fn check_convergence(replicas: &[(String, Records)]) -> Violations {
    let Some(((first, expected), others)) = replicas.split_first() else {
        return vec!["no replicas to check".to_owned()];
    };
    let diverged = others.iter().filter(|(_, records)| records != expected);
    diverged
        .map(|(name, records)| {
            let keys: BTreeSet<_> = expected.keys().chain(records.keys()).collect();
            let key = keys.into_iter().find(|key| expected.get(*key) != records.get(*key));
            let key = key.map(String::as_str).unwrap_or_default();
            format!("{first} has {:?} at {key}, {name} has {:?}", expected.get(key), records.get(key))
        })
        .collect()
}

/// Returns a violation if a key's final value is not that of its latest write. A write with an unknown
/// outcome may or may not have happened. Any of several writes with equal timestamps may win: the tie is
/// broken by node, and clients do not know which node took their write.
fn check_last_write_wins(operations: &[&RawOperation], winner: Option<&(u64, String)>) -> Option<String> {
    let acknowledged = operations.iter().filter_map(|operation| match operation.outcome {
        RawOutcome::Done(ts) => Some((ts, &operation.action)),
        _ => None,
    });
    let newest = acknowledged.clone().map(|(ts, _)| ts).max();
    let latest_writes: Vec<&RawAction> =
        acknowledged.filter(|(ts, _)| Some(*ts) == newest).map(|(_, action)| action).collect();
    let may_have_happened = |action: &RawAction| {
        let mut unknown =
            operations.iter().filter(|operation| matches!(operation.outcome, RawOutcome::Unknown(_)));
        unknown.any(|operation| operation.action == *action)
    };
    match (newest, winner) {
        (None, None) => None,
        (Some(ts), None) => {
            let deleted =
                latest_writes.contains(&&RawAction::Delete) || may_have_happened(&RawAction::Delete);
            (!deleted).then(|| format!("{latest_writes:?} of {ts} is lost"))
        }
        (Some(ts), Some((final_ts, value))) if *final_ts < ts => {
            Some(format!("{latest_writes:?} of {ts} is lost: there is {value:?} of {final_ts}"))
        }
        (newest, Some((final_ts, value))) => {
            let put = RawAction::Put(value.clone());
            let written = newest == Some(*final_ts) && latest_writes.contains(&&put);
            (!written && !may_have_happened(&put)).then(|| {
                format!("{value:?} at {final_ts} was never written, or its write failed; {latest_writes:?} is lost")
            })
        }
    }
}

/// Finds reads that are older than the same client's earlier writes or reads. An absent record has no
/// timestamp and may be due to another client's delete, so it is a violation only for keys that a single
/// client uses.
fn check_sessions(operations: &[&RawOperation]) -> Violations {
    let clients: BTreeSet<u32> = operations.iter().map(|operation| operation.client).collect();
    let is_only_client = clients.len() == 1;
    let mut violations = Violations::new();
    for client in clients {
        let client_operations = operations.iter().filter(|operation| operation.client == client);
        let mut session = SessionState::default();
        for operation in client_operations {
            violations.extend(session.observe(operation, is_only_client));
        }
    }
    violations
}

/// The newest state of a key that a session has observed.
#[derive(Default)]
struct SessionState {
    ts: u64,
    /// Whether the record existed at `ts`.
    present: bool,
    /// Whether the session has had a write with an unknown outcome.
    has_unknown_write: bool,
}

impl SessionState {
    fn observe(&mut self, operation: &RawOperation, is_only_client: bool) -> Option<String> {
        match (&operation.action, &operation.outcome) {
            (_, RawOutcome::Unknown(_)) => {
                self.has_unknown_write |= !matches!(operation.action, RawAction::Get(_));
                None
            }
            (action, RawOutcome::Done(ts)) if *ts >= self.ts => {
                *self = Self {
                    ts: *ts,
                    present: matches!(action, RawAction::Put(_)),
                    has_unknown_write: self.has_unknown_write,
                };
                None
            }
            (_, RawOutcome::Found(Some((ts, _)))) if *ts < self.ts => {
                Some(format!("the session had seen {}: {operation:?}", self.ts))
            }
            // Another client's put may have the timestamp of the delete, and win over it.
            (_, RawOutcome::Found(Some((ts, _)))) if *ts == self.ts && !self.present && is_only_client => {
                Some(format!("the session had seen that deleted: {operation:?}"))
            }
            (_, RawOutcome::Found(None)) if self.present && is_only_client && !self.has_unknown_write => {
                Some(format!("the session had seen the record of {}: {operation:?}", self.ts))
            }
            (_, RawOutcome::Found(Some((ts, _)))) => {
                *self = Self { ts: *ts, present: true, has_unknown_write: self.has_unknown_write };
                None
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(client: u32, action: RawAction, outcome: RawOutcome) -> RawOperation {
        RawOperation { client, key: "k".to_owned(), action, outcome, at_ms: 0 }
    }

    fn put(client: u32, value: &str, ts: u64) -> RawOperation {
        operation(client, RawAction::Put(value.to_owned()), RawOutcome::Done(ts))
    }

    fn deleted(client: u32, ts: u64) -> RawOperation {
        operation(client, RawAction::Delete, RawOutcome::Done(ts))
    }

    fn read(client: u32, record: Option<(u64, &str)>) -> RawOperation {
        let record = record.map(|(ts, value)| (ts, value.to_owned()));
        operation(client, RawAction::Get(0), RawOutcome::Found(record))
    }

    fn unknown(action: RawAction) -> RawOperation {
        operation(1, action, RawOutcome::Unknown(String::new()))
    }

    fn replica(name: &str, record: Option<(u64, &str)>) -> (String, Records) {
        let records = record.map(|(ts, value)| ("k".to_owned(), (ts, value.to_owned())));
        (name.to_owned(), records.into_iter().collect())
    }

    fn check_final(operations: &[RawOperation], record: Option<(u64, &str)>) -> Violations {
        check(operations, &[replica("a", record), replica("b", record)])
    }

    #[test]
    fn highest_timestamp_wins_regardless_of_order() {
        let history = [put(1, "new", 9), put(2, "old", 5)];
        assert_eq!(check_final(&history, Some((9, "new"))), Violations::new());
        assert!(!check_final(&history, Some((5, "old"))).is_empty());
        assert!(!check_final(&history, None).is_empty(), "an acknowledged write is lost");
    }

    #[test]
    fn any_write_with_tied_timestamp_may_win() {
        let history = [put(1, "a", 9), put(2, "b", 9), put(3, "c", 5)];
        assert_eq!(check_final(&history, Some((9, "a"))), Violations::new());
        assert_eq!(check_final(&history, Some((9, "b"))), Violations::new());
        assert!(!check_final(&history, Some((9, "c"))).is_empty());
        assert!(!check_final(&history, None).is_empty());
        let deletes = [put(1, "a", 9), deleted(2, 9), read(2, Some((9, "a")))];
        assert_eq!(check_final(&deletes, None), Violations::new());
        assert_eq!(check_final(&deletes, Some((9, "a"))), Violations::new());
    }

    #[test]
    fn older_put_does_not_undo_delete() {
        let history = [put(1, "a", 5), deleted(1, 9), put(2, "late", 7)];
        assert_eq!(check_final(&history, None), Violations::new());
        assert!(!check_final(&history, Some((7, "late"))).is_empty());
        assert!(!check_final(&history, Some((9, "late"))).is_empty());
    }

    #[test]
    fn unknown_write_may_win_but_failed_write_may_not() {
        let put_u = RawAction::Put("u".to_owned());
        let history = [put(1, "a", 5), unknown(put_u.clone())];
        assert_eq!(check_final(&history, Some((5, "a"))), Violations::new());
        assert_eq!(check_final(&history, Some((8, "u"))), Violations::new());
        let failed = operation(1, put_u, RawOutcome::Failed(String::new()));
        assert!(!check_final(&[put(1, "a", 5), failed], Some((8, "u"))).is_empty());
        assert_eq!(check_final(&[put(1, "a", 5), unknown(RawAction::Delete)], None), Violations::new());
    }

    #[test]
    fn diverged_replicas_are_rejected() {
        let history = [put(1, "a", 5), unknown(RawAction::Put("u".to_owned()))];
        let violations = check(&history, &[replica("a", Some((5, "a"))), replica("b", Some((8, "u")))]);
        assert_eq!(violations, ["a has Some((5, \"a\")) at k, b has Some((8, \"u\"))"]);
        assert!(!check(&history, &[]).is_empty(), "an empty replica list must fail");
    }

    #[test]
    fn unwritten_record_is_rejected() {
        assert_eq!(check_final(&[], Some((5, "a"))).len(), 2);
    }

    #[test]
    fn session_requires_read_your_writes_and_monotonic_reads() {
        let final_record = Some((9, "b"));
        let good = [put(1, "a", 5), read(1, Some((5, "a"))), put(1, "b", 9), read(1, final_record)];
        assert_eq!(check_final(&good, final_record), Violations::new());
        let own_write_missed = [put(1, "a", 5), put(1, "b", 9), read(1, Some((5, "a")))];
        assert_eq!(check_final(&own_write_missed, final_record).len(), 1);
        let non_monotonic = [put(2, "a", 5), put(2, "b", 9), read(1, final_record), read(1, Some((5, "a")))];
        assert_eq!(check_final(&non_monotonic, final_record).len(), 1);
        let absent = [put(1, "b", 9), read(1, None)];
        assert_eq!(check_final(&absent, final_record).len(), 1);
        let undeleted = [put(1, "a", 5), deleted(1, 9), read(1, Some((5, "a")))];
        assert_eq!(check_final(&undeleted, None).len(), 1);
    }

    #[test]
    fn absent_record_is_accepted_after_other_clients_delete() {
        let history = [put(1, "a", 5), deleted(2, 9), read(1, None)];
        assert_eq!(check_final(&history, None), Violations::new());
    }
}
