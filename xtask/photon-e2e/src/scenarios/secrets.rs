//! The replacement of shared secrets on a running cloud.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn stolen_voter_keeps_no_valid_secret(run: Run) -> Result<()> {
    script(run, "secrets/stolen_voter.sh").await
}

pub(super) async fn nodes_that_were_off_catch_up_with_secrets(run: Run) -> Result<()> {
    script(run, "secrets/absent_nodes.sh").await
}

pub(super) async fn backups_outlive_the_replacement_of_all_secrets(run: Run) -> Result<()> {
    script(run, "secrets/backups.sh").await
}
