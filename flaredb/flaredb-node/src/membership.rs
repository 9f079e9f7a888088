//! Promotes a joining node to voter.

use std::time::Duration;

use flaredb_raft::{ChangeError, Group, MemberStatus, Role};
use photon_runtime::next_tick;
use tokio::time::{Instant, interval, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const AUTO_PROMOTION_INTERVAL: Duration = Duration::from_millis(200);
/// Under load, the membership is checked for learners this often.
const LEARNER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The index to reach is kept for several rounds, because a distant learner always trails a busy leader.
const ROUNDS_PER_GOAL: u32 = 10;

/// Why a learner was not promoted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PromoteError {
    /// The membership change was rejected, or its outcome is unknown.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The learner did not catch up before the timeout.
    #[error("node {id} holds {matched} of {goal} log entries and has no vote yet")]
    Behind {
        /// The learner.
        id: u64,
        /// The learner's endpoint.
        endpoint: String,
        /// The last log index replicated to the learner.
        matched: u64,
        /// The log index that the learner must reach.
        goal: u64,
    },
}

/// Promotes a learner once it has replicated the log as of this call. Catching up also proves that the
/// learner is alive, which matters because adding a dead voter can cost the cluster its quorum.
///
/// # Errors
/// [`PromoteError::Behind`] if the learner does not catch up within `timeout`.
pub async fn promote(group: &Group, id: u64, timeout: Duration) -> Result<(), PromoteError> {
    let goal = group.status().last_log_index;
    let deadline = Instant::now() + timeout;
    let mut poll = interval(POLL_INTERVAL);
    loop {
        poll.tick().await;
        let status = group.status();
        if status.role != Role::Leader {
            let id = status.leader;
            let endpoint = status.leader_endpoint;
            return Err(ChangeError::NotLeader { id, endpoint }.into());
        }
        let member = status.members.iter().find(|member| member.id == id);
        let member = member.ok_or(ChangeError::UnknownMember { id })?;
        if member.matched_index.is_some_and(|matched| matched >= goal) {
            return Ok(group.promote(id).await?);
        }
        if Instant::now() >= deadline {
            return Err(behind_error(member, goal));
        }
    }
}

/// Whenever this node leads, promotes the learners that were added to become voters. Never returns.
pub(crate) async fn finish_promotions(group: Group) {
    let mut goal = 0;
    for round in (0..ROUNDS_PER_GOAL).cycle() {
        let has_waited = wait_for_learner(&group).await;
        if round == 0 || has_waited {
            goal = group.status().last_log_index;
        }
        sleep(AUTO_PROMOTION_INTERVAL).await;
        if !group.leads() {
            continue;
        }
        match group.finish_promotion(goal).await {
            Ok(Some(id)) => tracing::info!(id, "promoted a member to voter"),
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "a promotion failed; retrying"),
        }
    }
}

/// Waits until the region has a learner. Returns false if it already has one.
async fn wait_for_learner(group: &Group) -> bool {
    let mut applied = group.watch_applied();
    let has_learner = || group.status().members.iter().any(|member| !member.voter);
    let mut has_waited = false;
    while !has_learner() {
        if std::mem::replace(&mut has_waited, true) {
            next_tick(LEARNER_CHECK_INTERVAL).await;
        }
        // A learner is added by a log entry. The channel closes only when the replica has stopped.
        applied.changed().await.ok();
    }
    has_waited
}

fn behind_error(member: &MemberStatus, goal: u64) -> PromoteError {
    let MemberStatus { id, endpoint, matched_index, .. } = member;
    let matched = matched_index.unwrap_or_default();
    PromoteError::Behind { id: *id, endpoint: endpoint.clone(), matched, goal }
}
