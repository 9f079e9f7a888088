//! A watch stream. It delivers whole revisions, in order and exactly once, from the engine's history.
//!
//! Watchers pull events, so none can be dropped: a watcher wakes up and reads a bounded batch after the last
//! delivered revision, and the stream's flow control decides when it reads again. If the history has been
//! compacted or the replica has lost its leader, the stream ends with an error, because silence would look
//! like "nothing changed". Only writes under its prefix wake a watcher, and it skips all other revisions.
//!
//! A progress notification (a message without events) is sent after the replica has confirmed with the leader
//! that it is up to date, so it also tells the client how fresh its cache is.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use flaredb_engine::{EventBatch, EventLimits, NamespaceId, PrefixSubscription, ReadError, RevisionEvents};
use flaredb_node::GaugeGuard;
use flaredb_proto::v1::{NamespaceMode, WatchEvent, WatchRequest, WatchResponse, r#move::State};
use futures::{Stream, StreamExt as _, stream};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, watch},
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{Api, caller::Caller, response_size::split_revision, spawn_blocking_read};
use crate::{
    default_namespace::PLACEHOLDER,
    region::{self, Region},
    status::RequestError,
    tenants::{ProjectWatch, run_detached},
};

/// After this long without leader contact, a replica fails its watches so that clients switch to another
/// node.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// With sparse progress, a notification that repeats the previous one's revision is sent this often, to all
/// watchers at once. It is shorter than the clients' keep-alive interval, which saves their pings.
const REPEATED_PROGRESS_INTERVAL: Duration = Duration::from_secs(4);

/// The limits of a single history read.
const BATCH_LIMITS: EventLimits = EventLimits { revisions_max: 256, bytes_max: 1 << 20 };
/// Smaller reads let the watches of a project take turns with its other requests.
const MEMBER_BATCH_LIMITS: EventLimits = EventLimits { revisions_max: 64, bytes_max: 64 << 10 };

/// The stream of one watch.
pub(crate) struct Watch(Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>);

impl Stream for Watch {
    type Item = Result<WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

impl Api {
    /// Opens a watch from now on or from a retained revision.
    pub(super) async fn open_watch(
        &self,
        region: Arc<Region>,
        caller: &Caller,
        request: WatchRequest,
    ) -> Result<Watch, RequestError> {
        let project = caller.project().map(|project| self.tenants.open_watch(project)).transpose()?;
        let permit = self.watches.enter_owned()?;
        let requested_at = Instant::now();
        let namespace = region.strong_namespace(&request.namespace).await?;
        region.hub.confirm(requested_at);
        // The history of a namespace that has moved away can still be read to its end.
        if namespace
            .blocking_move()
            .is_some_and(|to| to.state() == State::Arriving || request.from_revision == 0)
        {
            region::check_not_moved(&namespace)?;
        }
        let next = if request.from_revision > 0 { request.from_revision } else { namespace.revision + 1 };
        if next < namespace.oldest_revision {
            return Err(RequestError::TooOld { requested: next, oldest: namespace.oldest_revision });
        }
        // After the read index, this replica has every revision that any node has delivered, so a later one
        // belongs to another history.
        if next > namespace.revision.saturating_add(1) {
            return Err(RequestError::ForeignRevision { requested: next, newest: namespace.revision });
        }
        let changed = Arc::new(Notify::new());
        let watcher = Watcher {
            subscription: subscribe(&region, namespace.id, &request.prefix, &changed),
            changed,
            contact: region.hub.contact(),
            is_confirmed: false,
            last_progress: None,
            namespace: namespace.id,
            name: request.namespace,
            prefix: request.prefix,
            fragment: request.fragment,
            sparse_progress: request.sparse_progress,
            next,
            opened_at: requested_at,
            ready: VecDeque::new(),
            stop: self.stop.clone(),
            _gauge_guard: region.metrics.watcher(),
            _permit: permit,
            project: project.map(Arc::new),
            region,
        };
        Ok(Watch(Box::pin(stream::unfold(Some(watcher), step).fuse())))
    }
}

fn subscribe(
    region: &Region,
    namespace: NamespaceId,
    prefix: &[u8],
    changed: &Arc<Notify>,
) -> PrefixSubscription {
    let changed = Arc::clone(changed);
    region.state.subscribe(namespace, prefix, move || changed.notify_one())
}

/// A failure is the stream's last item.
async fn step(watcher: Option<Watcher>) -> Option<(Result<WatchResponse, Status>, Option<Watcher>)> {
    let mut watcher = watcher?;
    match watcher.next().await {
        Ok(response) => Some((Ok(response), Some(watcher))),
        Err(error) => Some((Err(error.into()), None)),
    }
}

struct Watcher {
    region: Arc<Region>,
    namespace: NamespaceId,
    name: String,
    prefix: Bytes,
    /// Whether the client accepts a revision in several responses.
    fragment: bool,
    sparse_progress: bool,
    /// The first revision that has not been delivered.
    next: u64,
    opened_at: Instant,
    ready: VecDeque<WatchResponse>,
    subscription: PrefixSubscription,
    changed: Arc<Notify>,
    contact: watch::Receiver<Option<Instant>>,
    /// Whether the replica was confirmed to be up to date since the watcher last caught up.
    is_confirmed: bool,
    /// The revision and time of the last progress notification.
    last_progress: Option<(u64, Instant)>,
    stop: CancellationToken,
    /// Set if a member opened the watch.
    project: Option<Arc<ProjectWatch>>,
    _permit: OwnedSemaphorePermit,
    _gauge_guard: GaugeGuard,
}

impl Watcher {
    async fn next(&mut self) -> Result<WatchResponse, RequestError> {
        loop {
            if let Some(mut response) = self.ready.pop_front() {
                if self.fragment
                    && let Some(rest) = split_revision(&mut response)
                {
                    self.ready.push_front(rest);
                }
                return Ok(response);
            }
            if let Some(project) = &self.project {
                project.check()?;
            }
            if self.namespace == PLACEHOLDER {
                self.wait().await?;
                if !self.attach()? {
                    return Ok(WatchResponse { revision: self.next - 1, ..WatchResponse::default() });
                }
            }
            // Check for a move before reading: nothing is written after a move, so the read then sees every
            // event before the error is returned.
            let move_check = region::check_not_moved(&self.region.local_namespace(&self.name)?);
            let has_news = self.subscription.advance(&mut self.next);
            if (has_news || move_check.is_err()) && self.read().await? {
                continue;
            }
            move_check?;
            // Every change that was applied before the confirmation has now been delivered.
            if std::mem::take(&mut self.is_confirmed)
                && let Some(progress) = self.progress()
            {
                return Ok(progress);
            }
            self.wait().await?;
        }
    }

    /// Switches from the placeholder of `default` to the stored namespace. Returns false if there is none
    /// yet.
    fn attach(&mut self) -> Result<bool, RequestError> {
        let Some(namespace) = self.region.state.namespace(&self.name) else { return Ok(false) };
        region::check_mode(&namespace, NamespaceMode::Strong)?;
        // A restore or an import adds records without events.
        if namespace.oldest_revision != self.next || namespace.moving.is_some() {
            return Err(RequestError::TooOld { requested: self.next, oldest: namespace.oldest_revision });
        }
        self.namespace = namespace.id;
        self.subscription = subscribe(&self.region, namespace.id, &self.prefix, &self.changed);
        Ok(true)
    }

    /// Reads the next batch of history. Returns true if there may be events to deliver or more to read.
    async fn read(&mut self) -> Result<bool, RequestError> {
        let state = self.region.state.clone();
        let namespace = self.namespace;
        let prefix = self.prefix.clone();
        let from = self.next;
        let read = move |limits| state.events(namespace, &prefix, from, limits);
        let batch = match self.project.clone() {
            None => spawn_blocking_read(&self.name, move || read(BATCH_LIMITS)).await?,
            Some(project) => run_detached(Box::pin(read_in_turn(project, self.name.clone(), read))).await??,
        };
        let advanced = batch.next > self.next;
        self.next = self.next.max(batch.next);
        self.ready.extend(batch.revisions.into_iter().map(response));
        Ok(advanced)
    }

    /// Returns a progress notification for the last delivered revision, unless one was sent recently.
    fn progress(&mut self) -> Option<WatchResponse> {
        let revision = self.next.saturating_sub(1);
        let period_start = photon_runtime::period_start(Instant::now(), REPEATED_PROGRESS_INTERVAL);
        let is_recent = |(sent, time): (u64, Instant)| sent == revision && time >= period_start;
        if self.sparse_progress && self.last_progress.is_some_and(is_recent) {
            return None;
        }
        self.last_progress = Some((revision, Instant::now()));
        Some(WatchResponse { revision, ..WatchResponse::default() })
    }

    /// Waits for a change under the prefix, or for a confirmation that the replica is up to date.
    async fn wait(&mut self) -> Result<(), RequestError> {
        let deadline = self.contact.borrow().unwrap_or(self.opened_at) + LEADER_CONTACT_TIMEOUT;
        tokio::select! {
            () = self.stop.cancelled() => Err(RequestError::Unavailable("this node has stopped serving".to_owned())),
            contact_result = timeout_at(deadline, self.contact.changed()) => match contact_result {
                Ok(Ok(())) => {
                    self.is_confirmed = true;
                    Ok(())
                }
                Ok(Err(_closed)) => Err(RequestError::Unavailable("this replica has stopped".to_owned())),
                Err(_elapsed) => Err(self.no_leader_error()),
            },
            () = self.changed.notified() => Ok(()),
        }
    }

    fn no_leader_error(&self) -> RequestError {
        let seconds = LEADER_CONTACT_TIMEOUT.as_secs();
        RequestError::Unavailable(format!(
            "this node has had no leader for {seconds} s; watch at another one"
        ))
    }
}

async fn read_in_turn(
    project: Arc<ProjectWatch>,
    name: String,
    read: impl FnOnce(EventLimits) -> Result<EventBatch, ReadError> + Send + 'static,
) -> Result<EventBatch, RequestError> {
    let turn = project.turn().await?;
    let batch = spawn_blocking_read(&name, move || read(MEMBER_BATCH_LIMITS)).await?;
    let events = || batch.revisions.iter().flat_map(|revision| &revision.events);
    let bytes = || events().map(|event| event.key.len() + event.value.as_ref().map_or(0, Bytes::len)).sum();
    turn.charge(events().count(), bytes);
    Ok(batch)
}

fn response(revision: RevisionEvents) -> WatchResponse {
    let events = revision
        .events
        .into_iter()
        .map(|event| WatchEvent {
            key: event.key,
            value: event.value,
            previous_version: event.previous_version,
        })
        .collect();
    WatchResponse { revision: revision.revision, events, fragment: false }
}
