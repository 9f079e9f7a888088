//! Votes, maintenance, failover, removed voters and certificates, in clouds started by `photon up`.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn real_votes_decide_tolerance_maintenance_and_failover(run: Run) -> Result<()> {
    script(run, "redundancy/votes.sh").await
}

pub(super) async fn node_check_informs_tolerance_maintenance_and_removal(run: Run) -> Result<()> {
    script(run, "redundancy/node_check.sh").await
}

pub(super) async fn lost_voters_stop_after_recovery_and_restore(run: Run) -> Result<()> {
    script(run, "redundancy/lost_voters.sh").await
}

pub(super) async fn login_by_name_works_through_nat(run: Run) -> Result<()> {
    script(run, "redundancy/nat.sh").await
}

pub(super) async fn advised_drain_and_login_commands_work(run: Run) -> Result<()> {
    script(run, "redundancy/advice.sh").await
}

pub(super) async fn certificates_heal_after_wrong_clocks(run: Run) -> Result<()> {
    script(run, "redundancy/certificates.sh").await
}
