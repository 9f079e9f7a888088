//! Classifies a failed attempt as rejected, not executed or indeterminate. No I/O.
//!
//! etcd uses one status code for several errors, so they are distinguished by message. Treating an
//! indeterminate write as not executed would report a committed write as failed. Therefore only errors that
//! etcd returns before proposing count as not executed, and any unrecognized error is indeterminate. That
//! includes "request timed out", "leader changed" and "server stopped", which etcd also returns for requests
//! already in its log.

use photon_dial::{is_local, message_of, was_not_sent};
use tonic::{Code, Status};

use crate::Error;

/// The classification of a failed attempt.
pub(crate) type Outcome = photon_dial::Outcome<Error>;

/// Errors from a node that cannot serve requests right now and has proposed nothing.
const UNAVAILABLE_MESSAGES: [&str; 3] = [
    "etcdserver: no leader",
    "etcdserver: rpc not supported for learner",
    "etcdserver: not ready to serve client requests",
];
/// Errors for a missing, invalid or stale auth token.
const BAD_TOKEN_MESSAGES: [&str; 3] = [
    "etcdserver: user name is empty",
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
];
/// The server is overloaded and proposed nothing. ChainFire sends a specific status code with this message;
/// etcd does not.
const BUSY: &str = "etcdserver: too many requests";
/// grpc-go's error for an oversized request.
const RECEIVED_TOO_LARGE: &str = "grpc: received message larger than max";
/// tonic's error for an oversized message: a response over our limit, or a request over a tonic server's
/// limit.
const MESSAGE_TOO_LARGE: &str = "message length too large";

/// The properties of a request that affect how its errors are classified.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestInfo {
    /// The requested revision, or 0 if there is no specific one.
    pub(crate) revision: i64,
    pub(crate) read_only: bool,
}

/// Classifies the status of a failed attempt.
pub(crate) fn classify_status(status: &Status, endpoint: &str, request: RequestInfo) -> Outcome {
    if is_local(status) {
        // The code of a locally generated status is irrelevant.
        return if was_not_sent(status) { Outcome::Unreachable } else { Outcome::Unknown };
    }
    let text = status.message();
    if UNAVAILABLE_MESSAGES.contains(&text) {
        return Outcome::Unavailable;
    }
    if text == BUSY {
        return Outcome::Busy;
    }
    classify_by_code(status, endpoint, request)
}

/// Whether the request was not processed because the client needs a new auth token.
pub(crate) fn needs_token(status: &Status) -> bool {
    BAD_TOKEN_MESSAGES.contains(&status.message())
}

/// Converts the cancel reason of a rejected watch into a retryable status. Returns `None` if the rejection is
/// permanent, regardless of node, token or time.
///
/// etcd checks the token only when the watch is created on an open stream, and wraps its message in gRPC's
/// error format.
pub(crate) fn retryable_watch_status(reason: &str) -> Option<Status> {
    if let Some(text) = BAD_TOKEN_MESSAGES.iter().find(|text| reason.contains(**text)) {
        return Some(Status::unauthenticated(*text));
    }
    let is_permanent = ["permission denied", "mvcc: "].iter().any(|pattern| reason.contains(pattern));
    (!is_permanent).then(|| Status::resource_exhausted(BUSY))
}

pub(crate) fn is_auth_disabled(status: &Status) -> bool {
    status.message() == "etcdserver: authentication is not enabled"
}

fn classify_by_code(status: &Status, endpoint: &str, request: RequestInfo) -> Outcome {
    let text = status.message();
    let message = message_of(status);
    Outcome::Refused(match status.code() {
        Code::OutOfRange if text == COMPACTED => Error::TooOld { requested: request.revision, oldest: 0 },
        // The write may have been committed if it was the response that was too large.
        Code::OutOfRange if text.contains(MESSAGE_TOO_LARGE) && !request.read_only => {
            return Outcome::Unknown;
        }
        Code::OutOfRange if text.contains(MESSAGE_TOO_LARGE) => Error::TooLarge { message },
        Code::OutOfRange => invalid("revision", message),
        Code::InvalidArgument if text == TOO_LARGE => Error::TooLarge { message },
        Code::InvalidArgument if needs_token(status) || text == WRONG_PASSWORD => Error::Denied { message },
        Code::InvalidArgument => invalid("request", message),
        Code::NotFound => Error::NotFound { message },
        Code::FailedPrecondition => Error::NotNow { message },
        Code::PermissionDenied | Code::Unauthenticated => Error::Denied { message },
        Code::Unimplemented => Error::protocol(endpoint, message),
        Code::ResourceExhausted => return classify_exhausted(text, message),
        _ => return Outcome::Unknown,
    })
}

fn classify_exhausted(text: &str, message: String) -> Outcome {
    match text {
        "etcdserver: mvcc: database space exceeded" => Outcome::Refused(Error::NoSpace { message }),
        _ if text.starts_with(RECEIVED_TOO_LARGE) => Outcome::Refused(Error::TooLarge { message }),
        _ => Outcome::Unknown,
    }
}

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

const TOO_LARGE: &str = "etcdserver: request is too large";
const WRONG_PASSWORD: &str = "etcdserver: authentication failed, invalid user ID or password";

fn invalid(field: &'static str, found: String) -> Error {
    Error::Invalid { field, found, accepted: "input that the etcd v3 API accepts".to_owned() }
}

#[cfg(test)]
mod tests {
    use std::{error::Error as StdError, sync::Arc};

    use tonic::ConnectError;

    use super::*;

    fn server_outcome(code: Code, text: &str) -> Outcome {
        classify_status(&Status::new(code, text), "http://n", RequestInfo { revision: 7, read_only: false })
    }

    fn local_outcome(code: Code, source: impl StdError + Send + Sync + 'static) -> Outcome {
        let mut status = Status::new(code, "message");
        status.set_source(Arc::new(source));
        classify_status(&status, "http://n", RequestInfo { revision: 0, read_only: false })
    }

    #[test]
    fn only_pre_proposal_and_connect_errors_count_as_not_executed() {
        assert!(matches!(server_outcome(Code::Unavailable, "etcdserver: no leader"), Outcome::Unavailable));
        for code in [Code::ResourceExhausted, Code::Unknown] {
            assert!(
                matches!(server_outcome(code, "etcdserver: too many requests"), Outcome::Busy),
                "{code:?}"
            );
        }
        let refused = || std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        assert!(matches!(
            local_outcome(Code::Unavailable, ConnectError(Box::new(refused()))),
            Outcome::Unreachable
        ));
        assert!(matches!(local_outcome(Code::Unavailable, refused()), Outcome::Unknown));
    }

    #[test]
    fn errors_possible_after_proposal_are_unknown() {
        for text in [
            "etcdserver: request timed out",
            "etcdserver: request timed out, possibly due to previous leader failure",
            "etcdserver: leader changed",
            "etcdserver: server stopped",
            "grpc-status header missing, mapped from HTTP status code 504",
        ] {
            assert!(matches!(server_outcome(Code::Unavailable, text), Outcome::Unknown), "{text}");
        }
        for code in [Code::Unknown, Code::Cancelled, Code::DeadlineExceeded, Code::Internal, Code::Aborted] {
            assert!(matches!(server_outcome(code, "message"), Outcome::Unknown), "{code:?}");
        }
    }

    #[test]
    fn watch_rejection_is_permanent_only_for_bad_requests() {
        let classify = |reason| {
            retryable_watch_status(reason).map(|status| {
                classify_status(&status, "http://n", RequestInfo { revision: 0, read_only: true })
            })
        };
        let stale_token = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
        assert!(retryable_watch_status(stale_token).is_some_and(|status| needs_token(&status)));
        assert!(matches!(classify(stale_token), Some(Outcome::Refused(Error::Denied { .. }))));
        assert!(matches!(
            classify("9 watches are already in progress; try again in a moment"),
            Some(Outcome::Busy)
        ));
        for reason in [
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
            "mvcc: watcher range is empty",
            COMPACTED,
        ] {
            assert!(classify(reason).is_none(), "{reason}");
        }
    }

    #[test]
    fn oversized_response_is_unknown_for_write_and_too_large_for_read() {
        let status = Status::out_of_range("Error, decoded message length too large: found 9 bytes");
        let classify =
            |read_only| classify_status(&status, "http://n", RequestInfo { revision: 0, read_only });
        assert!(matches!(classify(false), Outcome::Unknown));
        assert!(matches!(classify(true), Outcome::Refused(Error::TooLarge { .. })));
    }

    #[test]
    fn rejections_map_to_error_variants() {
        let compacted = server_outcome(Code::OutOfRange, COMPACTED);
        assert!(matches!(compacted, Outcome::Refused(Error::TooOld { requested: 7, oldest: 0 })));
        let full = server_outcome(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");
        assert!(matches!(full, Outcome::Refused(Error::NoSpace { .. })));
        let large = server_outcome(Code::InvalidArgument, "etcdserver: request is too large");
        assert!(matches!(large, Outcome::Refused(Error::TooLarge { .. })));
        let large =
            server_outcome(Code::ResourceExhausted, "grpc: received message larger than max (9 vs. 8)");
        assert!(matches!(large, Outcome::Refused(Error::TooLarge { .. })));
        let denied = server_outcome(Code::PermissionDenied, "etcdserver: permission denied");
        assert!(matches!(denied, Outcome::Refused(Error::Denied { .. })));
        let anonymous = server_outcome(Code::InvalidArgument, "etcdserver: user name is empty");
        assert!(matches!(anonymous, Outcome::Refused(Error::Denied { .. })));
        let missing = server_outcome(Code::NotFound, "etcdserver: requested lease not found");
        assert!(matches!(missing, Outcome::Refused(Error::NotFound { .. })));
    }
}
