//! Request errors and their conversion to gRPC statuses.
//!
//! A status code cannot carry the leader's address or the oldest retained revision, so the details hold an
//! encoded `ErrorDetail`. The runtime wraps it in a `google.rpc.Status` for all but our own clients. A write
//! that may have been applied is always reported as [`RequestError::Indeterminate`], never as a definite
//! failure.

use bytes::Bytes;
use flaredb_engine::{EngineError, ReadError};
use flaredb_node::{Busy, Quarantined};
use flaredb_proto::{
    CLIENT_HEADER, split_project_namespace,
    v1::{
        self, ErrorDetail, InvalidField, Move, Moved, NoSpace, NotLeader, QuotaExceeded, TooOld, WrongMode,
        error_detail::Kind, r#move::State,
    },
};
use prost::Message as _;
use tonic::{Code, Status, codegen::http::HeaderMap};

/// The message type of the details of a status.
pub(crate) const DETAIL_TYPE: &str = "photon.flaredb.v1.ErrorDetail";

/// Whether the caller may be `flaredb-client`, which decodes a bare `ErrorDetail`. Its older releases send no
/// header of their own.
pub(crate) fn expects_bare_detail(headers: &HeaderMap) -> bool {
    headers.contains_key(CLIENT_HEADER)
        || headers.get("user-agent").is_some_and(|agent| agent.as_bytes().starts_with(b"tonic/"))
}

/// An error from handling a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// A field of the request is invalid.
    #[error("{field}: {found} is not accepted; accepted: {accepted}")]
    Invalid {
        /// The request's field.
        field: String,
        /// The rejected value.
        found: String,
        /// A description of the valid values.
        accepted: String,
    },
    /// There is no such namespace.
    #[error("{}", describe_missing(.0))]
    NoNamespace(String),
    /// A namespace with this name already exists.
    #[error("namespace {:?} exists already", short_name(.0))]
    NamespaceExists(String),
    /// The operation is not supported in the namespace's mode.
    #[error("namespace {namespace:?} is {mode}: this operation is refused there")]
    WrongMode {
        /// The namespace.
        namespace: String,
        /// The namespace's mode.
        mode: &'static str,
    },
    /// The namespace is full.
    #[error(
        "namespace {:?} is at its quota of {limit} {quota}; delete records or {}",
        short_name(namespace),
        quota_fix(namespace)
    )]
    Quota {
        /// The namespace.
        namespace: String,
        /// "keys" or "bytes".
        quota: &'static str,
        /// The quota.
        limit: u64,
    },
    /// The project's budget does not cover the request.
    #[error("{message}; an operator sets the budget with: photon project limit")]
    OverBudget {
        /// The limit that was reached, and the usage.
        message: String,
        /// "project_bytes" or "project_namespaces".
        quota: &'static str,
        /// The limit.
        limit: u64,
    },
    /// A member's request waited too long for its turn.
    #[error(
        "the project has more requests than its {0} units per second and its share of this node allow; try again later"
    )]
    Throttled(u32),
    /// There is no such project, or the caller may not see it.
    #[error("there is no project {0:?}")]
    NoProject(String),
    /// The revision has been compacted.
    #[error("revision {requested} is older than the retained history, which starts at {oldest}; read again")]
    TooOld {
        /// The requested revision.
        requested: u64,
        /// The oldest retained revision.
        oldest: u64,
    },
    /// A watch's start revision is ahead of this history, so it comes from before a restore or from another
    /// cluster.
    #[error(
        "revision {requested} does not belong to this history, whose newest is {newest}: was the cluster restored? read again"
    )]
    ForeignRevision {
        /// The requested revision.
        requested: u64,
        /// The namespace's current revision.
        newest: u64,
    },
    /// The namespace has not reached the revision yet.
    #[error("revision {requested} does not exist yet; the newest is {newest}")]
    FutureRevision {
        /// The requested revision.
        requested: u64,
        /// The namespace's current revision.
        newest: u64,
    },
    /// This node is not the leader. Nothing was written.
    #[error("this node is not the leader; the leader is {}", describe_leader(*id, endpoint))]
    NotLeader {
        /// The leader's id, or 0 if no leader is known.
        id: u64,
        /// The leader's endpoint, or empty if unknown.
        endpoint: String,
    },
    /// The write may or may not have happened.
    #[error("the outcome of this write is unknown: it may or may not have happened")]
    Indeterminate,
    /// The request cannot be served at the moment, and had no effect.
    #[error("{0}")]
    Unavailable(String),
    /// A concurrency limit was reached.
    #[error("{limit} {what} are already in progress; try again in a moment")]
    Busy {
        /// The kind of operation, such as "writes".
        what: &'static str,
        /// The maximum number of concurrent operations.
        limit: u32,
    },
    /// The disk is full. Nothing was written.
    #[error("the disk is full, nothing was written: {0}")]
    NoSpace(String),
    /// The current state does not allow the operation.
    #[error("{0}")]
    FailedPrecondition(String),
    /// The records are in another store.
    #[error("the records of namespace {namespace:?} {}", describe_move(to))]
    Moved {
        /// The namespace.
        namespace: String,
        /// The state of the move and the other store's endpoints.
        to: Move,
    },
    /// There is no such member.
    #[error("node {0} is not a member of this cluster; see: flaredb member list")]
    NoMember(u64),
    /// This node's disk or data is broken.
    #[error("this node cannot read or write its data")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl RequestError {
    /// An invalid field of a request.
    pub(crate) fn invalid(
        field: impl Into<String>,
        found: impl Into<String>,
        accepted: impl Into<String>,
    ) -> Self {
        Self::Invalid { field: field.into(), found: found.into(), accepted: accepted.into() }
    }

    pub(crate) fn no_budget() -> Self {
        let message = "the project has no database budget".to_owned();
        Self::OverBudget { message, quota: "project_bytes", limit: 0 }
    }

    /// Converts an error from reading `namespace`.
    pub(crate) fn from_read_error(namespace: &str, error: ReadError) -> Self {
        match error {
            ReadError::TooOld { requested, oldest } => Self::TooOld { requested, oldest },
            ReadError::FutureRevision { requested, newest } => Self::FutureRevision { requested, newest },
            ReadError::Installing => Self::Unavailable(error.to_string()),
            // The lookup by name has just succeeded, so the namespace was deleted in between.
            ReadError::NoNamespace(_) => Self::NoNamespace(namespace.to_owned()),
            ReadError::Engine(error) => error.into(),
        }
    }

    fn code(&self) -> Code {
        match self {
            Self::Invalid { .. } | Self::FutureRevision { .. } => Code::InvalidArgument,
            Self::NoNamespace(_) | Self::NoMember(_) | Self::NoProject(_) => Code::NotFound,
            Self::NamespaceExists(_) => Code::AlreadyExists,
            Self::WrongMode { .. } | Self::FailedPrecondition(_) | Self::Moved { .. } => {
                Code::FailedPrecondition
            }
            Self::Quota { .. }
            | Self::OverBudget { .. }
            | Self::Throttled(_)
            | Self::Busy { .. }
            | Self::NoSpace(_) => Code::ResourceExhausted,
            Self::TooOld { .. } | Self::ForeignRevision { .. } => Code::OutOfRange,
            Self::NotLeader { .. } | Self::Unavailable(_) => Code::Unavailable,
            Self::Indeterminate => Code::Unknown,
            Self::Storage(_) => Code::Internal,
        }
    }

    fn detail(&self) -> Option<Kind> {
        Some(match self {
            Self::Invalid { field, found, accepted } => Kind::InvalidField(InvalidField {
                field: field.clone(),
                found: found.clone(),
                accepted: accepted.clone(),
            }),
            Self::FutureRevision { requested, newest } => Kind::InvalidField(InvalidField {
                field: "revision".to_owned(),
                found: requested.to_string(),
                accepted: format!("at most {newest}"),
            }),
            Self::WrongMode { namespace, mode } => {
                Kind::WrongMode(WrongMode { namespace: namespace.clone(), mode: (*mode).to_owned() })
            }
            Self::Quota { quota, limit, .. } | Self::OverBudget { quota, limit, .. } => {
                Kind::QuotaExceeded(QuotaExceeded { quota: (*quota).to_owned(), limit: *limit })
            }
            Self::TooOld { requested, oldest } => {
                Kind::TooOld(TooOld { requested: *requested, oldest: *oldest })
            }
            // A watcher handles this like a compacted revision: the missed events are unavailable.
            Self::ForeignRevision { requested, newest } => {
                Kind::TooOld(TooOld { requested: *requested, oldest: newest.saturating_add(1) })
            }
            Self::NotLeader { id, endpoint } => {
                Kind::NotLeader(NotLeader { leader_id: *id, leader_endpoint: endpoint.clone() })
            }
            Self::Moved { namespace, to } => Kind::Moved(Moved {
                namespace: namespace.clone(),
                arriving: to.state() == State::Arriving,
                endpoints: to.endpoints.clone(),
            }),
            Self::NoSpace(reason) => Kind::NoSpace(NoSpace { reason: reason.clone() }),
            Self::Indeterminate => Kind::Indeterminate(true),
            _ => return None,
        })
    }
}

impl From<Busy> for RequestError {
    fn from(busy: Busy) -> Self {
        Self::Busy { what: busy.what, limit: busy.limit }
    }
}

impl From<Quarantined> for RequestError {
    fn from(quarantined: Quarantined) -> Self {
        Self::Unavailable(quarantined.to_string())
    }
}

impl From<EngineError> for RequestError {
    fn from(error: EngineError) -> Self {
        match error.damage() {
            // The client tries another replica.
            Some(_) => Self::Unavailable("this node's replica is damaged".to_owned()),
            None => Self::Storage(Box::new(error)),
        }
    }
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        if let RequestError::Storage(source) = &error {
            // The caller gets a generic internal error. The cause is only logged.
            tracing::error!(error = %ErrorChain(source.as_ref()), "storage failed a request");
        }
        let details = error
            .detail()
            .map_or_else(Bytes::new, |kind| ErrorDetail { kind: Some(kind) }.encode_to_vec().into());
        Self::with_details(error.code(), error.to_string(), details)
    }
}

fn short_name(namespace: &str) -> &str {
    split_project_namespace(namespace).map_or(namespace, |(_, name)| name)
}

fn describe_missing(namespace: &str) -> String {
    match split_project_namespace(namespace) {
        Some((_, name)) => format!("the project has no namespace {name:?}"),
        None => format!(
            "namespace {namespace:?} does not exist; create it with: flaredb namespace create {namespace}"
        ),
    }
}

fn quota_fix(namespace: &str) -> &'static str {
    match split_project_namespace(namespace) {
        Some(_) => "resize the namespace",
        None => "raise the quota (flaredb namespace update, up to storage.namespace_bytes_max)",
    }
}

fn describe_move(to: &Move) -> String {
    let endpoints = to.endpoints.join(", ");
    match to.state() {
        State::Arriving => format!("are being copied here from {endpoints}, which still serves them"),
        _ => format!("have moved back to {endpoints}"),
    }
}

fn describe_leader(id: u64, endpoint: &str) -> String {
    if id == 0 { "not known at the moment".to_owned() } else { format!("node {id} at {endpoint}") }
}

/// Displays an error and its chain of sources on one line.
pub(crate) struct ErrorChain<'a>(pub(crate) &'a (dyn std::error::Error + 'a));

impl std::fmt::Display for ErrorChain<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}", self.0)?;
        let mut cause = self.0.source();
        while let Some(error) = cause {
            write!(out, ": {error}")?;
            cause = error.source();
        }
        Ok(())
    }
}

/// The name of a mode in messages and output.
pub(crate) fn mode_name(mode: v1::NamespaceMode) -> &'static str {
    match mode {
        v1::NamespaceMode::Strong => "strong",
        v1::NamespaceMode::Eventual => "eventual",
        v1::NamespaceMode::Unspecified => "unspecified",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detail_of(status: &Status) -> Option<Kind> {
        ErrorDetail::decode(status.details()).unwrap().kind
    }

    #[test]
    fn not_leader_status_includes_leader_endpoint() {
        let status = Status::from(RequestError::NotLeader { id: 2, endpoint: "https://b:1".to_owned() });
        assert_eq!(status.code(), Code::Unavailable);
        let expected = NotLeader { leader_id: 2, leader_endpoint: "https://b:1".to_owned() };
        assert_eq!(detail_of(&status), Some(Kind::NotLeader(expected)));
    }

    #[test]
    fn indeterminate_has_distinct_code_and_detail() {
        let status = Status::from(RequestError::Indeterminate);
        assert_eq!(status.code(), Code::Unknown);
        assert_eq!(detail_of(&status), Some(Kind::Indeterminate(true)));
    }

    #[test]
    fn errors_have_nonempty_messages() {
        let errors = [
            RequestError::invalid("key", "5000 bytes", "at most 4096 bytes"),
            RequestError::NoNamespace("x".to_owned()),
            RequestError::WrongMode { namespace: "x".to_owned(), mode: "strong" },
            RequestError::TooOld { requested: 1, oldest: 5 },
            RequestError::Busy { what: "writes", limit: 1 },
        ];
        for error in errors {
            assert!(!Status::from(error).message().is_empty());
        }
    }
}
