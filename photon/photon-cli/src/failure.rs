//! Exit codes and hints for errors of `photon`. All CLIs share the format ([`photon_runtime::operator`]).

use std::{error::Error, process::ExitCode};

use http::StatusCode;
use lightningstor_client::S3Error;
use metadata_store::migrate::{MigrateError, offline::CopyError};
use photon_projects::EditError;
use photon_runtime::operator::{ContextError, Exit};
pub(crate) use photon_runtime::operator::{Misuse, usage};
use tonic::{Code, Status};

use crate::service::Unserved;

/// Some processes of the cloud are not ready; exits with 5, after each has been shown.
#[derive(Debug, thiserror::Error)]
#[error("{unwell} of {all} processes are not ready")]
pub(crate) struct Unhealthy {
    /// How many are not.
    pub(crate) unwell: usize,
    /// How many there are.
    pub(crate) all: usize,
}

/// A program in a virtual machine has ended with this code, and has said itself what there is to say. Exits with the same.
#[derive(Debug, thiserror::Error)]
#[error("it exited with {0}")]
pub(crate) struct Ended(pub(crate) i32);

/// Prints the whole chain of an error with what to do next, and picks the exit code.
pub(crate) fn report(error: &anyhow::Error) -> ExitCode {
    if let Some(Ended(code)) = found(error) {
        return u8::try_from(*code).unwrap_or(u8::MAX).into();
    }
    photon_runtime::operator::report(error.as_ref(), next_step(error), exit(error))
}

fn found<E: Error + 'static>(error: &anyhow::Error) -> Option<&E> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

fn exit(error: &anyhow::Error) -> Exit {
    if let Some(error) = found::<S3Error>(error) {
        return of_storage(error);
    }
    if found::<Misuse>(error).is_some() || found::<ContextError>(error).is_some() {
        return Exit::Usage;
    }
    if found::<Unhealthy>(error).is_some() || found::<Unserved>(error).is_some() {
        return Exit::Unavailable;
    }
    let status = found::<Status>(error).map(|status| Exit::of(status.code()));
    status.or_else(|| error.chain().find_map(of_cause)).unwrap_or(Exit::Failure)
}

fn of_storage(error: &S3Error) -> Exit {
    match error.status() {
        Some(StatusCode::NOT_FOUND) => Exit::NotFound,
        Some(StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED) => Exit::Conflict,
        _ if error.is_passing() || matches!(error, S3Error::Unreached { .. }) => Exit::Unavailable,
        _ => Exit::Failure,
    }
}

/// The clusters' clients have judged statuses already.
fn of_cause(cause: &(dyn Error + 'static)) -> Option<Exit> {
    let chainfire = cause.downcast_ref().map(chainfire_client::Error::code);
    let flaredb = || cause.downcast_ref().map(flaredb_client::Error::code);
    if let Some(code) = chainfire.or_else(flaredb) {
        return Some(Exit::of(code));
    }
    if let Some(exit) = cause.downcast_ref().and_then(of_edit) {
        return Some(exit);
    }
    if cause.downcast_ref().is_some_and(CopyError::is_conflict) {
        return Some(Exit::Conflict);
    }
    let is_in_the_way = |error: &MigrateError| {
        use MigrateError::{Adrift, Differs, LockLost, Locked, NotNow, Occupied, Source, Target};
        match error {
            Locked { .. } | LockLost | Occupied { .. } | Adrift { .. } | NotNow { .. } | Differs { .. } => {
                true
            }
            Source(_) | Target(_) => false,
        }
    };
    cause.downcast_ref().filter(|error| is_in_the_way(error)).map(|_| Exit::Conflict)
}

/// What the database has refused is judged by its own error.
fn of_edit(error: &EditError) -> Option<Exit> {
    match error {
        EditError::Invalid { .. } => Some(Exit::Usage),
        EditError::Taken { .. } | EditError::Full { .. } | EditError::NoVoter { .. } => Some(Exit::Conflict),
        EditError::Missing { .. } => Some(Exit::NotFound),
        EditError::Store(_) => None,
    }
}

fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    let status = found::<Status>(error)?;
    Some(match status.code() {
        Code::Unauthenticated => "check the token of your context: photon context show",
        Code::PermissionDenied => {
            "ask an operator with the admin role, or use another context: photon context use NAME"
        }
        Code::Unavailable => "see which process is not ready and why: photon status",
        Code::DeadlineExceeded | Code::Cancelled => {
            "the change may or may not have happened: check before you retry"
        }
        Code::Unknown => "the outcome is unknown: check before you retry",
        // What fails for another reason than somebody else's change says itself what to do.
        Code::Aborted => "it was changed concurrently: show it again, then decide",
        // Object storage and load balancing say themselves where to look.
        Code::NotFound if !status.message().contains("photon ") => "list them with: photon dns zone list",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    fn failed(status: Status) -> anyhow::Error {
        Err::<(), _>(status).context("zone example.org. was not created").unwrap_err()
    }

    #[test]
    fn somebody_else_is_blamed_only_for_another_version() {
        let next = |status| next_step(&failed(status));
        assert_eq!(next(Status::failed_precondition("www.example.org. A exists already")), None);
        let changed = next(Status::aborted("expected version 3, found 4"));
        assert!(changed.is_some_and(|next| next.starts_with("it was changed concurrently")));
    }

    #[test]
    fn nobody_is_sent_to_dns_for_what_is_elsewhere() {
        let next = |words: &str| next_step(&failed(Status::not_found(words)));
        assert!(next("example.org.: does not exist").is_some_and(|next| next.contains("dns")));
        assert_eq!(next("there is no disk \"7\"; `photon storage disk list` shows all"), None);
    }

    #[test]
    fn exit_codes_of_object_storage_are_those_of_the_other_commands() {
        for (status, exit) in [
            (StatusCode::NOT_FOUND, Exit::NotFound),
            (StatusCode::CONFLICT, Exit::Conflict),
            (StatusCode::PRECONDITION_FAILED, Exit::Conflict),
            (StatusCode::SERVICE_UNAVAILABLE, Exit::Unavailable),
            (StatusCode::FORBIDDEN, Exit::Failure),
        ] {
            let refused = S3Error::Refused { status, code: String::new(), message: String::new() };
            assert_eq!(of_storage(&refused), exit, "{status}");
        }
    }

    #[test]
    fn moves_that_meet_somebody_else_are_conflicts() {
        let locked = MigrateError::Locked { holder: "process 7 on db1".to_owned() };
        assert_eq!(exit(&anyhow::Error::from(locked)), Exit::Conflict);
        let away = flaredb_client::Error::NotFound { message: "no such namespace".to_owned() };
        assert_eq!(exit(&anyhow::Error::from(MigrateError::Target(away))), Exit::NotFound);
    }
}
