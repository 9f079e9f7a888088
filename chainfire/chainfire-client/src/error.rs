//! Client errors, classified by how the caller can recover.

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
        field: &'static str,
        /// The rejected value.
        found: String,
        /// A description of the accepted values.
        accepted: String,
    },
    /// The request or response exceeds a server or client size limit. Nothing was changed.
    #[error("{message}")]
    TooLarge {
        /// The error message from the side that enforced the limit.
        message: String,
    },
    /// The requested resource, such as a lease, does not exist.
    #[error("{message}")]
    NotFound {
        /// The server's error message.
        message: String,
    },
    /// The server is out of space. Nothing was written.
    #[error("{message}")]
    NoSpace {
        /// The server's error message.
        message: String,
    },
    /// The revision has been compacted. The caller must read the current state again.
    #[error("revision {requested} is compacted; read again")]
    TooOld {
        /// The requested revision.
        requested: i64,
        /// The oldest available revision, or 0 if the server did not report it.
        oldest: i64,
    },
    /// The cluster's current state does not allow the operation. Retrying alone does not help.
    #[error("{message}")]
    NotNow {
        /// The server's error message.
        message: String,
    },
    /// The caller is unauthenticated or lacks permission.
    #[error("{message}")]
    Denied {
        /// The server's error message.
        message: String,
    },
    /// No node could serve the request before the deadline. It was not executed.
    #[error("the cluster is unavailable; nothing was done")]
    Unavailable {
        /// The last attempt's error.
        source: NodeError,
    },
    /// The request may or may not have been executed.
    #[error("the outcome is unknown: it may or may not have happened")]
    Indeterminate {
        /// The last attempt's error.
        source: NodeError,
    },
    /// The server's response violates the etcd API.
    #[error("the response does not conform to the etcd v3 API")]
    Protocol {
        /// The node and a description of the violation.
        source: NodeError,
    },
}

impl Error {
    /// Whether the request was definitely rejected, so a retry would fail the same way. False for
    /// [`Error::Unavailable`] and [`Error::Indeterminate`].
    pub fn is_definite(&self) -> bool {
        !matches!(self, Self::Unavailable { .. } | Self::Indeterminate { .. })
    }

    /// The gRPC status code that corresponds to this error.
    pub fn code(&self) -> Code {
        match self {
            Self::Invalid { .. } => Code::InvalidArgument,
            Self::NotFound { .. } => Code::NotFound,
            Self::TooLarge { .. } | Self::NoSpace { .. } => Code::ResourceExhausted,
            Self::TooOld { .. } => Code::OutOfRange,
            Self::NotNow { .. } => Code::FailedPrecondition,
            Self::Denied { .. } => Code::PermissionDenied,
            Self::Unavailable { .. } => Code::Unavailable,
            Self::Indeterminate { .. } | Self::Protocol { .. } => Code::Unknown,
        }
    }

    pub(crate) fn protocol(endpoint: &str, message: impl Into<String>) -> Self {
        Self::Protocol { source: NodeError { endpoint: endpoint.to_owned(), message: message.into() } }
    }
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
        Self::Invalid { field: setting.field, found: setting.found, accepted: setting.accepted }
    }
}
