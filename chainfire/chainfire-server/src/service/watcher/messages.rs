//! Splits watch events into messages. No I/O.
//!
//! Many clients reject messages over gRPC's default of 4 MiB, and would fail again on every resume. A message
//! therefore holds whole revisions, and several only if they are small. A larger revision is fragmented if
//! the watch allows it. Otherwise it is sent whole regardless of size, because the client would resume after
//! a partially received revision.

use chainfire_proto::mvccpb::Event;
use prost::Message as _;

/// Maximum message size. Exceeded only by a single large event, or by a single revision of a watch without
/// fragmentation.
pub(super) const BYTES_MAX: usize = 3 << 19;

/// The events of one message, and whether more of its last revision follows.
pub(super) type Message = (Vec<Event>, bool);

/// Splits events, which must be in revision order, into messages.
pub(super) fn split(events: Vec<Event>, allow_fragments: bool) -> Vec<Message> {
    let mut splitter = Splitter::default();
    for revision in events.chunk_by(|left, right| revision_of(left) == revision_of(right)) {
        let bytes = revision.iter().map(Event::encoded_len).sum();
        splitter.finish_if_full(bytes, false);
        if allow_fragments && bytes > BYTES_MAX {
            for event in revision {
                splitter.finish_if_full(event.encoded_len(), true);
                splitter.add(1, event.encoded_len());
            }
        } else {
            splitter.add(revision.len(), bytes);
        }
    }
    splitter.finish_message(false);
    let mut events = events.into_iter();
    splitter
        .finished
        .into_iter()
        .map(|(count, is_fragment)| (events.by_ref().take(count).collect(), is_fragment))
        .collect()
}

pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Accumulates message boundaries.
#[derive(Default)]
struct Splitter {
    /// Each finished message's event count and fragment flag.
    finished: Vec<(usize, bool)>,
    events: usize,
    bytes: usize,
}

impl Splitter {
    /// Finishes the current message if `bytes` more would not fit.
    fn finish_if_full(&mut self, bytes: usize, is_fragment: bool) {
        if self.bytes + bytes > BYTES_MAX {
            self.finish_message(is_fragment);
        }
    }

    fn add(&mut self, events: usize, bytes: usize) {
        self.events += events;
        self.bytes += bytes;
    }

    fn finish_message(&mut self, is_fragment: bool) {
        if self.events > 0 {
            self.finished.push((self.events, is_fragment));
        }
        self.events = 0;
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use chainfire_proto::mvccpb::KeyValue;
    use proptest::prelude::*;

    use super::*;

    fn event(mod_revision: i64, bytes: usize) -> Event {
        let kv = KeyValue { mod_revision, value: vec![7; bytes].into(), ..KeyValue::default() };
        Event { kv: Some(kv), ..Event::default() }
    }

    /// Each message's event count and fragment flag.
    fn sizes(messages: &[Message]) -> Vec<(usize, bool)> {
        messages.iter().map(|(events, is_fragment)| (events.len(), *is_fragment)).collect()
    }

    #[test]
    fn large_revision_is_fragmented_only_if_allowed() {
        let events = vec![event(1, 9), event(2, BYTES_MAX), event(2, 9), event(2, BYTES_MAX), event(3, 9)];
        let fragments = [(1, false), (1, true), (1, true), (1, false), (1, false)];
        assert_eq!(sizes(&split(events.clone(), true)), fragments);
        assert_eq!(sizes(&split(events, false)), [(1, false), (3, false), (1, false)]);
    }

    #[test]
    fn small_revisions_share_a_message() {
        let events: Vec<_> = (1..=9).map(|revision| event(revision, BYTES_MAX / 4)).collect();
        assert_eq!(sizes(&split(events, false)), [(3, false), (3, false), (3, false)]);
        assert!(split(Vec::new(), true).is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn split_preserves_events_and_respects_size_limit(
            sizes in prop::collection::vec((0..2_i64, 1..BYTES_MAX), 0..12),
            allow_fragments: bool,
        ) {
            let mut revision = 1;
            let events: Vec<_> = sizes.into_iter().map(|(step, bytes)| {
                revision += step;
                event(revision, bytes)
            }).collect();
            let messages = split(events.clone(), allow_fragments);
            for (index, (sent, is_fragment)) in messages.iter().enumerate() {
                let next = messages.get(index + 1).and_then(|(next, _)| next.first()).map(revision_of);
                prop_assert_eq!(*is_fragment, next == sent.last().map(revision_of));
                prop_assert!(allow_fragments || !is_fragment);
                let bytes: usize = sent.iter().map(Event::encoded_len).sum();
                let is_indivisible = if allow_fragments { sent.len() == 1 } else { revision_of(&sent[0]) == revision_of(&sent[sent.len() - 1]) };
                prop_assert!(bytes <= BYTES_MAX || is_indivisible);
            }
            let sent: Vec<_> = messages.into_iter().flat_map(|(events, _)| events).collect();
            prop_assert_eq!(sent, events);
        }
    }
}
