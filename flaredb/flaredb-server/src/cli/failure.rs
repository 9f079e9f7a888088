//! Exit codes and hints for errors of `flaredb`. All CLIs share the format ([`photon_runtime::operator`]).

use std::process::ExitCode;

use flaredb_client::Error;
use photon_runtime::operator::{ConnectionTargetError, Exit, unreached};
pub(crate) use photon_runtime::operator::{Misuse, usage};

use super::archive::ArchiveError;

/// What a verb itself finds, without the server having refused anything.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// There is no such record.
    #[error("there is no record {key:?} in namespace {namespace:?}")]
    NoRecord {
        /// The namespace.
        namespace: String,
        /// The key, as it was given.
        key: String,
    },
    /// There is no such namespace, but one whose name is nearly the same.
    #[error("namespace {name:?} does not exist; did you mean {near:?}?")]
    NoNamespace {
        /// The name that was given.
        name: String,
        /// The one that is there.
        near: String,
    },
    /// The record is at another version than the one that was asked for.
    #[error("{key:?} is at version {found}, not {expected}; nothing was changed")]
    Conflict {
        /// The key, as it was given.
        key: String,
        /// The version that was asked for.
        expected: u64,
        /// The version found; 0: there is no record.
        found: u64,
    },
    /// The cluster is not well.
    #[error("{bad} of {findings} findings are bad")]
    Unwell {
        /// How many are.
        bad: usize,
        /// How many there are.
        findings: usize,
    },
    /// Some nodes do not answer or are not ready.
    #[error("{unready} of {nodes} nodes are not ready")]
    Unready {
        /// How many are not.
        unready: usize,
        /// How many there are.
        nodes: usize,
    },
    /// Nobody answers where a new node should be.
    #[error("node {id} does not answer at {endpoint}; it was not added")]
    Silent {
        /// Its id.
        id: u64,
        /// Where it was asked.
        endpoint: String,
        /// Why not.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Other writers were faster, again and again.
    #[error("others wrote {key:?} each time in {attempts} attempts; nothing was changed")]
    Contended {
        /// The key, as it was given.
        key: String,
        /// How often it was tried.
        attempts: u32,
    },
}

/// Prints the whole chain of an error with what to do next, and picks the exit code.
pub(crate) fn report(error: &anyhow::Error) -> ExitCode {
    photon_runtime::operator::report(error.as_ref(), next_step(error), exit(error))
}

fn exit(error: &anyhow::Error) -> Exit {
    if found::<Misuse>(error).is_some() || found::<ConnectionTargetError>(error).is_some() {
        return Exit::Usage;
    }
    if found::<ArchiveError>(error).is_some() {
        return Exit::Failure;
    }
    if let Some(failure) = found::<Failure>(error) {
        return match failure {
            Failure::NoRecord { .. } | Failure::NoNamespace { .. } => Exit::NotFound,
            Failure::Unwell { .. } => Exit::Failure,
            Failure::Unready { .. } | Failure::Silent { .. } => Exit::Unavailable,
            Failure::Conflict { .. } | Failure::Contended { .. } => Exit::Conflict,
        };
    }
    found::<Error>(error).map_or(Exit::Failure, |error| Exit::of(error.code()))
}

fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    if let Some(failure) = found::<Failure>(error) {
        return Some(match failure {
            Failure::Unwell { .. } => "apply the fixes in the last column",
            Failure::NoRecord { .. } => "list them with: flaredb scan NAMESPACE",
            Failure::NoNamespace { .. } => "list them with: flaredb namespace list",
            Failure::Unready { .. } => "see why, and what to do: flaredb doctor",
            Failure::Silent { .. } => "start it with an empty cluster.initial_members, then repeat this",
            Failure::Conflict { .. } | Failure::Contended { .. } => {
                "read it again, then decide: flaredb get NAMESPACE KEY"
            }
        });
    }
    Some(match found::<Error>(error)? {
        Error::Invalid { field, found, .. } if field == "endpoints" && found.ends_with("without a CA") => {
            "give --ca FILE, or a context that names it: photon context set"
        }
        Error::Unauthenticated { .. } => "give an operator's token: --token-file FILE, or photon context set",
        Error::Denied { .. } => "use the token of an operator who may do this",
        Error::Unavailable { source } => unreached(&source.message),
        Error::Indeterminate { .. } => "it may or may not have happened: check before you retry",
        Error::NotFound { .. } => "list them with: flaredb namespace list",
        Error::WrongMode { .. } => "see the namespace's mode: flaredb namespace describe NAME",
        _ => return None,
    })
}

fn found<E: std::error::Error + Send + Sync + 'static>(error: &anyhow::Error) -> Option<&E> {
    error.chain().find_map(|cause| cause.downcast_ref())
}
