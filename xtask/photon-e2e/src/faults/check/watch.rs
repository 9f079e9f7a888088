//! Checks watches: whole revisions, in order, exactly once, also across a resumption.

use super::{Event, Revision, Violations};

/// The responses that one watch received, across reconnections.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub(in crate::faults) struct WatchHistory {
    /// The watcher's name.
    pub(in crate::faults) name: String,
    pub(in crate::faults) prefix: String,
    /// The requested start revision.
    pub(in crate::faults) from: u64,
    /// The responses in arrival order. One without events is a progress notification.
    pub(in crate::faults) delivered: Vec<Revision>,
    /// Each response's arrival time, in milliseconds since the start of the run.
    pub(in crate::faults) arrived_ms: Vec<u64>,
    /// The number of reconnections.
    pub(in crate::faults) resumed: u32,
}

impl WatchHistory {
    /// The first revision not yet received.
    pub(in crate::faults) fn next_revision(&self) -> u64 {
        self.delivered.last().map_or(self.from, |last| self.from.max(last.revision + 1))
    }
}

/// Compares a watch with the complete log and returns all violations.
pub(in crate::faults) fn check(history: &WatchHistory, log: &[Revision]) -> Violations {
    let mut violations = check_order(history);
    let covered = history.from..history.next_revision();
    let expected = log.iter().filter(|entry| covered.contains(&entry.revision)).filter_map(|entry| {
        let events = sorted(entry.events.iter().filter(|event| event.key.starts_with(&history.prefix)));
        (!events.is_empty()).then_some((entry.revision, events))
    });
    let delivered = history.delivered.iter().filter(|delivery| !delivery.events.is_empty());
    let mut delivered = delivered.map(|entry| (entry.revision, sorted(entry.events.iter()))).peekable();
    for (revision, events) in expected {
        while let Some((extra, _)) = delivered.next_if(|(number, _)| *number < revision) {
            violations.push(format!("{}: revision {extra} is not in the history", history.name));
        }
        match delivered.next_if(|(number, _)| *number == revision) {
            None => violations.push(format!("{}: revision {revision} was left out", history.name)),
            Some((_, actual)) if actual != events => {
                violations.push(format!(
                    "{}: revision {revision} has {events:?}, but the watch received {actual:?}",
                    history.name
                ));
            }
            Some(_) => {}
        }
    }
    violations.extend(
        delivered.map(|(extra, _)| format!("{}: revision {extra} is not in the history", history.name)),
    );
    violations
}

fn check_order(history: &WatchHistory) -> Violations {
    let mut violations = Violations::new();
    let mut next = history.from;
    for delivery in &history.delivered {
        let is_progress = delivery.events.is_empty();
        if delivery.revision < next && !(is_progress && delivery.revision + 1 == next) {
            violations.push(format!(
                "{}: {} was delivered after {}",
                history.name,
                delivery.revision,
                next - 1
            ));
        }
        next = next.max(delivery.revision + 1);
    }
    violations
}

fn sorted<'a>(events: impl Iterator<Item = &'a Event>) -> Vec<&'a Event> {
    let mut events: Vec<_> = events.collect();
    events.sort();
    events
}

#[cfg(test)]
mod tests {
    use super::{super::examples::revision, *};

    fn log() -> Vec<Revision> {
        vec![revision(1, Some("a"), 0), revision(2, Some("b"), 1), revision(3, None, 2)]
    }

    fn watch_history(delivered: Vec<Revision>) -> WatchHistory {
        WatchHistory { name: "w".to_owned(), from: 1, delivered, ..WatchHistory::default() }
    }

    fn progress(revision: u64) -> Revision {
        Revision { revision, events: Vec::new() }
    }

    #[track_caller]
    fn assert_rejected(expected: &str, delivered: Vec<Revision>) {
        let violations = check(&watch_history(delivered), &log());
        assert!(
            violations.iter().any(|violation| violation.contains(expected)),
            "{expected}: {violations:?}"
        );
    }

    #[test]
    fn ordered_revisions_with_progress_are_accepted() {
        let mut delivered = log();
        delivered.insert(2, progress(2));
        delivered.insert(2, progress(2));
        assert_eq!(check(&watch_history(delivered), &log()), Violations::new());
        assert_eq!(
            check(&watch_history(log()[..2].to_vec()), &log()),
            Violations::new(),
            "a watch may end early"
        );
    }

    #[test]
    fn events_outside_prefix_must_not_be_delivered() {
        let other = WatchHistory { prefix: "other".to_owned(), ..watch_history(vec![progress(3)]) };
        assert_eq!(check(&other, &log()), Violations::new());
        let wrong = WatchHistory { prefix: "other".to_owned(), ..watch_history(log()) };
        assert!(!check(&wrong, &log()).is_empty());
    }

    #[test]
    fn gap_is_rejected() {
        let mut delivered = log();
        delivered.remove(1);
        assert_rejected("revision 2 was left out", delivered);
        assert_rejected("revision 2 was left out", vec![log()[0].clone(), progress(3)]);
    }

    #[test]
    fn duplicate_is_rejected() {
        let mut delivered = log();
        delivered.insert(1, delivered[0].clone());
        assert_rejected("1 was delivered after 1", delivered);
    }

    #[test]
    fn reordering_is_rejected() {
        let mut delivered = log();
        delivered.swap(0, 1);
        assert_rejected("1 was delivered after 2", delivered);
        let mut delivered = log();
        delivered.insert(2, progress(0));
        assert_rejected("0 was delivered after 2", delivered);
    }

    #[test]
    fn partial_revision_is_rejected() {
        let mut full_log = log();
        full_log[1].events.push(Event { key: "l".to_owned(), value: None, previous: 1, meta: None });
        let violations = check(&watch_history(log()), &full_log);
        assert!(violations[0].contains("revision 2 has"), "{violations:?}");
    }

    #[test]
    fn revision_missing_from_log_is_rejected() {
        let mut delivered = log();
        delivered.push(revision(4, Some("x"), 0));
        assert_rejected("4 is not in the history", delivered);
    }
}
