//! The problems `node-loss`: resources that the loss of one node would stop, although their owners expect
//! otherwise. They are the impacts of `photon node check`.
//!
//! A new disk, or a node that has returned, needs time until its data is copied. Such impacts are withheld while
//! they are young, or while the copying that follows an absence lasts.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use photon_checks::{Impact, Kind, NodeLoss, Outcome, ResourceProblem};
use tokio::time::{Instant, sleep};

use super::{Prober, ProcessRow, Quorum, resources::Answers};
use crate::node_loss::{Departure, Predictor, noun};

pub(super) const NODE_LOSS: &str = "node-loss";
/// The causes that other problems supply. The first needs none, because another impact is its cause.
pub(super) const INHERITED: &str = "inherited";
pub(super) const GUESTS_CAUSE: &str = "copies/guests";
pub(super) const OBJECTS_CAUSE: &str = "copies/objects";

const SOURCE: &str = "node losses";
const INTERVAL: Duration = Duration::from_secs(24);
/// The interval for a node that has impacts.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(9);
/// The limit for one round. The next continues with the nodes that it has not reached.
const ROUND_TIMEOUT: Duration = Duration::from_secs(4);
const CONCURRENT_CHECKS_MAX: usize = 4;
const COPY_GRACE: Duration = Duration::from_secs(18);
const RECOVERY_GRACE: Duration = Duration::from_secs(300);
/// The warnings that the services raise while they copy data.
const COPY_NOTICES: [&str; 2] = ["failover", "objects-degraded"];

/// A resource's kind, ID and name.
type Key = (Kind, String, String);

/// The latest predictions for the loss of each node.
#[derive(Debug, Default)]
pub struct Losses {
    nodes: BTreeMap<String, Prediction>,
    /// When a node or process was last seen absent.
    absent_at: Option<Instant>,
    is_whole: bool,
    is_copying: bool,
}

#[derive(Debug, Default)]
struct Prediction {
    checked_at: Option<Instant>,
    /// Whether any round has had a result.
    is_known: bool,
    impacts: BTreeMap<Key, Sighting>,
}

#[derive(Debug)]
struct Sighting {
    impact: Impact,
    since: Instant,
    is_listed: bool,
}

pub(super) fn failover_cause(node: &str) -> String {
    format!("failover/{node}")
}

impl Losses {
    /// Makes the next poll check all nodes.
    pub fn expire(&mut self) {
        self.nodes.values_mut().for_each(|prediction| prediction.checked_at = None);
    }

    /// Checks the nodes that are due. While one is absent, the cloud is known to have less safety, and nothing is
    /// checked.
    pub async fn poll(
        &mut self,
        prober: &Prober,
        processes: &[ProcessRow],
        in_maintenance: &BTreeSet<String>,
    ) {
        let mut warnings = processes.iter().flat_map(|row| &row.warnings);
        self.is_copying = warnings.any(|warning| COPY_NOTICES.contains(&warning.check.as_str()));
        self.is_whole = in_maintenance.is_empty() && processes.iter().all(ProcessRow::is_ready);
        if !self.is_whole {
            self.absent_at = Some(Instant::now());
            return self.expire();
        }
        // The problem `quorum` stands for all that follows from too few voters.
        let tolerance = Quorum::from_rows(processes, &prober.roster).and_then(Quorum::failure_tolerance);
        let subjects = prober.roster.iter().filter(|node| !node.voter || tolerance > Some(0));
        let mut previous = std::mem::take(&mut self.nodes);
        self.nodes = subjects
            .map(|node| (node.name.clone(), previous.remove(&node.name).unwrap_or_default()))
            .collect();

        let mut due: Vec<_> = self.nodes.iter_mut().filter(|(_, prediction)| prediction.is_due()).collect();
        due.sort_by_key(|(_, prediction)| prediction.checked_at);
        let predictor = Predictor::new(prober, processes, in_maintenance);
        let mut checks = Vec::new();
        for (node, prediction) in due {
            let predictor = &predictor;
            checks.push(async move {
                let loss = predictor.predict(&[node], Departure::PowerLoss).await;
                prediction.record(loss, Instant::now());
            });
        }
        let round =
            stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS_MAX).take_until(sleep(ROUND_TIMEOUT));
        Box::pin(round.count()).await;
        self.release(Instant::now());
    }

    /// Lists the impacts that copying does not explain.
    fn release(&mut self, now: Instant) {
        let is_recovering = self.is_copying && self.absent_at.is_some_and(|time| now - time < RECOVERY_GRACE);
        for prediction in self.nodes.values_mut() {
            let is_young = |sighting: &Sighting| now - sighting.since < COPY_GRACE;
            let mut withheld = prediction.impacts.values().filter(|sighting| !sighting.is_listed);
            // Sites and addresses inherit the impacts of instances.
            let may_pass =
                withheld.any(|sighting| has_data(&sighting.impact) && (is_recovering || is_young(sighting)));
            for sighting in prediction.impacts.values_mut() {
                sighting.is_listed |= !may_pass || !(is_recovering || is_young(sighting));
            }
        }
    }

    /// Returns the problems. A source without an answer keeps those that were announced from ending.
    pub fn answers(&self) -> Answers {
        let mut affected = BTreeMap::<&Key, (Vec<&str>, &Impact)>::new();
        for (node, prediction) in &self.nodes {
            for (key, sighting) in prediction.impacts.iter().filter(|(_, sighting)| sighting.is_listed) {
                affected.entry(key).or_insert_with(|| (Vec::new(), &sighting.impact)).0.push(node);
            }
        }
        let problems = affected.into_values().map(|(nodes, impact)| to_problem(impact, &nodes)).collect();
        let is_known = self.is_whole && self.nodes.values().all(|prediction| prediction.is_known);
        Answers::from([(SOURCE.to_owned(), if is_known { Ok(problems) } else { Err(String::new()) })])
    }
}

impl Prediction {
    fn is_due(&self) -> bool {
        let interval = if self.impacts.is_empty() { INTERVAL } else { CONFIRMATION_INTERVAL };
        self.checked_at.is_none_or(|time| time.elapsed() >= interval)
    }

    fn record(&mut self, loss: NodeLoss, now: Instant) {
        self.checked_at = Some(now);
        self.is_known = true;
        let mut previous = std::mem::take(&mut self.impacts);
        let unknown = loss.earlier.iter().filter(|impact| impact.outcome() == Outcome::Unknown);
        let unknown: BTreeSet<_> = unknown.map(Impact::kind).collect();
        for impact in loss.earlier.into_iter().filter(is_unexpected) {
            let key = (impact.kind(), impact.id.clone(), impact.name.clone());
            let sighting = match previous.remove(&key) {
                Some(sighting) => Sighting { impact, ..sighting },
                None => Sighting { impact, since: now, is_listed: false },
            };
            self.impacts.insert(key, sighting);
        }
        // An impact does not end because its service has not answered.
        self.impacts.extend(previous.into_iter().filter(|((kind, ..), _)| unknown.contains(kind)));
    }
}

fn is_unexpected(impact: &Impact) -> bool {
    let stops = matches!(impact.outcome(), Outcome::Unavailable | Outcome::Lost);
    // The problems `quorum` and `restart` cover these kinds.
    stops && !impact.is_expected && !matches!(impact.kind(), Kind::Quorum | Kind::Nodes)
}

fn has_data(impact: &Impact) -> bool {
    matches!(impact.kind(), Kind::Objects | Kind::Images | Kind::Instances | Kind::Volumes)
}

fn to_problem(impact: &Impact, nodes: &[&str]) -> ResourceProblem {
    let Impact { project_id, project, id, name, reason, .. } = impact;
    let subject = match (name.is_empty(), id.is_empty()) {
        (false, true) => name.clone(),
        (true, _) => format!("{} {id}", noun(impact.kind())),
        (false, false) => format!("{} {name}", noun(impact.kind())),
    };
    let outcome = if impact.outcome() == Outcome::Lost { "lost" } else { "unavailable" };
    let message = format!("without {}, {subject} would be {outcome}: {reason}", nodes.join(" or "));
    let fix = match impact.kind() {
        Kind::Instances => format!(
            "remove that obstacle, or do without failover: photon vm update {id} --recovers false --project {project}"
        ),
        _ => format!("remove that cause; an operator can then confirm it: photon node check {}", nodes[0]),
    };
    let mut problem = ResourceProblem::new(NODE_LOSS, project_id, &subject, message, fix);
    problem.project.clone_from(project);
    problem.causes = match impact.kind() {
        _ if impact.is_inherited => vec![INHERITED.to_owned()],
        Kind::Instances | Kind::Volumes => vec![GUESTS_CAUSE.to_owned(), failover_cause(nodes[0])],
        Kind::Objects | Kind::Images => vec![OBJECTS_CAUSE.to_owned()],
        _ => impact.references.iter().chain([id]).cloned().collect(),
    };
    problem
}
