//! Exit codes and hints for errors of `photon`. All CLIs share the format ([`photon_runtime::operator`]).

use std::{error::Error, process::ExitCode};

use http::StatusCode;
use lightningstor_client::S3Error;
use metadata_store::migrate::{MigrateError, offline::CopyError};
use photon_projects::EditError;
use photon_runtime::operator::{ContextError, Exit};
pub(crate) use photon_runtime::operator::{Misuse, usage};
use tonic::{Code, Status};

use crate::service::NotApplied;

/// Some processes are not ready. Returned after the status table is printed, and exits with code 5.
#[derive(Debug, thiserror::Error)]
#[error("{not_ready} of {total} processes are not ready")]
pub(crate) struct Unhealthy {
    pub(crate) not_ready: usize,
    pub(crate) total: usize,
}

/// A command in a guest exited with this code. `photon` exits with the same code and prints nothing more.
#[derive(Debug, thiserror::Error)]
#[error("it exited with {0}")]
pub(crate) struct GuestExit(pub(crate) i32);

/// Prints the whole chain of an error with what to do next, and picks the exit code.
pub(crate) fn report(error: &anyhow::Error, is_dns_command: bool) -> ExitCode {
    if let Some(GuestExit(code)) = find_cause(error) {
        return u8::try_from(*code).unwrap_or(u8::MAX).into();
    }
    photon_runtime::operator::report(error.as_ref(), next_step(error, is_dns_command), exit_code(error))
}

fn find_cause<E: Error + 'static>(error: &anyhow::Error) -> Option<&E> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

fn exit_code(error: &anyhow::Error) -> Exit {
    if let Some(error) = find_cause::<S3Error>(error) {
        return exit_for_s3_error(error);
    }
    if find_cause::<Misuse>(error).is_some() || find_cause::<ContextError>(error).is_some() {
        return Exit::Usage;
    }
    if find_cause::<Unhealthy>(error).is_some() || find_cause::<NotApplied>(error).is_some() {
        return Exit::Unavailable;
    }
    let status = find_cause::<Status>(error).map(|status| Exit::of(status.code()));
    status.or_else(|| error.chain().find_map(exit_for_cause)).unwrap_or(Exit::Failure)
}

fn exit_for_s3_error(error: &S3Error) -> Exit {
    match error.status() {
        Some(StatusCode::NOT_FOUND) => Exit::NotFound,
        Some(StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED) => Exit::Conflict,
        _ if error.is_retryable() || matches!(error, S3Error::Unreached { .. }) => Exit::Unavailable,
        _ => Exit::Failure,
    }
}

/// Maps one cause in an error chain to an exit code. ChainFire and FlareDB client errors already carry a gRPC
/// code.
fn exit_for_cause(cause: &(dyn Error + 'static)) -> Option<Exit> {
    let chainfire = cause.downcast_ref().map(chainfire_client::Error::code);
    let flaredb = || cause.downcast_ref().map(flaredb_client::Error::code);
    if let Some(code) = chainfire.or_else(flaredb) {
        return Some(Exit::of(code));
    }
    if let Some(exit) = cause.downcast_ref().and_then(exit_for_edit_error) {
        return Some(exit);
    }
    if cause.downcast_ref().is_some_and(CopyError::is_conflict) {
        return Some(Exit::Conflict);
    }
    let is_conflict = |error: &MigrateError| {
        use MigrateError::{Adrift, Differs, LockLost, Locked, NotNow, Occupied, Source, Target};
        match error {
            Locked { .. } | LockLost | Occupied { .. } | Adrift { .. } | NotNow { .. } | Differs { .. } => {
                true
            }
            Source(_) | Target(_) => false,
        }
    };
    cause.downcast_ref().filter(|error| is_conflict(error)).map(|_| Exit::Conflict)
}

/// Returns `None` for store errors, which are classified by their source.
fn exit_for_edit_error(error: &EditError) -> Option<Exit> {
    match error {
        EditError::Invalid { .. } => Some(Exit::Usage),
        EditError::Taken { .. } | EditError::Full { .. } | EditError::NoVoter { .. } => Some(Exit::Conflict),
        EditError::Missing { .. } => Some(Exit::NotFound),
        EditError::Store(_) => None,
    }
}

fn next_step(error: &anyhow::Error, is_dns_command: bool) -> Option<&'static str> {
    let status = find_cause::<Status>(error)?;
    Some(match status.code() {
        Code::Unauthenticated if crate::login::session::is_in_use() => {
            "your session has ended; log in again: photon login --user NAME, or photon login --oidc"
        }
        Code::PermissionDenied if crate::login::session::is_in_use() => "see your roles: photon whoami",
        Code::Unauthenticated => "check the token of your context: photon context show",
        Code::PermissionDenied => {
            "ask an operator with the admin role, or use another context: photon context use NAME"
        }
        Code::Unavailable => "see which process is not ready and why: photon status",
        Code::DeadlineExceeded | Code::Cancelled => {
            "the change may or may not have happened: check before you retry"
        }
        Code::Unknown => "the outcome is unknown: check before you retry",
        // Only `Aborted` means a concurrent change. Other conflicts carry their own advice.
        Code::Aborted => "it was changed concurrently: show it again, then decide",
        // Some errors already name the `photon` command to run.
        Code::NotFound if is_dns_command && !status.message().contains("photon ") => {
            "list them with: photon dns zone list"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    fn wrap_status(status: Status) -> anyhow::Error {
        Err::<(), _>(status).context("zone example.org. was not created").unwrap_err()
    }

    #[test]
    fn concurrency_hint_only_for_aborted() {
        let next = |status| next_step(&wrap_status(status), false);
        assert_eq!(next(Status::failed_precondition("www.example.org. A exists already")), None);
        let conflict_hint = next(Status::aborted("expected version 3, found 4"));
        assert!(conflict_hint.is_some_and(|next| next.starts_with("it was changed concurrently")));
    }

    #[test]
    fn dns_hint_is_omitted_for_other_services() {
        let next = |message: &str| next_step(&wrap_status(Status::not_found(message)), true);
        assert!(next("example.org.: does not exist").is_some_and(|next| next.contains("dns")));
        assert_eq!(next("there is no disk \"7\"; `photon storage disk list` shows all"), None);
        assert_eq!(next_step(&wrap_status(Status::not_found("there is no key")), false), None);
    }

    #[test]
    fn s3_errors_map_to_standard_exit_codes() {
        for (status, exit) in [
            (StatusCode::NOT_FOUND, Exit::NotFound),
            (StatusCode::CONFLICT, Exit::Conflict),
            (StatusCode::PRECONDITION_FAILED, Exit::Conflict),
            (StatusCode::SERVICE_UNAVAILABLE, Exit::Unavailable),
            (StatusCode::FORBIDDEN, Exit::Failure),
        ] {
            let error = S3Error::Refused { status, code: String::new(), message: String::new() };
            assert_eq!(exit_for_s3_error(&error), exit, "{status}");
        }
    }

    #[test]
    fn migration_errors_map_to_exit_codes() {
        let locked = MigrateError::Locked { holder: "process 7 on db1".to_owned() };
        assert_eq!(exit_code(&anyhow::Error::from(locked)), Exit::Conflict);
        let not_found = flaredb_client::Error::NotFound { message: "no such namespace".to_owned() };
        assert_eq!(exit_code(&anyhow::Error::from(MigrateError::Target(not_found))), Exit::NotFound);
    }
}
