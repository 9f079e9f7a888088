//! A raw watch at one node. Events are grouped as they arrive, so a revision split over two responses is
//! detected.

use anyhow::Result;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        WatchCreateRequest, WatchRequest, WatchResponse, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
    mvccpb,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Streaming,
    transport::{Channel, Endpoint},
};

use super::{CONNECT_TIMEOUT, KEEPALIVE_INTERVAL, Program};
use crate::faults::{
    check::{Event, Meta, Revision, watch::WatchHistory},
    cluster::SLOTS,
    load::watchers::Feed,
};

/// Opens raw watch streams on any slot's node.
#[derive(Debug)]
pub(super) struct RawWatchFeed {
    endpoints: Vec<Endpoint>,
}

/// An open watch. Dropping the request sender ends it.
#[derive(Debug)]
pub(super) struct OpenWatch {
    _requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl RawWatchFeed {
    pub(super) fn new<P: Program>() -> Result<Self> {
        let endpoint = |slot| {
            let endpoint = Endpoint::from_shared(P::url(slot))?.connect_timeout(CONNECT_TIMEOUT);
            anyhow::Ok(
                endpoint.http2_keep_alive_interval(KEEPALIVE_INTERVAL).keep_alive_timeout(KEEPALIVE_INTERVAL),
            )
        };
        Ok(Self { endpoints: (0..SLOTS).map(endpoint).collect::<Result<_>>()? })
    }
}

impl Feed for RawWatchFeed {
    type Stream = OpenWatch;

    async fn open(&self, slot: usize, history: &WatchHistory) -> Option<OpenWatch> {
        let channel: Channel = self.endpoints.get(slot)?.connect().await.ok()?;
        let (requests, receiver) = mpsc::channel(1);
        requests.send(request(&history.prefix, history.next_revision())).await.ok()?;
        let response = WatchClient::new(channel).watch(ReceiverStream::new(receiver)).await;
        let response = response.inspect_err(|status| tracing::debug!(%status, "a watch was refused")).ok()?;
        Some(OpenWatch { _requests: requests, responses: response.into_inner() })
    }

    async fn next(stream: &mut OpenWatch) -> Option<Vec<Revision>> {
        let response = stream.responses.message().await.ok()??;
        if response.canceled {
            tracing::debug!(reason = response.cancel_reason, "a watch was cancelled");
            return None;
        }
        Some(revisions(&response))
    }
}

fn request(prefix: &str, from_revision: u64) -> WatchRequest {
    let (key, range_end) = KeyRange::prefix(prefix.to_owned()).into_request();
    let create = WatchCreateRequest {
        // etcd treats an empty key as missing.
        key: if key.is_empty() { "\0".into() } else { key },
        range_end,
        start_revision: i64::try_from(from_revision).unwrap_or(i64::MAX),
        progress_notify: true,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Groups a response's events by revision. A response without events is a progress notification for its
/// header's revision.
fn revisions(response: &WatchResponse) -> Vec<Revision> {
    if response.created {
        return Vec::new();
    }
    if response.events.is_empty() {
        let revision = response.header.as_ref().map_or(0, |header| to_u64(header.revision));
        return vec![Revision { revision, events: Vec::new() }];
    }
    let mut revisions: Vec<Revision> = Vec::new();
    for (event, record) in response.events.iter().filter_map(|event| Some((event, event.kv.as_ref()?))) {
        let revision = to_u64(record.mod_revision);
        match revisions.last_mut().filter(|last| last.revision == revision) {
            Some(last) => last.events.push(to_event(event, record)),
            None => revisions.push(Revision { revision, events: vec![to_event(event, record)] }),
        }
    }
    revisions
}

fn to_event(event: &mvccpb::Event, record: &mvccpb::KeyValue) -> Event {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let is_put = event.r#type() == mvccpb::event::EventType::Put;
    Event {
        key: text(&record.key),
        value: is_put.then(|| text(&record.value)),
        previous: event.prev_kv.as_ref().map_or(0, |previous| to_u64(previous.mod_revision)),
        meta: is_put.then(|| Meta {
            create_revision: to_u64(record.create_revision),
            version: to_u64(record.version),
            lease: record.lease,
        }),
    }
}

/// Converts a revision or version. A negative value becomes `u64::MAX`, which no checker accepts.
pub(super) fn to_u64(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use chainfire_proto::etcdserverpb::ResponseHeader;

    use super::*;

    fn event(key: &'static str, mod_revision: i64) -> mvccpb::Event {
        let kv = mvccpb::KeyValue { key: key.into(), mod_revision, ..mvccpb::KeyValue::default() };
        mvccpb::Event { kv: Some(kv), ..mvccpb::Event::default() }
    }

    #[test]
    fn events_are_grouped_by_revision_in_arrival_order() {
        let events = vec![event("a", 4), event("b", 4), event("a", 3), event("a", 4)];
        let grouped = revisions(&WatchResponse { events, ..WatchResponse::default() });
        let shape: Vec<_> = grouped.iter().map(|entry| (entry.revision, entry.events.len())).collect();
        assert_eq!(shape, [(4, 2), (3, 1), (4, 1)]);
    }

    #[test]
    fn empty_response_is_progress_unless_created() {
        let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
        let progress = WatchResponse { header, ..WatchResponse::default() };
        assert_eq!(revisions(&progress), [Revision { revision: 9, events: Vec::new() }]);
        assert_eq!(revisions(&WatchResponse { created: true, ..progress }), []);
    }
}
