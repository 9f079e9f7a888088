//! A watch stream: handles the client's requests and produces responses for all of its watches.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
    },
    mvccpb::KeyValue,
};
use chainfire_store::{StoreError, refusal, refusal::Refusal};
use flaredb_node::GaugeGuard;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, watch},
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};
use tonic::{Code, Status, Streaming};

use super::watcher::Watcher;
use crate::{
    api::{Api, LeaderRequirement, StreamCaller},
    revision_cache::Batch,
    status,
};

/// Soft limit on the events queued on a stream. One watch's batch may exceed it.
const EVENTS_MAX: usize = 16_384;
/// Soft limit on the queued `prev_kv` bytes, which each watch reads separately.
const COPIED_BYTES_MAX: usize = 16 << 20;
/// The watch ID in responses that refer to no particular watch.
const NO_WATCH: i64 = -1;

/// An open watch and its slot in the node's watch limit.
struct OpenWatch {
    watcher: Watcher,
    _permit: OwnedSemaphorePermit,
    _gauge_guard: GaugeGuard,
}

/// One stream of watches.
pub(super) struct Session {
    api: Api,
    stream_caller: StreamCaller,
    /// `None` once the client has closed its side. Its watches stay open.
    requests: Option<Streaming<WatchRequest>>,
    watches: BTreeMap<i64, OpenWatch>,
    next_id: i64,
    /// Notified of changes in the watched ranges.
    changed: Arc<Notify>,
    /// Signals every change. Awaited only during a progress request, or while the store is empty.
    changes: watch::Receiver<()>,
    are_all_subscribed: bool,
    leader: LeaderRequirement,
    ready: VecDeque<WatchResponse>,
    /// The revision that all watches must reach before a progress request is answered.
    pending_progress: Option<i64>,
    progress: Interval,
}

/// Why a session woke.
enum Wake {
    Request(WatchRequest),
    Closed,
    Changed,
    Progress,
}

impl Session {
    pub(super) fn new(
        api: Api,
        stream_caller: StreamCaller,
        leader: LeaderRequirement,
        requests: Streaming<WatchRequest>,
    ) -> Self {
        Self {
            stream_caller,
            requests: Some(requests),
            watches: BTreeMap::new(),
            next_id: 0,
            changed: Arc::default(),
            changes: api.changes.subscribe(),
            are_all_subscribed: true,
            leader,
            ready: VecDeque::new(),
            pending_progress: None,
            progress: ticks(api.watch_progress),
            api,
        }
    }

    /// Returns the next response, or `None` once the client has closed its side and has no watches.
    pub(super) async fn next(&mut self) -> Result<Option<WatchResponse>, Status> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Ok(Some(response));
            }
            // Mark before reading, so that a change during the read wakes the following wait.
            self.changes.mark_unchanged();
            let is_behind = self.read().await?;
            self.respond_to_progress_request();
            if self.requests.is_none() && self.watches.is_empty() && self.ready.is_empty() {
                return Ok(None);
            }
            match self.wait(is_behind || !self.ready.is_empty()).await? {
                Wake::Request(request) => self.handle_request(request),
                Wake::Closed => self.requests = None,
                Wake::Changed => {}
                Wake::Progress => self.report_progress(),
            }
        }
    }

    fn skip_unrelated(&mut self) {
        self.are_all_subscribed = true;
        for watch in self.watches.values_mut() {
            self.are_all_subscribed &= watch.watcher.skip_unrelated(&self.api.store, &self.changed);
        }
    }

    /// Reads the next batch for the watches that are furthest behind. Returns whether it made progress.
    async fn read(&mut self) -> Result<bool, Status> {
        let revision = self.api.store.revision();
        self.skip_unrelated();
        let oldest_next = self.watches.values().map(|watch| watch.watcher.next()).min();
        let Some(from) = oldest_next.filter(|next| *next <= revision) else {
            self.cancel_rolled_back()?;
            return Ok(false);
        };
        match self.api.recent.read(from).await {
            Ok(batch) => {
                // Check after the read, which may have returned the first change after a restore.
                self.cancel_rolled_back()?;
                self.deliver(from, &batch).await?;
                Ok(batch.next > from)
            }
            Err(StoreError::Refused(refusal)) if refusal == refusal::COMPACTED => {
                self.cancel_compacted()?;
                Ok(true)
            }
            Err(error) => Err(status::unreadable(error)),
        }
    }

    /// Delivers a batch starting at `from` to the watches whose next revision is in it, until the queue
    /// limits are reached. The remaining watches are served by later reads.
    async fn deliver(&mut self, from: i64, batch: &Batch) -> Result<(), Status> {
        let header = self.api.header_now();
        let mut queued_events = 0;
        let mut copied_bytes = 0;
        for (id, watch) in &mut self.watches {
            if !(from..batch.next).contains(&watch.watcher.next()) {
                continue;
            }
            if queued_events > EVENTS_MAX || copied_bytes > COPIED_BYTES_MAX {
                break;
            }
            let events = watch.watcher.take(&self.api, batch).await?;
            queued_events += events.len();
            copied_bytes +=
                events.iter().filter_map(|event| event.prev_kv.as_ref()).map(bytes).sum::<usize>();
            self.ready.extend(watch.watcher.responses(*id, &header, events));
        }
        Ok(())
    }

    /// Cancels the watches whose next revision has been compacted.
    fn cancel_compacted(&mut self) -> Result<(), Status> {
        let compacted = self.api.store.compacted().map_err(status::unreadable)?;
        self.cancel_lost(|next| (next < compacted).then_some(compacted));
        Ok(())
    }

    /// Cancels the watches whose clients saw revisions that a restore rolled back. They would otherwise keep
    /// stale state.
    fn cancel_rolled_back(&mut self) -> Result<(), Status> {
        if let Some(gap) = self.api.store.gap().map_err(status::unreadable)? {
            self.cancel_lost(|next| gap.resumes_at(next));
        }
        Ok(())
    }

    /// Cancels, as compacted, each watch for which `resumes_at` returns a later starting revision.
    fn cancel_lost(&mut self, resumes_at: impl Fn(i64) -> Option<i64>) {
        let header = self.api.header_now();
        let lost = self.watches.extract_if(.., |_, watch| resumes_at(watch.watcher.next()).is_some());
        let cancelled = lost.filter_map(|(id, watch)| {
            Some(compacted_response(header, id, resumes_at(watch.watcher.next())?))
        });
        self.ready.extend(cancelled);
    }

    /// Waits for the next event. With `busy`, it only polls, so that client requests are not starved by
    /// constant writes.
    async fn wait(&mut self, busy: bool) -> Result<Wake, Status> {
        let needs_all_changes = self.pending_progress.is_some() || !self.are_all_subscribed;
        let Self { api, requests, changed, changes, leader, progress, .. } = self;
        tokio::select! {
            biased;
            () = api.node.stop.cancelled() => Err(status::refused(refusal::STOPPED)),
            request = next_request(requests) => Ok(request?.map_or(Wake::Closed, Wake::Request)),
            _tick = progress.tick() => Ok(Wake::Progress),
            error = leader.leader_lost() => Err(error),
            error = api.quarantine.wait_for_stall() => Err(status::quarantined(&error)),
            () = std::future::ready(()), if busy => Ok(Wake::Changed),
            () = changed.notified() => Ok(Wake::Changed),
            _changed = changes.changed(), if needs_all_changes => Ok(Wake::Changed),
        }
    }

    fn handle_request(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.pending_progress = Some(self.api.latest_visible_revision())
            }
            None => {}
        }
    }

    fn create(&mut self, request: WatchCreateRequest) {
        let compact_revision = self.api.store.compacted().unwrap_or_default();
        // Report exactly the revision that the watch starts after: a disconnected client resumes from it.
        let revision = self.api.latest_visible_revision();
        let watcher = Watcher::new(&request, revision);
        match self.admit(&request, &watcher) {
            Ok((id, permit)) => {
                self.ready.push_back(self.created_response(id, revision));
                // A compacted revision may still be cached for lagging watches, but a new watch must not
                // start there.
                if watcher.next() < compact_revision {
                    self.ready.push_back(compacted_response(self.api.header_now(), id, compact_revision));
                    return;
                }
                let gauge_guard = self.api.metrics.watcher();
                self.watches.insert(id, OpenWatch { watcher, _permit: permit, _gauge_guard: gauge_guard });
            }
            Err(reason) => {
                let response = WatchResponse {
                    canceled: true,
                    cancel_reason: reason,
                    ..self.created_response(NO_WATCH, revision)
                };
                self.ready.push_back(response);
            }
        }
    }

    /// Validates a new watch. Returns its ID and permit, or the cancel reason.
    fn admit(
        &mut self,
        request: &WatchCreateRequest,
        watcher: &Watcher,
    ) -> Result<(i64, OwnedSemaphorePermit), String> {
        if request.start_revision < 0 {
            return Err(refusal::COMPACTED.message.into_owned());
        }
        let range: &KeyRange = watcher.range();
        let auth = self.api.store.auth().map_err(|error| error.to_string())?;
        let caller = self.stream_caller.caller(&auth);
        caller.and_then(|caller| auth.may_read(&caller, range)).map_err(|refusal| cancel_reason(&refusal))?;
        if range.is_empty() {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        let permit = self.api.watches.enter_owned().map_err(|busy| busy.to_string())?;
        if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        Ok((if request.watch_id == 0 { self.free_id() } else { request.watch_id }, permit))
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn created_response(&self, watch_id: i64, revision: i64) -> WatchResponse {
        let header = Some(self.api.header(revision));
        WatchResponse { header, watch_id, created: true, ..WatchResponse::default() }
    }

    fn cancel(&mut self, watch_id: i64) {
        if self.watches.remove(&watch_id).is_some() {
            let header = Some(self.api.header_now());
            self.ready.push_back(WatchResponse {
                header,
                watch_id,
                canceled: true,
                ..WatchResponse::default()
            });
        }
    }

    /// Responds to a progress request once all watches have reached the revision at which it arrived. Later
    /// revisions may still be undelivered.
    fn respond_to_progress_request(&mut self) {
        let Some(target) = self.pending_progress else { return };
        let delivered = self.watches.values().map(|watch| watch.watcher.next() - 1).min().unwrap_or(i64::MAX);
        if delivered >= target {
            self.pending_progress = None;
            let header = Some(self.api.header(delivered.min(self.api.latest_visible_revision())));
            self.ready.push_back(WatchResponse { header, watch_id: NO_WATCH, ..WatchResponse::default() });
        }
    }

    /// Sends a progress notification to each watch that was idle for a whole interval. Under constant writes,
    /// its revision may trail the store's.
    fn report_progress(&mut self) {
        self.skip_unrelated();
        let latest = self.api.latest_visible_revision();
        for (id, watch) in &mut self.watches {
            if watch.watcher.progress_is_due() {
                let header = Some(self.api.header(latest.min(watch.watcher.next() - 1)));
                self.ready.push_back(WatchResponse { header, watch_id: *id, ..WatchResponse::default() });
            }
        }
    }
}

/// A response that cancels a watch and gives the earliest revision at which a new one can start.
fn compacted_response(header: ResponseHeader, watch_id: i64, resumes_at: i64) -> WatchResponse {
    WatchResponse {
        header: Some(header),
        watch_id,
        canceled: true,
        compact_revision: resumes_at,
        cancel_reason: refusal::COMPACTED.message.into_owned(),
        ..WatchResponse::default()
    }
}

fn bytes(record: &KeyValue) -> usize {
    record.key.len() + record.value.len()
}

/// Returns the next request, or `None` at the end of the stream. Stays pending if the stream is already
/// closed.
async fn next_request(
    requests: &mut Option<Streaming<WatchRequest>>,
) -> Result<Option<WatchRequest>, Status> {
    match requests {
        Some(requests) => requests.message().await,
        None => std::future::pending().await,
    }
}

/// The progress notification timer. Adds up to 10 % jitter, so that streams opened together are not all
/// notified at once.
fn ticks(period: Duration) -> Interval {
    let period = period.mul_f64(1.0 + rand::random::<f64>() / 10.0);
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Formats a cancel reason exactly as etcd does. Its clients match the whole string to decide whether to
/// reauthenticate.
fn cancel_reason(refusal: &Refusal) -> String {
    format!("rpc error: code = {:?} desc = {}", Code::from_i32(refusal.code), refusal.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancel_reason_matches_etcd_format() {
        let old = "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old";
        assert_eq!(cancel_reason(&refusal::AUTH_OLD_REVISION), old);
        let unknown = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
        assert_eq!(cancel_reason(&refusal::INVALID_AUTH_TOKEN), unknown);
    }
}
