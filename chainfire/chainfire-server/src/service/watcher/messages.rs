//! Splits watch events into messages. Pure.
//!
//! Many clients read no message of more than 4 MiB, which is gRPC's default, and fail anew at each attempt to go on. So a
//! message holds whole revisions, and several only while they are small. A larger revision comes in pieces to those who
//! take pieces. Others get it whole, whatever its size: after a piece they would go on behind it.

use chainfire_proto::mvccpb::Event;
use prost::Message as _;

/// Largest message, but for one event that is larger, or one revision of a watch that takes no pieces.
pub(super) const BYTES_MAX: usize = 3 << 19;

/// The events of one message, and whether more of its last revision follows.
pub(super) type Message = (Vec<Event>, bool);

/// Cuts the events of a watch, which are in the order of their revisions.
pub(super) fn cut(events: Vec<Event>, takes_pieces: bool) -> Vec<Message> {
    let mut cuts = Cuts::default();
    for revision in events.chunk_by(|one, two| revision_of(one) == revision_of(two)) {
        let bytes = revision.iter().map(Event::encoded_len).sum();
        cuts.make_room(bytes, false);
        if takes_pieces && bytes > BYTES_MAX {
            for event in revision {
                cuts.make_room(event.encoded_len(), true);
                cuts.add(1, event.encoded_len());
            }
        } else {
            cuts.add(revision.len(), bytes);
        }
    }
    cuts.end(false);
    let mut events = events.into_iter();
    cuts.done.into_iter().map(|(count, goes_on)| (events.by_ref().take(count).collect(), goes_on)).collect()
}

/// The revision that an event is of.
pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Where messages end.
#[derive(Default)]
struct Cuts {
    /// Numbers of events, and whether more of the last revision follows.
    done: Vec<(usize, bool)>,
    events: usize,
    bytes: usize,
}

impl Cuts {
    /// Ends the message if so much more is too much for it.
    fn make_room(&mut self, bytes: usize, goes_on: bool) {
        if self.bytes + bytes > BYTES_MAX {
            self.end(goes_on);
        }
    }

    fn add(&mut self, events: usize, bytes: usize) {
        self.events += events;
        self.bytes += bytes;
    }

    fn end(&mut self, goes_on: bool) {
        if self.events > 0 {
            self.done.push((self.events, goes_on));
        }
        (self.events, self.bytes) = (0, 0);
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

    /// How many events each message has, and whether it goes on.
    fn sizes(messages: &[Message]) -> Vec<(usize, bool)> {
        messages.iter().map(|(events, goes_on)| (events.len(), *goes_on)).collect()
    }

    #[test]
    fn large_revision_comes_in_pieces_to_those_who_take_them_and_whole_to_others() {
        let events = vec![event(1, 9), event(2, BYTES_MAX), event(2, 9), event(2, BYTES_MAX), event(3, 9)];
        let pieces = [(1, false), (1, true), (1, true), (1, false), (1, false)];
        assert_eq!(sizes(&cut(events.clone(), true)), pieces);
        assert_eq!(sizes(&cut(events, false)), [(1, false), (3, false), (1, false)]);
    }

    #[test]
    fn small_revisions_share_a_message() {
        let events: Vec<_> = (1..=9).map(|revision| event(revision, BYTES_MAX / 4)).collect();
        assert_eq!(sizes(&cut(events, false)), [(3, false), (3, false), (3, false)]);
        assert!(cut(Vec::new(), true).is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn nothing_is_lost_and_no_message_is_larger_than_it_must_be(
            sizes in prop::collection::vec((0..2_i64, 1..BYTES_MAX), 0..12),
            takes_pieces: bool,
        ) {
            let mut revision = 1;
            let events: Vec<_> = sizes.into_iter().map(|(step, bytes)| {
                revision += step;
                event(revision, bytes)
            }).collect();
            let messages = cut(events.clone(), takes_pieces);
            for (index, (sent, goes_on)) in messages.iter().enumerate() {
                let next = messages.get(index + 1).and_then(|(next, _)| next.first()).map(revision_of);
                prop_assert_eq!(*goes_on, next == sent.last().map(revision_of));
                prop_assert!(takes_pieces || !goes_on);
                let bytes: usize = sent.iter().map(Event::encoded_len).sum();
                let is_one = if takes_pieces { sent.len() == 1 } else { revision_of(&sent[0]) == revision_of(&sent[sent.len() - 1]) };
                prop_assert!(bytes <= BYTES_MAX || is_one);
            }
            let sent: Vec<_> = messages.into_iter().flat_map(|(events, _)| events).collect();
            prop_assert_eq!(sent, events);
        }
    }
}
