//! A replica whose log ended in a bad batch checks with its peers before it takes part again.
//!
//! If the batch was damaged rather than torn, the replica has forgotten votes or acknowledged entries. It
//! answers probes, but grants no vote and accepts no entry, until one of these holds:
//! 1. A leader has committed an entry without it, as for an [empty replica](super::empty_replica).
//! 2. Every other voter has reported its vote and its last entry. A forgotten vote is known to its candidate,
//!    and a forgotten committed entry is in another voter's log, so the highest reports bound both. This
//!    needs no leader, so a cluster recovers even if a power loss tore every log.
//!
//! The replica then promises the highest vote. Until its own log reaches the highest entry, it does not
//! campaign, and votes only for candidates that have reached it. The bound may be an uncommitted entry that
//! is later lost, so the replica keeps asking, and asks again after a restart.
//!
//! A sole voter has no peer to ask. It keeps the bytes, warns, and skips terms and versions.

use std::{collections::BTreeMap, io, time::Duration};

use futures::future::join_all;
use openraft::{
    StorageHelper,
    entry::{RaftEntry as _, RaftPayload as _},
    raft::VoteRequest,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _},
};
use tokio::time::sleep;

use super::{
    Group, Replica, current_metrics,
    empty_replica::{NO_NODE, PROBE_INTERVAL, PeerReport},
};
use crate::{
    damage::RaftDir,
    entry::{Command, Entry, Payload},
    log::{
        region::{RegionLog, Tail},
        store::LogStore,
    },
    machine::StateMachineAdapter,
    simulation,
    types::{CommittedLeaderId, LogId, Vote, position},
};

/// How often the bound is refreshed while the replica catches up.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// More terms than a lost tail can hold. A learner may have entries of those terms.
const TERM_GAP: u64 = 1_000;

/// Upper bounds on the replica's forgotten votes and committed entries.
#[derive(Clone, Copy, Debug)]
struct Bound {
    vote: CommittedLeaderId,
    last_entry: Option<LogId>,
}

/// Prepares a log with a lost tail, before the Raft core starts.
pub(crate) async fn prepare(
    node_id: u64,
    dir: &RaftDir,
    store: &mut LogStore,
    log: &RegionLog,
    mut machine: StateMachineAdapter,
) -> io::Result<()> {
    let membership =
        StorageHelper::new(store, &mut machine).get_membership().await.map_err(io::Error::other)?;
    let is_only_voter =
        membership.effective().voter_ids().eq([node_id]) && !dir.has_peers() && !log.is_catching_up();
    let (_, last) = log.bounds();
    let voted_for = log.vote().map(|vote| vote.leader_id);
    // The state machine may hold entries of a leader whose vote was in the tail.
    let newest_leader = voted_for.max(last.map(|last| last.leader_id));
    let term = newest_leader.map_or(0, |leader| leader.term);
    if !is_only_voter {
        log.set_tail(Tail::Unchecked);
        if newest_leader > voted_for {
            store.save_vote(&Vote::new(term, NO_NODE)).await?;
        }
        return Ok(());
    }
    let term = term + TERM_GAP;
    store.save_vote(&Vote::new(term, node_id)).await?;
    if let Some(command) = machine.0.command_after_loss() {
        let id = LogId::new(CommittedLeaderId { term, node_id }, position(last.as_ref()));
        let entry = Entry::new(id, Payload::normal(Command::new(&command)));
        store.blocking_append([entry]).await.map_err(io::Error::other)?;
    }
    let saved = dir.archive_tail(term)?;
    tracing::warn!(
        saved = %saved.display(),
        "no other voter has the end of the Raft log: the last writes before this start may be lost, and versions skip ahead"
    );
    Ok(())
}

impl Replica {
    /// Returns once the log has everything that its lost tail could have held.
    pub(super) async fn recover_tail(&self) {
        if self.region_log.tail() == Tail::Intact {
            return;
        }
        let mut last_entry = self.check_tail().await;
        loop {
            self.region_log.set_tail(Tail::Bounded(last_entry));
            if self.region_log.has_written(last_entry) {
                break;
            }
            sleep(REFRESH_INTERVAL).await;
            if let Some(bound) = self.bound_from_all_voters(&self.probe_peers().await) {
                last_entry = last_entry.min(bound.last_entry);
            }
        }
        let dir = self.dir.clone();
        let result = simulation::blocking(move || dir.delete_saved_tail()).await;
        if let Err(error) = result.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "cannot delete the saved end of the log; the next start checks it again");
        }
        self.region_log.set_tail(Tail::Intact);
        tracing::info!(region_id = self.region_id, "the end of the Raft log was recovered from the peers");
    }

    /// Waits for a bound, promises its vote and returns its entry.
    async fn check_tail(&self) -> Option<LogId> {
        loop {
            let reports = self.probe_peers().await;
            let bound = match self.bound_from_all_voters(&reports) {
                Some(bound) => Some(bound),
                None => self.bound_from_leader(&reports).await,
            };
            if let Some(bound) = bound
                && self.raise_vote(bound.vote).await
            {
                return bound.last_entry;
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Probes all known members, and all nodes that have contacted this replica.
    pub(super) async fn probe_peers(&self) -> Vec<PeerReport> {
        let membership = current_metrics(&self.raft).membership_config;
        let endpoint =
            |id, recorded: &str| self.network.peers.endpoint(id).unwrap_or_else(|| recorded.to_owned());
        let members: BTreeMap<u64, String> =
            membership.nodes().map(|(id, node)| (*id, endpoint(*id, &node.addr))).collect();
        let mut extra_endpoints = self.empty_replica.known_endpoints();
        // Either address of a node that has moved may be the current one.
        extra_endpoints.retain(|id, endpoint| members.get(id) != Some(endpoint));
        let peers = members.iter().chain(&extra_endpoints).filter(|(id, _)| **id != self.node_id);
        let reports = join_all(peers.map(|(id, endpoint)| self.probe(*id, endpoint))).await;
        reports.into_iter().flatten().collect()
    }

    fn bound_from_all_voters(&self, reports: &[PeerReport]) -> Option<Bound> {
        let newest = reports.iter().max_by_key(|report| report.last_log_id)?;
        let (_, own_last) = self.region_log.bounds();
        // The lost tail may have changed the membership.
        let is_behind = newest.last_log_id > own_last && !newest.voters.is_empty();
        let mut voters = if is_behind { newest.voters.clone() } else { self.voters() };
        voters.retain(|id| *id != self.node_id);
        let has_answered = |id: &u64| reports.iter().any(|report| report.id == *id);
        if voters.is_empty() || !voters.iter().all(has_answered) {
            return None;
        }
        let voter_reports = || reports.iter().filter(|report| voters.contains(&report.id));
        Some(Bound {
            vote: reports.iter().map(|report| report.vote.leader_id).max()?,
            last_entry: voter_reports().map(|report| report.last_log_id).max()?,
        })
    }

    async fn bound_from_leader(&self, reports: &[PeerReport]) -> Option<Bound> {
        let leaders = reports.iter().filter(|report| report.is_leader());
        let leader = leaders.max_by_key(|report| report.vote.leader_id)?;
        if !self.commit_no_op(leader).await {
            return None;
        }
        let after_commit = self.probe(leader.id, &leader.endpoint).await?;
        Some(Bound { vote: after_commit.vote.leader_id, last_entry: leader.last_log_id })
    }

    /// Durably promises to follow no leader before `leader`. Fails while an earlier leader's lease lasts.
    async fn raise_vote(&self, leader: CommittedLeaderId) -> bool {
        if self.region_log.vote().is_some_and(|own_vote| own_vote.leader_id >= leader) {
            return true;
        }
        // A vote for itself would make this replica a candidate.
        let node = if leader.node_id == self.node_id { NO_NODE } else { leader.node_id };
        let (_, own_last) = self.region_log.bounds();
        let promise = VoteRequest::new(Vote::new(leader.term, node), own_last);
        self.raft.vote(promise).await.is_ok_and(|response| response.vote_granted)
    }
}

impl Group {
    /// Whether this replica lost the end of its log, and has not yet recovered it from its peers.
    pub fn is_recovering_tail(&self) -> bool {
        self.0.region_log.tail() != Tail::Intact
    }
}
