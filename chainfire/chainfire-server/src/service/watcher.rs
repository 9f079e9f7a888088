//! A single watch: its filter, its position, and how its events become responses.

mod messages;

use std::sync::Arc;

use chainfire_proto::{
    KeyRange,
    etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request::FilterType},
    mvccpb::{Event, event::EventType},
};
use chainfire_store::{Revision, Store, StoreError};
use flaredb_engine::PrefixSubscription;
use prost::Message as _;
use tokio::sync::Notify;
use tonic::Status;

use crate::{api::Api, revision_cache::Batch};

/// One watch.
#[derive(Debug)]
pub(super) struct Watcher {
    range: KeyRange,
    /// A prefix of every key in the range.
    prefix: Vec<u8>,
    /// `None` while the store is empty.
    subscription: Option<PrefixSubscription>,
    puts: bool,
    deletions: bool,
    previous: bool,
    fragment: bool,
    progress: bool,
    /// The first undelivered revision.
    next: i64,
    /// Whether events were sent since the last progress check.
    sent_events: bool,
}

/// Returns a prefix that all keys of an etcd range share.
fn covering_prefix<'a>(key: &'a [u8], range_end: &[u8]) -> &'a [u8] {
    match range_end {
        [] => key,
        [0] => &[],
        _ => {
            let common_len = key.iter().zip(range_end).take_while(|(start, end)| start == end).count();
            let successor = key.get(common_len).and_then(|byte| byte.checked_add(1));
            let is_prefix_range = successor.is_some_and(|byte| range_end[common_len..] == [byte]);
            &key[..common_len + usize::from(is_prefix_range)]
        }
    }
}

/// A matching event, as its revision and its index in that revision.
type MatchedEvent = (Arc<Revision>, usize);

impl Watcher {
    /// Creates a watch. `revision` is the store's current revision.
    pub(super) fn new(request: &WatchCreateRequest, revision: i64) -> Self {
        let is_filtered = |kind: FilterType| request.filters.contains(&i32::from(kind));
        // As in etcd, an empty key means the smallest key.
        let key = if request.key.is_empty() { vec![0].into() } else { request.key.clone() };
        Self {
            prefix: covering_prefix(&key, &request.range_end).to_vec(),
            subscription: None,
            range: KeyRange::new(key, request.range_end.clone()),
            puts: !is_filtered(FilterType::Noput),
            deletions: !is_filtered(FilterType::Nodelete),
            previous: request.prev_kv,
            fragment: request.fragment,
            progress: request.progress_notify,
            next: if request.start_revision > 0 { request.start_revision } else { revision + 1 },
            sent_events: false,
        }
    }

    /// The watched keys.
    pub(super) fn range(&self) -> &KeyRange {
        &self.range
    }

    /// The first undelivered revision.
    pub(super) fn next(&self) -> i64 {
        self.next
    }

    /// Skips the revisions that changed nothing in the range. From then on, `changed` is notified of the
    /// others, unless this returns false.
    pub(super) fn skip_unrelated(&mut self, store: &Store, changed: &Arc<Notify>) -> bool {
        if self.subscription.is_none() {
            let changed = Arc::clone(changed);
            self.subscription = store.subscribe(&self.prefix, move || changed.notify_one());
        }
        let Some(subscription) = &self.subscription else { return false };
        let mut next = self.next.cast_unsigned();
        // The session compares the position with the store's revision instead.
        let _has_news = subscription.advance(&mut next);
        self.next = next.cast_signed();
        true
    }

    /// Whether the watch requested progress notifications and has sent no events since the last call.
    pub(super) fn progress_is_due(&mut self) -> bool {
        !std::mem::replace(&mut self.sent_events, false) && self.progress
    }

    /// Returns the batch's undelivered matching events, with `prev_kv` if requested, and advances the watch.
    /// Events beyond the size limit are left for the next batch.
    pub(super) async fn take(&mut self, api: &Api, batch: &Batch) -> Result<Vec<Event>, Status> {
        let matches = self.take_matches(batch);
        if !self.previous || matches.is_empty() {
            return Ok(matches.iter().filter_map(|(revision, index)| event(revision, *index)).collect());
        }
        let (events, resume_at) = api.read(move |store| with_previous(store, &matches)).await?;
        self.next = resume_at.unwrap_or(self.next);
        Ok(events)
    }

    fn take_matches(&mut self, batch: &Batch) -> Vec<MatchedEvent> {
        let undelivered = batch.revisions.iter().filter(|revision| revision.revision >= self.next);
        let matches = undelivered.flat_map(|revision| {
            let events = revision.events.iter().enumerate();
            let matches = events.filter(|(_, event)| self.matches(event.kind, &event.kv.key));
            matches.map(|(index, _)| (Arc::clone(revision), index))
        });
        let matches = matches.collect();
        self.next = self.next.max(batch.next);
        matches
    }

    fn matches(&self, kind: EventType, key: &[u8]) -> bool {
        let kind = match kind {
            EventType::Put => self.puts,
            EventType::Delete => self.deletions,
        };
        kind && self.range.contains(key)
    }

    /// Splits events into watch responses.
    pub(super) fn responses(
        &mut self,
        watch_id: i64,
        header: &ResponseHeader,
        events: Vec<Event>,
    ) -> impl Iterator<Item = WatchResponse> {
        self.sent_events |= !events.is_empty();
        let header = *header;
        messages::split(events, self.fragment).into_iter().map(move |(events, fragment)| WatchResponse {
            header: Some(header),
            watch_id,
            fragment,
            events,
            ..WatchResponse::default()
        })
    }
}

/// Loads `prev_kv` for as many revisions as fill one message. Also returns the first revision that was left
/// out.
fn with_previous(store: &Store, matches: &[MatchedEvent]) -> Result<(Vec<Event>, Option<i64>), StoreError> {
    let mut events = Vec::new();
    let mut bytes = 0;
    for revision in matches.chunk_by(|(left, _), (right, _)| left.revision == right.revision) {
        if bytes > messages::BYTES_MAX {
            return Ok((events, revision.first().map(|(revision, _)| revision.revision)));
        }
        for (revision, index) in revision {
            let previous = revision.events.get(*index).map(|event| store.previous(event)).transpose()?;
            let event = event(revision, *index).map(|event| Event { prev_kv: previous.flatten(), ..event });
            bytes += event.as_ref().map_or(0, Event::encoded_len);
            events.extend(event);
        }
    }
    Ok((events, None))
}

fn event(revision: &Revision, index: usize) -> Option<Event> {
    let event = revision.events.get(index)?;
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

    fn matched_events(request: &WatchCreateRequest) -> Vec<(i64, usize)> {
        let mut watcher = Watcher::new(request, 1);
        let matches = watcher
            .take_matches(&batch())
            .iter()
            .map(|(revision, index)| (revision.revision, *index))
            .collect();
        assert_eq!(watcher.next(), 4);
        matches
    }

    #[test]
    fn watch_filters_by_range_revision_and_type() {
        let watch_key =
            |key: &'static str| WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
        assert_eq!(matched_events(&watch_key("a")), [(2, 0), (3, 0)]);
        assert_eq!(matched_events(&WatchCreateRequest { start_revision: 3, ..watch_key("a") }), [(3, 0)]);
        assert_eq!(
            matched_events(&WatchCreateRequest { range_end: vec![0].into(), ..watch_key("") }).len(),
            3
        );
        let noput = vec![FilterType::Noput.into()];
        assert_eq!(matched_events(&WatchCreateRequest { filters: noput, ..watch_key("a") }), [(3, 0)]);
    }

    #[test]
    fn progress_is_due_after_every_idle_interval() {
        let request = WatchCreateRequest { progress_notify: true, ..WatchCreateRequest::default() };
        let mut watcher = Watcher::new(&request, 1);
        assert!(watcher.progress_is_due());
        let sent = watcher.responses(0, &ResponseHeader::default(), vec![Event::default()]).count();
        assert_eq!((sent, watcher.progress_is_due(), watcher.progress_is_due()), (1, false, true));
    }
}
