//! Exit codes and hints for errors of `flaredb`. All CLIs share the format ([`photon_runtime::operator`]).

use std::process::ExitCode;

use flaredb_client::{Error, commands, snapshot_file::ArchiveError};
use flaredb_node::salvage::Incomplete;
use photon_runtime::operator::{ConnectionTargetError, Exit, connection_hint};
pub(crate) use photon_runtime::operator::{Misuse, usage};

/// A failure that the CLI detects itself, as opposed to an error from the server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// `doctor` found serious problems.
    #[error("{bad} of {findings} findings are bad")]
    Unhealthy { bad: usize, findings: usize },
    /// Some nodes are unreachable or not ready.
    #[error("{unready} of {nodes} nodes are not ready")]
    Unready { unready: usize, nodes: usize },
    /// The node to be added refuses connections.
    #[error("node {id} does not answer at {endpoint}; it was not added")]
    NodeUnreachable {
        id: u64,
        endpoint: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Prints the whole chain of an error with what to do next, and picks the exit code.
pub(crate) fn report(error: &anyhow::Error) -> ExitCode {
    let code = photon_runtime::operator::report(error.as_ref(), next_step(error), exit_code(error));
    if error.is::<Incomplete>() { Incomplete::EXIT_CODE.into() } else { code }
}

fn exit_code(error: &anyhow::Error) -> Exit {
    if find_cause::<Misuse>(error).is_some() || find_cause::<ConnectionTargetError>(error).is_some() {
        return Exit::Usage;
    }
    if find_cause::<ArchiveError>(error).is_some() {
        return Exit::Failure;
    }
    if let Some(failure) = find_cause::<Failure>(error) {
        return match failure {
            Failure::Unhealthy { .. } => Exit::Failure,
            Failure::Unready { .. } | Failure::NodeUnreachable { .. } => Exit::Unavailable,
        };
    }
    if let Some(failure) = find_cause::<commands::Failure>(error) {
        return failure.exit();
    }
    find_cause::<Error>(error).map_or(Exit::Failure, |error| Exit::of(error.code()))
}

fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    if let Some(failure) = find_cause::<Failure>(error) {
        return Some(match failure {
            Failure::Unhealthy { .. } => "apply the fixes in the last column",
            Failure::Unready { .. } => "see why, and what to do: flaredb doctor",
            Failure::NodeUnreachable { .. } => {
                "start it with an empty cluster.initial_members, then repeat this"
            }
        });
    }
    if let Some(failure) = find_cause::<commands::Failure>(error) {
        return Some(match failure {
            commands::Failure::NoRecord { .. } => "list them with: flaredb scan NAMESPACE",
            commands::Failure::NoNamespace { .. } => "list them with: flaredb namespace list",
            commands::Failure::Conflict { .. } | commands::Failure::Contended { .. } => {
                "read it again, then decide: flaredb get NAMESPACE KEY"
            }
        });
    }
    Some(match find_cause::<Error>(error)? {
        Error::Invalid { field, found, .. } if field == "endpoints" && found.ends_with("without a CA") => {
            "give --ca FILE, or a context that names it: photon context set"
        }
        Error::Unauthenticated { .. } => "give an operator's token: --token-file FILE, or photon context set",
        Error::Denied { .. } => "use the token of an operator who may do this",
        Error::Unavailable { source } => connection_hint(&source.message),
        Error::Indeterminate { .. } => "it may or may not have happened: check before you retry",
        Error::NotFound { .. } => "list them with: flaredb namespace list",
        Error::WrongMode { .. } => "see the namespace's mode: flaredb namespace describe NAME",
        _ => return None,
    })
}

fn find_cause<E: std::error::Error + Send + Sync + 'static>(error: &anyhow::Error) -> Option<&E> {
    error.chain().find_map(|cause| cause.downcast_ref())
}
