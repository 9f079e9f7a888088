//! The pool of idle connections to members.
//!
//! Reuse is LIFO, so surplus connections expire. Members also close idle connections, usually after a few
//! seconds, so each is checked before reuse. That check can race with the close, so non-idempotent requests
//! only get recently used connections.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
};

use fiberlb_balance::Member;

use super::transport::Transport;
use crate::plan::Target;

/// The number of sweeps that an idle connection survives. That is up to 4 seconds; many servers close
/// after 5.
const AGE_MAX: u64 = 3;
/// The age limit for non-idempotent requests: under 2 seconds, the shortest keep-alive timeout that servers
/// use.
const NON_IDEMPOTENT_AGE_MAX: u64 = 1;
/// Per worker, across all members.
const IDLE_CONNECTIONS_MAX: usize = 4_096;

/// The member's ID, and the client that the connections are reserved for, if any.
type PoolKey = (u128, Option<SocketAddr>);

/// One worker's idle connections. Age is counted in calls to [`sweep`](Self::sweep), so requests need not
/// read the clock.
#[derive(Debug, Default)]
pub(crate) struct ConnectionPool {
    /// Least recently used first.
    idle: RefCell<BTreeMap<PoolKey, Vec<IdleConnection>>>,
    count: Cell<usize>,
    sweeps: Cell<u64>,
}

#[derive(Debug)]
struct IdleConnection {
    transport: Transport,
    target: Target,
    /// The sweep count when the connection was last used.
    idle_since: u64,
}

impl ConnectionPool {
    /// Takes an idle connection to `member` that still appears to be open.
    pub(crate) fn take(
        &self,
        member: &Member<Target>,
        exclusive_client: Option<SocketAddr>,
        is_idempotent: bool,
    ) -> Option<Transport> {
        let mut idle = self.idle.borrow_mut();
        let connections = idle.get_mut(&(member.id, exclusive_client))?;
        let age_max = if is_idempotent { AGE_MAX } else { NON_IDEMPOTENT_AGE_MAX };
        while self.sweeps.get() - connections.last()?.idle_since <= age_max {
            let connection = connections.pop()?;
            self.count.set(self.count.get() - 1);
            if connection.target == member.target && connection.transport.is_idle() {
                return Some(connection.transport);
            }
        }
        None
    }

    /// Adds an idle connection, unless the pool is full.
    pub(crate) fn put(
        &self,
        member: &Member<Target>,
        exclusive_client: Option<SocketAddr>,
        mut transport: Transport,
    ) {
        if self.count.get() < IDLE_CONNECTIONS_MAX && !transport.is_multiplexed() {
            transport.input.release_if_empty();
            let connection =
                IdleConnection { transport, target: member.target.clone(), idle_since: self.sweeps.get() };
            self.idle.borrow_mut().entry((member.id, exclusive_client)).or_default().push(connection);
            self.count.set(self.count.get() + 1);
        }
    }

    /// Drops connections that have expired or that the member has closed. Call once per second.
    pub(crate) fn sweep(&self) {
        let sweeps = self.sweeps.get() + 1;
        self.sweeps.set(sweeps);
        let mut idle = self.idle.borrow_mut();
        idle.retain(|_, connections| {
            connections.retain(|connection| {
                sweeps - connection.idle_since <= AGE_MAX && connection.transport.is_idle()
            });
            !connections.is_empty()
        });
        self.count.set(idle.values().map(Vec::len).sum());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count.get() == 0
    }

    /// Closes all connections, to free file descriptors.
    pub(crate) fn clear(&self) {
        self.idle.borrow_mut().clear();
        self.count.set(0);
    }
}
