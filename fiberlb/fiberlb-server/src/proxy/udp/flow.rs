//! One flow: a client and its member.

use std::{cell::Cell, io, os::fd::AsFd as _, rc::Rc};

use fiberlb_balance::Work;
use tokio::{io::Interest, net::UdpSocket, task::coop::consume_budget, time::Instant};

use super::address::Path;
use crate::{
    plan::Target,
    proxy::{Failure, WorkerContext, frontend::Route},
};

#[derive(Debug)]
pub(super) struct Flow {
    path: Path,
    pub(super) member: Work<Target>,
    /// Connected to the member.
    pub(super) socket: UdpSocket,
    /// When the last datagram has passed, either way.
    pub(super) used: Cell<Instant>,
    /// The member refuses what it gets. The client's next datagram begins a new flow.
    pub(super) is_over: Cell<bool>,
}

impl Flow {
    pub(super) fn new(path: Path, member: Work<Target>, socket: UdpSocket) -> Self {
        Self { path, member, socket, used: Cell::new(Instant::now()), is_over: Cell::new(false) }
    }

    /// Passes back what the member answers. `clients` is the listener's socket.
    pub(super) async fn answer(
        self: Rc<Self>,
        clients: Rc<UdpSocket>,
        route: Rc<Route>,
        worker: Rc<WorkerContext>,
    ) {
        // A refusal is an error, with nothing to read.
        while !self.is_over.get()
            && let Ok(ready) = self.socket.ready(Interest::READABLE | Interest::ERROR).await
        {
            // Tokio tries things for one interest at a time.
            let interest = if ready.is_error() { Interest::ERROR } else { Interest::READABLE };
            match self.pass_back(interest, &clients, &route, &worker) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => self.fail(error, &route, &worker),
                _ => {}
            }
            consume_budget().await;
        }
    }

    fn pass_back(
        &self,
        interest: Interest,
        clients: &UdpSocket,
        route: &Route,
        worker: &WorkerContext,
    ) -> io::Result<()> {
        let mut batch = worker.batch.borrow_mut();
        let count = self.socket.try_io(interest, || batch.receive(self.socket.as_fd()))?;
        self.used.set(Instant::now());
        if let Some(pool) = &route.listener.pool {
            pool.members.answered(&self.member);
        }
        route.counters.sent_bytes.add(batch.send(clients.as_fd(), 0..count, Some(self.path))?);
        Ok(())
    }

    /// The member has refused something.
    pub(super) fn fail(&self, error: io::Error, route: &Route, worker: &WorkerContext) {
        if !self.is_over.replace(true) {
            let failure = Failure::of_member(error);
            route.counters.failed(&failure);
            if failure.is_members() {
                worker.blame(route, &self.member, &failure);
            }
        }
    }
}
