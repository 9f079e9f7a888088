//! Client errors, classified by how the caller can recover.

use flaredb_proto::{v1::Conflict, validate::InvalidField};
use photon_dial::{BadSetting, CallError, NodeError};
use tonic::Code;

/// An error from a client call.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the crate's only error; callers name it with the crate")]
pub enum Error {
    /// The input is invalid. Nothing was changed.
    #[error("{field}: {found} is not accepted; accepted: {accepted}")]
    Invalid {
        /// The field of the request or of the configuration.
        field: String,
        /// The rejected value.
        found: String,
        /// A description of the accepted values.
        accepted: String,
    },
    /// The caller's input is over a limit; nothing was sent.
    #[error("{what}: {found} is too large; accepted: at most {accepted}")]
    TooLarge {
        /// The part of the request that exceeds the limit.
        what: &'static str,
        /// The actual size, in bytes or operations.
        found: usize,
        /// The limit, in the same unit.
        accepted: usize,
    },
    /// The namespace or member does not exist.
    #[error("{message}")]
    NotFound {
        /// The server's error message.
        message: String,
    },
    /// A resource with that name already exists.
    #[error("{message}")]
    AlreadyExists {
        /// The server's error message.
        message: String,
    },
    /// Another client wrote first. Nothing was changed. Read the records again before retrying.
    #[error("{}", conflict_message(conflicts))]
    Conflict {
        /// The failed compares, each with the actual version.
        conflicts: Vec<Conflict>,
    },
    /// The namespace's consistency mode does not support the operation.
    #[error("namespace {namespace:?} is {mode}: this operation is refused there")]
    WrongMode {
        /// The namespace.
        namespace: String,
        /// The namespace's consistency mode.
        mode: String,
    },
    /// The namespace is at its quota, or the disks are full; nothing was written.
    #[error("{message}")]
    NoSpace {
        /// The server's error message.
        message: String,
        /// The exceeded quota, "keys" or "bytes", or "disk" if the disks are full.
        quota: String,
        /// The quota's limit, or 0 for "disk".
        limit: u64,
    },
    /// The revision is older than the retained history, or newer than it because the cluster was restored.
    /// Read the current state again.
    #[error("{}; read the current state again", too_old_message(*requested, *oldest))]
    TooOld {
        /// The requested revision.
        requested: u64,
        /// The oldest retained revision.
        oldest: u64,
    },
    /// The records of the namespace are in another store; nothing was read or written here.
    #[error("{message}")]
    Moved {
        /// The server's error message.
        message: String,
        /// The namespace.
        namespace: String,
        /// True if the records are being imported into this cluster.
        arriving: bool,
        /// The endpoints of the other store.
        endpoints: Vec<String>,
    },
    /// The cluster's current state does not allow the operation. Retrying helps only after the state changes.
    #[error("{message}")]
    NotNow {
        /// The server's error message.
        message: String,
    },
    /// The caller lacks permission.
    #[error("{message}")]
    Denied {
        /// The server's error message.
        message: String,
    },
    /// The caller's credentials are missing or invalid.
    #[error("{message}")]
    Unauthenticated {
        /// The server's error message.
        message: String,
    },
    /// No node could serve the request before the deadline. It was not applied.
    #[error("FlareDB is unavailable; nothing was done")]
    Unavailable {
        /// The last attempt's error.
        source: NodeError,
    },
    /// The request may or may not have been applied.
    #[error("the outcome is unknown: it may or may not have happened")]
    Indeterminate {
        /// The last attempt's error.
        source: NodeError,
    },
    /// The client cannot interpret the response, because the client and server versions are incompatible.
    #[error("the response uses a different protocol version than this client")]
    Protocol {
        /// The node and a description of its response.
        source: NodeError,
    },
}

impl CallError for Error {
    fn unavailable(source: NodeError) -> Self {
        Self::Unavailable { source }
    }

    fn indeterminate(source: NodeError) -> Self {
        Self::Indeterminate { source }
    }
}

impl From<BadSetting> for Error {
    fn from(setting: BadSetting) -> Self {
        Self::invalid(setting.field, setting.found, setting.accepted)
    }
}

impl Error {
    /// Whether the request was evaluated and rejected, so that resending it gives the same error. False for
    /// [`Error::Unavailable`] and [`Error::Indeterminate`].
    pub fn is_definite(&self) -> bool {
        !matches!(self, Self::Unavailable { .. } | Self::Indeterminate { .. })
    }

    /// Returns the corresponding gRPC status code.
    pub fn code(&self) -> Code {
        match self {
            Self::Invalid { .. } | Self::TooLarge { .. } => Code::InvalidArgument,
            Self::NotFound { .. } => Code::NotFound,
            Self::AlreadyExists { .. } => Code::AlreadyExists,
            Self::Conflict { .. } => Code::Aborted,
            Self::WrongMode { .. } | Self::Moved { .. } | Self::NotNow { .. } => Code::FailedPrecondition,
            Self::NoSpace { .. } => Code::ResourceExhausted,
            Self::TooOld { .. } => Code::OutOfRange,
            Self::Denied { .. } => Code::PermissionDenied,
            Self::Unauthenticated { .. } => Code::Unauthenticated,
            Self::Unavailable { .. } => Code::Unavailable,
            Self::Indeterminate { .. } | Self::Protocol { .. } => Code::Unknown,
        }
    }

    pub(crate) fn invalid(
        field: impl Into<String>,
        found: impl Into<String>,
        accepted: impl Into<String>,
    ) -> Self {
        Self::Invalid { field: field.into(), found: found.into(), accepted: accepted.into() }
    }

    pub(crate) fn protocol(endpoint: &str, message: impl Into<String>) -> Self {
        Self::Protocol { source: NodeError { endpoint: endpoint.to_owned(), message: message.into() } }
    }
}

impl From<InvalidField> for Error {
    fn from(invalid: InvalidField) -> Self {
        Self::invalid(invalid.field, invalid.found, invalid.accepted)
    }
}

fn too_old_message(requested: u64, oldest: u64) -> String {
    if requested < oldest {
        return format!("revision {requested} is older than the retained history, which starts at {oldest}");
    }
    format!("revision {requested} does not belong to this history, which continues at {oldest}")
}

fn conflict_message(conflicts: &[Conflict]) -> String {
    let Some(first) = conflicts.first() else { return "a compare did not hold".to_owned() };
    let key = String::from_utf8_lossy(&first.key);
    let found = match first.actual {
        0 => "found no record".to_owned(),
        version => format!("found version {version}"),
    };
    let more = match conflicts.len() - 1 {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    format!("{key:?}: expected version {}, {found}{more}; nothing was changed", first.expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflict_message_has_key_and_actual_version() {
        let conflict = |actual| Conflict { key: "k".into(), expected: 3, actual, ..Conflict::default() };
        let message = |conflicts| Error::Conflict { conflicts }.to_string();
        assert_eq!(
            message(vec![conflict(5)]),
            "\"k\": expected version 3, found version 5; nothing was changed"
        );
        assert_eq!(
            message(vec![conflict(0), conflict(5)]),
            "\"k\": expected version 3, found no record (and 1 more); nothing was changed"
        );
    }

    #[test]
    fn too_old_message_distinguishes_compacted_from_future_revision() {
        let message = |requested, oldest| Error::TooOld { requested, oldest }.to_string();
        assert!(
            message(3, 9).starts_with("revision 3 is older than the retained history, which starts at 9")
        );
        assert!(message(9, 3).starts_with("revision 9 does not belong to this history"));
    }

    #[test]
    fn unavailable_and_indeterminate_are_not_definite() {
        let source = NodeError { endpoint: "e".to_owned(), message: "m".to_owned() };
        assert!(!Error::Unavailable { source: source.clone() }.is_definite());
        assert!(!Error::Indeterminate { source: source.clone() }.is_definite());
        assert!(Error::Protocol { source }.is_definite());
        assert!(Error::TooOld { requested: 1, oldest: 2 }.is_definite());
    }
}
