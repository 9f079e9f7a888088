//! Classifies errors as exit codes, and as gRPC statuses that lead to the same exit codes.

use std::error::Error;

use http::StatusCode;
use lightningstor_client::S3Error;
use metadata_store::migrate::{MigrateError, offline::CopyError};
use photon_projects::EditError;
pub use photon_runtime::operator::Misuse;
use photon_runtime::{
    ClientTls,
    advice::ErrorDetail,
    operator::{ContextError, Exit},
};
use tonic::{Code, Status};

/// A change was stored but is not in effect on every node. The exit code is 5.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotApplied(pub String);

/// Returns the first cause of type `E`.
pub fn find_cause<E: Error + 'static>(error: &anyhow::Error) -> Option<&E> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

/// Classifies an error by its causes.
pub fn exit_code(error: &anyhow::Error) -> Exit {
    if let Some(error) = find_cause::<S3Error>(error) {
        return exit_for_s3_error(error);
    }
    if find_cause::<Misuse>(error).is_some() || find_cause::<ContextError>(error).is_some() {
        return Exit::Usage;
    }
    if find_cause::<NotApplied>(error).is_some() {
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

/// Converts an operation's error for a caller of the API, who then prints the same text and exits with the same
/// code. An error of no particular kind gets the code `other`.
pub fn to_status(error: &anyhow::Error, other: Code) -> Status {
    let cause = find_cause::<Status>(error).map(Status::code);
    let code = match (exit_code(error), cause) {
        // These tell the caller that the change may have happened.
        (_, Some(Code::DeadlineExceeded | Code::Cancelled)) => Code::DeadlineExceeded,
        (_, Some(Code::Unknown)) => Code::Unknown,
        (Exit::Usage, _) => Code::InvalidArgument,
        (Exit::NotFound, _) => Code::NotFound,
        (Exit::Conflict, _) => Code::FailedPrecondition,
        (Exit::Unavailable, _) => Code::Unavailable,
        _ => other,
    };
    let mut lines = Vec::new();
    for cause in error.chain() {
        // The description of a status includes its causes.
        if let Some(status) = cause.downcast_ref::<Status>() {
            lines.push(ClientTls::default().explain(status));
            break;
        }
        lines.push(cause.to_string());
    }
    let detail = find_cause::<Status>(error).map(ErrorDetail::of).unwrap_or_default();
    detail.status(code, lines.join("\n  because: "))
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn status_keeps_the_exit_code() {
        for error in [
            anyhow!(Misuse("no quorum".to_owned())),
            anyhow!(EditError::Missing { what: "node", name: "n9".to_owned() }),
            anyhow!(NotApplied("still moving".to_owned())),
            anyhow!(Status::already_exists("taken")),
            anyhow!(Status::cancelled("timeout")),
            anyhow!(Status::permission_denied("denied")),
            anyhow!("n2 does not answer"),
        ] {
            assert_eq!(Exit::of(to_status(&error, Code::Internal).code()), exit_code(&error), "{error}");
        }
    }

    #[test]
    fn status_lists_the_causes() {
        let error = anyhow!(Status::failed_precondition("it has 1 bucket")).context("shop cannot be deleted");

        let status = to_status(&error, Code::Internal);

        assert_eq!(status.message(), "shop cannot be deleted\n  because: it has 1 bucket");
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
