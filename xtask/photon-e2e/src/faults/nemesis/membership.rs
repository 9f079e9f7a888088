//! Membership changes under load: a learner is added and promoted, and an old member, possibly the leader, is
//! removed. A removed node that keeps running must not serve linearizable reads.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::sync::watch;

use super::{Nemesis, Proof};
use crate::faults::{
    cluster::MEMBERS,
    subject::{Load as _, Subject},
};

pub(in crate::faults) const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);
const READS: u32 = 12;
const READ_TIMEOUT: Duration = Duration::from_secs(1);

impl<S: Subject> Nemesis<S> {
    pub(super) async fn membership(&mut self) -> Result<Proof> {
        self.replace_member(async |_, _, _| Ok(String::new())).await
    }

    /// Replaces a random member with a new node. `before_promotion` runs while the node is a learner, and its
    /// result is included in the report.
    pub(in crate::faults) async fn replace_member(
        &mut self,
        before_promotion: impl AsyncFn(&Self, usize, u64) -> Result<String>,
    ) -> Result<Proof> {
        let (leader, _) = self.cluster.leader().await?;
        let victim = self.random_member()?;
        let before = self.load.recorder().totals();
        let old_id = self.cluster.id(victim)?;
        let slot = self.cluster.spare()?;
        let id = S::add_learner(&mut self.cluster, slot).await?;
        let learner_report = before_promotion(self, slot, id).await?;
        S::promote(&self.cluster, id).await?;
        let (start_reads, start_signal) = watch::channel(false);
        self.load.prepare_reads(&self.cluster, victim, READS, READ_TIMEOUT, &start_signal).await?;
        S::remove(&self.cluster, old_id).await?;
        start_reads.send_replace(true);
        self.hold(READ_TIMEOUT).await;
        self.cluster.vacate(victim)?;
        self.load.set_members(self.cluster.members());
        let voters = S::voters(&self.cluster).await?;
        ensure!(
            voters.len() == MEMBERS && voters.contains(&id) && !voters.contains(&old_id),
            "voters are {voters:?}"
        );
        let after = self.load.recorder().totals();
        let role = if victim == leader { "the leader, " } else { "" };
        Ok(Proof {
            evidence: format!(
                "node {id} joined as a learner{learner_report} and was promoted; {role}node {old_id} was removed; voters are {voters:?}"
            ),
            effect: format!(
                "{} writes acknowledged meanwhile; {READS} reads were sent to the removed node",
                after.0 - before.0
            ),
        })
    }
}
