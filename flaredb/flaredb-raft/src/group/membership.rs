//! Membership changes and leadership transfer.
//!
//! A node joins as a learner, catches up and is then promoted, because a lagging voter could cost the region
//! its quorum until it has caught up. To replace a dead node: add, promote, remove.
//!
//! If a previous leader started removing the current one, the current leader transfers leadership instead of
//! making a change. A second change on top of its removal would leave it leading without being in any
//! membership, which openraft treats as a fatal bug. Only earlier releases leave a removal half done, because
//! they use joint consensus even for a single voter.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    ChangeMembers, RaftMetrics,
    async_runtime::watch::WatchReceiver as _,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::{ClientWriteResponse, Precondition},
};

use super::{Group, Role, current_metrics, leader_hint};
use crate::{
    error::ChangeError,
    types::{MemberNode, StoredMembership, TypeConfig, position},
};

/// The number of entries that a learner may lag by at promotion. This many replicate almost instantly.
const PROMOTE_BEHIND_MAX: u64 = 1000;

/// The delay before a rejected change is retried. Waiting for new metrics would spin, because openraft
/// publishes them after every request, including the rejected one.
const CHANGE_RETRY_DELAY: Duration = Duration::from_millis(10);

type ClientWriteOutcome =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

fn to_change_result(result: ClientWriteOutcome) -> Result<(), ChangeError> {
    let error = match result {
        Ok(_) => return Ok(()),
        Err(RaftError::Fatal(_)) => return Err(ChangeError::Stopped),
        Err(RaftError::APIError(error)) => error,
    };
    Err(match error {
        ClientWriteError::ForwardToLeader(forward) => {
            let (id, endpoint) = leader_hint(forward);
            ChangeError::NotLeader { id, endpoint }
        }
        ClientWriteError::LogEntryDiscarded(_) => ChangeError::Indeterminate,
        other => ChangeError::Refused { reason: other.to_string() },
    })
}

/// Whether a change was rejected for a transient reason: it was based on an outdated membership, or a new
/// leader's first entry is still being synced.
fn is_retryable(result: &ClientWriteOutcome) -> bool {
    let Err(RaftError::APIError(error)) = result else { return false };
    matches!(
        error,
        ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_))
    )
}

impl Group {
    /// Adds a learner, which replicates but does not vote. The node must already host the region. Leader
    /// only. Returns when the change is committed, not when the learner has caught up.
    pub async fn add_learner(&self, id: u64, endpoint: impl Into<String>) -> Result<(), ChangeError> {
        let nodes = BTreeMap::from([(id, MemberNode::new(endpoint.into()))]);
        self.change(ChangeMembers::AddNodes(nodes), true).await
    }

    /// Like [`Group::add_learner`], and records in the membership that the node is to become a voter. See
    /// [`Group::finish_promotion`].
    pub async fn add_future_voter(&self, id: u64, endpoint: impl Into<String>) -> Result<(), ChangeError> {
        let node = MemberNode { addr: endpoint.into(), auto_promote: true };
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(id, node)])), true).await
    }

    /// Promotes one learner from [`Group::add_future_voter`] that responds and has the log up to `index`, and
    /// returns its ID. Does nothing on a follower.
    pub async fn finish_promotion(&self, index: u64) -> Result<Option<u64>, ChangeError> {
        let _promotion = self.0.promotion.lock().await;
        let membership = current_metrics(&self.0.raft).membership_config;
        let learner = self.status().members.into_iter().find(|member| {
            let is_marked = membership.get_node(&member.id).is_some_and(|node| node.auto_promote);
            is_marked && !member.voter && !member.silent && member.matched_index >= Some(index)
        });
        let Some(learner) = learner else { return Ok(None) };
        self.add_vote(learner.id).await?;
        Ok(Some(learner.id))
    }

    /// Promotes a learner to voter. Leader only.
    ///
    /// # Errors
    /// [`ChangeError::Lagging`] if the learner has not caught up.
    pub async fn promote(&self, id: u64) -> Result<(), ChangeError> {
        // Give a newly added learner time to send its first acknowledgement.
        let timeout = self.0.metrics.sync_latency.extend(self.0.timing().election_max * 3);
        let wait = self.0.raft.wait(Some(timeout));
        drop(wait.metrics(|metrics| !is_blank_learner(metrics, id), "a learner's first answer").await);
        let _promotion = self.0.promotion.lock().await;
        self.add_vote(id).await
    }

    async fn add_vote(&self, id: u64) -> Result<(), ChangeError> {
        self.check_caught_up(id)?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), true).await
    }

    /// Removes a voter or a learner. Leader only.
    ///
    /// # Errors
    /// [`ChangeError::UnknownMember`] if `id` is not a member. A leader asked to remove itself transfers
    /// leadership and returns [`ChangeError::NotLeader`] with its successor.
    pub async fn remove(&self, id: u64) -> Result<(), ChangeError> {
        let membership = current_metrics(&self.0.raft).membership_config;
        if membership.get_node(&id).is_none() {
            return Err(ChangeError::UnknownMember { id });
        }
        if id == self.0.node_id {
            return Err(self.hand_over().await);
        }
        let ids = BTreeSet::from([id]);
        let change = match membership.voter_ids().any(|voter| voter == id) {
            true => ChangeMembers::RemoveVoters(ids),
            false => ChangeMembers::RemoveNodes(ids),
        };
        self.change(change, false).await
    }

    /// Changes a member's endpoint. Leader only.
    ///
    /// # Errors
    /// [`ChangeError::UnknownMember`] if `id` is not a member.
    pub async fn set_endpoint(&self, id: u64, endpoint: impl Into<String>) -> Result<(), ChangeError> {
        let membership = current_metrics(&self.0.raft).membership_config;
        let old = membership.get_node(&id).ok_or(ChangeError::UnknownMember { id })?;
        let nodes = BTreeMap::from([(id, MemberNode { addr: endpoint.into(), ..*old })]);
        self.change(ChangeMembers::SetNodes(nodes), true).await
    }

    /// Makes this replica reach these members at other endpoints than the membership has, in place of those of
    /// an earlier call. Members that have all moved can thus elect a leader, which records their endpoints
    /// with [`Group::set_endpoint`].
    ///
    /// A wrong endpoint is as harmless as a dead one, because a node rejects messages for another.
    pub fn override_endpoints(&self, endpoints: BTreeMap<u64, String>) {
        self.0.network.peers.set_overrides(endpoints);
    }

    /// Transfers leadership to the voter `to`, or by default to the most up-to-date one. Returns the new
    /// leader.
    ///
    /// # Errors
    /// [`ChangeError::Indeterminate`] if no other node becomes leader in time, and [`ChangeError::Refused`] if
    /// a node other than `to` does.
    pub async fn transfer_leader(&self, to: Option<u64>) -> Result<u64, ChangeError> {
        let status = self.status();
        if status.role != Role::Leader {
            return Err(ChangeError::NotLeader { id: status.leader, endpoint: status.leader_endpoint });
        }
        if to == Some(status.node_id) {
            return Ok(status.node_id);
        }
        let mut other_voters: Vec<_> =
            status.members.iter().filter(|member| member.voter && member.id != status.node_id).collect();
        other_voters.sort_by_key(|member| member.matched_index);
        let target = match to {
            Some(id) => {
                other_voters
                    .iter()
                    .find(|member| member.id == id)
                    .ok_or(ChangeError::UnknownMember { id })?
                    .id
            }
            None => {
                other_voters.last().map(|member| member.id).ok_or_else(|| only_voter_error(status.node_id))?
            }
        };
        self.0.raft.trigger().transfer_leader(target).await.map_err(|_fatal| ChangeError::Stopped)?;
        let leader = self.wait_for_leader_other_than(status.node_id).await?;
        if to.is_some_and(|requested| requested != leader) {
            let reason = format!("node {target} is down or slow, so node {leader} was elected instead");
            return Err(ChangeError::Refused { reason });
        }
        Ok(leader)
    }

    async fn wait_for_leader_other_than(&self, old_leader: u64) -> Result<u64, ChangeError> {
        let mut leadership = self.watch_leadership();
        let leader_changed =
            leadership.wait_for(|current| current.leader.is_some_and(|leader| leader != old_leader));
        let result = tokio::time::timeout(self.0.network.transfer_timeout(), leader_changed).await;
        let result = result.map_err(|_elapsed| ChangeError::Indeterminate)?;
        result.map_err(|_closed| ChangeError::Stopped)?.leader.ok_or(ChangeError::Indeterminate)
    }

    fn check_caught_up(&self, id: u64) -> Result<(), ChangeError> {
        let metrics = current_metrics(&self.0.raft);
        if metrics.membership_config.get_node(&id).is_none() {
            return Err(ChangeError::UnknownMember { id });
        }
        // Only the leader has replication metrics. On other nodes the change itself fails with `NotLeader`.
        let Some(replication) = &metrics.replication else { return Ok(()) };
        let matched = replication.get(&id).and_then(Option::as_ref);
        let last = metrics.last_log_index.map_or(0, |index| index + 1);
        let behind = last.saturating_sub(position(matched));
        let behind_max = if is_blank_learner(&metrics, id) { 0 } else { PROMOTE_BEHIND_MAX };
        match behind > behind_max {
            true => Err(ChangeError::Lagging { id, behind, behind_max }),
            false => Ok(()),
        }
    }

    /// Transfers leadership instead of making a change, and returns the error for the caller.
    async fn hand_over(&self) -> ChangeError {
        match self.transfer_leader(None).await {
            Ok(leader) => {
                let node = current_metrics(&self.0.raft).membership_config.get_node(&leader).cloned();
                ChangeError::NotLeader { id: Some(leader), endpoint: node.map(|node| node.addr) }
            }
            // A node that is no longer a member does not learn the new leader.
            Err(ChangeError::Indeterminate) => ChangeError::NotLeader { id: None, endpoint: None },
            Err(error) => error,
        }
    }

    async fn change(&self, change: ChangeMembers<u64, MemberNode>, retain: bool) -> Result<(), ChangeError> {
        let attempt = self.change_with_precondition(change, retain);
        let result = tokio::time::timeout(self.0.timing().propose_timeout, attempt).await;
        result.map_err(|_elapsed| ChangeError::Indeterminate)?
    }

    /// Applies the change only to a membership in which this node remains a voter, retrying if the membership
    /// changes concurrently.
    async fn change_with_precondition(
        &self,
        change: ChangeMembers<u64, MemberNode>,
        retain: bool,
    ) -> Result<(), ChangeError> {
        let mut metrics = self.0.raft.metrics();
        loop {
            let membership = metrics.borrow_and_update().membership_config.clone();
            if !remains_voter(&membership, self.0.node_id) {
                return Err(self.hand_over().await);
            }
            let precondition =
                Precondition::LastMembershipLogId { last_membership_log_id: *membership.log_id() };
            let result = self.0.raft.change_membership_if(change.clone(), retain, [precondition]).await;
            if let Ok(response) = &result {
                // openraft may answer before it publishes the metrics from which callers read the members.
                // The wait fails only if the replica stops, and the change is committed either way.
                let is_published = |current: &RaftMetrics<TypeConfig>| {
                    *current.membership_config.log_id() >= Some(response.log_id)
                };
                drop(self.0.raft.wait(None).metrics(is_published, "the changed membership").await);
            }
            if !is_retryable(&result) {
                return to_change_result(result);
            }
            tokio::time::sleep(CHANGE_RETRY_DELAY).await;
        }
    }
}

/// Whether a learner has acknowledged nothing to this leader. It may still be waiting for a commit that does
/// not need it ([`super::empty_replica`]). If a promotion made it necessary for a quorum, nothing would ever
/// be committed again.
fn is_blank_learner(metrics: &RaftMetrics<TypeConfig>, id: u64) -> bool {
    let is_learner =
        metrics.membership_config.membership().non_write_voter_ids().any(|learner| learner == id);
    is_learner
        && metrics.replication.as_ref().is_some_and(|matched| matched.get(&id).is_none_or(Option::is_none))
}

/// Whether `id` is a voter in the final configuration of a possibly joint membership.
fn remains_voter(membership: &StoredMembership, id: u64) -> bool {
    membership.membership().get_joint_config().last().is_some_and(|voters| voters.contains(&id))
}

fn only_voter_error(id: u64) -> ChangeError {
    ChangeError::Refused { reason: format!("node {id} is the only voter") }
}
