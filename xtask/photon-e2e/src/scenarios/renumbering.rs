//! Nodes get new addresses, one at a time and all at once.

use anyhow::Result;

use super::{Run, instances::guest::GuestFiles, scripts::script};

pub(super) async fn cloud_moves_to_another_subnet_with_the_printed_commands(run: Run) -> Result<()> {
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    script(run, "renumbering/new_subnet.sh").await
}

pub(super) async fn nodes_move_and_swap_addresses_while_others_run(run: Run) -> Result<()> {
    script(run, "renumbering/one_by_one.sh").await
}

pub(super) async fn sole_voter_moves_and_a_survivor_recovers_at_a_new_address(run: Run) -> Result<()> {
    script(run, "renumbering/few_voters.sh").await
}
