//! Records which nodes are in maintenance or being removed, so that together they never cost a quorum.
//!
//! All absences are in one record. A request reads it, then counts the votes, and writes it only if it is
//! unchanged. Of two concurrent requests, one therefore starts again and sees the other. Entries do not expire.

use std::collections::BTreeMap;

use metadata_store::{Entity, MetadataStore, StoreError, Version, encode};
use photon_join_proto::cloud::Problem;
use photon_projects::Machine;
use photon_runtime::{advice::FixKind, roster::RosterNode};
use serde::{Deserialize, Serialize};

use super::problems::{
    processes::ProcessRow,
    quorum::{Vote, votes_by_store},
    warning, with_fixes,
};
use crate::{build_roster, credentials::NODE_KEY};

const KEY: &str = photon_projects::layout::control::MAINTENANCE;
/// Tells maintenance from an unfinished removal, which has the same kind of problem.
pub(crate) const IN_MAINTENANCE: &str = "the node is in maintenance";

/// Why a node's vote cannot be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Absence {
    /// The node may be switched off at any time.
    Maintenance,
    /// The node is leaving the stores.
    Removal,
}

/// The recorded absences at one version.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Absences {
    /// Keyed by the hash of the node's key, so that a node that rejoins or is restored inherits nothing.
    nodes: BTreeMap<String, Absence>,
    #[serde(skip)]
    version: Version,
}

impl Entity for Absences {
    const KIND: &'static str = "absences";
    const SCHEMA: u32 = 1;
}

/// An absence would leave FlareDB or ChainFire without a quorum.
#[derive(Debug, thiserror::Error)]
#[error("without {node}, the cloud has no quorum; first {fix}")]
pub struct NoQuorum {
    node: String,
    fix: String,
    /// Whether a voter was not ready, which also happens briefly during an election.
    pub may_be_transient: bool,
}

impl Absences {
    /// Reads the record from the control namespace.
    pub async fn read(store: &dyn MetadataStore) -> Result<Self, StoreError> {
        let Some(record) = store.get(KEY, Version::ABSENT).await? else { return Ok(Self::default()) };
        Ok(Self { version: record.version, ..record.decode()? })
    }

    /// Writes the record.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if it has changed since it was read.
    pub async fn write(&self, store: &dyn MetadataStore) -> Result<(), StoreError> {
        store.compare_and_set(KEY, self.version, encode(self)?).await.map(drop)
    }

    /// Returns a node's absence.
    pub fn of(&self, node: &Machine) -> Option<Absence> {
        self.nodes.get(key_of(node)).copied()
    }

    /// Adds an absence if both stores keep a quorum, and drops the entries of former nodes. `nodes` and
    /// `processes` must be newer than this record.
    pub fn begin(
        &mut self,
        node: &Machine,
        absence: Absence,
        nodes: &[Machine],
        processes: &[ProcessRow],
    ) -> Result<(), NoQuorum> {
        let absent = nodes.iter().filter(|other| self.of(other).is_some());
        let absent: Vec<_> = absent.map(|other| other.name.as_str()).collect();
        if nodes.iter().any(|other| other.number == node.number && other.voter) {
            for (_, votes) in votes_by_store(processes, &build_roster(nodes).machines) {
                check(&votes, &absent, &node.name, absence)?;
            }
        }
        self.nodes.retain(|key, _| nodes.iter().any(|other| key_of(other) == key));
        self.nodes.insert(key_of(node).to_owned(), absence);
        Ok(())
    }

    /// Ends a node's absence. Returns false if it had none.
    pub fn end(&mut self, node: &Machine) -> bool {
        self.nodes.remove(key_of(node)).is_some()
    }
}

fn key_of(node: &Machine) -> &str {
    node.keys.get(NODE_KEY).unwrap_or(&node.name)
}

/// Checks that one store keeps a majority without `node` and the nodes that are already `absent`.
fn check(votes: &[Vote], absent: &[&str], node: &str, absence: Absence) -> Result<(), NoQuorum> {
    let mut voters = usize::from(absence == Absence::Maintenance);
    let mut available = 0;
    let mut fixes = Vec::new();
    let mut may_be_transient = false;
    for Vote { node: other, is_voter, is_ready } in votes.iter().filter(|vote| vote.node != node) {
        let is_absent = absent.contains(&other.as_str());
        // A learner in maintenance may be promoted before it is switched off.
        voters += usize::from(*is_voter || is_absent);
        if is_absent {
            fixes.push(format!("end the maintenance of {other} (photon node maintenance {other} --cancel)"));
        } else if !is_ready {
            may_be_transient = true;
            fixes.push(format!("start or remove {other}"));
        } else if !is_voter {
            fixes.push(format!("wait until {other} has its vote"));
        } else {
            available += 1;
        }
    }
    if 2 * available > voters {
        return Ok(());
    }
    if fixes.is_empty() {
        fixes.push("join more voters: photon token create --join --voter".to_owned());
    }
    Err(NoQuorum { node: node.to_owned(), fix: fixes.join(", or "), may_be_transient })
}

/// Returns a warning for each absent node.
pub async fn problems(store: &dyn MetadataStore, roster: &[RosterNode]) -> Result<Vec<Problem>, StoreError> {
    let absences = Absences::read(store).await?;
    let problem = |RosterNode { name, keys, .. }: &RosterNode| {
        let (message, fix) = match keys.iter().find_map(|key| absences.nodes.get(key))? {
            Absence::Maintenance => (IN_MAINTENANCE, FixKind::EndMaintenance.fix().with("node", name)),
            Absence::Removal => {
                ("the node's removal has not finished", FixKind::RemoveNode.fix().with("name", name))
            }
        };
        Some(with_fixes(warning("maintenance", name, message, &fix.to_string()), [fix]))
    };
    Ok(roster.iter().filter_map(problem).collect())
}

#[cfg(test)]
mod tests;
