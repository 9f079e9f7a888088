//! Passes the requests of clients to members of pools, and the answers back.
//!
//! All of it runs within one thread: nothing here is shared with other workers but the members' load and health, and no request waits for a
//! lock, except where clients are counted or known by their addresses.
//!
//! From outside to inside: `entrance` is where a client comes in: one of a listener for TCP goes on in `tcp`, the others in `client`. That is
//! one connection of a client; it gives each of its requests to a member, by the rules of its `door`. `secure` is TLS, if the listener speaks
//! it, and `http2` makes each request of HTTP/2 look like a connection of its own. `exchange` is one request at one member, and `pipes` what
//! follows if both agree on another protocol. Where messages end, and how they are written for the next hop, is in `fiberlb-http`; who gets a
//! request is in `fiberlb-balance`. Datagrams are in `udp`.
//!
//! # Invariants
//! - A request goes to its end by the rules under which it began.
//! - Nobody's data piles up: what one side does not take is not read from the other.
//! - A request is sent again only if nothing was heard of it and it does no harm twice, or if it had not reached anybody. Two members at most leave
//!   it unanswered.
//! - A client never takes a part of an answer for the whole.
//! - A connection on which nothing happens costs no buffer, and ends in time.

mod buffer;
mod client;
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
mod pipes;
mod retries;
mod secure;
mod shared_port;
mod stream;
mod tcp;
mod timer;
mod transport;
pub(crate) mod udp;
mod upload;

use std::{
    cell::{Cell, LazyCell, RefCell},
    collections::HashMap,
    rc::Rc,
    time::Duration,
};

use fiberlb_balance::Member;
use photon_runtime::errors::chain;
use tokio::sync::mpsc;
use uuid::Uuid;

use self::{buffer::BufferPool, connection_pool::ConnectionPool, handshakes::Handshakes, http2::Trunks};
pub(crate) use self::{
    connection_limit::{ConnectionLimit, ProcessLimit},
    counters::{CLASSES, Counters},
    dispatch::{receive, screen},
    failure::{Failure, is_lack},
    frontend::{ConnectionGuard, Frontend, Route},
    retries::Retries,
    shared_port::route_connection,
    transport::Traffic,
};
use crate::{checks::Failing, plan::Target};

/// Lines about failing members that a worker writes into the log in a second.
const LINES_MAX: u32 = 5;

/// What all connections of one worker use.
#[derive(Debug)]
pub(crate) struct WorkerContext {
    buffers: Rc<BufferPool>,
    spares: ConnectionPool,
    trunks: Trunks,
    handshakes: Handshakes,
    pipes: tcp::Pipes,
    /// The datagrams that are just passed on. Who has none needs no memory for them.
    batch: LazyCell<RefCell<udp::Batch>>,
    /// Where members are told of whose requests fail in a row.
    failing: mpsc::Sender<Failing>,
    lines: Cell<u32>,
    pub(crate) house: ProcessLimit,
    /// The frontends that a host router can select, by listener.
    pub(crate) frontends: RefCell<HashMap<Uuid, Rc<Frontend>>>,
    /// Scratch space for inspecting new connections.
    peek_buffer: RefCell<Vec<u8>>,
}

impl WorkerContext {
    pub(crate) fn new(failing: mpsc::Sender<Failing>, house: ProcessLimit) -> Rc<Self> {
        Rc::new(Self {
            buffers: Rc::default(),
            spares: ConnectionPool::default(),
            trunks: Trunks::default(),
            handshakes: Handshakes::default(),
            pipes: tcp::Pipes::default(),
            batch: LazyCell::new(RefCell::default),
            failing,
            lines: Cell::default(),
            frontends: RefCell::default(),
            peek_buffer: RefCell::default(),
            house,
        })
    }

    fn frontend(&self, listener: Uuid) -> Option<Rc<Frontend>> {
        self.frontends.borrow().get(&listener).cloned()
    }

    /// To be called each second.
    pub(crate) fn tick(&self) {
        self.spares.sweep();
        self.trunks.sweep();
        self.lines.set(0);
    }

    /// Closes a door. Who waits there already comes in, however many are inside.
    pub(crate) fn close(&self, door: &Frontend, idle_time: Duration) {
        door.close(idle_time);
        self.house.look();
    }

    /// Ends what the process can do without, because it has too much open.
    pub(crate) fn make_room(&self) {
        self.spares.clear();
        self.trunks.clear();
        self.pipes.clear();
    }

    /// A member has not answered a request.
    fn blame(&self, route: &Route, member: &Member<Target>, failure: &Failure) {
        let Some(pool) = &route.listener.pool else { return };
        member.stats.record_error();
        let lines = self.lines.get();
        if lines < LINES_MAX {
            self.lines.set(lines + 1);
            let (listener, error) = (route.listener.id, chain(failure));
            tracing::warn!(%listener, member = %member.target.address, %error, "request to a member failed");
        }
        if pool.members.failed(member) {
            let reason = chain(failure).to_string();
            let failing = Failing { pool: pool.id, member: member.id, reason };
            // With a full queue there is enough to do already, and the next failures are told.
            drop(self.failing.try_send(failing));
        }
    }
}
