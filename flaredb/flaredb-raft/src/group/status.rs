//! Replica status: role, log positions and membership.
//!
//! The status is a point-in-time view for operators and for decisions that tolerate stale data.
//! Linearizability does not depend on it.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver as _};
use tokio::sync::watch;

use super::{Group, Replica, current_metrics, millis};
use crate::{
    fatal::FatalError,
    types::{MemberNode, RaftMetrics, position},
};

/// A replica's current Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Replicates and does not vote.
    #[default]
    Learner,
    /// Follows the leader.
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads the region.
    Leader,
    /// Has stopped.
    Stopped,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Stopped => "stopped",
        })
    }
}

/// This replica's view of the region's leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// This replica's role.
    pub role: Role,
    /// The leader's ID, if known.
    pub leader: Option<u64>,
    /// The leader's endpoint, if known.
    pub endpoint: Option<String>,
}

/// A member of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member's node ID.
    pub id: u64,
    /// The member's endpoint.
    pub endpoint: String,
    /// Whether the member is a voter.
    pub voter: bool,
    /// On the leader: the index up to which the member's log is known to match.
    pub matched_index: Option<u64>,
    /// Whether the member's disk is full or nearly full. For peers, this is their last report while this node
    /// was the leader.
    pub short_of_space: bool,
    /// On the leader: whether the member failed to respond to the last request.
    pub silent: bool,
}

/// A replica's view of its region. Log indexes start at 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The region's ID.
    pub region_id: u64,
    /// This node's ID.
    pub node_id: u64,
    /// This replica's role.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// The leader's endpoint, if known.
    pub leader_endpoint: Option<String>,
    /// The last entry of this replica's log.
    pub last_log_index: u64,
    /// The last entry known to be committed.
    pub committed_index: u64,
    /// The last entry applied.
    pub applied_index: u64,
    /// The last entry whose effects are durable in the state machine.
    pub flushed_index: u64,
    /// The last entry purged from the log.
    pub purged_index: u64,
    /// On the leader: milliseconds since a quorum acknowledged its leadership.
    pub quorum_acked_ms: Option<u64>,
    /// Milliseconds since this replica last heard from a leader; on the leader, from its quorum.
    pub leader_contact_ms: u64,
    /// The members, by id.
    pub members: Vec<MemberStatus>,
}

fn role(metrics: &RaftMetrics) -> Role {
    match metrics.state {
        _ if metrics.running_state.is_err() => Role::Stopped,
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}

fn leader_endpoint(metrics: &RaftMetrics) -> Option<String> {
    let node = metrics.membership_config.get_node(&metrics.current_leader?);
    node.map(|node| node.addr.clone())
}

fn members(replica: &Replica, metrics: &RaftMetrics) -> Vec<MemberStatus> {
    let membership = &metrics.membership_config;
    let voters: Vec<u64> = membership.voter_ids().collect();
    let matched = |id: &u64| metrics.replication.as_ref()?.get(id);
    let member = |(id, node): (&u64, &MemberNode)| MemberStatus {
        id: *id,
        endpoint: node.addr.clone(),
        voter: voters.contains(id),
        matched_index: matched(id).map(|log_id| position(log_id.as_ref())),
        silent: replica.network.peers.is_unresponsive(*id),
        short_of_space: match *id == replica.node_id {
            true => replica.log.space().is_short(),
            false => replica.network.peers.is_short_of_space(*id),
        },
    };
    membership.nodes().map(member).collect()
}

pub(crate) fn leadership(metrics: &RaftMetrics) -> Leadership {
    Leadership {
        term: metrics.current_term,
        role: role(metrics),
        leader: metrics.current_leader,
        endpoint: leader_endpoint(metrics),
    }
}

/// Publishes leadership changes until the replica stops. An unexpected exit of the Raft core is fatal,
/// because the node would otherwise keep running without the replica.
pub(crate) async fn follow_leadership(replica: Arc<Replica>, changes: watch::Sender<Leadership>) {
    tokio::select! {
        reason = forward_changes(&replica, changes) => {
            if !replica.stop.is_cancelled() {
                replica.fatal.trip(&FatalError::Replica { region_id: replica.region_id, reason });
            }
        }
        () = replica.stop.cancelled() => {}
    }
}

/// Publishes changes until the Raft core exits, and returns the reason for the exit.
async fn forward_changes(replica: &Replica, changes: watch::Sender<Leadership>) -> String {
    let mut metrics = replica.raft.metrics();
    let mut membership_log_id = None;
    loop {
        let (current, running_state) = {
            let metrics = metrics.borrow_and_update();
            if membership_log_id != *metrics.membership_config.log_id() {
                membership_log_id = *metrics.membership_config.log_id();
                replica.network.peers.update_membership(&metrics.membership_config);
                // The only member of a region has no recipient for heartbeats, and needs no timer for them.
                let has_peers = metrics.membership_config.nodes().any(|(id, _)| *id != replica.node_id);
                replica.raft.runtime_config().heartbeat(has_peers || membership_log_id.is_none());
            }
            (leadership(&metrics), metrics.running_state.clone())
        };
        changes.send_if_modified(|published| {
            if *published == current {
                return false;
            }
            let Leadership { term, role, leader, .. } = &current;
            // `tracing` omits `leader` when it is `None`.
            tracing::info!(region_id = replica.region_id, term, %role, leader, "leadership changed");
            *published = current;
            true
        });
        if let Err(fatal) = running_state {
            return fatal.to_string();
        }
        if metrics.changed().await.is_err() {
            return "the Raft core exited".to_owned();
        }
    }
}

impl Group {
    /// Returns this replica's view of its region.
    pub fn status(&self) -> GroupStatus {
        let metrics = current_metrics(&self.0.raft);
        // The only voter is its own quorum, and sends no heartbeats that would refresh the metrics.
        let is_own_quorum = metrics.membership_config.voter_ids().eq([self.0.node_id]);
        let age_ms = |acked: Duration| if is_own_quorum { 0 } else { millis(acked) };
        let quorum_acked_ms = metrics.last_quorum_acked.map(|acked| age_ms(acked.elapsed()));
        GroupStatus {
            region_id: self.0.region_id,
            node_id: self.0.node_id,
            role: role(&metrics),
            term: metrics.current_term,
            leader: metrics.current_leader,
            leader_endpoint: leader_endpoint(&metrics),
            last_log_index: metrics.last_log_index.map_or(0, |index| index + 1),
            committed_index: position(metrics.local_committed.as_ref()),
            applied_index: *self.0.machine.watch_applied().borrow(),
            flushed_index: self.0.machine.flushed_index(),
            purged_index: position(metrics.purged.as_ref()),
            quorum_acked_ms,
            leader_contact_ms: self.leader_contact_ms(&metrics, quorum_acked_ms),
            members: members(&self.0, &metrics),
        }
    }

    fn leader_contact_ms(&self, metrics: &RaftMetrics, quorum_acked_ms: Option<u64>) -> u64 {
        match role(metrics) {
            Role::Leader => quorum_acked_ms.unwrap_or_default(),
            _ => {
                let contact_ms = self.0.leader_contact_ms.load(Ordering::Relaxed);
                millis(self.0.started.elapsed()).saturating_sub(contact_ms)
            }
        }
    }
}
