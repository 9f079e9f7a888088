//! Decides when a replica that starts with an empty disk may participate in Raft.
//!
//! Raft relies on each voter remembering its votes and the entries it acknowledged. A voter whose disk was
//! replaced has forgotten both. From its disk alone, it cannot be distinguished from a newly added member or
//! from an initial member of a region that is not yet bootstrapped. A voter whose damaged log was set aside
//! has forgotten the same, although it keeps its state machine.
//!
//! # The rule
//! A replica with no log or vote grants no votes, acknowledges no entries and does not campaign until
//! one of these conditions holds:
//! 1. **Nothing was ever committed.** All other initial members report an empty log and that they never had a
//!    leader. Alternatively, enough of them do so to form a quorum with this replica, and the rest stay
//!    unreachable for [`BOOTSTRAP_GRACE_PERIOD`]. (A log with only the bootstrap membership counts as empty,
//!    unless its member has had a leader and so may be catching up.) A sole initial member has no peer to
//!    probe, but other nodes may have joined since. It waits long enough for them to elect a leader and for
//!    that leader to contact it, unless the region was [declared new](crate::Group::declare_new).
//! 2. **An entry was committed without this replica** after it started. The replica asks the leader to commit
//!    a no-op entry and waits for that. Its first disk write is then a vote that promises to follow no older
//!    leader. From there it behaves like any follower with a short log, except as described in
//!    [`super::candidacy`].
//! 3. **There is exactly one other voter**, according to that voter. It holds every committed entry, because
//!    a commit needs both voters.
//!
//! A replica that was removed from the region does not participate until it is added again.
//!
//! # Safety argument
//! Let *D* be the no-op entry of condition 2. A quorum M holds D, and M excludes this replica, which
//! acknowledged nothing. Any leader of a later term is elected by a quorum that shares a voter with M, and
//! that voter rejects candidates whose log lacks D. Every later leader therefore has D and all earlier
//! entries, including those that this replica acknowledged and forgot. A vote granted before the disk was
//! lost is harmless: the candidate requested it before D was written, so its log lacks D. The promise rejects
//! leaders of earlier terms. Entries that the replica acknowledges after D are on its new disk.
//!
//! The rule needs as many live peers as a membership change does. That is the minimum: with fewer, it is
//! unknown whether the entries that this replica acknowledged still exist anywhere. Unreachable peers can be
//! started at any time, and no other operator action is needed.
//!
//! # Indistinguishable cases
//! A new region looks the same as an existing one in which the only member with the full log is unreachable,
//! another member lost its disk and the rest never saw a leader. The former must bootstrap, so the latter
//! would bootstrap again.
//!
//! The same applies to a sole initial member whose disk was replaced while the other members had no leader.
//! It bootstraps a separate region and rejects their leader ([`Replica::reject_foreign_leader`]), because the
//! two logs are unrelated although their first entries have the same positions.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures::{future::join_all, stream};
use openraft::raft::VoteRequest;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use tonic::Status;

use super::{Replica, current_metrics};
use crate::{
    planted::{self, Bug},
    proto::v1::{self, forwarded_outcome::Outcome},
    simulation,
    transport::channels::Lane,
    types::{LogId, Vote},
};

/// How often peers are probed.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for unreachable initial members before bootstrapping without them.
const BOOTSTRAP_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The number of heartbeat intervals within which a leader would have contacted this replica.
const LEADER_CONTACT_HEARTBEATS: u32 = 5;
/// A placeholder candidate for a vote that only raises the term. No node has this ID.
pub(super) const NO_NODE: u64 = u64::MAX;

/// Whether and how a replica participates in its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaStatus {
    /// The replica has no state and does not participate yet.
    New,
    /// The replica is an initial member of a region that must still be bootstrapped.
    First,
    /// The replica participates in an existing region.
    Member,
}

/// Keeps an empty replica from participating until that is safe.
#[derive(Debug)]
pub(crate) struct EmptyReplica {
    status: watch::Sender<ReplicaStatus>,
    peers: Mutex<KnownPeers>,
    /// Ends the pause between two rounds of probes.
    has_initial_members: Notify,
}

/// The peers that the replica can probe.
#[derive(Clone, Debug, Default)]
struct KnownPeers {
    /// The IDs of the initial members, including this replica. Empty on a node that joins later.
    initial_members: BTreeSet<u64>,
    /// The endpoints of the initial members and of peers that have contacted this replica.
    endpoints: BTreeMap<u64, String>,
    /// Whether a peer has sent a request that only a bootstrapped region sends.
    region_exists: bool,
    /// Whether the caller knows that the region has never run.
    is_declared_new: bool,
}

/// A peer's response to a probe.
#[derive(Clone, Debug)]
pub(super) struct PeerReport {
    pub(super) id: u64,
    pub(super) endpoint: String,
    pub(super) vote: Vote,
    pub(super) last_log_id: Option<LogId>,
    pub(super) voters: Vec<u64>,
    /// Whether the peer has ever been or followed a leader.
    had_leader: bool,
    /// Whether the peer believes that this replica was removed.
    removed: bool,
}

impl PeerReport {
    /// Whether the region is bootstrapped: the peer has entries beyond the initial membership, or had a
    /// leader that may have them.
    fn is_bootstrapped(&self) -> bool {
        self.had_leader || self.last_log_id.is_some_and(|last| last.index > 0)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.vote.committed && self.vote.leader_id.node_id == self.id
    }

    /// Whether the peer and `other` are the only two voters. A peer that is catching up may report an
    /// outdated membership, but then its vote is for a third node.
    fn is_only_voter_besides(&self, other: u64) -> bool {
        let is_in_pair = |id: &u64| [self.id, other].contains(id);
        self.voters.len() == 2
            && self.voters.iter().all(is_in_pair)
            && is_in_pair(&self.vote.leader_id.node_id)
    }
}

/// The next action, given the peers' reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The region exists, so join it.
    Join,
    /// No initial member has a log, so bootstrap the region.
    Bootstrap,
    /// A quorum is empty and the other members are unreachable. Bootstrap if they stay unreachable.
    BootstrapAfterGrace,
    /// Too few members have responded.
    Wait,
}

/// Chooses the next step. `initial_members` includes this replica, and `empty_peers` counts the other initial
/// members without a log.
fn plan(initial_members: usize, empty_peers: usize, region_exists: bool) -> Step {
    match empty_peers + 1 {
        _ if region_exists => Step::Join,
        _ if initial_members == 0 => Step::Wait,
        _ if initial_members == 1 => Step::BootstrapAfterGrace,
        empty_members if empty_members >= initial_members => Step::Bootstrap,
        empty_members if empty_members > initial_members / 2 => Step::BootstrapAfterGrace,
        _ => Step::Wait,
    }
}

impl EmptyReplica {
    /// Creates the initial state. A replica whose disk is not blank participates immediately.
    pub(crate) fn new(is_blank: bool) -> Self {
        let status = match is_blank {
            true if planted::has(Bug::VoteWithEmptyDisk) => ReplicaStatus::First,
            true => ReplicaStatus::New,
            false => ReplicaStatus::Member,
        };
        Self {
            status: watch::Sender::new(status),
            peers: Mutex::default(),
            has_initial_members: Notify::new(),
        }
    }

    /// Whether the replica does not participate yet.
    pub(crate) fn is_new(&self) -> bool {
        *self.status.borrow() == ReplicaStatus::New
    }

    /// Admits a peer's request if the replica participates. Otherwise records the caller and rejects it.
    pub(crate) fn admit(&self, route: Option<&v1::Route>) -> Result<(), Status> {
        if !self.is_new() {
            return Ok(());
        }
        // A node of the first release does not send its endpoint, so it cannot be probed. A node without
        // initial members must trust it, or it could never join.
        let trusts_caller = self.peers().initial_members.is_empty();
        if trusts_caller && route.is_some_and(|route| route.endpoint.is_none()) {
            self.resolve(ReplicaStatus::Member);
            return Ok(());
        }
        self.peers().region_exists = true;
        self.record_peer(route);
        Err(Status::unavailable(
            "this node started with an empty data directory and does not participate yet",
        ))
    }

    /// Returns a rejection for a vote request if the replica does not participate yet.
    pub(crate) fn refuse_vote(&self, route: Option<&v1::Route>) -> Option<v1::VoteResponse> {
        self.is_new().then(|| {
            self.record_peer(route);
            v1::VoteResponse { vote: Some(v1::Vote::default()), ..v1::VoteResponse::default() }
        })
    }

    /// Records the initial members (ID and endpoint).
    pub(super) fn set_initial_members(&self, own_id: u64, initial_members: &BTreeMap<u64, String>) {
        let mut peers = self.peers();
        peers.initial_members = initial_members.keys().copied().collect();
        peers.endpoints.extend(initial_members.iter().map(|(id, endpoint)| (*id, endpoint.clone())));
        peers.endpoints.remove(&own_id);
        self.has_initial_members.notify_one();
    }

    pub(super) fn declare_new(&self) {
        self.peers().is_declared_new = true;
    }

    /// Waits until the replica may participate, and returns its status.
    pub(super) async fn wait_until_resolved(&self) -> ReplicaStatus {
        let mut status = self.status.subscribe();
        // The sender lives as long as `self`.
        status
            .wait_for(|current| *current != ReplicaStatus::New)
            .await
            .map_or(ReplicaStatus::Member, |current| *current)
    }

    /// Returns the endpoints of the initial members and of peers that have contacted this replica.
    pub(super) fn known_endpoints(&self) -> BTreeMap<u64, String> {
        self.peers().endpoints.clone()
    }

    /// Records a caller's endpoint.
    pub(crate) fn record_peer(&self, route: Option<&v1::Route>) {
        let Some(v1::Route { from, endpoint: Some(endpoint), .. }) = route else { return };
        if !endpoint.is_empty() {
            self.peers().endpoints.insert(*from, endpoint.clone());
        }
    }

    fn resolve(&self, status: ReplicaStatus) {
        self.status.send_if_modified(|current| {
            let is_undecided = *current == ReplicaStatus::New;
            if is_undecided {
                *current = status;
            }
            is_undecided
        });
    }

    fn peers(&self) -> MutexGuard<'_, KnownPeers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Brings the replica to full participation, then handles log reversions until it stops.
pub(crate) async fn run(replica: Arc<Replica>) {
    let lifecycle = async {
        if replica.empty_replica.is_new() {
            tokio::select! {
                standing = replica.determine_status() => {
                    tracing::info!(region_id = replica.region_id, ?standing, "this node now participates in the region");
                    replica.empty_replica.resolve(standing);
                }
                _status = replica.empty_replica.wait_until_resolved() => {
                    replica.retire_damaged_log().await;
                }
            }
        }
        replica.recover_tail().await;
        replica.enable_elections_when_caught_up().await;
        replica.rejoin_after_reversions().await;
    };
    replica.stop.run_until_cancelled(lifecycle).await;
}

impl Replica {
    /// Returns the voters in this replica's view of the membership.
    pub(crate) fn voters(&self) -> Vec<u64> {
        current_metrics(&self.raft).membership_config.voter_ids().collect()
    }

    /// Whether this replica is the leader and the only voter.
    pub(crate) fn leads_alone(&self) -> bool {
        let is_own_leadership = |vote: Vote| vote.committed && vote.leader_id.node_id == self.node_id;
        self.region_log.vote().is_some_and(is_own_leadership) && self.voters() == [self.node_id]
    }

    /// Rejects another leader while this replica leads as the only voter. A single-voter region has no other
    /// leader, so the caller must belong to a different region with the same name.
    pub(crate) fn reject_foreign_leader(&self, route: Option<&v1::Route>) -> Result<(), Status> {
        if !self.leads_alone() {
            return Ok(());
        }
        if !std::mem::replace(&mut self.empty_replica.peers().region_exists, true) {
            let from = route.map(|route| route.from);
            tracing::error!(
                region_id = self.region_id,
                from,
                "this node is a cluster of its own, and a member of another one of the same name, in which it takes no part; if \
                 it belongs there, because its disk was replaced, see \"A broken disk\" in operating.md"
            );
        }
        Err(Status::failed_precondition("this node is a cluster of its own"))
    }

    async fn determine_status(&self) -> ReplicaStatus {
        let mut quorum_since = None;
        // A replica that is being rebuilt knows that the region exists. The marker belongs to the whole node,
        // so it does not apply to a region that is added alongside a running one.
        let is_rebuilt = self.dir.has_peers() && !self.regions.has_active_besides(self.region_id);
        loop {
            let KnownPeers { initial_members, endpoints, region_exists, is_declared_new } =
                self.empty_replica.peers().clone();
            let probes = endpoints.iter().map(|(id, endpoint)| self.probe(*id, endpoint));
            let reports: Vec<PeerReport> = join_all(probes).await.into_iter().flatten().collect();
            let empty_peers = reports
                .iter()
                .filter(|report| initial_members.contains(&report.id) && !report.is_bootstrapped())
                .count();
            let sole_member_grace =
                2 * self.timing().election_max + LEADER_CONTACT_HEARTBEATS * self.timing().heartbeat;
            let grace_period = match initial_members.len() {
                1 if is_declared_new => Duration::ZERO,
                1 => sole_member_grace,
                _ => BOOTSTRAP_GRACE_PERIOD,
            };
            let is_bootstrapped =
                is_rebuilt || region_exists || reports.iter().any(PeerReport::is_bootstrapped);
            match plan(initial_members.len(), empty_peers, is_bootstrapped) {
                Step::Join if self.join(&reports).await => return ReplicaStatus::Member,
                Step::Bootstrap => return ReplicaStatus::First,
                Step::BootstrapAfterGrace => {
                    if quorum_since.get_or_insert_with(Instant::now).elapsed() >= grace_period {
                        return ReplicaStatus::First;
                    }
                }
                Step::Join | Step::Wait => quorum_since = None,
            }
            timeout(PROBE_INTERVAL, self.empty_replica.has_initial_members.notified()).await.ok();
        }
    }

    /// Queries a peer's state. The probe is a pre-vote for term 0, because every release responds to that
    /// RPC.
    pub(super) async fn probe(&self, id: u64, endpoint: &str) -> Option<PeerReport> {
        let mut client = self.network.channels.client(endpoint, Lane::Control).ok()?;
        let vote = Some(v1::Vote { term: 0, node: self.node_id, committed: false });
        let request = v1::VoteRequest { route: Some(self.network.route(id)), vote, ..Default::default() };
        let response = timeout(PROBE_TIMEOUT, client.pre_vote(request)).await.ok()?.ok()?.into_inner();
        // Trust `removed` only as an initial member: a node that is being added briefly gets the same
        // response.
        if response.removed && self.empty_replica.peers().initial_members.contains(&self.node_id) {
            self.network.peers.mark_removed();
        }
        let vote = Vote::from(response.vote?);
        Some(PeerReport {
            id,
            endpoint: endpoint.to_owned(),
            vote,
            last_log_id: response.last_log_id.map(LogId::from),
            voters: response.voters,
            had_leader: response.had_leader || vote.committed,
            removed: response.removed,
        })
    }

    /// Joins an existing region. Returns false if that is not possible yet.
    async fn join(&self, reports: &[PeerReport]) -> bool {
        for report in reports.iter().filter(|report| report.is_bootstrapped() && !report.removed) {
            if report.is_only_voter_besides(self.node_id) {
                return self.promise(report, report.last_log_id).await;
            }
            if report.is_leader() && self.commit_no_op(report).await {
                // The leader's term may have changed since the first probe.
                let Some(fresh_report) = self.probe(report.id, &report.endpoint).await else { return false };
                // The entries in the first report are now committed; later ones may not be.
                return self.promise(&fresh_report, report.last_log_id).await;
            }
        }
        false
    }

    /// Asks `leader` to commit a no-op entry, and returns whether it did.
    pub(super) async fn commit_no_op(&self, leader: &PeerReport) -> bool {
        let no_op = v1::ForwardedProposal { id: 1, command: Bytes::new() };
        let route = Some(self.network.route(leader.id));
        let request = v1::ForwardRequest { route, proposals: vec![no_op] };
        let outcome = async {
            let mut client = self.network.channels.client(&leader.endpoint, Lane::Log).ok()?;
            let mut responses = client.forward(stream::iter([request])).await.ok()?.into_inner();
            responses.message().await.ok()??.outcomes.pop()?.outcome
        };
        matches!(timeout(self.timing().propose_timeout, outcome).await, Ok(Some(Outcome::Answer(_))))
    }

    /// Ensures that a damaged log is never put back. That would undo the promises of the new one.
    async fn retire_damaged_log(&self) -> bool {
        let dir = self.dir.clone();
        let result = simulation::blocking(move || dir.retire_damaged_log()).await;
        let result = result.map_err(io::Error::other).flatten();
        result.inspect_err(|error| tracing::warn!(%error, "cannot rename the damaged log")).is_ok()
    }

    /// Durably promises to follow no leader older than the peer's, and not to campaign until the log reaches
    /// `missed`.
    async fn promise(&self, peer: &PeerReport, missed: Option<LogId>) -> bool {
        let leader = peer.vote.leader_id;
        // The peer's vote may still name this node, from before it lost its disk.
        let node = if leader.node_id == self.node_id { NO_NODE } else { leader.node_id };
        let promise = VoteRequest::new(Vote::new(leader.term, node), peer.last_log_id);
        if !self.retire_damaged_log().await {
            return false;
        }
        self.region_log.set_catch_up_target(missed);
        let is_granted = self.raft.vote(promise).await.is_ok_and(|response| response.vote_granted);
        if !is_granted {
            self.region_log.set_catch_up_target(None);
        }
        self.update_candidacy();
        is_granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(endpoint: Option<&str>) -> v1::Route {
        v1::Route { from: 2, endpoint: endpoint.map(ToOwned::to_owned), ..v1::Route::default() }
    }

    #[test]
    fn region_bootstraps_when_no_member_has_a_log() {
        assert_eq!(plan(3, 2, false), Step::Bootstrap);
        assert_eq!(plan(3, 1, false), Step::BootstrapAfterGrace, "one member is unreachable");
        assert_eq!(plan(3, 0, false), Step::Wait);
        assert_eq!(plan(5, 2, false), Step::BootstrapAfterGrace);
        assert_eq!(plan(5, 1, false), Step::Wait);
        assert_eq!(plan(2, 0, false), Step::Wait, "one of two is not a quorum");
        assert_eq!(plan(1, 0, false), Step::BootstrapAfterGrace, "other nodes may have joined since");
    }

    #[test]
    fn existing_region_is_joined_not_bootstrapped() {
        assert_eq!(plan(3, 1, true), Step::Join);
        assert_eq!(plan(0, 0, true), Step::Join);
        assert_eq!(plan(0, 4, false), Step::Wait, "a node that joins later never bootstraps");
    }

    #[test]
    fn empty_replica_rejects_requests_and_records_callers() {
        let replica = EmptyReplica::new(true);
        assert!(replica.admit(Some(&route(Some("two:1")))).is_err());
        assert!(!replica.refuse_vote(Some(&route(Some("")))).unwrap().granted);
        assert_eq!(replica.peers().endpoints, BTreeMap::from([(2, "two:1".to_owned())]));
        replica.resolve(ReplicaStatus::Member);
        replica.admit(Some(&route(Some("two:1")))).unwrap();
        assert!(replica.refuse_vote(None).is_none());
    }

    #[test]
    fn first_release_leader_is_trusted_only_without_initial_members() {
        let joining_replica = EmptyReplica::new(true);
        assert!(joining_replica.refuse_vote(Some(&route(None))).is_some(), "a candidate is not trusted");
        joining_replica.admit(Some(&route(None))).unwrap();
        let initial_member = EmptyReplica::new(true);
        initial_member
            .set_initial_members(1, &BTreeMap::from([(1, "one:1".to_owned()), (2, "two:1".to_owned())]));
        assert!(initial_member.admit(Some(&route(None))).is_err());
    }
}
