//! Attributes problems to an absent node, process or disk, so that one cause sends one message.
//!
//! Lost quorum and lost objects are never attributed: maintenance does not make them expected.

use std::collections::{BTreeMap, BTreeSet};

use super::{DISK_NOTICES, Evidence};
use crate::{
    maintenance::IN_MAINTENANCE,
    problems::{findings::Findings, is_error, processes::ProcessRow},
};

const REDUCED_QUORUM: &str = "quorum/cloud";
/// The warnings that the absence of a node brings about, or of one process of this service.
const CONSEQUENCES: [(&str, &str); 3] =
    [("failover", "plasmavmc"), ("objects-degraded", "lightningstor"), ("disk-away", "lightningstor")];

pub(super) fn attribute(evidence: &Evidence<'_>, findings: &mut Findings) {
    let mut planned = BTreeSet::new();
    // The ID of the problem that stands for each absent node.
    let mut causes = BTreeMap::new();
    for problem in findings.found.values().map(|finding| &finding.problem) {
        if problem.kind == "maintenance" && problem.message == IN_MAINTENANCE {
            planned.insert(problem.subject.clone());
            causes.insert(problem.subject.clone(), problem.id.clone());
        } else if problem.kind == "node" {
            causes.entry(problem.subject.clone()).or_insert_with(|| problem.id.clone());
        }
    }
    for node in &planned {
        cover_maintenance(node, evidence.processes, findings);
    }
    for (kind, service) in CONSEQUENCES {
        let mut rows = evidence.processes.iter().filter(|row| row.service() == service);
        if !causes.is_empty() || rows.any(|row| !row.is_ready() || lacks_disk(row)) {
            let consequences = findings.found.iter().filter(|(_, finding)| finding.problem.kind == kind);
            findings.consequences.extend(consequences.map(|(id, _)| id.clone()));
        }
    }

    attribute_to_hosts(findings);

    let mut voters = BTreeSet::new();
    for row in evidence.processes.iter().filter(|row| row.is_store() && !row.is_ready()) {
        let node = row.node.clone().unwrap_or_default();
        let process = format!("process/{}", row.id());
        if findings.found.contains_key(&process) {
            causes.entry(node.clone()).or_insert(process);
        }
        voters.insert(node);
    }
    let is_explained = !voters.is_empty() && voters.iter().all(|node| causes.contains_key(node));
    let quorum = findings.found.get(REDUCED_QUORUM).map(|finding| finding.problem.clone());
    let Some(quorum) = quorum.filter(|quorum| is_explained && is_error(quorum)) else { return };
    for node in &voters {
        append(findings, &causes[node], &quorum.message);
    }
    if voters.is_subset(&planned) {
        findings.hide(REDUCED_QUORUM);
    } else {
        findings.consequences.insert(quorum.id);
    }
}

/// Attributes problems to the faults that the nodes' rehearsals and probes have found.
fn attribute_to_hosts(findings: &mut Findings) {
    let problems: Vec<_> = findings.found.values().map(|finding| finding.problem.clone()).collect();
    for cause in problems.iter().filter(|problem| is_error(problem)) {
        let consequences: &[&str] = match cause.kind.as_str() {
            "clock" | "certificate" => {
                // Certificates are reissued at the next start.
                findings.hide(&format!("restart/{}", cause.subject));
                &[]
            }
            "gateway" => &["resolver"],
            "inodes" => &["audit", "audit-log", "failover", "usage"],
            "qemu" => &["confinement", "failover"],
            "replica-ports" => &["failover"],
            _ => &[],
        };
        let explained = problems.iter().filter(|problem| consequences.contains(&problem.kind.as_str()));
        findings.consequences.extend(explained.map(|problem| problem.id.clone()));
    }
}

pub(super) fn lacks_disk(row: &ProcessRow) -> bool {
    row.warnings.iter().any(|notice| DISK_NOTICES.contains(&notice.check.as_str()))
}

/// A node in maintenance may be off, or be stopping or starting.
fn cover_maintenance(node: &str, processes: &[ProcessRow], findings: &mut Findings) {
    let unready: Vec<_> =
        processes.iter().filter(|row| row.node.as_deref() == Some(node) && !row.is_ready()).collect();
    for row in &unready {
        findings.hide(&format!("process/{}", row.id()));
    }
    let cause = format!("maintenance/{node}");
    if findings.hide(&format!("node/{node}")).is_some() {
        append(findings, &cause, "it is off");
    } else if !unready.is_empty() {
        let services: Vec<_> = unready.into_iter().map(ProcessRow::service).collect();
        append(findings, &cause, &format!("not ready: {}", services.join(", ")));
    }
}

fn append(findings: &mut Findings, id: &str, detail: &str) {
    if let Some(finding) = findings.found.get_mut(id) {
        finding.problem.message += &format!("; {detail}");
    }
}

/// The hosts whose LightningSTOR has a problem of its own.
pub(super) fn absent_storage_hosts(rows: &[ProcessRow]) -> BTreeSet<&str> {
    let absent = rows.iter().filter(|row| row.service() == "lightningstor" && !row.has_answered());
    absent.map(|row| host(&row.endpoint)).collect()
}

/// Whether a note of LightningSTOR only repeats that these hosts are absent. Every other node has that note.
pub(super) fn only_names_absent_hosts(note: &str, hosts: &BTreeSet<&str>) -> bool {
    note.split("; ").all(|remark| {
        let address =
            remark.strip_prefix("degraded: disks at ").and_then(|rest| rest.strip_suffix(" are unavailable"));
        address.is_some_and(|address| hosts.contains(host(address)))
    })
}

fn host(address: &str) -> &str {
    let address = address.trim_start_matches("https://");
    address.rsplit_once(':').map_or(address, |(host, _port)| host)
}
