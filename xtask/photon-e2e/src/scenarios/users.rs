//! Users, their sessions and expiring tokens, through the CLI and the APIs. The console's browser tests cover OIDC.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn user_works_in_two_projects_until_disabled(run: Run) -> Result<()> {
    script(run, "users/logins.sh").await
}

pub(super) async fn sessions_outlive_nodes_and_restores_undo_no_revocation(run: Run) -> Result<()> {
    script(run, "users/durability.sh").await
}
