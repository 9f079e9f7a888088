//! The data plane: forwards client requests to pool members and relays the responses.
//!
//! Each worker is single-threaded and shares only the members' load and health with the others. Requests take
//! no locks, except to count clients or to look them up by address.
//!
//! `dispatch` hands an accepted connection to `tcp` for TCP listeners, and to `client` otherwise. `client`
//! routes each request to a member using the configuration of its `frontend`. `tls_stream` implements TLS;
//! `http2` presents each HTTP/2 stream as a separate connection. `exchange` runs one request against one
//! member, `bucket` answers in place of a member, `compression` encodes responses, `auth_request` asks an auth server, and `tunnel` relays bytes after a protocol upgrade. `udp`
//! handles datagrams. Message framing and serialization are in `fiberlb-http`, and member selection is in
//! `fiberlb-balance`.
//!
//! # Invariants
//! - A request completes under the configuration that it started with.
//! - Backpressure is end to end: while one side does not accept data, the other is not read.
//! - A request is retried only if it reached no member, or if it is idempotent and no response has started.
//!   At most two members can leave it unanswered.
//! - A truncated response never looks complete to the client.
//! - An idle connection holds no buffer, and eventually times out.

mod auth_request;
mod bucket;
mod buffer;
mod client;
mod compression;
mod connect;
mod connection_limit;
mod connection_pool;
mod counters;
mod dispatch;
mod exchange;
mod failure;
mod frontend;
mod handshakes;
mod http2;
mod minimum_rate;
mod retries;
mod shared_port;
mod stream;
mod tcp;
mod timer;
mod tls_stream;
mod transport;
mod tunnel;
pub(crate) mod udp;
mod upload;

use std::{
    cell::{Cell, LazyCell, RefCell},
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::Member;
use photon_runtime::errors::chain;
use tokio::sync::{Notify, mpsc};
use uuid::Uuid;

use self::{
    bucket::ObjectCache, buffer::BufferPool, connection_pool::ConnectionPool, handshakes::Handshakes,
    http2::Http2Pool,
};
pub(crate) use self::{
    connection_limit::{ConnectionLimit, ProcessLimit},
    counters::{Counters, STATUS_CLASSES},
    dispatch::{check_access, serve_connection},
    failure::{Failure, is_resource_exhaustion},
    frontend::{ConnectionGuard, Frontend, Route},
    retries::RetryBudget,
    shared_port::route_connection,
    transport::Traffic,
};
use crate::{
    checks::FailingMember,
    plan::{HostRouter, Target},
};

/// The maximum number of member failures that a worker logs per second.
const FAILURE_LOGS_MAX: u32 = 5;

/// State shared by all connections of one worker.
#[derive(Debug)]
pub(crate) struct WorkerContext {
    buffers: Rc<BufferPool>,
    http1_pool: ConnectionPool,
    http2_pool: Http2Pool,
    handshakes: Handshakes,
    pipes: tcp::PipePool,
    /// Buffers for the datagrams being forwarded. Allocated on first use.
    batch: LazyCell<RefCell<udp::Batch>>,
    /// Notifies the health checker of members with consecutive failed requests.
    failing: mpsc::Sender<FailingMember>,
    failures_logged: Cell<u32>,
    /// Resumes the worker's housekeeping, which pauses while the worker is idle.
    pub(crate) activity: Notify,
    pub(crate) process_limit: ProcessLimit,
    /// The frontends that a host router can select, by listener.
    pub(crate) frontends: RefCell<HashMap<Uuid, Rc<Frontend>>>,
    /// The routers by port, for a connection that has moved to a listener on all addresses.
    pub(crate) routers: RefCell<BTreeMap<SocketAddr, Arc<HostRouter>>>,
    objects: Rc<ObjectCache>,
    /// Scratch space for inspecting new connections.
    peek_buffer: RefCell<Vec<u8>>,
}

impl WorkerContext {
    pub(crate) fn new(failing: mpsc::Sender<FailingMember>, process_limit: ProcessLimit) -> Rc<Self> {
        Rc::new(Self {
            buffers: Rc::default(),
            http1_pool: ConnectionPool::default(),
            http2_pool: Http2Pool::default(),
            handshakes: Handshakes::default(),
            pipes: tcp::PipePool::default(),
            batch: LazyCell::new(RefCell::default),
            failing,
            failures_logged: Cell::default(),
            activity: Notify::new(),
            frontends: RefCell::default(),
            routers: RefCell::default(),
            objects: Rc::default(),
            peek_buffer: RefCell::default(),
            process_limit,
        })
    }

    fn frontend(&self, listener: Uuid) -> Option<Rc<Frontend>> {
        self.frontends.borrow().get(&listener).cloned()
    }

    /// Expires idle member connections and resets the log rate limit. Call once per second.
    pub(crate) fn tick(&self) {
        self.http1_pool.sweep();
        self.http2_pool.sweep();
        self.objects.sweep();
        self.failures_logged.set(0);
    }

    /// Whether there are member connections that [`tick`](Self::tick) must expire.
    pub(crate) fn has_pooled_connections(&self) -> bool {
        !self.http1_pool.is_empty() || !self.http2_pool.is_empty()
    }

    /// Closes a frontend. Connections in its backlog are still accepted, regardless of the connection limits.
    pub(crate) fn close(&self, frontend: &Frontend, idle_time: Duration) {
        frontend.close(idle_time);
        self.process_limit.wake_waiters();
    }

    /// Closes idle member connections and spare pipes when the process runs out of file descriptors.
    pub(crate) fn release_idle_resources(&self) {
        self.http1_pool.clear();
        self.http2_pool.clear();
        self.pipes.clear();
    }

    /// Counts and logs a failed request against a member, and reports repeated failures to the health
    /// checker.
    fn record_member_failure(&self, route: &Route, member: &Member<Target>, failure: &Failure) {
        let Some(pool) = &route.listener.pool else { return };
        member.stats.record_error();
        let failures_logged = self.failures_logged.get();
        if failures_logged < FAILURE_LOGS_MAX {
            self.failures_logged.set(failures_logged + 1);
            // A UDP flow has not resumed the housekeeping, which resets this count.
            self.activity.notify_one();
            let listener = route.listener.id;
            let error = chain(failure);
            tracing::warn!(%listener, member = %member.target.address, %error, "request to a member failed");
        }
        if pool.members.failed(member) {
            let reason = chain(failure).to_string();
            let failing = FailingMember { pool: pool.id, member: member.id, reason };
            // If the queue is full, drop the report: later failures produce another.
            drop(self.failing.try_send(failing));
        }
    }
}
