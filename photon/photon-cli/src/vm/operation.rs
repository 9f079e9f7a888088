//! Waits for long-running operations, unless the command has `--no-wait`.

use anyhow::Result;
use clap::Args;
use photon_client::reporter::Reporter;
pub(super) use photon_client::vm::operation::is_outcome_unknown;
use plasmavmc_proto::v1::{Instance, Operation};
use tonic::{Code, Status};

use super::Session;

/// Whether to wait.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Do not wait for the operation to finish.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Waits for an operation to finish. Returns the instance, or `None` if it was deleted.
pub(crate) async fn wait_until_done(
    operation: Operation,
    wait: &Wait,
    session: &Session,
) -> Result<Option<Instance>> {
    if wait.no_wait {
        return Ok(operation.instance);
    }
    photon_client::vm::operation::wait(operation, &session.client, &session.project, &Reporter::Terminal)
        .await
}

/// Like [`wait_until_done`], for a deletion: `NotFound` counts as success.
pub(crate) async fn wait_until_deleted(operation: Operation, wait: &Wait, session: &Session) -> Result<()> {
    let is_not_found = |error: &anyhow::Error| {
        error.downcast_ref::<Status>().is_some_and(|status| status.code() == Code::NotFound)
    };
    match wait_until_done(operation, wait, session).await {
        Err(error) if !is_not_found(&error) => Err(error),
        _ => Ok(()),
    }
}
