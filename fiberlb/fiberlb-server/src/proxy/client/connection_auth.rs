//! Pins member connections for NTLM and Negotiate, which authenticate a connection, not a request (RFC 4559
//! §6). A member connection that has carried such a login is reserved for its client connection and closes
//! with it.

use std::cell::{Cell, RefCell};

use fiberlb_balance::Member;
use fiberlb_http::Request;

use crate::{plan::Target, proxy::transport::Transport};

/// The connection-based authentication state of one client.
#[derive(Debug, Default)]
pub(super) struct ConnectionAuth {
    has_started: Cell<bool>,
    /// The pinned member connection, while it is idle.
    idle: RefCell<Option<Box<PinnedConnection>>>,
}

#[derive(Debug)]
struct PinnedConnection {
    member: u128,
    target: Target,
    transport: Transport,
}

impl ConnectionAuth {
    /// Records whether the request uses connection-based authentication.
    pub(super) fn observe(&self, request: &Request<'_>) {
        let is_credentials = |name: &str| {
            name.eq_ignore_ascii_case("authorization") || name.eq_ignore_ascii_case("proxy-authorization")
        };
        let has_scheme = |value: &[u8], scheme: &str| {
            value.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
        };
        let is_login =
            |value: &[u8]| ["ntlm", "nego", "kerberos"].into_iter().any(|scheme| has_scheme(value, scheme));
        if request.headers().any(|(name, value)| is_credentials(name) && is_login(value.trim_ascii_start())) {
            self.has_started.set(true);
        }
    }

    pub(super) fn has_started(&self) -> bool {
        self.has_started.get()
    }

    /// The ID of the member that the client is pinned to.
    pub(super) fn member(&self) -> Option<u128> {
        self.idle.borrow().as_ref().map(|idle| idle.member)
    }

    /// Takes the pinned connection if it leads to `member` and is still usable.
    pub(super) fn take(&self, member: &Member<Target>) -> Option<Transport> {
        let idle = self.idle.take()?;
        (idle.member == member.id && idle.target == member.target && idle.transport.is_idle())
            .then_some(idle.transport)
    }

    pub(super) fn pin_connection(&self, member: &Member<Target>, transport: Transport) {
        self.idle.replace(Some(Box::new(PinnedConnection {
            member: member.id,
            target: member.target.clone(),
            transport,
        })));
    }
}
