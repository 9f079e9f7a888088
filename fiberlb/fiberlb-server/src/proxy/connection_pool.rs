//! The pool of idle connections to members.
//!
//! The one that was used last is used next, so that as many stay as are needed and the others end. Members end connections too, and mostly
//! do so after some seconds without a request. Whether one has is looked at before it is used again. It may still end just then, which is
//! why requests that must not reach a member twice only get a connection that was in use a moment ago.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    net::SocketAddr,
};

use fiberlb_balance::Member;

use super::transport::Transport;
use crate::plan::Target;

/// Sweeps that a connection outlives without a request: it waits for 4 seconds, and many servers for 5.
const AGE_MAX: u64 = 3;
/// The same for requests that cannot be repeated: less than 2 seconds, which is what the most impatient servers wait.
const AGE_SURE: u64 = 1;
/// Of all members together, for each worker.
const SPARES_MAX: usize = 4_096;

/// Whose connections they are: a member's, by its id, and the only client's that may use them, if there is one.
type Owner = (u128, Option<SocketAddr>);

/// The connections of one worker. Time passes for them with each [`sweep`](Self::sweep), so that no request has to ask for the time.
#[derive(Debug, Default)]
pub(crate) struct ConnectionPool {
    /// In the order of their last use.
    lines: RefCell<HashMap<Owner, Vec<IdleConnection>>>,
    count: Cell<usize>,
    sweeps: Cell<u64>,
}

#[derive(Debug)]
struct IdleConnection {
    line: Transport,
    member: Target,
    /// Sweeps that there had been when it was last used.
    since: u64,
}

impl ConnectionPool {
    /// A connection to a member, as far as is known in order.
    pub(crate) fn take(
        &self,
        member: &Member<Target>,
        sole_user: Option<SocketAddr>,
        is_repeatable: bool,
    ) -> Option<Transport> {
        let mut lines = self.lines.borrow_mut();
        let spares = lines.get_mut(&(member.id, sole_user))?;
        let age_max = if is_repeatable { AGE_MAX } else { AGE_SURE };
        while self.sweeps.get() - spares.last()?.since <= age_max {
            let spare = spares.pop()?;
            self.count.set(self.count.get() - 1);
            if spare.member == member.target && spare.line.is_silent() {
                return Some(spare.line);
            }
        }
        None
    }

    /// Keeps a connection on which nothing is under way.
    pub(crate) fn keep(&self, member: &Member<Target>, sole_user: Option<SocketAddr>, mut line: Transport) {
        if self.count.get() < SPARES_MAX && !line.is_shared() {
            line.input.rest();
            let spare = IdleConnection { line, member: member.target.clone(), since: self.sweeps.get() };
            self.lines.borrow_mut().entry((member.id, sole_user)).or_default().push(spare);
            self.count.set(self.count.get() + 1);
        }
    }

    /// Ends those that nobody has needed for a while, and those that their members have ended. To be called each second.
    pub(crate) fn sweep(&self) {
        let sweeps = self.sweeps.get() + 1;
        self.sweeps.set(sweeps);
        let mut lines = self.lines.borrow_mut();
        lines.retain(|_, spares| {
            spares.retain(|spare| sweeps - spare.since <= AGE_MAX && spare.line.is_silent());
            !spares.is_empty()
        });
        self.count.set(lines.values().map(Vec::len).sum());
    }

    /// Ends all, because the process has too much open.
    pub(crate) fn clear(&self) {
        self.lines.borrow_mut().clear();
        self.count.set(0);
    }
}
