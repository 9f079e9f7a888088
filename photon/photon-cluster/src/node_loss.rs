//! Predicts what happens without some nodes, from the stores' votes and the answers of the services.
//!
//! Each service gets the answers of those that it depends on. A service that does not answer makes its kinds of
//! resources unknown, never unaffected.

mod report;
#[cfg(test)]
mod tests;
mod tolerance;

use std::{collections::BTreeSet, time::Duration};

use photon_checks::{Impact, Kind, Node, NodeLoss, Outcome};
use photon_join_proto::cloud::{NodeCheck, Tolerance};

pub(crate) use self::report::noun;
pub use self::report::{describe, is_lost, is_unknown, works};
use crate::problems::{
    Prober, ProcessRow, Quorum,
    prober::{checks_client, if_supported},
    quorum::votes_by_store,
};

/// The services in the order of their dependencies, with the kinds that they answer for.
const SERVICES: [(&str, &[Kind]); 5] = [
    ("lightningstor", &[Kind::Objects]),
    ("plasmavmc", &[Kind::Images, Kind::Instances, Kind::Volumes]),
    ("prismnet", &[Kind::Addresses]),
    ("fiberlb", &[Kind::Addresses, Kind::Sites]),
    ("flashdns", &[Kind::Zones]),
];
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How many processes of a service are asked before its answer is unknown.
const PROCESSES_MAX: usize = 2;

/// How the nodes leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Departure {
    /// They stop, and keep their votes.
    PowerLoss,
    /// They give up their votes first.
    Removal,
}

/// Predicts losses for one observed state of the cloud.
#[derive(Debug)]
pub struct Predictor<'a> {
    prober: &'a Prober,
    processes: &'a [ProcessRow],
    nodes: Vec<Node>,
}

impl<'a> Predictor<'a> {
    /// Nodes that are `in_maintenance`, or none of whose processes answers, count as off in all predictions.
    pub fn new(prober: &'a Prober, processes: &'a [ProcessRow], in_maintenance: &BTreeSet<String>) -> Self {
        let answering = processes.iter().filter(|row| row.has_answered());
        let running: BTreeSet<_> = answering.filter_map(|row| row.node.as_ref()).collect();
        let mut nodes = Vec::new();
        for entry in &prober.roster {
            let mut node = Node::new(&entry.name, &entry.address.to_string());
            node.is_absent = in_maintenance.contains(&entry.name) || !running.contains(&entry.name);
            nodes.push(node);
        }
        Self { prober, processes, nodes }
    }

    /// Says what happens without the nodes of these names.
    pub async fn check(&self, names: &[&str], departure: Departure) -> NodeCheck {
        let mut loss = self.predict(names, departure).await;
        if departure == Departure::PowerLoss {
            check_restart(&mut loss, self.processes);
        }
        report::summarize(loss)
    }

    /// Returns the loss of these nodes, with its impacts on the stores and the services' resources.
    pub(crate) async fn predict(&self, names: &[&str], departure: Departure) -> NodeLoss {
        let mut loss = NodeLoss::new(self.nodes.clone(), names);
        check_quorum(&mut loss, self.processes, departure);
        self.ask_services(&mut loss).await;
        loss
    }

    /// Finds how many further nodes may fail at once.
    pub async fn tolerance(&self) -> Tolerance {
        let present = self.nodes.iter().filter(|node| !node.is_absent);
        let names: Vec<_> = present.map(|node| node.name.as_str()).collect();
        let Some(quorum) = Quorum::from_rows(self.processes, &self.prober.roster) else {
            let summary = "the voters are unknown, and so is the tolerance".to_owned();
            return Tolerance { summary, is_lower_bound: true, ..Tolerance::default() };
        };
        tolerance::search(self, quorum, &names).await
    }

    async fn ask_services(&self, loss: &mut NodeLoss) {
        for (service, kinds) in SERVICES {
            match Box::pin(self.ask(service, loss)).await {
                Ok(impacts) => loss.earlier.extend(impacts),
                Err(reason) => {
                    let reason = format!("{service} cannot tell: {reason}");
                    let unknown = kinds.iter().map(|kind| Impact::new(*kind, Outcome::Unknown, "", &reason));
                    loss.earlier.extend(unknown);
                }
            }
        }
    }

    async fn ask(&self, service: &str, loss: &NodeLoss) -> Result<Vec<Impact>, String> {
        let mut rows: Vec<_> = self.processes.iter().filter(|row| row.service() == service).collect();
        if rows.is_empty() {
            // The cloud does not run this service.
            return Ok(Vec::new());
        }
        rows.retain(|row| row.has_answered());
        // The processes that remain are the ones that would act.
        rows.sort_by_key(|row| (!row.is_ready(), row.node.as_ref().is_some_and(|node| loss.is_off(node))));
        let mut request = loss.clone();
        if service == "flashdns" {
            // Its processes do not know of each other.
            for node in &mut request.nodes {
                node.is_absent |= rows.iter().all(|row| row.node.as_ref() != Some(&node.name));
            }
        }
        let mut reason = "none of its processes answers".to_owned();
        for row in rows.into_iter().take(PROCESSES_MAX) {
            let request = request.clone();
            let call =
                |channel| async move { if_supported(checks_client(channel).check_node_loss(request).await) };
            reason = match self.prober.call_within(CALL_TIMEOUT, &row.endpoint, call).await {
                Ok(Some(prediction)) => return Ok(prediction.impacts),
                Ok(None) => "it runs an older version".to_owned(),
                Err(reason) => reason,
            };
        }
        Err(reason)
    }
}

impl tolerance::Check for Predictor<'_> {
    async fn without(&self, names: &[&str]) -> NodeCheck {
        report::summarize(self.predict(names, Departure::PowerLoss).await)
    }
}

/// Adds an impact for each lost node that would not return.
fn check_restart(loss: &mut NodeLoss, processes: &[ProcessRow]) {
    for node in loss.nodes.iter().filter(|node| node.is_lost) {
        let mut rows = processes.iter().filter(|row| row.node.as_ref() == Some(&node.name));
        if let Some(failure) = rows.find_map(ProcessRow::start_failure) {
            let impact = Impact::new(Kind::Nodes, Outcome::Unavailable, &node.name, failure);
            loss.earlier.push(impact.with_ids("", &node.name));
        }
    }
}

/// Adds the impacts on the stores to `loss`.
fn check_quorum(loss: &mut NodeLoss, processes: &[ProcessRow], departure: Departure) {
    let stores = votes_by_store(processes, &[]);
    if stores.is_empty() {
        loss.earlier.push(Impact::new(Kind::Quorum, Outcome::Unknown, "", "the context names no store"));
    }
    for (store, mut votes) in stores {
        if departure == Departure::Removal {
            votes.retain(|vote| !loss.is_lost(&vote.node));
        }
        let remaining = votes.iter().filter(|vote| vote.is_ready && !loss.is_off(&vote.node)).count();
        let quorum = Quorum::new(votes.len(), remaining);
        let leaders = processes.iter().filter(|row| row.service() == store && row.role == "leader");
        let loses_leader = leaders.filter_map(|row| row.node.as_ref()).any(|node| loss.is_lost(node));
        let counts = format!("{remaining} of {} voters remain", votes.len());
        let (outcome, reason) = if votes.iter().all(|vote| loss.is_lost(&vote.node)) {
            (Outcome::Lost, "no other voter has its records".to_owned())
        } else if quorum.failure_tolerance().is_none() {
            (Outcome::Unavailable, format!("only {counts}"))
        } else if loses_leader {
            (Outcome::FailingOver, format!("{counts}, and elect a new leader"))
        } else {
            continue;
        };
        if !outcome.works() {
            loss.stores_without_quorum.push(store.to_owned());
        }
        loss.earlier.push(Impact::new(Kind::Quorum, outcome, store, reason).with_ids("", store));
    }
}
