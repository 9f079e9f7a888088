//! Datagrams of clients, which go to members, and their answers, which come back.
//!
//! All datagrams between a client's port and one of our addresses are a flow, and a flow has one member for as long as it lives. Towards that it
//! has a socket of its own. So answers find their client, and the kernel tells when nobody listens there any more. A flow ends when nothing has
//! passed for as long as the listener says, or when others need the room and it was silent for the longest. It moves to another member
//! if its own is down; one that is drained or removed keeps its flows.
//!
//! The kernel gives all datagrams of a flow to the same worker.

mod address;
mod batch;
mod flow;
mod table;

use std::{future::poll_fn, io, iter, ops::Range, os::fd::AsFd as _, rc::Rc, task::Poll, time::Duration};

use fiberlb_balance::Work;
use tokio::{
    io::Interest,
    net::UdpSocket,
    task::spawn_local,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub(crate) use self::batch::Batch;
use self::{address::Path, flow::Flow, table::Table};
use super::{
    Failure, WorkerContext,
    connection_limit::ConnectionPermit,
    frontend::{ConnectionGuard, Frontend, Route},
    timer::Timer,
};
use crate::{handling::Guest, plan::Target};

/// Flows of a listener at one worker.
const FLOWS_MAX: usize = 1 << 16;
/// After a failure of the socket, which is mostly that memory is short.
const PAUSE: Duration = Duration::from_millis(10);

/// The flows of a listener at one worker.
struct Flows {
    socket: Rc<UdpSocket>,
    door: Rc<Frontend>,
    worker: Rc<WorkerContext>,
    table: Table<Kept>,
}

/// A flow for as long as it is in the table.
struct Kept {
    flow: Rc<Flow>,
    /// The member must stay off the nodes, also after it has left its pool.
    is_restricted: bool,
    /// At the listener, and in the process.
    _places: [ConnectionPermit; 3],
    _guest: Guest,
    _answers: AbortOnDropHandle<()>,
}

impl Kept {
    fn is_blocked(&self, route: &Route) -> bool {
        let tenant = &route.listener.tenant;
        let member = &self.flow.member;
        tenant.blocked.contains_key(&Uuid::from_u128(member.id))
            || (self.is_restricted && tenant.is_off_limits(member.target.address.ip()))
    }
}

impl table::Used for Kept {
    fn used_at(&self) -> Instant {
        self.flow.used.get()
    }
}

/// What there is to do.
enum Event {
    Arrived,
    /// It is time to look for flows that have ended, or to end.
    Due,
    Failed,
}

/// Passes datagrams until the door has closed, and then for a moment the answers to them. `inside` is of the same door.
pub(crate) async fn serve(
    socket: UdpSocket,
    door: Rc<Frontend>,
    inside: ConnectionGuard,
    worker: Rc<WorkerContext>,
) {
    inside.attend().await;
    let opened_at = Instant::now();
    let mut alarm = Timer::new(opened_at);
    let mut flows = Flows { socket: Rc::new(socket), door, worker, table: Table::default() };
    loop {
        if flows.door.idle_until(opened_at).is_some_and(|at| at <= Instant::now()) {
            return;
        }
        match flows.next(opened_at, &mut alarm).await {
            Event::Arrived => match flows.receive() {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    tracing::warn!(port = flows.door.port, %error, "could not receive datagrams");
                    sleep(PAUSE).await;
                }
                _ => {}
            },
            Event::Due => flows.table.sweep(Instant::now(), flows.patience()),
            Event::Failed => return,
        }
    }
}

impl Flows {
    /// Waits for something to do.
    async fn next(&self, opened_at: Instant, alarm: &mut Timer) -> Event {
        poll_fn(|cx| {
            // The next process reads from the same socket, and a flow must not be at both.
            let arrived = if self.door.is_closed() { Poll::Pending } else { self.socket.poll_recv_ready(cx) };
            match arrived {
                Poll::Ready(Ok(())) => Poll::Ready(Event::Arrived),
                Poll::Ready(Err(_)) => Poll::Ready(Event::Failed),
                Poll::Pending => {
                    let due = [self.table.due(), self.door.idle_until(opened_at)].into_iter().flatten().min();
                    due.map_or(Poll::Pending, |due| alarm.poll(due, cx).map(|()| Event::Due))
                }
            }
        })
        .await
    }

    /// How long a flow may be silent.
    fn patience(&self) -> Duration {
        let route = self.door.route();
        route.listener.client_data_timeout.min(route.listener.member_data_timeout)
    }

    /// Passes on what has arrived.
    fn receive(&mut self) -> io::Result<()> {
        let (socket, worker) = (Rc::clone(&self.socket), Rc::clone(&self.worker));
        let mut batch = worker.batch.borrow_mut();
        let count = socket.try_io(Interest::READABLE, || batch.receive(socket.as_fd()))?;
        let mut first = 0;
        while first < count {
            let path = batch.path(first);
            let next = (first + 1..count).find(|next| batch.path(*next) != path).unwrap_or(count);
            if let Some(path) = path {
                self.pass(path, first..next, &mut batch);
            }
            first = next;
        }
        Ok(())
    }

    /// Passes on datagrams of one flow.
    fn pass(&mut self, path: Path, which: Range<usize>, batch: &mut Batch) {
        let route = self.door.route();
        if path.server.is_some_and(|server| route.listener.tenant.is_foreign(server))
            || route.listener.handling.entry.as_ref().is_some_and(|entry| !entry.allows(path.client.ip()))
        {
            return;
        }
        route.counters.received_bytes.add(batch.bytes(which.clone()));
        // If a member refuses what came before, it is told when the next one is sent, which then has not gone.
        for _ in 0..2 {
            let Some(flow) = self.flow(path, &route) else { return };
            match batch.send(flow.socket.as_fd(), which.clone(), None) {
                Ok(_bytes) => return,
                Err(error) => flow.fail(error, &route, &self.worker),
            }
        }
    }

    /// The flow that a datagram belongs to, which may be a new one. There is none if nobody can take it.
    fn flow(&mut self, path: Path, route: &Rc<Route>) -> Option<Rc<Flow>> {
        let before = match self.table.get(&path) {
            Some(kept) if kept.is_blocked(route) => {
                self.table.remove(&path);
                None
            }
            kept => kept.map(|kept| Rc::clone(&kept.flow)),
        };
        let is_well = |flow: &Rc<Flow>| !flow.is_over.get() && !flow.member.is_down();
        if let Some(flow) = before.as_ref().filter(|flow| is_well(flow)) {
            flow.used.set(Instant::now());
            return before;
        }
        let session = route.session(path.client, iter::empty());
        let tried: Vec<u128> = before.iter().map(|flow| flow.member.id).collect();
        let chosen = route.choose(path.client, session, &tried).filter(|member| !member.is_down());
        match (chosen, before) {
            (Some(member), _) => self.open(path, member, route),
            // Nobody is better.
            (None, Some(flow)) if !flow.is_over.get() => {
                flow.used.set(Instant::now());
                Some(flow)
            }
            (None, _) => match route.choose(path.client, session, &[]) {
                Some(member) => self.open(path, member, route),
                None => {
                    route.counters.failed(&Failure::NoMember);
                    None
                }
            },
        }
    }

    fn open(&mut self, path: Path, member: Work<Target>, route: &Rc<Route>) -> Option<Rc<Flow>> {
        // The flow before this one takes up no room any more.
        self.table.remove(&path);
        let guest = route.listener.handling.enter(path.client.ip()).filter(|guest| !guest.is_surplus)?;
        let address = member.target.address;
        let opened = self
            .places(route)
            .and_then(|places| Ok((places, crate::dial::udp(address, member.target.interface)?)));
        let (places, socket) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                let failure = Failure::of_connecting(error);
                route.counters.failed(&failure);
                if failure.is_members() {
                    self.worker.blame(route, &member, &failure);
                }
                return None;
            }
        };
        route.counters.connections.add(1);
        let flow = Rc::new(Flow::new(path, member, socket));
        let answers =
            Rc::clone(&flow).answer(Rc::clone(&self.socket), Rc::clone(route), Rc::clone(&self.worker));
        let answers = AbortOnDropHandle::new(spawn_local(answers));
        let is_restricted = route.listener.pool.as_ref().is_some_and(|pool| pool.is_restricted(address));
        let kept =
            Kept { is_restricted, flow: Rc::clone(&flow), _places: places, _guest: guest, _answers: answers };
        self.table.put(path, kept, self.patience());
        Some(flow)
    }

    /// Room for one more flow. If there is none, the one that was silent for the longest makes it.
    fn places(&mut self, route: &Route) -> io::Result<[ConnectionPermit; 3]> {
        let patience = self.patience();
        if self.table.len() >= FLOWS_MAX {
            self.table.evict(patience);
        }
        let enter = || {
            Some([
                route.room.try_enter(self.door.places())?,
                self.worker.house.charge_project(route)?,
                self.worker.house.try_enter()?,
            ])
        };
        let places = enter().or_else(|| {
            self.table.evict(patience);
            enter()
        });
        // For whoever asks, it is as if memory were short.
        places.ok_or_else(|| io::ErrorKind::OutOfMemory.into())
    }
}
