//! Proxy errors.

use std::io;

use fiberlb_http::{Fault, HeadError, Reply};

/// The reason why a request or connection failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("invalid request")]
    InvalidRequest(#[source] HeadError),
    #[error("the client timed out")]
    ClientTimeout,
    #[error("the client disconnected")]
    ClientGone(#[source] io::Error),
    #[error("no member is available")]
    NoMember,
    #[error("could not connect to the member")]
    ConnectFailed(#[source] io::Error),
    #[error("timed out connecting to the member")]
    ConnectTimeout,
    #[error("the member timed out")]
    MemberTimeout,
    #[error("the member closed the connection")]
    MemberGone(#[source] io::Error),
    #[error("invalid response")]
    InvalidResponse(#[source] Fault),
    #[error("this node is out of file descriptors or memory")]
    ResourceExhausted(#[source] io::Error),
    #[error("TLS handshake with the client failed")]
    Handshake(#[source] io::Error),
    #[error("invalid PROXY protocol header")]
    ProxyHeader(#[source] io::Error),
    #[error("the project has reached its connection budget")]
    ProjectBudget,
    #[error("the listener has reached its connection limit")]
    ConnectionLimit,
    #[error("the request body exceeds the listener's limit")]
    BodyTooLarge,
    #[error("no auth server responded")]
    AuthUnavailable,
}

impl Failure {
    /// The metric label of each variant, in the order of [`index`](Self::index).
    pub(crate) const NAMES: [&str; 16] = [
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
        "client_body_too_large",
        "auth_unavailable",
    ];

    pub(crate) fn index(&self) -> usize {
        match self {
            Self::InvalidRequest(_) => 0,
            Self::ClientTimeout => 1,
            Self::ClientGone(_) => 2,
            Self::NoMember => 3,
            Self::ConnectFailed(_) => 4,
            Self::ConnectTimeout => 5,
            Self::MemberTimeout => 6,
            Self::MemberGone(_) => 7,
            Self::InvalidResponse(_) => 8,
            Self::ResourceExhausted(_) => 9,
            Self::Handshake(_) => 10,
            Self::ProxyHeader(_) => 11,
            Self::ProjectBudget => 12,
            Self::ConnectionLimit => 13,
            Self::BodyTooLarge => 14,
            Self::AuthUnavailable => 15,
        }
    }

    /// A malformed request, which gets a 400 response.
    pub(crate) fn bad_request(fault: Fault) -> Self {
        Self::InvalidRequest(HeadError { fault, reply: Reply::BadRequest })
    }

    /// Classifies an error from connecting to a member, which is not always the member's fault.
    pub(crate) fn from_connect_error(error: io::Error) -> Self {
        match error.kind() {
            // Nothing was sent: the request cannot be represented in HTTP/2.
            io::ErrorKind::InvalidInput if error.raw_os_error().is_none() => Self::bad_request(Fault::Target),
            _ if is_resource_exhaustion(&error) => Self::ResourceExhausted(error),
            _ => Self::ConnectFailed(error),
        }
    }

    /// Classifies an I/O error on a client connection.
    pub(crate) fn from_client_error(error: io::Error) -> Self {
        if is_resource_exhaustion(&error) { Self::ResourceExhausted(error) } else { Self::ClientGone(error) }
    }

    /// A connection that is closed because its member failed its health checks.
    pub(crate) fn marked_down() -> Self {
        Self::MemberGone(io::Error::other("marked down"))
    }

    /// Classifies an I/O error on a member connection.
    pub(crate) fn from_member_error(error: io::Error) -> Self {
        if is_resource_exhaustion(&error) { Self::ResourceExhausted(error) } else { Self::MemberGone(error) }
    }

    /// Whether the failure counts against the member, so that another one may succeed.
    pub(crate) fn is_member_fault(&self) -> bool {
        matches!(
            self,
            Self::ConnectFailed(_)
                | Self::ConnectTimeout
                | Self::MemberTimeout
                | Self::MemberGone(_)
                | Self::InvalidResponse(_)
        )
    }

    /// Whether the member reported that it did not process the request, so that even a non-idempotent one can
    /// be retried.
    pub(crate) fn is_unprocessed(&self) -> bool {
        matches!(self, Self::MemberGone(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// The error response for the client, or `None` if it cannot receive one.
    pub(crate) fn reply(&self) -> Option<Reply> {
        Some(match self {
            Self::InvalidRequest(error) => error.reply,
            Self::ClientTimeout => Reply::RequestTimeout,
            Self::BodyTooLarge => Reply::ContentTooLarge,
            Self::AuthUnavailable => Reply::Unavailable,
            Self::ClientGone(_) | Self::Handshake(_) | Self::ProxyHeader(_) => return None,
            Self::NoMember | Self::ResourceExhausted(_) | Self::ProjectBudget | Self::ConnectionLimit => {
                Reply::Unavailable
            }
            Self::ConnectFailed(_) | Self::MemberGone(_) | Self::InvalidResponse(_) => Reply::BadGateway,
            Self::ConnectTimeout | Self::MemberTimeout => Reply::GatewayTimeout,
        })
    }
}

/// Whether an operation failed because this node ran out of file descriptors or memory.
///
/// `EADDRNOTAVAIL` is excluded: it means that one address is unreachable or has no source ports left, so
/// another member may succeed.
pub(crate) fn is_resource_exhaustion(error: &io::Error) -> bool {
    use nix::libc::{EMFILE, ENFILE, ENOBUFS, ENOMEM};
    let exhaustion_codes = [EMFILE, ENFILE, ENOBUFS, ENOMEM];
    error.kind() == io::ErrorKind::OutOfMemory
        || error.raw_os_error().is_some_and(|code| exhaustion_codes.contains(&code))
}

#[cfg(test)]
mod tests {
    use nix::libc::{EADDRNOTAVAIL, ECONNREFUSED, EMFILE, ENETUNREACH};

    use super::*;

    #[test]
    fn connect_errors_blame_member_unless_resources_are_exhausted() {
        for (code, expected) in
            [(ECONNREFUSED, true), (ENETUNREACH, true), (EADDRNOTAVAIL, true), (EMFILE, false)]
        {
            let failure = Failure::from_connect_error(io::Error::from_raw_os_error(code));
            assert_eq!(failure.is_member_fault(), expected, "{failure:?}");
        }
    }
}
