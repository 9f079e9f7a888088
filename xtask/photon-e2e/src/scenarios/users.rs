//! Users, their logins and their credentials, through the CLI and the APIs.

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

pub(super) async fn members_manage_tokens_and_read_what_changed(run: Run) -> Result<()> {
    script(run, "users/members.sh").await
}

pub(super) async fn credentials_end_with_their_owners_access(run: Run) -> Result<()> {
    script(run, "users/leaving.sh").await
}

pub(super) async fn password_can_need_a_second_factor(run: Run) -> Result<()> {
    script(run, "users/second_factor.sh").await
}

pub(super) async fn common_providers_log_in_invited_and_linked_users(run: Run) -> Result<()> {
    script(run, "users/providers.sh").await
}
