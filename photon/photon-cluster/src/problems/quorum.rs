//! The cloud's remaining tolerance for voter failures, from the actual membership of both stores.

#[cfg(test)]
pub(crate) mod tests;

use std::fmt;

use photon_join_proto::cloud::Problem;
use photon_runtime::{advice::FixKind, roster::RosterNode};

use super::{
    problem,
    processes::{Member, ProcessRow},
    warning, with_fixes,
};

/// The voter counts of FlareDB or ChainFire, whichever tolerates fewer failures.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Quorum {
    /// The number of members that have a vote.
    pub voters: usize,
    /// How many of them are ready.
    pub ready: usize,
}

/// A member of a store that votes, or a node that should.
#[derive(Debug)]
pub(crate) struct Vote {
    /// The node's name, or else the member's endpoint.
    pub(crate) node: String,
    pub(crate) is_voter: bool,
    pub(crate) is_ready: bool,
}

/// Returns the votes of each store that has rows.
pub(crate) fn votes_by_store(rows: &[ProcessRow], roster: &[RosterNode]) -> Vec<(&'static str, Vec<Vote>)> {
    let of_store = |store| {
        let rows: Vec<_> = rows.iter().filter(|row| row.service() == store).collect();
        (!rows.is_empty()).then(|| (store, count_votes(&rows, roster)))
    };
    ["flaredb", "chainfire"].into_iter().filter_map(of_store).collect()
}

fn count_votes(rows: &[&ProcessRow], roster: &[RosterNode]) -> Vec<Vote> {
    let vote_at = |endpoint: &String| {
        let row = rows.iter().find(|row| row.endpoint == *endpoint);
        let node = row.and_then(|row| row.node.as_ref()).unwrap_or(endpoint).clone();
        Vote { node, is_voter: true, is_ready: row.is_some_and(|row| row.is_ready()) }
    };
    let informed = rows.iter().filter(|row| !row.members.is_empty());
    let Some(newest) = informed.max_by_key(|row| (row.is_ready(), row.applied)) else {
        // No member has reported the membership.
        return rows.iter().filter(|row| row.role != "learner").map(|row| vote_at(&row.endpoint)).collect();
    };
    let voters = newest.members.iter().filter(|member| member.is_voter);
    let mut votes: Vec<_> = voters.map(|Member { endpoint, .. }| vote_at(endpoint)).collect();
    for RosterNode { name, .. } in roster.iter().filter(|node| node.voter) {
        if votes.iter().all(|vote| vote.node != *name) {
            let is_ready = rows.iter().any(|row| row.node.as_ref() == Some(name) && row.is_ready());
            votes.push(Vote { node: name.clone(), is_voter: false, is_ready });
        }
    }
    votes
}

/// Reports voters that have no vote, and a reduced tolerance.
pub(super) fn check(rows: &[ProcessRow], roster: &[RosterNode]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (store, votes) in votes_by_store(rows, roster) {
        for Vote { node, .. } in votes.iter().filter(|vote| !vote.is_voter) {
            let message = format!("{node} should be a voter, but has no vote in {store}");
            let fix = format!("it is promoted once it runs and has caught up; there: photon logs {store}");
            problems.push(warning("learner", &format!("{store}/{node}"), message, &fix));
        }
    }
    let Some(quorum) = Quorum::from_rows(rows, roster) else { return problems };
    let is_degraded = quorum.ready < quorum.voters;
    let mut fixes = Vec::new();
    let advice = match quorum.failure_tolerance() {
        None if quorum.voters == 1 => {
            "start the only voter's node; if it runs, see its stores in: photon status"
        }
        None => {
            "start the other voters; with new addresses: photon up --address IP; if they are lost for good: photon node \
             recover"
        }
        Some(_) if is_degraded => {
            fixes.extend([FixKind::AddVoter.fix(), FixKind::RemoveNode.fix()]);
            "start the missing voter, or replace it: photon node replace NAME HOST; without SSH, join a node with \
             `photon token create --join --voter`, and then run: photon node remove NAME"
        }
        Some(0) if problems.is_empty() => {
            fixes.push(FixKind::AddVoter.fix());
            "add voters: photon node add HOST; without SSH: photon token create --join --voter"
        }
        Some(0) => "wait until all voters have their votes",
        Some(_) => return problems,
    };
    problems.push(with_fixes(problem(is_degraded, "quorum", "cloud", &quorum.to_string(), advice), fixes));
    problems
}

impl Quorum {
    /// Creates the counts.
    pub fn new(voters: usize, ready: usize) -> Self {
        Self { voters, ready }
    }

    /// Returns `None` if the rows include no voters.
    pub fn from_rows(rows: &[ProcessRow], roster: &[RosterNode]) -> Option<Self> {
        let stores = votes_by_store(rows, roster).into_iter().filter_map(|(_, votes)| {
            Self::count(votes.iter().filter(|vote| vote.is_voter).map(|vote| vote.is_ready))
        });
        let worst = stores.min_by_key(|quorum| (quorum.failure_tolerance(), quorum.ready == quorum.voters));
        // For callers without access to the stores, fall back to the health of photon-join on each voter.
        worst.or_else(|| {
            let is_on_voter = |row: &ProcessRow| {
                roster.iter().any(|node| node.voter && row.node.as_ref() == Some(&node.name))
            };
            let joins = rows.iter().filter(|row| row.service() == "photon-join" && is_on_voter(row));
            Self::count(joins.map(ProcessRow::is_ready))
        })
    }

    fn count(are_ready: impl Iterator<Item = bool>) -> Option<Self> {
        let each = are_ready.map(|is_ready| Self::new(1, is_ready.into()));
        each.reduce(|sum, one| Self::new(sum.voters + one.voters, sum.ready + one.ready))
    }

    /// Returns how many more voters may fail, or `None` if quorum is already lost.
    pub fn failure_tolerance(self) -> Option<usize> {
        self.ready.checked_sub(self.voters / 2 + 1)
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Only the services can tell whether the whole cloud tolerates a failure.
        let subject = if self.failure_tolerance() > Some(0) { "quorum" } else { "cloud" };
        write!(f, "{} of {} voters ready: the {subject} ", self.ready, self.voters)?;
        match self.failure_tolerance() {
            None => f.write_str("has no quorum"),
            Some(0) if self.voters < 3 => {
                f.write_str("tolerates no failure; fault tolerance needs three voters")
            }
            Some(0) => f.write_str("tolerates no further failure"),
            Some(1) => f.write_str("tolerates 1 failure"),
            Some(spare) => write!(f, "tolerates {spare} failures"),
        }
    }
}
