//! Proxies UDP datagrams to members, and their replies back to clients.
//!
//! A flow is the traffic between one client address and port and one local address. Each flow has one member
//! and its own socket to it, which maps replies to the client and reports ICMP errors. A flow expires after
//! the listener's idle timeout, and at a limit the least recently used flow is evicted. A flow moves to
//! another member if its member is down. A drained or removed member keeps its flows.
//!
//! The kernel delivers all datagrams of a flow to the same worker.

mod address;
mod batch;
mod flow;
mod table;

use std::{future::poll_fn, io, iter, ops::Range, os::fd::AsFd as _, rc::Rc, task::Poll, time::Duration};

use fiberlb_balance::LoadGuard;
use tokio::{
    io::Interest,
    net::UdpSocket,
    task::spawn_local,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub(crate) use self::batch::Batch;
use self::{address::FlowKey, flow::Flow, table::Table};
use super::{
    Failure, WorkerContext,
    connection_limit::ConnectionPermit,
    frontend::{ConnectionGuard, Frontend, Route},
    timer::Timer,
};
use crate::{handling::ClientPermit, plan::Target};

/// Per listener and worker.
const FLOWS_MAX: usize = 1 << 16;
/// The delay after a receive error, which is usually caused by low memory.
const ERROR_BACKOFF: Duration = Duration::from_millis(10);

/// The flows of one listener on one worker.
struct Flows {
    socket: Rc<UdpSocket>,
    frontend: Rc<Frontend>,
    worker: Rc<WorkerContext>,
    table: Table<FlowEntry>,
}

/// A flow table entry. Dropping it releases the flow's resources.
struct FlowEntry {
    flow: Rc<Flow>,
    /// The member must not have a node's or another project's address. This applies even after it has left
    /// its pool.
    is_restricted: bool,
    /// The listener, project and process permits.
    _permits: [ConnectionPermit; 3],
    _guest: ClientPermit,
    _reply_task: AbortOnDropHandle<()>,
}

impl FlowEntry {
    fn is_blocked(&self, route: &Route) -> bool {
        let tenant = &route.listener.tenant;
        let member = &self.flow.member;
        tenant.blocked.contains_key(&Uuid::from_u128(member.id))
            || (self.is_restricted && tenant.is_off_limits(member.target.address.ip()))
    }
}

impl table::LastUsed for FlowEntry {
    fn used_at(&self) -> Instant {
        self.flow.last_used.get()
    }
}

/// The reason why the receive loop woke up.
enum Event {
    Readable,
    /// A flow's idle timeout or the drain deadline may have passed.
    TimerFired,
    Failed,
}

/// Forwards datagrams until the frontend closes, and replies until its grace period ends. `guard` must belong
/// to `frontend`.
pub(crate) async fn serve(
    socket: UdpSocket,
    frontend: Rc<Frontend>,
    guard: ConnectionGuard,
    worker: Rc<WorkerContext>,
) {
    guard.register_waker().await;
    let opened_at = Instant::now();
    let mut timer = Timer::new(opened_at);
    let mut flows = Flows { socket: Rc::new(socket), frontend, worker, table: Table::default() };
    loop {
        if flows.frontend.drain_deadline(opened_at).is_some_and(|at| at <= Instant::now()) {
            return;
        }
        match flows.next_event(opened_at, &mut timer).await {
            Event::Readable => match flows.receive() {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    tracing::warn!(port = flows.frontend.port, %error, "could not receive datagrams");
                    sleep(ERROR_BACKOFF).await;
                }
                _ => {}
            },
            Event::TimerFired => flows.table.sweep(Instant::now(), flows.idle_timeout()),
            Event::Failed => return,
        }
    }
}

impl Flows {
    async fn next_event(&self, opened_at: Instant, timer: &mut Timer) -> Event {
        poll_fn(|cx| {
            // Stop reading once closed: the successor process shares this socket, and a flow must not exist
            // in both.
            let readiness =
                if self.frontend.is_closed() { Poll::Pending } else { self.socket.poll_recv_ready(cx) };
            match readiness {
                Poll::Ready(Ok(())) => Poll::Ready(Event::Readable),
                Poll::Ready(Err(_)) => Poll::Ready(Event::Failed),
                Poll::Pending => {
                    let deadline = [self.table.next_check(), self.frontend.drain_deadline(opened_at)]
                        .into_iter()
                        .flatten()
                        .min();
                    deadline.map_or(Poll::Pending, |deadline| {
                        timer.poll(deadline, cx).map(|()| Event::TimerFired)
                    })
                }
            }
        })
        .await
    }

    fn idle_timeout(&self) -> Duration {
        let route = self.frontend.route();
        route.listener.client_data_timeout.min(route.listener.member_data_timeout)
    }

    /// Receives a batch of datagrams and forwards them.
    fn receive(&mut self) -> io::Result<()> {
        let socket = Rc::clone(&self.socket);
        let worker = Rc::clone(&self.worker);
        let mut batch = worker.batch.borrow_mut();
        let count = socket.try_io(Interest::READABLE, || batch.receive(socket.as_fd()))?;
        let mut first = 0;
        while first < count {
            let key = batch.flow_key(first);
            let next = (first + 1..count).find(|next| batch.flow_key(*next) != key).unwrap_or(count);
            if let Some(key) = key {
                self.forward(key, first..next, &mut batch);
            }
            first = next;
        }
        Ok(())
    }

    /// Forwards consecutive datagrams of one flow.
    fn forward(&mut self, key: FlowKey, range: Range<usize>, batch: &mut Batch) {
        let route = self.frontend.route();
        if key.server.is_some_and(|server| route.listener.tenant.is_foreign(server))
            || route.listener.handling.access.as_ref().is_some_and(|entry| !entry.allows(key.client.ip()))
        {
            return;
        }
        route.counters.received_bytes.add(batch.bytes(range.clone()));
        // An ICMP error for an earlier datagram fails the next send without sending anything, so retry once.
        for _ in 0..2 {
            let Some(flow) = self.get_or_open(key, &route) else { return };
            match batch.send(flow.socket.as_fd(), range.clone(), None) {
                Ok(_bytes) => return,
                Err(error) => flow.fail(error, &route, &self.worker),
            }
        }
    }

    /// Returns the flow for `key`, opening or moving it if necessary. Returns `None` if no flow can be
    /// opened.
    fn get_or_open(&mut self, key: FlowKey, route: &Rc<Route>) -> Option<Rc<Flow>> {
        let existing = match self.table.get(&key) {
            Some(entry) if entry.is_blocked(route) => {
                self.table.remove(&key);
                None
            }
            entry => entry.map(|entry| Rc::clone(&entry.flow)),
        };
        let is_healthy = |flow: &Rc<Flow>| !flow.has_failed.get() && !flow.member.is_down();
        if let Some(flow) = existing.as_ref().filter(|flow| is_healthy(flow)) {
            flow.last_used.set(Instant::now());
            return existing;
        }
        let session = route.session(key.client, iter::empty());
        let tried: Vec<u128> = existing.iter().map(|flow| flow.member.id).collect();
        let selected = route.select_member(key.client, session, &tried).filter(|member| !member.is_down());
        match (selected, existing) {
            (Some(member), _) => self.open(key, member, route),
            // No healthy member is available, so keep the current one.
            (None, Some(flow)) if !flow.has_failed.get() => {
                flow.last_used.set(Instant::now());
                Some(flow)
            }
            (None, _) => match route.select_member(key.client, session, &[]) {
                Some(member) => self.open(key, member, route),
                None => {
                    route.counters.record_failure(&Failure::NoMember);
                    None
                }
            },
        }
    }

    fn open(&mut self, key: FlowKey, member: LoadGuard<Target>, route: &Rc<Route>) -> Option<Rc<Flow>> {
        // Release the permits of the flow being replaced.
        self.table.remove(&key);
        let guest = route.listener.handling.admit(key.client.ip()).filter(|guest| !guest.is_over_limit)?;
        let address = member.target.address;
        let resources = self
            .acquire_permits(route)
            .and_then(|permits| Ok((permits, crate::dial::udp(address, member.target.interface)?)));
        let (permits, socket) = match resources {
            Ok(resources) => resources,
            Err(error) => {
                let failure = Failure::from_connect_error(error);
                route.counters.record_failure(&failure);
                if failure.is_member_fault() {
                    self.worker.record_member_failure(route, &member, &failure);
                }
                return None;
            }
        };
        route.counters.connections.add(1);
        let flow = Rc::new(Flow::new(key, member, socket));
        let reply_task = Rc::clone(&flow).forward_replies(
            Rc::clone(&self.socket),
            Rc::clone(route),
            Rc::clone(&self.worker),
        );
        let reply_task = AbortOnDropHandle::new(spawn_local(reply_task));
        let is_restricted = route.listener.pool.as_ref().is_some_and(|pool| pool.is_restricted(address));
        let entry = FlowEntry {
            is_restricted,
            flow: Rc::clone(&flow),
            _permits: permits,
            _guest: guest,
            _reply_task: reply_task,
        };
        self.table.put(key, entry, self.idle_timeout());
        Some(flow)
    }

    /// Acquires the permits for a new flow, evicting the least recently used flow if a limit is reached.
    fn acquire_permits(&mut self, route: &Route) -> io::Result<[ConnectionPermit; 3]> {
        let idle_timeout = self.idle_timeout();
        if self.table.len() >= FLOWS_MAX {
            self.table.evict(idle_timeout);
        }
        let acquire = || {
            Some([
                route.connection_limit.try_acquire(self.frontend.connections_max())?,
                self.worker.process_limit.charge_project(route)?,
                self.worker.process_limit.try_acquire()?,
            ])
        };
        let permits = acquire().or_else(|| {
            self.table.evict(idle_timeout);
            acquire()
        });
        // The caller treats this like any other resource exhaustion.
        permits.ok_or_else(|| io::ErrorKind::OutOfMemory.into())
    }
}
