//! Exit codes and hints for errors of `chainfire`. All CLIs share the format ([`photon_runtime::operator`]).

use std::process::ExitCode;

use chainfire_client::Error;
use chainfire_store::refusal;
use flaredb_node::salvage::Incomplete;
use photon_runtime::operator::{ConnectionTargetError, Exit, Misuse, connection_hint};
use tonic::Code;

/// A failed RPC.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct RpcError {
    /// The server's or the transport's error message.
    pub(super) message: String,
    pub(super) code: Code,
}

/// One or more cluster members are unhealthy.
#[derive(Debug, thiserror::Error)]
#[error("unhealthy: {0}")]
pub(super) struct UnhealthyMembers(pub(super) String);

/// Prints the error chain with a hint, and returns the exit code.
pub(super) fn report(error: &anyhow::Error) -> ExitCode {
    let exit = exit_code(error);
    let hint = match exit {
        _ if find_cause::<RpcError>(error)
            .is_some_and(|rpc_error| rpc_error.message == refusal::USER_EMPTY.message) =>
        {
            Some("give credentials: --user NAME:PASSWORD, or --cert and --key")
        }
        Exit::Unavailable if find_cause::<UnhealthyMembers>(error).is_none() => {
            Some(connection_hint(&format!("{error:#}")))
        }
        _ => None,
    };
    let code = photon_runtime::operator::report(error.as_ref(), hint, exit);
    if error.is::<Incomplete>() { Incomplete::EXIT_CODE.into() } else { code }
}

fn find_cause<E: std::error::Error + 'static>(error: &anyhow::Error) -> Option<&E> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

fn exit_code(error: &anyhow::Error) -> Exit {
    if find_cause::<Misuse>(error).is_some() || find_cause::<ConnectionTargetError>(error).is_some() {
        return Exit::Usage;
    }
    if find_cause::<UnhealthyMembers>(error).is_some() {
        return Exit::Unavailable;
    }
    if let Some(rpc_error) = find_cause::<RpcError>(error) {
        return Exit::of(rpc_error.code);
    }
    find_cause::<Error>(error).map_or(Exit::Failure, |error| Exit::of(error.code()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unhealthy_member_exits_as_unavailable() {
        assert_eq!(exit_code(&UnhealthyMembers("db2".to_owned()).into()), Exit::Unavailable);
    }
}
