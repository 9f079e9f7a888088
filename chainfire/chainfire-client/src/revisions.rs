//! Tracks a watch's position and assembles its responses into whole revisions. No I/O.
//!
//! A server may send several revisions in one response, split one revision into fragments, and repeat events
//! after a reconnect.

use chainfire_proto::{etcdserverpb::WatchResponse, mvccpb::Event};

/// Maximum size of the events buffered for one revision. No server accepts larger transactions.
const EVENTS_BYTES_MAX: usize = 256 << 20;

/// All events of one revision in the watched range. A revision without events is a progress notification:
/// everything up to it has been delivered.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Revision {
    /// The revision number.
    pub revision: i64,
    /// The changes, at most one per key.
    pub events: Vec<Event>,
}

/// A protocol violation in a watch stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AssemblyError {
    #[error("an event of revision {found} came after one of revision {after}")]
    OutOfOrder { found: i64, after: i64 },
    #[error("revision {0} exceeds the client's size limit")]
    TooLarge(i64),
    #[error("an event has no key-value pair")]
    MissingKeyValue,
}

/// Assembles watch responses into whole revisions.
#[derive(Debug)]
pub(crate) struct RevisionAssembler {
    /// The first revision that was not delivered.
    next: i64,
    /// The revision whose last fragment has not arrived yet.
    partial: Option<Revision>,
    bytes: usize,
}

impl RevisionAssembler {
    pub(crate) fn starting_at(next: i64) -> Self {
        Self { next, partial: None, bytes: 0 }
    }

    /// Discards any partial revision and returns the revision at which the next connection must start.
    pub(crate) fn resume(&mut self) -> i64 {
        self.partial = None;
        self.bytes = 0;
        self.next
    }

    /// The revision up to which everything was delivered.
    pub(crate) fn delivered(&self) -> i64 {
        self.next - 1
    }

    /// Adds a response and returns the revisions that it completes.
    pub(crate) fn push_response(&mut self, response: WatchResponse) -> Result<Vec<Revision>, AssemblyError> {
        let mut completed = Vec::new();
        for event in response.events {
            self.add(event, &mut completed)?;
        }
        if !response.fragment {
            self.complete(&mut completed);
        }
        Ok(completed)
    }

    /// Records a progress notification. Returns `None` if it does not advance the watch.
    pub(crate) fn progress(&mut self, revision: i64) -> Option<Revision> {
        (self.partial.is_none() && revision >= self.next).then(|| {
            self.next = revision + 1;
            Revision { revision, events: Vec::new() }
        })
    }

    fn add(&mut self, event: Event, completed: &mut Vec<Revision>) -> Result<(), AssemblyError> {
        let found = event.kv.as_ref().ok_or(AssemblyError::MissingKeyValue)?.mod_revision;
        if found < self.next {
            return Ok(());
        }
        if let Some(after) = self.partial.as_ref().map(|partial| partial.revision) {
            if found < after {
                return Err(AssemblyError::OutOfOrder { found, after });
            }
            if found > after {
                self.complete(completed);
            }
        }
        self.bytes += event_size(&event);
        if self.bytes > EVENTS_BYTES_MAX {
            return Err(AssemblyError::TooLarge(found));
        }
        let partial = self.partial.get_or_insert_with(|| Revision { revision: found, events: Vec::new() });
        partial.events.push(event);
        Ok(())
    }

    fn complete(&mut self, completed: &mut Vec<Revision>) {
        self.bytes = 0;
        if let Some(revision) = self.partial.take() {
            self.next = revision.revision + 1;
            completed.push(revision);
        }
    }
}

fn event_size(event: &Event) -> usize {
    let records = event.kv.iter().chain(&event.prev_kv);
    records.map(|record| record.key.len() + record.value.len()).sum()
}

#[cfg(test)]
mod tests {
    use chainfire_proto::mvccpb::KeyValue;
    use proptest::prelude::*;

    use super::*;

    fn event(revision: i64, key: u8) -> Event {
        let kv = KeyValue { key: vec![key].into(), mod_revision: revision, ..KeyValue::default() };
        Event { kv: Some(kv), ..Event::default() }
    }

    fn watch_response(events: &[(i64, u8)], fragment: bool) -> WatchResponse {
        let events = events.iter().map(|(revision, key)| event(*revision, *key)).collect();
        WatchResponse { events, fragment, ..WatchResponse::default() }
    }

    fn event_counts(revisions: &[Revision]) -> Vec<(i64, usize)> {
        revisions.iter().map(|revision| (revision.revision, revision.events.len())).collect()
    }

    #[test]
    fn fragments_of_a_revision_are_joined() {
        let mut assembler = RevisionAssembler::starting_at(3);
        assert_eq!(
            event_counts(&assembler.push_response(watch_response(&[(3, 1), (4, 1)], true)).unwrap()),
            [(3, 1)]
        );
        assert_eq!(event_counts(&assembler.push_response(watch_response(&[(4, 2)], true)).unwrap()), []);
        assert_eq!(
            event_counts(&assembler.push_response(watch_response(&[(4, 3), (6, 1)], false)).unwrap()),
            [(4, 3), (6, 1)]
        );
        assert_eq!(assembler.delivered(), 6);
    }

    #[test]
    fn partial_revision_is_discarded_on_resume() {
        let mut assembler = RevisionAssembler::starting_at(3);
        assembler.push_response(watch_response(&[(3, 1), (4, 1)], true)).unwrap();
        assert_eq!(assembler.resume(), 4);
        assert_eq!(assembler.bytes, 0, "discarded events must not count towards the size limit");
        assert_eq!(
            event_counts(&assembler.push_response(watch_response(&[(3, 1), (4, 1), (4, 2)], false)).unwrap()),
            [(4, 2)]
        );
    }

    #[test]
    fn progress_never_rewinds_or_skips_partial_revision() {
        let mut assembler = RevisionAssembler::starting_at(3);
        assert_eq!(assembler.progress(2), None);
        assert_eq!(assembler.progress(7), Some(Revision { revision: 7, events: Vec::new() }));
        assembler.push_response(watch_response(&[(8, 1)], true)).unwrap();
        assert_eq!(assembler.progress(9), None);
    }

    #[test]
    fn out_of_order_events_are_rejected() {
        let mut assembler = RevisionAssembler::starting_at(1);
        let result = assembler.push_response(watch_response(&[(5, 1), (4, 1)], false));
        assert_eq!(result, Err(AssemblyError::OutOfOrder { found: 4, after: 5 }));
    }

    proptest! {
        /// The connection drops at arbitrary points and resumes at or before the requested revision.
        #[test]
        fn every_revision_is_delivered_whole_once_and_in_order(
            sizes in prop::collection::vec(1..4_u8, 1..12),
            disconnects in prop::collection::vec((0..40_usize, 1..5_usize, 0..3_i64), 0..6),
        ) {
            let all: Vec<(i64, u8)> =
                (1..).zip(&sizes).flat_map(|(revision, size)| (0..*size).map(move |key| (revision, key))).collect();
            let mut assembler = RevisionAssembler::starting_at(1);
            let mut delivered = Vec::new();
            for (length, step, overlap) in disconnects.into_iter().chain([(usize::MAX, 3, 0)]) {
                let start = assembler.resume() - overlap;
                let sent: Vec<_> = all.iter().copied().filter(|(revision, _)| *revision >= start).collect();
                let last = sent.len();
                let mut offset = 0;
                while offset < last.min(length) {
                    let end = (offset + step).min(last);
                    let split = end < last && sent[end].0 == sent[end - 1].0;
                    delivered.extend(assembler.push_response(watch_response(&sent[offset..end], split)).unwrap());
                    offset = end;
                }
            }
            let expected: Vec<_> = (1..).zip(sizes.iter().map(|size| usize::from(*size))).collect();
            prop_assert_eq!(event_counts(&delivered), expected);
        }
    }
}
