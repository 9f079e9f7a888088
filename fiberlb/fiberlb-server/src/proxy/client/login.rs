//! NTLM and Negotiate authenticate a connection, not a request (RFC 4559 §6). A member connection that has carried such a login belongs to
//! its client connection, and ends with it.

use std::cell::{Cell, RefCell};

use fiberlb_balance::Member;
use fiberlb_http::Request;

use crate::{plan::Target, proxy::transport::Transport};

/// The login of one client connection.
#[derive(Debug, Default)]
pub(super) struct Login {
    has_begun: Cell<bool>,
    /// The member connection between two requests.
    idle: RefCell<Option<Box<Idle>>>,
}

#[derive(Debug)]
struct Idle {
    member: u128,
    target: Target,
    line: Transport,
}

impl Login {
    /// Notes whether a request logs in.
    pub(super) fn observe(&self, request: &Request<'_>) {
        let is_credentials = |name: &str| {
            name.eq_ignore_ascii_case("authorization") || name.eq_ignore_ascii_case("proxy-authorization")
        };
        let begins = |value: &[u8], scheme: &str| {
            value.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
        };
        let is_login =
            |value: &[u8]| ["ntlm", "nego", "kerberos"].into_iter().any(|scheme| begins(value, scheme));
        if request.headers().any(|(name, value)| is_credentials(name) && is_login(value.trim_ascii_start())) {
            self.has_begun.set(true);
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.get()
    }

    /// The member that knows the client.
    pub(super) fn member(&self) -> Option<u128> {
        self.idle.borrow().as_ref().map(|idle| idle.member)
    }

    /// The client's own connection, if it is to this member and still good.
    pub(super) fn take(&self, member: &Member<Target>) -> Option<Transport> {
        let idle = self.idle.take()?;
        (idle.member == member.id && idle.target == member.target && idle.line.is_silent())
            .then_some(idle.line)
    }

    pub(super) fn keep(&self, member: &Member<Target>, line: Transport) {
        self.idle.replace(Some(Box::new(Idle { member: member.id, target: member.target.clone(), line })));
    }
}
