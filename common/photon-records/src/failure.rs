//! Errors of changing and listing records, and their gRPC statuses.

use metadata_store::StoreError;
use tonic::Code;

/// Why no change is committed, whatever it was.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// It does not fit into one commit.
    #[error("the change is too large; one change accepts a few hundred resources")]
    TooMuch,
    /// Other processes were first, again and again.
    #[error("too many concurrent changes to the same resource; try again")]
    Contended,
    /// It had to wait for too long until it was its turn.
    #[error("timed out waiting for the project's earlier changes; nothing was changed; try again")]
    Busy,
    /// What the store says.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl CommitError {
    /// The gRPC code of it.
    pub fn code(&self) -> Code {
        match self {
            Self::TooMuch => Code::InvalidArgument,
            Self::Contended => Code::Aborted,
            Self::Busy => Code::Unavailable,
            Self::Store(error) => code(error),
        }
    }
}

/// Why there is no page of a list.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// This was given as the token of the page, and no list has told it.
    #[error("page_token: {0:?} is not accepted; accepted: a token returned by the same list call")]
    Token(String),
    /// What the store says.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The gRPC code of a store's error.
pub fn code(error: &StoreError) -> Code {
    match error {
        StoreError::Invalid { .. } | StoreError::TooLarge { .. } => Code::InvalidArgument,
        StoreError::Conflict(_) => Code::Aborted,
        StoreError::NotFound { .. } => Code::NotFound,
        // It may have happened; whoever tries again blindly may be told that it is there already.
        StoreError::Indeterminate { .. } => Code::DeadlineExceeded,
        StoreError::Unavailable { .. } | StoreError::Moved { .. } => Code::Unavailable,
        StoreError::NoSpace { .. } => Code::ResourceExhausted,
        // Of a list that was begun too long ago.
        StoreError::TooOld { .. } => Code::OutOfRange,
        _ => Code::Internal,
    }
}
