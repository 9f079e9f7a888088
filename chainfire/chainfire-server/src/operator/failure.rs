//! Exit codes and hints for errors of `chainfire`. All CLIs share the format ([`photon_runtime::operator`]).

use std::process::ExitCode;

use chainfire_client::Error;
use chainfire_store::refusal;
use photon_runtime::operator::{ConnectionTargetError, Exit, Misuse, unreached};
use tonic::Code;

/// A node did not do what it was asked.
#[derive(Debug, thiserror::Error)]
#[error("{words}")]
pub(super) struct Failed {
    /// The node's words, or those of the connection to it.
    pub(super) words: String,
    /// What kind of failure it is.
    pub(super) code: Code,
}

/// Members of the cluster are not well.
#[derive(Debug, thiserror::Error)]
#[error("not well: {0}")]
pub(super) struct Unwell(pub(super) String);

/// Prints the whole chain of an error with what to do next, and picks the exit code.
pub(super) fn report(error: &anyhow::Error) -> ExitCode {
    let exit = exit(error);
    let next = match exit {
        _ if found::<Failed>(error).is_some_and(|failed| failed.words == refusal::USER_EMPTY.message) => {
            Some("give credentials: --user NAME:PASSWORD, or --cert and --key")
        }
        Exit::Unavailable if found::<Unwell>(error).is_none() => Some(unreached(&format!("{error:#}"))),
        _ => None,
    };
    photon_runtime::operator::report(error.as_ref(), next, exit)
}

fn found<E: std::error::Error + 'static>(error: &anyhow::Error) -> Option<&E> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

fn exit(error: &anyhow::Error) -> Exit {
    if found::<Misuse>(error).is_some() || found::<ConnectionTargetError>(error).is_some() {
        return Exit::Usage;
    }
    if found::<Unwell>(error).is_some() {
        return Exit::Unavailable;
    }
    if let Some(failed) = found::<Failed>(error) {
        return Exit::of(failed.code);
    }
    found::<Error>(error).map_or(Exit::Failure, |error| Exit::of(error.code()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_that_is_not_well_makes_scripts_see_an_unavailable_cluster() {
        assert_eq!(exit(&Unwell("db2".to_owned()).into()), Exit::Unavailable);
    }
}
