//! The rules that turn evidence into problems and their fixes. This module does no I/O.

mod causes;
mod nodes;
mod paths;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use photon_join_proto::cloud::Problem;
use photon_runtime::{advice::FixKind, roster::RosterNode};

use super::{
    error,
    findings::Findings,
    is_error,
    prober::NodeFacts,
    problem,
    processes::{Health, ProcessRow, RESTART, Warning},
    quorum::{self, Quorum},
    resources::Resources,
    warning, with_fixes,
};

/// The source of the findings that can always be evaluated.
const PROBES: &str = "probes";
const RECORDS: &str = "records";
const LEVELS: &str = "levels";
const VOTES: &str = "votes";

/// The kinds of notices that are errors. All others are warnings.
const ERROR_NOTICES: &[&str] = &[
    "address-conflict",
    "database",
    "disk-failed",
    "disk-missing",
    "dnssec",
    "gateway",
    "host-access",
    "inodes",
    "large-packets",
    "link",
    "objects-lost",
    "objects-unprotected",
    "overlay",
    "packet-loss",
    "qemu",
    "replica-ports",
    RESTART,
    "storage-full",
];
/// The kinds of notices that describe a whole node, and are listed once for it.
const NODE_NOTICES: &[&str] = &["inodes", RESTART];
/// The kinds of notices about one of LightningSTOR's disks.
const DISK_NOTICES: &[&str] = &["disk-failed", "disk-missing"];
/// The kinds of notices that describe a whole service, and are listed once.
const SERVICE_NOTICES: &[&str] = &[
    "DNS names",
    "backup-space",
    "budgets",
    "ca-renewed",
    "capacity",
    "disk-away",
    "dns-delegation",
    "dns-secondary",
    "fencing",
    "gateway",
    "host names",
    "image storage",
    "names",
    "node access",
    "notification-failed",
    "objects-degraded",
    "objects-lost",
    "objects-unprotected",
    "replication-failing",
    "replication-paused",
    "resolver",
    "secrets",
    "storage-copies",
    "storage-full",
    "storage-headroom",
    "storage-scheme",
    "webhook-failing",
];

/// The input of one evaluation.
#[derive(Debug)]
pub struct Evidence<'a> {
    /// The results of the probes.
    pub processes: &'a [ProcessRow],
    /// The cloud's nodes.
    pub roster: &'a [RosterNode],
    /// Each node's facts, or the reason why they are missing.
    pub nodes: &'a BTreeMap<String, Result<NodeFacts, String>>,
    /// `None` in the CLI, which does not read the control component's records.
    pub records: Option<&'a Result<RecordFacts, String>>,
    /// The problems of resources.
    pub resources: &'a Resources,
}

/// The evidence in the control component's records.
#[derive(Debug, Default)]
pub struct RecordFacts {
    /// Problems of backups and maintenance.
    pub problems: Vec<Problem>,
    /// When the last backup succeeded. 0: never.
    pub last_backup_ms: u64,
    /// Whether any schedule exists whose backups would outlive the cloud.
    pub has_backup_schedule: bool,
}

impl Evidence<'_> {
    /// The time of the last backup, 0 if there is none, or `None` if it is not known.
    pub fn last_backup_ms(&self) -> Option<u64> {
        let records = self.records.map(Result::as_ref).transpose().ok()?;
        let on_nodes = self.nodes.values().flatten().map(|node| node.inspection.backup_unix_ms);
        on_nodes.chain(records.map(|records| records.last_backup_ms)).max()
    }
}

/// Applies all rules.
pub fn evaluate(evidence: &Evidence<'_>) -> Findings {
    let quorum = Quorum::from_rows(evidence.processes, evidence.roster);
    let has_quorum = quorum.is_none_or(|quorum| quorum.failure_tolerance().is_some());
    let mut findings = Findings::default();
    nodes::check(evidence, &mut findings);
    check_quorum(evidence, has_quorum, &mut findings);
    check_processes(evidence.processes, has_quorum, &mut findings);
    check_notices(evidence.processes, has_quorum, &mut findings);
    check_feature_levels(evidence.processes, &mut findings);
    match evidence.records {
        Some(Ok(records)) => findings.add(RECORDS, records.problems.iter().cloned()),
        Some(Err(reason)) => {
            findings.mark_unknown(RECORDS);
            let message = format!("backups and maintenance: {reason}");
            let skipped = warning("skipped", "cloud", message, "on a voter: photon logs photon-join");
            findings.add(RECORDS, has_quorum.then_some(skipped));
        }
        None => {}
    }
    causes::attribute(evidence, &mut findings);
    evidence.resources.check(evidence.roster, has_quorum, &mut findings);
    paths::attribute(evidence, &mut findings);
    findings
}

/// Returns the problems that processes report themselves.
pub fn notices(processes: &[ProcessRow]) -> Vec<Problem> {
    let mut findings = Findings::default();
    check_notices(processes, true, &mut findings);
    findings.into_problems()
}

/// Returns the warning that some checks could not run.
pub fn skipped(checks: &str, subject: &str, reason: &str) -> Problem {
    let fix = "run this as an admin, once the node runs this version";
    warning("skipped", subject, format!("{checks}: {reason}"), fix)
}

fn check_quorum(evidence: &Evidence<'_>, has_quorum: bool, findings: &mut Findings) {
    let unready = || evidence.processes.iter().filter(|row| row.is_store() && !row.is_ready());
    let is_only_space = unready().next().is_some() && unready().all(ProcessRow::is_short_of_space);
    // Neither other voters nor a recovery can help a store that has lost its only copy.
    let is_refused = unready().any(|row| row.refusal.is_some());
    // A store does not start on a full disk, and then cannot report the cause itself.
    let has_full_disk = unready().any(|row| row.is_short_of_space() || nodes::is_full(evidence, row));
    if unready().next().is_some() {
        findings.mark_unknown(VOTES);
    }
    for mut problem in quorum::check(evidence.processes, evidence.roster) {
        if problem.kind != "quorum" {
            findings.add(VOTES, [problem]);
            continue;
        }
        if !has_quorum {
            // The loss of quorum is announced even if a missing voter already was.
            findings.symptoms.insert(problem.id);
            problem.id = "quorum/lost".to_owned();
        }
        if has_full_disk && is_error(&problem) {
            problem.fix = "free space on the full disk first, and start any voter that is down".to_owned();
            problem.fixes.clear();
        }
        if is_only_space || is_refused {
            findings.symptoms.insert(problem.id);
        } else {
            findings.add(PROBES, [problem]);
        }
    }
}

fn check_processes(rows: &[ProcessRow], has_quorum: bool, findings: &mut Findings) {
    let answering = rows.iter().filter(|row| row.health != Health::NoAnswer);
    let live_nodes: BTreeSet<_> = answering.filter_map(|row| row.node.as_ref()).collect();
    for row in rows.iter().filter(|row| !row.is_ready()) {
        let problem = match row.is_short_of_space() {
            true => process_problem(row, true, "disk", &row.why, nodes::DISK_FIX),
            false => process_problem(row, true, "process", &row.why, &logs_fix(row)),
        };
        if let Some(refusal) = &row.refusal {
            let fix = format!("{}. Each takes effect at the node's next start", refusal.fix);
            findings.add(PROBES, [error("database", row.service(), &row.why, &fix)]);
            findings.symptoms.insert(problem.id);
        } else if has_failed_to_start(row, rows) {
            findings.symptoms.insert(problem.id);
        } else if let Some(node) = row.node.as_ref().filter(|node| !live_nodes.contains(node)) {
            let message = format!("none of its processes answers: {}", row.why);
            let is_voter = rows.iter().any(|other| other.is_store() && other.node == row.node);
            findings.add(PROBES, [absent_node(node, is_voter, message)]);
            findings.symptoms.insert(problem.id);
        } else if !has_quorum && !row.is_store() && row.health == Health::NotReady {
            findings.symptoms.insert(problem.id);
        } else {
            findings.add(&row.id(), [problem]);
        }
    }
}

/// Whether a refused store has kept the whole node of this process from starting.
fn has_failed_to_start(row: &ProcessRow, rows: &[ProcessRow]) -> bool {
    let on_node = || rows.iter().filter(|other| other.node == row.node);
    on_node().any(|other| other.refusal.is_some()) && !on_node().any(ProcessRow::has_answered)
}

/// Removing a voter without a standby would leave the cloud with fewer voters.
fn absent_node(node: &str, is_voter: bool, message: String) -> Problem {
    let remove = FixKind::RemoveNode.fix().with("name", node);
    let join = is_voter.then(|| FixKind::AddVoter.fix());
    let steps = match &join {
        Some(join) => format!(", join a standby unless there is one (`{join}`), and then run: {remove}"),
        None => format!(": {remove}"),
    };
    let advice = format!(
        "start it and check its network; with a new address: photon up --address IP; if it is lost{steps}"
    );
    with_fixes(error("node", node, message, &advice), join.into_iter().chain([remove]))
}

fn check_notices(rows: &[ProcessRow], has_quorum: bool, findings: &mut Findings) {
    // Most notices are derived from records, which a process may not have read yet.
    let is_reliable = |row: &ProcessRow| row.is_ready() && row.feature_level.is_some();
    let reporting: BTreeSet<_> =
        rows.iter().filter(|row| is_reliable(row)).map(ProcessRow::service).collect();
    let absent_storage = causes::absent_storage_hosts(rows);
    for row in rows {
        if !has_quorum || !is_reliable(row) {
            findings.mark_unknown(&row.id());
        }
        if !has_quorum || !reporting.contains(row.service()) {
            findings.mark_unknown(row.service());
        }
        for notice in &row.warnings {
            let kind = notice.check.as_str();
            let is_error = ERROR_NOTICES.contains(&kind);
            if kind == "replica-ports" && !has_quorum {
                // The port to probe comes from the records, which may be stale.
            } else if NODE_NOTICES.contains(&kind) {
                let problem = problem(is_error, kind, nodes::node_of(row), &notice.problem, &notice.fix);
                findings.add(&row.id(), [problem]);
            } else if SERVICE_NOTICES.contains(&kind) {
                let message = shared_message(notice, rows);
                let problem = problem(is_error, kind, row.service(), &message, &notice.fix);
                findings.add(row.service(), [with_fixes(problem, notice.action.clone())]);
            } else {
                let problem = process_problem(row, is_error, kind, &notice.problem, &notice.fix);
                findings.add(&row.id(), [with_fixes(problem, notice.action.clone())]);
            }
        }
        for (name, note) in row.notes.iter().filter(|_| row.is_ready()) {
            let message = format!("{name}: {note}");
            let (kind, fix) = match name.as_str() {
                // The gossip note only counts the other nodes.
                "gossip" => continue,
                // The notice reports the same disk, with the right fix.
                "placement" | "disks" if causes::lacks_disk(row) => continue,
                "disks" if causes::only_names_absent_hosts(note, &absent_storage) => continue,
                "damage" => {
                    ("disk", "check its disk, then move those files out of the data directory".to_owned())
                }
                "disks" => ("disk", "photon storage disk list; photon storage doctor".to_owned()),
                // Without quorum, every service notes that its records are stale.
                _ if !has_quorum => continue,
                _ => ("process", logs_fix(row)),
            };
            findings.add(&row.id(), [process_problem(row, false, kind, &message, &fix)]);
        }
    }
}

/// Names all nodes that have lost their gateway or resolver, which they usually share.
fn shared_message(notice: &Warning, rows: &[ProcessRow]) -> String {
    if !["gateway", "resolver"].contains(&notice.check.as_str()) {
        return notice.problem.clone();
    }
    let affected = rows.iter().filter(|row| row.warnings.iter().any(|other| other.check == notice.check));
    let nodes: Vec<_> = affected.map(nodes::node_of).collect();
    format!("on {}: {}", nodes.join(", "), notice.problem)
}

fn process_problem(row: &ProcessRow, is_error: bool, kind: &str, message: &str, fix: &str) -> Problem {
    let problem = problem(is_error, kind, &row.name(), message, fix);
    Problem { id: format!("{}/{}", problem.kind, row.id()), ..problem }
}

fn logs_fix(row: &ProcessRow) -> String {
    let logs = format!("photon logs {}", row.service());
    match row.health {
        Health::NoAnswer => format!(
            "start its node if that is down; there: {logs}; if the process hangs, end it with `kill -KILL`, and it restarts"
        ),
        _ => format!("on its node: {logs}"),
    }
}

fn check_feature_levels(rows: &[ProcessRow], findings: &mut Findings) {
    if rows.iter().any(|row| row.feature_level.is_none()) {
        findings.mark_unknown(LEVELS);
    }
    let newest = rows.iter().filter_map(|row| row.feature_level).max().unwrap_or_default();
    if let Some(outdated) = rows.iter().find(|row| row.feature_level.is_some_and(|level| level < newest)) {
        let message =
            format!("it is below feature level {newest}, so it lacks the newer features and restrictions");
        let fix = "upgrade each node with a lower LEVEL in: photon status";
        let problem = warning("version", &outdated.name(), message, fix);
        findings.add(LEVELS, [Problem { id: "version/cloud".to_owned(), ..problem }]);
    }
}
