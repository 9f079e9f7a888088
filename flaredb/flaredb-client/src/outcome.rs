//! Classifies a failed attempt as rejected, not executed, or indeterminate. Does no I/O.
//!
//! Mistaking an unknown outcome for "not executed" would repeat a write or report it as failed. So only three
//! failures count as "not executed": UNAVAILABLE and RESOURCE_EXHAUSTED from the server itself, which FlareDB
//! never returns for a proposed write, and a failure to connect. Anything unrecognized is indeterminate.

use flaredb_proto::v1::{ErrorDetail, error_detail::Kind};
use photon_dial::{is_local, message_of, was_not_sent};
use prost::Message as _;
use tonic::{Code, Status};

use crate::Error;

/// The classification of a failed attempt.
pub(crate) type Outcome = photon_dial::Outcome<Error>;

pub(crate) fn from_status(status: &Status, endpoint: &str) -> Outcome {
    if is_local(status) {
        // The code of a locally generated status does not show whether the request was sent.
        return if was_not_sent(status) { Outcome::Unreachable } else { Outcome::Unknown };
    }
    let kind = ErrorDetail::decode(status.details()).ok().and_then(|detail| detail.kind);
    match kind {
        Some(kind) => from_detail(kind, status),
        None => from_code(status, endpoint),
    }
}

fn from_detail(kind: Kind, status: &Status) -> Outcome {
    Outcome::Refused(match kind {
        Kind::NotLeader(hint) => {
            return Outcome::Redirected((!hint.leader_endpoint.is_empty()).then_some(hint.leader_endpoint));
        }
        Kind::Indeterminate(_) => return Outcome::Unknown,
        Kind::TooOld(too_old) => Error::TooOld { requested: too_old.requested, oldest: too_old.oldest },
        Kind::InvalidField(invalid) => Error::invalid(invalid.field, invalid.found, invalid.accepted),
        Kind::QuotaExceeded(over_quota) => {
            Error::NoSpace { message: message_of(status), quota: over_quota.quota, limit: over_quota.limit }
        }
        Kind::NoSpace(_) => {
            Error::NoSpace { message: message_of(status), quota: "disk".to_owned(), limit: 0 }
        }
        Kind::Moved(moved) => Error::Moved {
            message: message_of(status),
            namespace: moved.namespace,
            arriving: moved.arriving,
            endpoints: moved.endpoints,
        },
        Kind::WrongMode(wrong_mode) => {
            Error::WrongMode { namespace: wrong_mode.namespace, mode: wrong_mode.mode }
        }
    })
}

fn from_code(status: &Status, endpoint: &str) -> Outcome {
    let message = || message_of(status);
    Outcome::Refused(match status.code() {
        Code::InvalidArgument => Error::invalid("request", message(), "see the API reference"),
        Code::NotFound => Error::NotFound { message: message() },
        Code::AlreadyExists => Error::AlreadyExists { message: message() },
        Code::PermissionDenied => Error::Denied { message: message() },
        Code::Unauthenticated => Error::Unauthenticated { message: message() },
        Code::FailedPrecondition => Error::NotNow { message: message() },
        Code::Unimplemented => Error::protocol(endpoint, message()),
        Code::Unavailable if !is_from_proxy(status) => return Outcome::Unavailable,
        Code::ResourceExhausted => return Outcome::Busy,
        _ => return Outcome::Unknown,
    })
}

/// Whether a proxy responded instead of the node. Matches tonic's message for an HTTP status without a gRPC
/// status. A proxy that timed out cannot know whether the node applied the request.
fn is_from_proxy(status: &Status) -> bool {
    status.message().starts_with("grpc-status header missing")
}

#[cfg(test)]
mod tests {
    use std::{error::Error as StdError, sync::Arc};

    use flaredb_proto::v1::{NotLeader, QuotaExceeded, TooOld};
    use tonic::ConnectError;

    use super::*;

    fn classify_detail(code: Code, kind: Kind) -> Outcome {
        let details = ErrorDetail { kind: Some(kind) }.encode_to_vec().into();
        from_status(&Status::with_details(code, "message", details), "http://n")
    }

    fn classify_code(code: Code) -> Outcome {
        from_status(&Status::new(code, "message"), "http://n")
    }

    fn classify_local(code: Code, source: impl StdError + Send + Sync + 'static) -> Outcome {
        let mut status = Status::new(code, "message");
        status.set_source(Arc::new(source));
        from_status(&status, "http://n")
    }

    #[test]
    fn redirect_includes_known_leader() {
        let redirect = |endpoint: &str| {
            classify_detail(
                Code::Unavailable,
                Kind::NotLeader(NotLeader { leader_id: 2, leader_endpoint: endpoint.to_owned() }),
            )
        };
        assert!(
            matches!(redirect("http://b:1"), Outcome::Redirected(Some(leader)) if leader == "http://b:1")
        );
        assert!(matches!(redirect(""), Outcome::Redirected(None)));
    }

    #[test]
    fn not_executed_requires_server_status_or_connect_error() {
        assert!(matches!(classify_code(Code::Unavailable), Outcome::Unavailable));
        assert!(matches!(classify_code(Code::ResourceExhausted), Outcome::Busy));
        let io_error = || std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        assert!(matches!(
            classify_local(Code::Unavailable, ConnectError(Box::new(io_error()))),
            Outcome::Unreachable
        ));
        assert!(matches!(classify_local(Code::Unavailable, io_error()), Outcome::Unknown));
        assert!(matches!(classify_local(Code::ResourceExhausted, io_error()), Outcome::Unknown));
        let gateway = Status::unavailable("grpc-status header missing, mapped from HTTP status code 504");
        assert!(matches!(from_status(&gateway, "http://n"), Outcome::Unknown));
    }

    #[test]
    fn other_codes_are_unknown() {
        let unknown = [Code::Unknown, Code::Cancelled, Code::DeadlineExceeded, Code::Internal, Code::Aborted];
        for code in unknown.into_iter().chain([Code::DataLoss, Code::OutOfRange, Code::Ok]) {
            assert!(matches!(classify_code(code), Outcome::Unknown), "{code:?}");
        }
        assert!(matches!(classify_detail(Code::Unknown, Kind::Indeterminate(true)), Outcome::Unknown));
    }

    #[test]
    fn rejections_map_to_typed_errors() {
        let too_old = classify_detail(Code::OutOfRange, Kind::TooOld(TooOld { requested: 1, oldest: 5 }));
        assert!(matches!(too_old, Outcome::Refused(Error::TooOld { requested: 1, oldest: 5 })));
        let over_quota = QuotaExceeded { quota: "keys".to_owned(), limit: 9 };
        let over_quota = classify_detail(Code::ResourceExhausted, Kind::QuotaExceeded(over_quota));
        assert!(matches!(over_quota, Outcome::Refused(Error::NoSpace { limit: 9, .. })));
        assert!(matches!(classify_code(Code::PermissionDenied), Outcome::Refused(Error::Denied { .. })));
        assert!(matches!(
            classify_code(Code::Unauthenticated),
            Outcome::Refused(Error::Unauthenticated { .. })
        ));
        assert!(matches!(classify_code(Code::NotFound), Outcome::Refused(Error::NotFound { .. })));
        assert!(matches!(classify_code(Code::AlreadyExists), Outcome::Refused(Error::AlreadyExists { .. })));
    }
}
