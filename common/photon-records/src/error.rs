//! Errors of changing and listing records, and their gRPC statuses.

use metadata_store::StoreError;
use tonic::Code;

/// A commit failure that can occur with any kind of change.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// The change does not fit into one commit.
    #[error("the change is too large; one change accepts a few hundred resources")]
    TooMuch,
    /// The change repeatedly conflicted with those of other processes.
    #[error("too many concurrent changes to the same resource; try again")]
    Contended,
    /// The change timed out while queued behind earlier changes.
    #[error("timed out waiting for the project's earlier changes; nothing was changed; try again")]
    Busy,
    /// The metadata store returned an error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl CommitError {
    /// Returns the gRPC code for this error.
    pub fn code(&self) -> Code {
        match self {
            Self::TooMuch => Code::InvalidArgument,
            Self::Contended => Code::Aborted,
            Self::Busy => Code::Unavailable,
            Self::Store(error) => code(error),
        }
    }
}

/// An error from reading a page of a list.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// The page token was not issued by this list call.
    #[error("page_token: {0:?} is not accepted; accepted: a token returned by the same list call")]
    Token(String),
    /// The metadata store returned an error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Returns the gRPC code for a store error.
pub fn code(error: &StoreError) -> Code {
    match error {
        StoreError::Invalid { .. } | StoreError::TooLarge { .. } => Code::InvalidArgument,
        StoreError::Conflict(_) => Code::Aborted,
        StoreError::NotFound { .. } => Code::NotFound,
        // The write may have been applied, so a blind retry could fail with "already exists".
        StoreError::Indeterminate { .. } => Code::DeadlineExceeded,
        StoreError::Unavailable { .. } | StoreError::Moved { .. } => Code::Unavailable,
        StoreError::NoSpace { .. } => Code::ResourceExhausted,
        // A paginated list was started too long ago.
        StoreError::TooOld { .. } => Code::OutOfRange,
        _ => Code::Internal,
    }
}
