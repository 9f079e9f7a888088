//! The simulated network between nodes and clients.
//!
//! Like gRPC, it carries unary calls and bidirectional streams of frames. A call may be delayed, lost,
//! duplicated or reordered. A stream preserves order, like a TCP connection: a lost frame is retransmitted,
//! or the stream breaks. Partitions are directional.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use flaredb_raft::simulation::http::{HeaderMap, Uri};
use tokio::sync::{mpsc, oneshot};

use crate::{
    frontend::{ClientRequest, ClientResponse},
    rng::SeededRng,
    trace::Trace,
};

/// The address of all clients. A node's address is its id.
pub(crate) const CLIENTS: u64 = 0;
/// The capacity of each receive queue.
const QUEUE_MAX: usize = 8192;
/// How long it takes for keep-alives to detect a dead connection.
const KEEPALIVE_TIMEOUT_MS: u64 = 4000;
/// The retransmission delay of a lost frame.
const RESEND_MS: u64 = 200;

/// The URI and headers of a request.
#[derive(Clone, Debug)]
pub(crate) struct Head {
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
}

/// A complete unary response.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) trailers: Option<HeaderMap>,
}

/// The connection broke.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionBroken;

pub(crate) type ReplyTo = oneshot::Sender<Result<Reply, ConnectionBroken>>;

/// A message in a node's inbox.
pub(crate) enum Inbound {
    Call { from: u64, head: Head, body: Bytes, reply: Option<ReplyTo> },
    Stream { head: Head, id: u64, frames: mpsc::Receiver<Frame> },
    Request { request: ClientRequest, reply: oneshot::Sender<ClientResponse> },
    Stop,
}

/// A frame of a stream.
#[derive(Debug)]
pub(crate) enum Frame {
    /// The response headers.
    Headers(HeaderMap),
    Data(Bytes),
    Trailers(HeaderMap),
    End,
    Reset,
}

/// One of the two ends of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamEnd {
    Caller = 0,
    Callee = 1,
}

impl StreamEnd {
    fn other(self) -> Self {
        match self {
            Self::Caller => Self::Callee,
            Self::Callee => Self::Caller,
        }
    }
}

struct Stream {
    ends: [u64; 2],
    queues: [mpsc::Sender<Frame>; 2],
    last_due_ms: [u64; 2],
    broken: bool,
}

enum Delivery {
    Inbound { to: u64, inbound: Inbound },
    Reply { reply: ReplyTo, content: Result<Reply, ConnectionBroken> },
    Response { reply: oneshot::Sender<ClientResponse>, response: ClientResponse },
    Frame { stream: u64, to: StreamEnd, frame: Frame },
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inbound { to, inbound: Inbound::Call { from, head, body, .. } } => {
                write!(f, "{from}>{to} {} {}", head.uri.path(), body.len())
            }
            Self::Inbound { to, inbound: Inbound::Stream { id, .. } } => write!(f, ">{to} opens {id}"),
            Self::Inbound { to, inbound: Inbound::Request { request, .. } } => write!(f, ">{to} {request}"),
            Self::Inbound { to, inbound: Inbound::Stop } => write!(f, ">{to} stop"),
            Self::Reply { content: Ok(reply), .. } => write!(f, "reply {}", reply.body.len()),
            Self::Reply { content: Err(ConnectionBroken), .. } => write!(f, "broken"),
            Self::Response { response, .. } => write!(f, "answer {response}"),
            Self::Frame { stream, to, frame: Frame::Data(bytes) } => {
                write!(f, "stream {stream} {to:?} {}", bytes.len())
            }
            Self::Frame { stream, to, .. } => write!(f, "stream {stream} {to:?}"),
        }
    }
}

/// The network's loss rate, duplication rate and maximum delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quality {
    pub(crate) lost_permille: u64,
    pub(crate) duplicated_permille: u64,
    pub(crate) delay_ms_max: u64,
}

impl Quality {
    pub(crate) const GOOD: Self = Self { lost_permille: 0, duplicated_permille: 0, delay_ms_max: 3 };
}

struct Inner {
    now_ms: u64,
    rng: SeededRng,
    trace: Trace,
    quality: Quality,
    cut_links: BTreeSet<(u64, u64)>,
    inboxes: BTreeMap<u64, mpsc::Sender<Inbound>>,
    streams: BTreeMap<u64, Stream>,
    streams_opened: u64,
    /// Undelivered messages, keyed by due time and sequence number.
    in_flight: BTreeMap<(u64, u64), Delivery>,
    sent_count: u64,
}

/// The simulated network. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<Inner>>);

/// The outcome of sending a message.
enum SendOutcome {
    Arrives(u64),
    Lost,
    /// The link is cut or the sender is down. The sender is not notified.
    Cut,
}

impl Inner {
    fn send_outcome(&mut self, from: u64, to: u64) -> SendOutcome {
        let is_up = |node| node == CLIENTS || self.inboxes.contains_key(&node);
        if self.cut_links.contains(&(from, to)) || !is_up(from) {
            return SendOutcome::Cut;
        }
        if self.rng.permille(self.quality.lost_permille) {
            return SendOutcome::Lost;
        }
        SendOutcome::Arrives(self.now_ms + self.rng.between(1, self.quality.delay_ms_max))
    }

    fn schedule(&mut self, due_ms: u64, delivery: Delivery) {
        self.sent_count += 1;
        self.in_flight.insert((due_ms, self.sent_count), delivery);
    }

    /// Handles a lost call: either reports a broken connection to the caller, or lets the caller time out.
    fn fail_call(&mut self, reply: ReplyTo) {
        if self.rng.permille(500) {
            let due_ms = self.now_ms + self.rng.between(1, 300);
            self.schedule(due_ms, Delivery::Reply { reply, content: Err(ConnectionBroken) });
        }
    }

    fn reset(&mut self, stream: u64, to: StreamEnd, due_ms: u64) {
        self.schedule(due_ms, Delivery::Frame { stream, to, frame: Frame::Reset });
    }

    fn send_frame(&mut self, id: u64, to: StreamEnd, frame: Frame) -> bool {
        let Some(stream) = self.streams.get(&id).filter(|stream| !stream.broken) else { return false };
        let sender = stream.ends[to.other() as usize];
        let receiver = stream.ends[to as usize];
        let last_ms = stream.last_due_ms[to as usize];
        let due_ms = match self.send_outcome(sender, receiver) {
            SendOutcome::Arrives(due_ms) => due_ms,
            SendOutcome::Lost => self.now_ms + RESEND_MS,
            SendOutcome::Cut => {
                self.break_stream(id, KEEPALIVE_TIMEOUT_MS);
                return false;
            }
        };
        let due_ms = due_ms.max(last_ms);
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.last_due_ms[to as usize] = due_ms;
        }
        self.schedule(due_ms, Delivery::Frame { stream: id, to, frame });
        true
    }

    fn break_stream(&mut self, id: u64, after_ms: u64) {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.broken) else { return };
        stream.broken = true;
        let due_ms = self.now_ms + after_ms;
        self.reset(id, StreamEnd::Caller, due_ms);
        self.reset(id, StreamEnd::Callee, due_ms);
    }

    fn deliver(&mut self, delivery: Delivery) {
        self.trace.record(format_args!("{delivery}"));
        match delivery {
            Delivery::Inbound { to, inbound } => self.deliver_inbound(to, inbound),
            // The receiver may be gone if the caller has timed out.
            Delivery::Reply { reply, content } => drop(reply.send(content)),
            Delivery::Response { reply, response } => drop(reply.send(response)),
            Delivery::Frame { stream: id, to, frame } => {
                let is_reset = matches!(frame, Frame::Reset);
                let Some(stream) = self.streams.get(&id) else { return };
                let is_queued = stream.queues[to as usize].try_send(frame).is_ok();
                if is_reset && to == StreamEnd::Callee {
                    self.streams.remove(&id);
                } else if !is_queued {
                    self.break_stream(id, 1);
                }
            }
        }
    }

    fn deliver_inbound(&mut self, to: u64, inbound: Inbound) {
        let stream = match &inbound {
            Inbound::Stream { id, .. } => Some(*id),
            _ => None,
        };
        let undelivered = match self.inboxes.get(&to) {
            Some(inbox) => inbox.try_send(inbound).err().map(|error| match error {
                mpsc::error::TrySendError::Full(inbound) | mpsc::error::TrySendError::Closed(inbound) => {
                    inbound
                }
            }),
            None => Some(inbound),
        };
        let Some(undelivered) = undelivered else { return };
        if let Some(id) = stream {
            self.break_stream(id, 1);
        }
        if let Inbound::Call { reply: Some(reply), .. } = undelivered {
            self.fail_call(reply);
        }
    }
}

impl Net {
    pub(crate) fn new(rng: SeededRng, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            now_ms: 0,
            rng,
            trace,
            quality: Quality::GOOD,
            cut_links: BTreeSet::new(),
            inboxes: BTreeMap::new(),
            streams: BTreeMap::new(),
            streams_opened: 0,
            in_flight: BTreeMap::new(),
            sent_count: 0,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_quality(&self, quality: Quality) {
        self.lock().quality = quality;
    }

    pub(crate) fn cut(&self, from: u64, to: u64) {
        self.lock().cut_links.insert((from, to));
    }

    pub(crate) fn heal(&self) {
        self.lock().cut_links.clear();
    }

    /// Connects a node to the network, and returns its inbox.
    pub(crate) fn connect(&self, node: u64) -> mpsc::Receiver<Inbound> {
        let (inbox, receiver) = mpsc::channel(QUEUE_MAX);
        self.lock().inboxes.insert(node, inbox);
        receiver
    }

    /// Disconnects a node. Its streams are reset promptly or, if `silent` (a power cut), after the keep-alive
    /// timeout.
    pub(crate) fn disconnect(&self, node: u64, silent: bool) {
        let mut inner = self.lock();
        inner.inboxes.remove(&node);
        let involves_node = |(id, stream): (&u64, &Stream)| stream.ends.contains(&node).then_some(*id);
        let stream_ids: Vec<u64> = inner.streams.iter().filter_map(involves_node).collect();
        for id in stream_ids {
            let after_ms = if silent { KEEPALIVE_TIMEOUT_MS } else { inner.rng.between(1, 10) };
            inner.break_stream(id, after_ms);
        }
    }

    /// Delivers all messages that are due at `now_ms`.
    pub(crate) fn deliver(&self, now_ms: u64) {
        let mut inner = self.lock();
        inner.now_ms = now_ms;
        while let Some(first) = inner.in_flight.first_entry().filter(|first| first.key().0 <= now_ms) {
            let delivery = first.remove();
            inner.deliver(delivery);
        }
    }

    /// Sends a unary call between two nodes.
    pub(crate) fn call(&self, ends: (u64, u64), head: Head, body: Bytes, reply: ReplyTo) {
        let (from, to) = ends;
        let mut inner = self.lock();
        match inner.send_outcome(from, to) {
            SendOutcome::Arrives(due_ms) => {
                let duplicated_permille = inner.quality.duplicated_permille;
                if inner.rng.permille(duplicated_permille) {
                    let duplicate_ms = due_ms + inner.rng.below(50);
                    let duplicate =
                        Inbound::Call { from, head: head.clone(), body: body.clone(), reply: None };
                    inner.schedule(duplicate_ms, Delivery::Inbound { to, inbound: duplicate });
                }
                let inbound = Inbound::Call { from, head, body, reply: Some(reply) };
                inner.schedule(due_ms, Delivery::Inbound { to, inbound });
            }
            SendOutcome::Lost => inner.fail_call(reply),
            SendOutcome::Cut => {}
        }
    }

    pub(crate) fn reply(&self, ends: (u64, u64), reply: ReplyTo, content: Reply) {
        let mut inner = self.lock();
        match inner.send_outcome(ends.0, ends.1) {
            SendOutcome::Arrives(due_ms) => {
                inner.schedule(due_ms, Delivery::Reply { reply, content: Ok(content) })
            }
            SendOutcome::Lost => inner.fail_call(reply),
            SendOutcome::Cut => {}
        }
    }

    /// Sends a client request to a node.
    pub(crate) fn send_request(&self, to: u64, request: ClientRequest) -> oneshot::Receiver<ClientResponse> {
        let (reply, receiver) = oneshot::channel();
        let mut inner = self.lock();
        if let SendOutcome::Arrives(due_ms) = inner.send_outcome(CLIENTS, to) {
            inner.schedule(due_ms, Delivery::Inbound { to, inbound: Inbound::Request { request, reply } });
        }
        receiver
    }

    pub(crate) fn send_response(
        &self,
        from: u64,
        reply: oneshot::Sender<ClientResponse>,
        response: ClientResponse,
    ) {
        let mut inner = self.lock();
        if let SendOutcome::Arrives(due_ms) = inner.send_outcome(from, CLIENTS) {
            inner.schedule(due_ms, Delivery::Response { reply, response });
        }
    }

    /// Requests a graceful shutdown of a node.
    pub(crate) fn stop(&self, node: u64) {
        let mut inner = self.lock();
        let due_ms = inner.now_ms;
        inner.schedule(due_ms, Delivery::Inbound { to: node, inbound: Inbound::Stop });
    }

    /// Opens a stream, and returns its id and the receiver of its response frames.
    pub(crate) fn open(&self, ends: (u64, u64), head: Head) -> (u64, mpsc::Receiver<Frame>) {
        let (to_callee, frames) = mpsc::channel(QUEUE_MAX);
        let (to_caller, response_frames) = mpsc::channel(QUEUE_MAX);
        let mut inner = self.lock();
        inner.streams_opened += 1;
        let id = inner.streams_opened;
        let queues = [to_caller, to_callee];
        let now_ms = inner.now_ms;
        let stream = Stream { ends: [ends.0, ends.1], queues, last_due_ms: [now_ms; 2], broken: false };
        inner.streams.insert(id, stream);
        match inner.send_outcome(ends.0, ends.1) {
            SendOutcome::Arrives(due_ms) => {
                if let Some(stream) = inner.streams.get_mut(&id) {
                    stream.last_due_ms[StreamEnd::Callee as usize] = due_ms;
                }
                inner.schedule(
                    due_ms,
                    Delivery::Inbound { to: ends.1, inbound: Inbound::Stream { head, id, frames } },
                );
            }
            SendOutcome::Lost => inner.break_stream(id, RESEND_MS),
            SendOutcome::Cut => inner.break_stream(id, KEEPALIVE_TIMEOUT_MS),
        }
        (id, response_frames)
    }

    /// Sends a frame. Returns false if the stream is broken.
    pub(crate) fn send_frame(&self, stream: u64, to: StreamEnd, frame: Frame) -> bool {
        self.lock().send_frame(stream, to, frame)
    }
}
