//! The problems of resources, which the services report for all projects.
//!
//! Those of the cloud and of `default` are errors. Those of other projects are warnings that are never notified,
//! and are capped, so that no project can crowd out the cloud's problems or page its operator.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use photon_checks::{ResourceProblem, v1::Empty};
use photon_join_proto::cloud::Problem;
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::{advice::Fix, roster::RosterNode};

use super::{
    Prober, ProcessRow,
    findings::Findings,
    losses::{self, NODE_LOSS},
    prober::{checks_client, if_supported},
    problem,
    rehearsals::Cut,
    sort, warning, with_fixes,
};

const SERVICES: [(&str, &str); 4] = [
    ("fiberlb", "sites"),
    ("lightningstor", "access keys"),
    ("plasmavmc", "instances"),
    ("prismnet", "networks"),
];
const PROJECT_PROBLEMS_MAX: usize = 5;
const PROJECTS_MAX: usize = 30;
/// Leaves most of the list to the cloud's own problems.
const ERRORS_MAX: usize = 200;
const PROCESSES_MAX: usize = 2;
const SUMMARIES: &str = "projects";
/// The kinds whose resources work, and which are never errors.
const WARNING_KINDS: [&str; 3] = ["instance-crash", NODE_LOSS, "site-node"];
/// The kinds of problems that explain why a copy of a guest's disk or of an object is lacking.
const COPY_CAUSES: [(&str, &[&str]); 2] = [
    (losses::GUESTS_CAUSE, &["inodes", "pools", "qemu", "replica-ports"]),
    (losses::OBJECTS_CAUSE, &["disk-failed", "disk-missing", "objects-degraded", "objects-unprotected"]),
];

/// The problems by source, or why it gave none. The reason is empty if another problem explains it.
pub type Answers = BTreeMap<String, Result<Vec<ResourceProblem>, String>>;

/// The latest evidence about resources.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Resources {
    /// From [`ask_services`].
    pub services: Answers,
    /// From [`ports::probe_cloud`](super::ports::probe_cloud).
    pub ports: Answers,
    /// From [`Losses::answers`](losses::Losses::answers).
    pub losses: Answers,
    /// From [`rehearsals::find_cuts`](super::rehearsals::find_cuts).
    pub cuts: Vec<Cut>,
    /// Why the scheduled backups would not outlive the cloud.
    pub backup_hazard: Option<String>,
}

/// Asks one process of each service, preferably on `own_node`.
pub async fn ask_services(prober: &Prober, processes: &[ProcessRow], own_node: &str) -> Answers {
    let mut calls = Vec::new();
    for (service, source) in SERVICES {
        let mut rows: Vec<_> = processes.iter().filter(|row| row.service() == service).collect();
        if rows.is_empty() {
            continue;
        }
        rows.retain(|row| row.is_ready());
        rows.sort_by_key(|row| row.node.as_deref() != Some(own_node));
        rows.truncate(PROCESSES_MAX);
        calls.push(async move { (source.to_owned(), ask(prober, &rows).await) });
    }
    join_all(calls).await.into_iter().collect()
}

async fn ask(prober: &Prober, rows: &[&ProcessRow]) -> Result<Vec<ResourceProblem>, String> {
    let mut last_reason = String::new();
    for row in rows {
        let call = |channel| async move {
            if_supported(checks_client(channel).list_resource_problems(Empty::default()).await)
        };
        match prober.call(&row.endpoint, call).await {
            Ok(Some(response)) => return Ok(response.problems),
            Ok(None) => {}
            Err(reason) => last_reason = reason,
        }
    }
    Err(last_reason)
}

impl Resources {
    /// Returns all problems of one project, and a warning for each service that could not be asked.
    pub fn of_project(&self, project_id: &str) -> Vec<Problem> {
        let own = self.distinct().into_values().filter(|(_, found)| found.project_id == project_id);
        let mut problems: Vec<_> = own.map(|(_, found)| to_problem(found)).collect();
        for (source, _) in self.services.iter().filter(|(_, answer)| answer.is_err()) {
            problems.push(warning(
                "skipped",
                source,
                "they cannot be checked now",
                "tell the cloud's operator",
            ));
        }
        sort(&mut problems);
        problems
    }

    /// Adds the problems to the cloud's findings, which must already have those of the nodes.
    pub(super) fn check(&self, roster: &[RosterNode], has_quorum: bool, findings: &mut Findings) {
        self.note_failures(has_quorum, findings);
        let distinct = self.distinct();
        if distinct.values().any(|(source, found)| *source == "sites" && found.kind == "broken-reference") {
            // FiberLB's notice counts the same unpublished names, for all projects together.
            findings.consequences.insert("DNS names/fiberlb".to_owned());
        }
        let own = distinct.values().filter(|(_, found)| is_operators(found));
        let mut causes: BTreeSet<_> = own.flat_map(|(_, found)| found.references.iter().cloned()).collect();
        for problem in findings.found.values().map(|finding| &finding.problem) {
            if ["node", "maintenance"].contains(&problem.kind.as_str()) {
                causes.insert(format!("node/{}", problem.subject));
                let node = roster.iter().find(|node| node.name == problem.subject);
                causes.extend(node.map(|node| format!("node/{}", node.address)));
            }
            if problem.kind == "failover" {
                causes.insert(losses::failover_cause(problem.subject.trim_start_matches("plasmavmc/")));
            }
            let explained = COPY_CAUSES.iter().filter(|(_, kinds)| kinds.contains(&problem.kind.as_str()));
            causes.extend(explained.map(|(cause, _)| (*cause).to_owned()));
        }
        if distinct.values().any(|(_, found)| is_operators(found) && found.kind == "volume-missing") {
            causes.insert(losses::GUESTS_CAUSE.to_owned());
            let failovers = findings.found.iter().filter(|(_, finding)| finding.problem.kind == "failover");
            findings.consequences.extend(failovers.map(|(id, _)| id.clone()));
        }
        let mut counts = BTreeMap::<&str, usize>::new();
        let mut omitted = BTreeMap::<&str, usize>::new();
        let others = distinct.values().filter(|(_, found)| !is_operators(found));
        let projects: BTreeSet<_> = others.map(|(_, found)| found.project.as_str()).collect();
        let unlisted: BTreeSet<_> = projects.into_iter().skip(PROJECTS_MAX).collect();
        let mut ordered = Vec::from_iter(distinct);
        // What might happen must not displace what has happened.
        ordered.sort_by_key(|(_, (_, found))| found.kind == NODE_LOSS);
        for (id, (source, found)) in ordered {
            let project = found.project.as_str();
            if unlisted.contains(project) {
                continue;
            }
            let count = counts.entry(project).or_default();
            *count += 1;
            let count_max = if is_operators(found) { ERRORS_MAX } else { PROJECT_PROBLEMS_MAX };
            if *count > count_max {
                *omitted.entry(project).or_default() += 1;
                // If it was notified, it has not ended.
                findings.symptoms.extend(is_operators(found).then_some(id));
                continue;
            }
            if is_explained(found, &causes) || !is_operators(found) {
                findings.consequences.insert(id);
            }
            findings.add(source, [to_problem(found)]);
        }
        for summary in summaries(&omitted, &unlisted) {
            findings.consequences.insert(summary.id.clone());
            findings.add(SUMMARIES, [summary]);
        }
    }

    fn answers(&self) -> impl Iterator<Item = (&String, &Result<Vec<ResourceProblem>, String>)> {
        self.services.iter().chain(&self.ports).chain(&self.losses)
    }

    fn note_failures(&self, has_quorum: bool, findings: &mut Findings) {
        for (source, answer) in self.answers() {
            if answer.is_err() || !has_quorum {
                findings.mark_unknown(source);
            }
            if let Some(reason) = answer.as_ref().err().filter(|reason| has_quorum && !reason.is_empty()) {
                let message = format!("they cannot be checked: {reason}");
                findings.add(source, [warning("skipped", source, message, "photon status")]);
            }
        }
    }

    /// Returns the problems with their sources, by ID. Several nodes may report one blocked site.
    fn distinct(&self) -> BTreeMap<String, (&str, &ResourceProblem)> {
        let mut problems = BTreeMap::new();
        for (source, answer) in self.answers() {
            for found in answer.iter().flatten() {
                problems.entry(to_problem(found).id).or_insert_with(|| (source.as_str(), found));
            }
        }
        problems
    }
}

/// A predicted loss needs only one of its possible causes.
fn is_explained(found: &ResourceProblem, causes: &BTreeSet<String>) -> bool {
    let mut known = found.causes.iter().map(|cause| cause == losses::INHERITED || causes.contains(cause));
    match found.kind.as_str() {
        NODE_LOSS => known.any(|is_known| is_known),
        _ => !found.causes.is_empty() && known.all(|is_known| is_known),
    }
}

fn summaries(omitted: &BTreeMap<&str, usize>, unlisted: &BTreeSet<&str>) -> Vec<Problem> {
    let mut summaries = Vec::new();
    for (project, count) in omitted {
        let message = format!("further problems: {count}");
        summaries.push(warning("project", project, message, &format!("photon doctor --project {project}")));
    }
    if !unlisted.is_empty() {
        let names: Vec<_> = unlisted.iter().copied().collect();
        let message = format!("further projects with problems: {} ({})", names.len(), names.join(", "));
        summaries.push(warning("project", "other projects", message, "photon doctor --project NAME"));
    }
    summaries
}

fn is_operators(found: &ResourceProblem) -> bool {
    ["", DEFAULT_PROJECT].contains(&found.project_id.as_str())
}

fn to_problem(found: &ResourceProblem) -> Problem {
    let subject = match found.project_id.is_empty() {
        true => found.name.clone(),
        false => format!("{}/{}", found.project, found.name),
    };
    let is_error = is_operators(found) && !WARNING_KINDS.contains(&found.kind.as_str());
    let fixes = found.fixes.iter().map(|fix| Fix::from_parts(fix.kind.clone(), fix.arguments.clone()));
    with_fixes(problem(is_error, &found.kind, &subject, &found.message, &found.fix), fixes)
}
