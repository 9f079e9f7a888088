//! A UDP flow between one client and one member.

use std::{cell::Cell, io, os::fd::AsFd as _, rc::Rc};

use fiberlb_balance::LoadGuard;
use tokio::{io::Interest, net::UdpSocket, task::coop::consume_budget, time::Instant};

use super::address::FlowKey;
use crate::{
    plan::Target,
    proxy::{Failure, WorkerContext, frontend::Route},
};

#[derive(Debug)]
pub(super) struct Flow {
    key: FlowKey,
    pub(super) member: LoadGuard<Target>,
    /// Connected to the member.
    pub(super) socket: UdpSocket,
    /// When a datagram was last forwarded in either direction.
    pub(super) last_used: Cell<Instant>,
    /// The member socket has failed. The client's next datagram opens a new flow.
    pub(super) has_failed: Cell<bool>,
}

impl Flow {
    pub(super) fn new(key: FlowKey, member: LoadGuard<Target>, socket: UdpSocket) -> Self {
        Self { key, member, socket, last_used: Cell::new(Instant::now()), has_failed: Cell::new(false) }
    }

    /// Forwards the member's replies to the client until the flow fails.
    pub(super) async fn forward_replies(
        self: Rc<Self>,
        listener_socket: Rc<UdpSocket>,
        route: Rc<Route>,
        worker: Rc<WorkerContext>,
    ) {
        // An ICMP error sets the error readiness without making the socket readable.
        while !self.has_failed.get()
            && let Ok(ready) = self.socket.ready(Interest::READABLE | Interest::ERROR).await
        {
            // `try_io` supports only one interest at a time.
            let interest = if ready.is_error() { Interest::ERROR } else { Interest::READABLE };
            match self.forward_reply_batch(interest, &listener_socket, &route, &worker) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => self.fail(error, &route, &worker),
                _ => {}
            }
            consume_budget().await;
        }
    }

    fn forward_reply_batch(
        &self,
        interest: Interest,
        listener_socket: &UdpSocket,
        route: &Route,
        worker: &WorkerContext,
    ) -> io::Result<()> {
        let mut batch = worker.batch.borrow_mut();
        let count = self.socket.try_io(interest, || batch.receive(self.socket.as_fd()))?;
        self.last_used.set(Instant::now());
        if let Some(pool) = &route.listener.pool {
            pool.members.answered(&self.member);
        }
        let sent_bytes = batch.send(listener_socket.as_fd(), 0..count, Some(self.key))?;
        route.counters.sent_bytes.add(sent_bytes);
        Ok(())
    }

    /// Marks the flow as failed. Only its first error is recorded.
    pub(super) fn fail(&self, error: io::Error, route: &Route, worker: &WorkerContext) {
        if !self.has_failed.replace(true) {
            let failure = Failure::from_member_error(error);
            route.counters.record_failure(&failure);
            if failure.is_member_fault() {
                worker.record_member_failure(route, &self.member, &failure);
            }
        }
    }
}
