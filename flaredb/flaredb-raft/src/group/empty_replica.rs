//! A replica that begins with an empty disk, and what it waits for before it takes part.
//!
//! Raft counts on each voter to remember for whom it voted and what it acknowledged. One whose disk was replaced has
//! forgotten both, and nothing on it says whether it is such a one, a member that was just added, or one of the first
//! members of a region that has yet to begin.
//!
//! # The rule
//! A replica without log, vote and state grants no vote, acknowledges nothing and is never a candidate, until one of these
//! holds:
//! 1. **Nothing was ever committed.** All other first members say that their logs are empty as well and that they never had a
//!    leader; or so many that they are a quorum with this one, while the rest has said nothing for [`TIMEOUT`]. (A
//!    membership alone, which a first member writes to begin the region, counts as empty. Who holds no more but had a
//!    leader may just be getting what that one has.) A single first member has nobody to ask: others may have joined since,
//!    so it waits for as long as they would take to elect a leader, and that one to call it.
//! 2. **Something was committed without it**, since it started. It asks the leader for an entry that changes nothing, and
//!    waits until that is committed. Then it promises to follow nobody older than that leader, which is the first thing on
//!    its disk, and goes on as any follower whose log is short, but for [`super::candidacy`].
//! 3. **There is one other voter**, and that one says so. It has everything, because the two decide together.
//!
//! One that was removed from the region stays out until it is added again.
//!
//! # Why that is enough
//! Call the entry of 2 *D*. A quorum M holds it, and this replica is not in M, for it was silent all the time. Whoever is
//! elected in a later term has votes from a quorum, which shares a voter other than this one with M; that voter grants its
//! vote to nobody whose log lacks D. So each later leader has D and everything before it, which includes all that this
//! replica ever acknowledged, whatever it has forgotten. A vote that it gave before its disk was lost is worth nothing:
//! whoever got it asked before D was written, so its log lacks D. Leaders of earlier terms are refused by the promise.
//! What is committed after D by its help, it remembers.
//!
//! It needs as many of the others as a change of members would, which is all that can be had: without them nobody knows
//! whether what it had acknowledged is still anywhere. Whoever cannot be reached may be started at any time; no operator
//! has to do anything else.
//!
//! # What cannot be told apart
//! A region that has yet to begin, and one of which a single member has the whole log and is silent, while one of the
//! others lost its disk and the rest never heard of a leader. The first must begin, so the second would begin anew.
//!
//! The same holds for a first member that was told of itself alone, whose disk was replaced while nobody led the others. It
//! begins a region of its own, and takes no part in the others' ([`Replica::refuse_others`]): the two logs have nothing to do
//! with each other, though their first entries have the same positions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures::{future::join_all, stream};
use openraft::raft::VoteRequest;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::Status;

use super::{Replica, metrics_of};
use crate::{
    planted::{self, Bug},
    proto::v1::{self, forwarded_outcome::Outcome},
    transport::channels::Lane,
    types::{LogId, Vote},
};

/// How often the others are asked.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long one of them may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long first members that say nothing are waited for.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Heartbeats in which a leader would have called.
const HEARTBEATS: u32 = 5;
/// The node of a promise that is made to nobody. No node has this id.
pub(super) const NOBODY: u64 = u64::MAX;

/// What a replica is among the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaStatus {
    /// It knows nothing and takes no part.
    New,
    /// The region has yet to begin, and it is one of its first members.
    First,
    /// It takes part.
    Member,
}

/// Keeps a replica out until it may take part.
#[derive(Debug)]
pub(crate) struct EmptyReplica {
    standing: watch::Sender<ReplicaStatus>,
    others: Mutex<Others>,
}

/// Whom it may ask.
#[derive(Clone, Debug, Default)]
struct Others {
    /// The ids of the first members, this replica's among them; none on a node that joins later.
    first: BTreeSet<u64>,
    /// Where others are reached: the first members, and who has called since.
    endpoints: BTreeMap<u64, String>,
    /// Whether one has called as somebody does only when the region has begun.
    have_begun: bool,
}

/// What one of the others says of itself.
#[derive(Clone, Debug)]
pub(super) struct Word {
    pub(super) id: u64,
    pub(super) endpoint: String,
    pub(super) vote: Vote,
    pub(super) last_log_id: Option<LogId>,
    pub(super) voters: Vec<u64>,
    /// It has followed a leader, or was one.
    had_leader: bool,
    /// As far as it knows, this replica was removed.
    removed: bool,
}

impl Word {
    /// Whether the region has begun: there is more in its log than the first membership, or may be in its leader's.
    fn has_begun(&self) -> bool {
        self.had_leader || self.last_log_id.is_some_and(|last| last.index > 0)
    }

    pub(super) fn leads(&self) -> bool {
        self.vote.committed && self.vote.leader_id.node_id == self.id
    }

    /// Whether it and `other` are all voters. One that catches up may take an old membership for the present one; but then
    /// it follows somebody else.
    fn votes_with_nobody_but(&self, other: u64) -> bool {
        let is_one = |id: &u64| [self.id, other].contains(id);
        self.voters.len() == 2 && self.voters.iter().all(is_one) && is_one(&self.vote.leader_id.node_id)
    }
}

/// What follows from what the others say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The region has a log: join it.
    Join,
    /// Nobody has one: begin it.
    Begin,
    /// Enough have none, the others are silent: begin it if they stay so.
    BeginSoon,
    /// Too few say anything.
    Wait,
}

/// Decides, where `empty` others of so many first members have no log, and `begun` says whether anybody has one.
fn plan(first: usize, empty: usize, begun: bool) -> Step {
    match empty + 1 {
        _ if begun => Step::Join,
        _ if first == 0 => Step::Wait,
        _ if first == 1 => Step::BeginSoon,
        agreed if agreed >= first => Step::Begin,
        agreed if agreed > first / 2 => Step::BeginSoon,
        _ => Step::Wait,
    }
}

impl EmptyReplica {
    /// The standing of a replica whose disk is `blank` or not.
    pub(crate) fn new(blank: bool) -> Self {
        let standing = match blank {
            true if planted::has(Bug::VoteWithEmptyDisk) => ReplicaStatus::First,
            true => ReplicaStatus::New,
            false => ReplicaStatus::Member,
        };
        Self { standing: watch::Sender::new(standing), others: Mutex::default() }
    }

    /// Whether it takes no part yet.
    pub(crate) fn is_new(&self) -> bool {
        *self.standing.borrow() == ReplicaStatus::New
    }

    /// Lets a call in, unless the replica takes no part yet. Then it remembers who has called.
    pub(crate) fn admit(&self, route: Option<&v1::Route>) -> Result<(), Status> {
        if !self.is_new() {
            return Ok(());
        }
        // Who does not say where it is, a node of the first release, cannot be asked. A node that was told of no others
        // must believe it, or it could never join.
        let believes = self.others().first.is_empty();
        if believes && route.is_some_and(|route| route.endpoint.is_none()) {
            self.settle(ReplicaStatus::Member);
            return Ok(());
        }
        self.others().have_begun = true;
        self.meet(route);
        Err(Status::unavailable("this node began with an empty folder and takes no part yet"))
    }

    /// The answer to who asks for a vote, if the replica takes no part yet.
    pub(crate) fn refuse_vote(&self, route: Option<&v1::Route>) -> Option<v1::VoteResponse> {
        self.is_new().then(|| {
            self.meet(route);
            v1::VoteResponse { vote: Some(v1::Vote::default()), ..v1::VoteResponse::default() }
        })
    }

    /// Tells it of the first members (id and endpoint).
    pub(super) fn introduce(&self, own: u64, first: &BTreeMap<u64, String>) {
        let mut others = self.others();
        others.first = first.keys().copied().collect();
        others.endpoints.extend(first.iter().map(|(id, endpoint)| (*id, endpoint.clone())));
        others.endpoints.remove(&own);
    }

    /// Waits until it takes part, and returns as what.
    pub(super) async fn settled(&self) -> ReplicaStatus {
        let mut standing = self.standing.subscribe();
        // The sender lives as long as `self`.
        standing.wait_for(|now| *now != ReplicaStatus::New).await.map_or(ReplicaStatus::Member, |now| *now)
    }

    /// The addresses of the first members and of the nodes that have called.
    pub(super) fn known_endpoints(&self) -> BTreeMap<u64, String> {
        self.others().endpoints.clone()
    }

    /// Remembers a caller's address.
    pub(crate) fn meet(&self, route: Option<&v1::Route>) {
        let Some(v1::Route { from, endpoint: Some(endpoint), .. }) = route else { return };
        if !endpoint.is_empty() {
            self.others().endpoints.insert(*from, endpoint.clone());
        }
    }

    fn settle(&self, standing: ReplicaStatus) {
        self.standing.send_if_modified(|now| {
            let settles = *now == ReplicaStatus::New;
            if settles {
                *now = standing;
            }
            settles
        });
    }

    fn others(&self) -> MutexGuard<'_, Others> {
        self.others.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Finds out what the replica is, until it takes part in everything or stops.
pub(crate) async fn run(replica: Arc<Replica>) {
    let arrival = async {
        if replica.newcomer.is_new() {
            tokio::select! {
                standing = replica.find_standing() => {
                    tracing::info!(region_id = replica.region_id, ?standing, "this node takes part");
                    replica.newcomer.settle(standing);
                }
                _elsewhere = replica.newcomer.settled() => {}
            }
        }
        replica.recover_tail().await;
        replica.stand_when_caught_up().await;
        replica.rejoin_after_reversions().await;
    };
    replica.stop.run_until_cancelled(arrival).await;
}

impl Replica {
    /// Who votes, as far as this replica knows.
    pub(crate) fn voters(&self) -> Vec<u64> {
        metrics_of(&self.raft).membership_config.voter_ids().collect()
    }

    /// Whether this replica leads a region in which nobody else votes.
    pub(crate) fn leads_alone(&self) -> bool {
        let own = |vote: Vote| vote.committed && vote.leader_id.node_id == self.node_id;
        self.region_log.vote().is_some_and(own) && self.voters() == [self.node_id]
    }

    /// Refuses who leads others while this replica leads alone: a region with one voter has no other leader, so that must be
    /// another region of the same name.
    pub(crate) fn refuse_others(&self, route: Option<&v1::Route>) -> Result<(), Status> {
        if !self.leads_alone() {
            return Ok(());
        }
        if !std::mem::replace(&mut self.newcomer.others().have_begun, true) {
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

    async fn find_standing(&self) -> ReplicaStatus {
        let mut enough_since = None;
        // A replica that is being rebuilt knows that the region exists. The marker belongs to the whole node,
        // so it says nothing about a region that is added beside a running one.
        let is_rebuilt = self.dir.has_peers() && !self.regions.has_active_besides(self.region_id);
        loop {
            let Others { first, endpoints, have_begun } = self.newcomer.others().clone();
            let asked = endpoints.iter().map(|(id, endpoint)| self.ask(*id, endpoint));
            let words: Vec<Word> = join_all(asked).await.into_iter().flatten().collect();
            let empty = words.iter().filter(|word| first.contains(&word.id) && !word.has_begun()).count();
            let alone = 2 * self.timing().election_max + HEARTBEATS * self.timing().heartbeat;
            let patience = if first.len() == 1 { alone } else { TIMEOUT };
            match plan(first.len(), empty, is_rebuilt || have_begun || words.iter().any(Word::has_begun)) {
                Step::Join if self.join(&words).await => return ReplicaStatus::Member,
                Step::Begin => return ReplicaStatus::First,
                Step::BeginSoon => {
                    if enough_since.get_or_insert_with(Instant::now).elapsed() >= patience {
                        return ReplicaStatus::First;
                    }
                }
                Step::Join | Step::Wait => enough_since = None,
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Asks a node how far it is. It is asked for a vote that nobody wants, because every release answers that.
    pub(super) async fn ask(&self, id: u64, endpoint: &str) -> Option<Word> {
        let mut client = self.network.channels.client(endpoint, Lane::Control).ok()?;
        let vote = Some(v1::Vote { term: 0, node: self.node_id, committed: false });
        let request = v1::VoteRequest { route: Some(self.network.route(id)), vote, ..Default::default() };
        let answer = timeout(ASK_TIMEOUT, client.pre_vote(request)).await.ok()?.ok()?.into_inner();
        // One that is just being added hears the same for a moment.
        if answer.removed && self.newcomer.others().first.contains(&self.node_id) {
            self.network.addresses.note_removal();
        }
        let vote = Vote::from(answer.vote?);
        Some(Word {
            id,
            endpoint: endpoint.to_owned(),
            vote,
            last_log_id: answer.last_log_id.map(LogId::from),
            voters: answer.voters,
            had_leader: answer.had_leader || vote.committed,
            removed: answer.removed,
        })
    }

    /// Joins a region that has begun; false if that is not possible yet.
    async fn join(&self, words: &[Word]) -> bool {
        for word in words.iter().filter(|word| word.has_begun() && !word.removed) {
            if word.votes_with_nobody_but(self.node_id) {
                return self.promise(word, word.last_log_id).await;
            }
            if word.leads() && self.commit_at(word).await {
                // The leader may have another term than when it was asked first.
                let Some(after) = self.ask(word.id, &word.endpoint).await else { return false };
                // What it had at first is committed by now, unlike what it may have got since.
                return self.promise(&after, word.last_log_id).await;
            }
        }
        false
    }

    /// Has a leader commit an entry that changes nothing.
    pub(super) async fn commit_at(&self, leader: &Word) -> bool {
        let nothing = v1::ForwardedProposal { id: 1, command: Bytes::new() };
        let route = Some(self.network.route(leader.id));
        let request = v1::ForwardRequest { route, proposals: vec![nothing] };
        let outcome = async {
            let mut client = self.network.channels.client(&leader.endpoint, Lane::Log).ok()?;
            let mut answers = client.forward(stream::iter([request])).await.ok()?.into_inner();
            answers.message().await.ok()??.outcomes.pop()?.outcome
        };
        matches!(timeout(self.timing().propose_timeout, outcome).await, Ok(Some(Outcome::Answer(_))))
    }

    /// Promises, on disk, to follow nobody older than whom the other follows, and not to stand before it has the log up to
    /// `missed`.
    async fn promise(&self, other: &Word, missed: Option<LogId>) -> bool {
        let leader = other.vote.leader_id;
        // That may still be this node, as it was.
        let node = if leader.node_id == self.node_id { NOBODY } else { leader.node_id };
        let promise = VoteRequest::new(Vote::new(leader.term, node), other.last_log_id);
        self.region_log.set_missed(missed);
        let promised = self.raft.vote(promise).await.is_ok_and(|answer| answer.vote_granted);
        if !promised {
            self.region_log.set_missed(None);
        }
        self.review_candidacy();
        promised
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(endpoint: Option<&str>) -> v1::Route {
        v1::Route { from: 2, endpoint: endpoint.map(ToOwned::to_owned), ..v1::Route::default() }
    }

    #[test]
    fn region_begins_when_nobody_has_a_log() {
        assert_eq!(plan(3, 2, false), Step::Begin);
        assert_eq!(plan(3, 1, false), Step::BeginSoon, "one is late");
        assert_eq!(plan(3, 0, false), Step::Wait);
        assert_eq!(plan(5, 2, false), Step::BeginSoon);
        assert_eq!(plan(5, 1, false), Step::Wait);
        assert_eq!(plan(2, 0, false), Step::Wait, "one of two decides nothing");
        assert_eq!(plan(1, 0, false), Step::BeginSoon, "unless others have joined since");
    }

    #[test]
    fn region_that_somebody_has_a_log_of_is_joined_and_never_begun() {
        assert_eq!(plan(3, 1, true), Step::Join);
        assert_eq!(plan(0, 0, true), Step::Join);
        assert_eq!(plan(0, 4, false), Step::Wait, "a node that joins later begins nothing");
    }

    #[test]
    fn newcomer_refuses_and_remembers_who_called() {
        let newcomer = EmptyReplica::new(true);
        assert!(newcomer.admit(Some(&route(Some("two:1")))).is_err());
        assert!(!newcomer.refuse_vote(Some(&route(Some("")))).unwrap().granted);
        assert_eq!(newcomer.others().endpoints, BTreeMap::from([(2, "two:1".to_owned())]));
        newcomer.settle(ReplicaStatus::Member);
        newcomer.admit(Some(&route(Some("two:1")))).unwrap();
        assert!(newcomer.refuse_vote(None).is_none());
    }

    #[test]
    fn leader_of_the_first_release_is_believed_by_who_knows_nobody_else() {
        let joins = EmptyReplica::new(true);
        assert!(joins.refuse_vote(Some(&route(None))).is_some(), "a candidate is not");
        joins.admit(Some(&route(None))).unwrap();
        let first = EmptyReplica::new(true);
        first.introduce(1, &BTreeMap::from([(1, "one:1".to_owned()), (2, "two:1".to_owned())]));
        assert!(first.admit(Some(&route(None))).is_err());
    }
}
