//! Proxy errors.

use std::io;

use fiberlb_http::{Fault, Refusal, Reply};

/// What went wrong with a request, and whose fault it is.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("invalid request")]
    Refused(#[source] Refusal),
    #[error("the client timed out")]
    ClientSlow,
    #[error("the client disconnected")]
    ClientGone(#[source] io::Error),
    #[error("no member is available")]
    NoMember,
    #[error("could not connect to the member")]
    NoConnection(#[source] io::Error),
    #[error("timed out connecting to the member")]
    ConnectionSlow,
    #[error("the member timed out")]
    MemberSlow,
    #[error("the member closed the connection")]
    MemberGone(#[source] io::Error),
    #[error("invalid response")]
    AnswerRefused(#[source] Fault),
    #[error("this node is out of file descriptors or memory")]
    NoRoom(#[source] io::Error),
    #[error("TLS handshake with the client failed")]
    Handshake(#[source] io::Error),
    #[error("invalid PROXY protocol header")]
    Introduction(#[source] io::Error),
    #[error("the project has reached its connection budget")]
    ProjectBudget,
    #[error("the listener has reached its connection limit")]
    ConnectionLimit,
}

impl Failure {
    /// What each is called in metrics, by [`index`](Self::index).
    pub(crate) const NAMES: [&str; 14] = [
        "request_refused",
        "client_timeout",
        "client_gone",
        "no_member",
        "connect",
        "connect_timeout",
        "member_timeout",
        "member_gone",
        "answer_refused",
        "no_room",
        "client_handshake",
        "proxy_header",
        "project_budget",
        "connection_limit",
    ];

    pub(crate) fn index(&self) -> usize {
        match self {
            Self::Refused(_) => 0,
            Self::ClientSlow => 1,
            Self::ClientGone(_) => 2,
            Self::NoMember => 3,
            Self::NoConnection(_) => 4,
            Self::ConnectionSlow => 5,
            Self::MemberSlow => 6,
            Self::MemberGone(_) => 7,
            Self::AnswerRefused(_) => 8,
            Self::NoRoom(_) => 9,
            Self::Handshake(_) => 10,
            Self::Introduction(_) => 11,
            Self::ProjectBudget => 12,
            Self::ConnectionLimit => 13,
        }
    }

    /// A request whose data is malformed.
    pub(crate) fn of_request(fault: Fault) -> Self {
        Self::Refused(Refusal { fault, reply: Reply::BadRequest })
    }

    /// A connection to a member that could not be made, which need not be the member's fault.
    pub(crate) fn of_connecting(error: io::Error) -> Self {
        match error.kind() {
            // Nobody was asked: HTTP/2 has no form for the request.
            io::ErrorKind::InvalidInput if error.raw_os_error().is_none() => Self::of_request(Fault::Target),
            _ if is_lack(&error) => Self::NoRoom(error),
            _ => Self::NoConnection(error),
        }
    }

    /// A client from which nothing can be read or to which nothing can be written.
    pub(crate) fn of_client(error: io::Error) -> Self {
        if is_lack(&error) { Self::NoRoom(error) } else { Self::ClientGone(error) }
    }

    /// A connection that is closed because its member failed its health checks.
    pub(crate) fn marked_down() -> Self {
        Self::MemberGone(io::Error::other("marked down"))
    }

    /// The same for a member.
    pub(crate) fn of_member(error: io::Error) -> Self {
        if is_lack(&error) { Self::NoRoom(error) } else { Self::MemberGone(error) }
    }

    /// Whether the member counts as one that fails, and another one may do better.
    pub(crate) fn is_members(&self) -> bool {
        matches!(
            self,
            Self::NoConnection(_)
                | Self::ConnectionSlow
                | Self::MemberSlow
                | Self::MemberGone(_)
                | Self::AnswerRefused(_)
        )
    }

    /// Whether the member has said that it has done nothing for the request, so that even one that must not be repeated can go again.
    pub(crate) fn is_undone(&self) -> bool {
        matches!(self, Self::MemberGone(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// What the client gets, if it is still there.
    pub(crate) fn reply(&self) -> Option<Reply> {
        Some(match self {
            Self::Refused(refusal) => refusal.reply,
            Self::ClientSlow => Reply::RequestTimeout,
            Self::ClientGone(_) | Self::Handshake(_) | Self::Introduction(_) => return None,
            Self::NoMember | Self::NoRoom(_) | Self::ProjectBudget | Self::ConnectionLimit => {
                Reply::Unavailable
            }
            Self::NoConnection(_) | Self::MemberGone(_) | Self::AnswerRefused(_) => Reply::BadGateway,
            Self::ConnectionSlow | Self::MemberSlow => Reply::GatewayTimeout,
        })
    }
}

/// Whether an operation failed because this machine has run out of something.
///
/// `EADDRNOTAVAIL` is none of that: there is no way to this one address, or no port is left for it, and another member may do better.
pub(crate) fn is_lack(error: &io::Error) -> bool {
    use nix::libc::{EMFILE, ENFILE, ENOBUFS, ENOMEM};
    let lacks = [EMFILE, ENFILE, ENOBUFS, ENOMEM];
    error.kind() == io::ErrorKind::OutOfMemory
        || error.raw_os_error().is_some_and(|code| lacks.contains(&code))
}

#[cfg(test)]
mod tests {
    use nix::libc::{EADDRNOTAVAIL, ECONNREFUSED, EMFILE, ENETUNREACH};

    use super::*;

    #[test]
    fn another_member_is_tried_where_it_may_do_better() {
        for (code, expected) in
            [(ECONNREFUSED, true), (ENETUNREACH, true), (EADDRNOTAVAIL, true), (EMFILE, false)]
        {
            let failure = Failure::of_connecting(io::Error::from_raw_os_error(code));
            assert_eq!(failure.is_members(), expected, "{failure:?}");
        }
    }
}
