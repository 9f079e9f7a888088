//! Users, their sessions and expiring tokens, through the CLI and the APIs. The console's browser tests cover OIDC.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn user_works_in_two_projects_until_disabled(run: Run) -> Result<()> {
    script(run, "users/logins.sh").await
}

pub(super) async fn sessions_outlive_nodes_and_restores_undo_no_revocation(run: Run) -> Result<()> {
    script(run, "users/durability.sh").await
}

pub(super) async fn operator_commands_work_alike_with_and_without_the_api(run: Run) -> Result<()> {
    script(run, "users/operators.sh").await
}

pub(super) async fn operator_user_adds_and_removes_voters(run: Run) -> Result<()> {
    script(run, "users/nodes.sh").await
}
