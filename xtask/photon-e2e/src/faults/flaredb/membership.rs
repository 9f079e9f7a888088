//! FlareDB membership changes: adding, promoting and removing nodes, and checking that a lagging learner is
//! not promoted.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use flaredb_client::{Error, RdbClient};
use flaredb_proto::v1::Member;

use super::Flaredb;
use crate::{
    faults::{
        cluster::{Cluster, url},
        nemesis::{MEMBERSHIP_TIMEOUT, Nemesis, Proof, isolation_rules},
        network::{End, cut},
    },
    wait::wait_for,
};

const LAG_TIMEOUT: Duration = Duration::from_secs(60);
/// A learner that lags by more entries than this must not be promoted.
const LAG_ENTRIES: u64 = 1_000;

/// Starts a node and adds it as a learner once it responds.
pub(super) async fn add_learner(cluster: &mut Cluster<Flaredb>, slot: usize) -> Result<u64> {
    let id = cluster.provision(slot, &[])?;
    let responds = async || cluster.subject().status(slot).await.ok().map(drop);
    wait_for("the new node to answer", MEMBERSHIP_TIMEOUT, responds).await?;
    let admin = &cluster.admin()?;
    let endpoint = url(slot);
    let is_member = |members: &[Member]| members.iter().any(|member| member.node_id == id);
    change_membership(admin, is_member, async || admin.cluster().add(id, &endpoint, true).await).await?;
    Ok(id)
}

pub(super) async fn promote(cluster: &Cluster<Flaredb>, id: u64) -> Result<()> {
    let admin = &cluster.admin()?;
    let is_voter = |members: &[Member]| members.iter().any(|member| member.node_id == id && member.voter);
    change_membership(admin, is_voter, async || admin.cluster().promote(id).await).await
}

pub(super) async fn remove(cluster: &Cluster<Flaredb>, id: u64) -> Result<()> {
    let admin = &cluster.admin()?;
    let is_removed = |members: &[Member]| members.iter().all(|member| member.node_id != id);
    change_membership(admin, is_removed, async || admin.cluster().remove(id).await).await
}

impl Nemesis<Flaredb> {
    pub(super) async fn lagging_learner(&mut self) -> Result<Proof> {
        self.replace_member(async |nemesis: &Self, slot, id| nemesis.check_promotion_rejected(slot, id).await)
            .await
    }

    /// Partitions the learner until it lags too far, and checks that its promotion is rejected.
    async fn check_promotion_rejected(&self, slot: usize, id: u64) -> Result<String> {
        let admin = self.cluster.admin()?;
        let voters: Vec<End> = self.others(slot).into_iter().map(End::Node).collect();
        let partition = cut(&isolation_rules(End::Node(slot), &voters))?;
        let lag = wait_for("the learner to be behind", LAG_TIMEOUT, async || {
            let (leader, _) = self.cluster.leader().await.ok()?;
            let last = self.cluster.replica_status(leader).await.ok()?.last_log_index;
            let lag = last.saturating_sub(self.cluster.replica_status(slot).await.ok()?.last_log_index);
            (lag > LAG_ENTRIES).then_some(lag)
        })
        .await?;
        wait_for("the promotion to be rejected", MEMBERSHIP_TIMEOUT, async || {
            match admin.cluster().promote(id).await {
                Err(Error::NotNow { .. }) => Some(Ok(())),
                Err(_unavailable) => None,
                Ok(_) => Some(Err(anyhow::anyhow!("the learner was promoted with a lag of {lag} entries"))),
            }
        })
        .await??;
        let dropped = partition.heal()?;
        ensure!(dropped > 0, "no packet was dropped");
        Ok(format!(", was not promoted while partitioned with a lag of {lag} entries, caught up"))
    }
}

/// Retries `change` until the member list satisfies `is_applied`. The list is also read after an error,
/// because the change may have been committed.
async fn change_membership(
    admin: &RdbClient,
    is_applied: impl Fn(&[Member]) -> bool,
    change: impl AsyncFn() -> Result<Vec<Member>, Error>,
) -> Result<()> {
    let mut last_error = None;
    let result = wait_for("the members to change", MEMBERSHIP_TIMEOUT, async || {
        match change().await {
            Ok(members) if is_applied(&members) => return Some(()),
            Ok(_) => {}
            Err(error) => last_error = Some(error),
        }
        admin.cluster().members().await.is_ok_and(|members| is_applied(&members)).then_some(())
    })
    .await;
    result.with_context(|| format!("the last error was {last_error:?}"))
}
