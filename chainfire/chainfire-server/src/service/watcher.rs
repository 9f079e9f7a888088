//! One watch: which events it wants, how far it has got, and how they are sent.

mod messages;

use std::sync::Arc;

use chainfire_proto::{
    KeyRange,
    etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request::FilterType},
    mvccpb::{Event, event::EventType},
};
use chainfire_store::{Revision, Store, StoreError};
use prost::Message as _;
use tonic::Status;

use crate::{api::Api, recent::Batch};

/// One watch.
#[derive(Debug)]
pub(super) struct Watcher {
    range: KeyRange,
    puts: bool,
    deletions: bool,
    previous: bool,
    fragment: bool,
    progress: bool,
    /// The first revision that it has not got.
    next: i64,
    /// Something was sent since the last look.
    spoke: bool,
}

/// An event that a watch wants: where it is among those of its revision.
type MatchedEvent = (Arc<Revision>, usize);

impl Watcher {
    /// What was asked for, where the store is at `revision`.
    pub(super) fn new(request: &WatchCreateRequest, revision: i64) -> Self {
        let unwanted = |kind: FilterType| request.filters.contains(&i32::from(kind));
        // As etcd: no key is the first one.
        let key = if request.key.is_empty() { vec![0].into() } else { request.key.clone() };
        Self {
            range: KeyRange::new(key, request.range_end.clone()),
            puts: !unwanted(FilterType::Noput),
            deletions: !unwanted(FilterType::Nodelete),
            previous: request.prev_kv,
            fragment: request.fragment,
            progress: request.progress_notify,
            next: if request.start_revision > 0 { request.start_revision } else { revision + 1 },
            spoke: false,
        }
    }

    /// The keys that it watches.
    pub(super) fn range(&self) -> &KeyRange {
        &self.range
    }

    /// The first revision that it has not got.
    pub(super) fn next(&self) -> i64 {
        self.next
    }

    /// Whether it is to be told how far it is: it wants to know, and was told nothing since this was asked last.
    pub(super) fn progress_is_due(&mut self) -> bool {
        !std::mem::replace(&mut self.spoke, false) && self.progress
    }

    /// The events of a batch that it wants and has not got, with what was there before if that is wanted. From now on it
    /// has got them; what would be too much at once comes with the next batch.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub(super) async fn take(&mut self, api: &Api, batch: &Batch) -> Result<Vec<Event>, Status> {
        let wanted = self.wanted(batch);
        if !self.previous || wanted.is_empty() {
            return Ok(wanted.iter().filter_map(|(revision, at)| event(revision, *at)).collect());
        }
        let (events, rest) = api.read(move |store| with_previous(store, &wanted)).await?;
        self.next = rest.unwrap_or(self.next);
        Ok(events)
    }

    fn wanted(&mut self, batch: &Batch) -> Vec<MatchedEvent> {
        let new = batch.revisions.iter().filter(|revision| revision.revision >= self.next);
        let wanted = new.flat_map(|revision| {
            let events = revision.events.iter().enumerate();
            let wanted = events.filter(|(_, event)| self.wants(event.kind, &event.kv.key));
            wanted.map(|(at, _)| (Arc::clone(revision), at))
        });
        let wanted = wanted.collect();
        self.next = self.next.max(batch.next);
        wanted
    }

    fn wants(&self, kind: EventType, key: &[u8]) -> bool {
        let kind = match kind {
            EventType::Put => self.puts,
            EventType::Delete => self.deletions,
        };
        kind && self.range.contains(key)
    }

    /// The messages in which events are sent.
    pub(super) fn responses(
        &mut self,
        watch_id: i64,
        header: &ResponseHeader,
        events: Vec<Event>,
    ) -> impl Iterator<Item = WatchResponse> {
        self.spoke |= !events.is_empty();
        let header = *header;
        messages::cut(events, self.fragment).into_iter().map(move |(events, fragment)| WatchResponse {
            header: Some(header),
            watch_id,
            fragment,
            events,
            ..WatchResponse::default()
        })
    }
}

/// Events with what was there before them, as many revisions as make a message, and the first one that is left.
fn with_previous(store: &Store, wanted: &[MatchedEvent]) -> Result<(Vec<Event>, Option<i64>), StoreError> {
    let (mut events, mut bytes) = (Vec::new(), 0);
    for revision in wanted.chunk_by(|(one, _), (two, _)| one.revision == two.revision) {
        if bytes > messages::BYTES_MAX {
            return Ok((events, revision.first().map(|(revision, _)| revision.revision)));
        }
        for (revision, at) in revision {
            let before = revision.events.get(*at).map(|event| store.previous(event)).transpose()?;
            let event = event(revision, *at).map(|event| Event { prev_kv: before.flatten(), ..event });
            bytes += event.as_ref().map_or(0, Event::encoded_len);
            events.extend(event);
        }
    }
    Ok((events, None))
}

fn event(revision: &Revision, at: usize) -> Option<Event> {
    let event = revision.events.get(at)?;
    Some(Event { r#type: event.kind.into(), kv: Some(event.kv.clone()), prev_kv: None })
}

#[cfg(test)]
mod tests {
    use chainfire_proto::mvccpb::KeyValue;
    use chainfire_store::StoreEvent;

    use super::*;

    fn batch() -> Batch {
        let event = |kind, key: &'static str| StoreEvent {
            kind,
            kv: KeyValue { key: key.into(), ..KeyValue::default() },
            previous_revision: 0,
        };
        let revision = |revision, events| Arc::new(Revision { revision, events });
        let first = revision(2, vec![event(EventType::Put, "a"), event(EventType::Put, "b")]);
        Batch { revisions: vec![first, revision(3, vec![event(EventType::Delete, "a")])], next: 4 }
    }

    fn taken(request: &WatchCreateRequest) -> Vec<(i64, usize)> {
        let mut watcher = Watcher::new(request, 1);
        let taken = watcher.wanted(&batch()).iter().map(|(revision, at)| (revision.revision, *at)).collect();
        assert_eq!(watcher.next(), 4);
        taken
    }

    #[test]
    fn watch_gets_what_it_asked_for_and_nothing_else() {
        let of = |key: &'static str| WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
        assert_eq!(taken(&of("a")), [(2, 0), (3, 0)]);
        assert_eq!(taken(&WatchCreateRequest { start_revision: 3, ..of("a") }), [(3, 0)]);
        assert_eq!(taken(&WatchCreateRequest { range_end: vec![0].into(), ..of("") }).len(), 3);
        let noput = vec![FilterType::Noput.into()];
        assert_eq!(taken(&WatchCreateRequest { filters: noput, ..of("a") }), [(3, 0)]);
    }

    #[test]
    fn progress_is_due_after_each_interval_without_events_and_the_first_one_counts() {
        let request = WatchCreateRequest { progress_notify: true, ..WatchCreateRequest::default() };
        let mut watcher = Watcher::new(&request, 1);
        assert!(watcher.progress_is_due());
        let sent = watcher.responses(0, &ResponseHeader::default(), vec![Event::default()]).count();
        assert_eq!((sent, watcher.progress_is_due(), watcher.progress_is_due()), (1, false, true));
    }
}
