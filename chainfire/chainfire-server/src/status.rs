//! Maps errors to etcd's exact messages and codes, which its clients compare.

use chainfire_store::{
    StoreError,
    internal::{Outcome, outcome},
    refusal::{self, Refusal},
};
use flaredb_node::{NotProposed, Quarantined, REMOVED, SpaceError};
use flaredb_raft::{ProposeError, ReadError};
use photon_runtime::errors::chain;
use tonic::{Code, Status};

/// Converts an etcd error to a gRPC status.
pub(crate) fn refused(refusal: Refusal) -> Status {
    Status::new(Code::from_i32(refusal.code), refusal.message)
}

/// Converts a store read error.
pub(crate) fn unreadable(error: StoreError) -> Status {
    match error {
        StoreError::Refused(refusal) => refused(refusal),
        StoreError::Installing => Status::unavailable(error.to_string()),
        // The client tries another replica.
        StoreError::Engine(error) if error.damage().is_some() => {
            Status::unavailable("this node's replica is damaged")
        }
        StoreError::Engine(error) => storage(&error),
    }
}

/// Logs a storage error and returns an internal status that omits the details.
pub(crate) fn storage(error: &(dyn std::error::Error + 'static)) -> Status {
    tracing::error!(error = %chain(error), "storage failed a request");
    Status::internal("this node cannot read or write its data")
}

/// Converts the error of a failed proposal.
pub(crate) fn not_proposed(error: NotProposed) -> Status {
    match error {
        NotProposed::Quarantined => Status::unavailable(error.to_string()),
        NotProposed::Closed(SpaceError::NoRoom(_)) => refused(refusal::NO_SPACE),
        NotProposed::Closed(SpaceError::HandingOver) => refused(refusal::NO_LEADER),
        NotProposed::Busy(_) => refused(refusal::TOO_MANY_REQUESTS),
        NotProposed::Failed(error) => refused(match error {
            ProposeError::NotLeader { .. } | ProposeError::Unavailable => refusal::NO_LEADER,
            ProposeError::NoSpace => refusal::NO_SPACE,
            ProposeError::TooLarge { .. } => refusal::REQUEST_TOO_LARGE,
            // The write may have been committed. etcd clients do not retry these errors.
            ProposeError::Indeterminate => refusal::TIMEOUT,
            ProposeError::Stopped => refusal::STOPPED,
        }),
    }
}

/// Converts a read index error.
pub(crate) fn no_read_index(error: &ReadError) -> Status {
    refused(match error {
        ReadError::Unavailable => refusal::TIMEOUT,
        ReadError::Stopped => refusal::STOPPED,
    })
}

/// The status for a quarantined replica.
pub(crate) fn quarantined(error: &Quarantined) -> Status {
    Status::unavailable(error.to_string())
}

/// The status for a removed member. `Unavailable` makes etcd clients fail over.
pub(crate) fn removed() -> Status {
    Status::unavailable(REMOVED)
}

/// The status for an outcome whose type does not match the command.
pub(crate) fn unexpected(what: &str) -> Status {
    tracing::error!(what, "the store returned an unexpected response type");
    Status::internal("the store returned an unexpected response type")
}

/// Unwraps a command's outcome, converting a rejection to a status.
pub(crate) fn outcome(outcome: Outcome) -> Result<outcome::Outcome, Status> {
    match outcome.outcome {
        Some(outcome::Outcome::Refused(refused)) => Err(self::refused(refused.into())),
        Some(outcome) => Ok(outcome),
        None => Err(unexpected("nothing")),
    }
}
