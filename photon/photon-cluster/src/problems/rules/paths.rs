//! Lists each fault between nodes once, although the nodes at both ends report it, and in place of its symptoms.

use std::{cmp::Reverse, collections::BTreeSet};

use super::{Evidence, PROBES};
use crate::problems::{
    error,
    findings::Findings,
    is_error,
    processes::{ProcessRow, Warning},
    rehearsals::Cut,
};

const LINK: &str = "link";
/// The kinds of faults that disturb all traffic between two nodes.
const GENERAL_KINDS: [&str; 3] = [LINK, "large-packets", "packet-loss"];
const PORT_KINDS: [&str; 2] = ["overlay", "replica-ports"];
/// The kinds of problems that such a fault brings about.
const CONSEQUENCES: [&str; 8] =
    ["disk", "disk-away", "failover", "objects-degraded", "process", "public-port", "quorum", "skipped"];

/// One node's report of a fault.
struct Report<'a> {
    id: String,
    node: &'a str,
    peers: Vec<&'a str>,
}

pub(super) fn attribute(evidence: &Evidence<'_>, findings: &mut Findings) {
    let mut disturbed = BTreeSet::new();
    for kind in GENERAL_KINDS.into_iter().chain(PORT_KINDS) {
        let mut reports: Vec<_> =
            evidence.processes.iter().filter_map(|row| report(evidence, row, kind)).collect();
        // The node with the most bad paths is the likeliest to have the fault.
        reports.sort_by_key(|report| (Reverse(report.peers.len()), report.node));
        let mut listed = BTreeSet::new();
        for Report { id, node, peers } in reports {
            if peers.iter().all(|peer| listed.contains(peer)) {
                findings.hide(&id);
                continue;
            }
            listed.insert(node);
            if GENERAL_KINDS.contains(&kind) {
                disturbed.extend(peers.into_iter().chain([node]));
            }
        }
    }
    for Cut { node, peer } in &evidence.resources.cuts {
        // The voters at both ends give it the same ID.
        let subject = format!("prismnet/{}", node.min(peer));
        let message = format!("{node} cannot reach {peer}, although another node can");
        findings.add(
            PROBES,
            [error(LINK, &subject, message, "check the routes, firewalls and switches between them")],
        );
        // This voter cannot count the votes.
        findings.hide("quorum/lost");
        disturbed.extend([node.as_str(), peer.as_str()]);
    }
    if !disturbed.is_empty() {
        hide_symptoms(&disturbed, evidence.processes, findings);
    }
}

fn warning<'a>(row: &'a ProcessRow, kind: &str) -> Option<&'a Warning> {
    row.warnings.iter().find(|warning| warning.check == kind && !warning.peers.is_empty())
}

fn report<'a>(evidence: &Evidence<'a>, row: &'a ProcessRow, kind: &str) -> Option<Report<'a>> {
    let node = row.node.as_deref()?;
    let mut peers: Vec<_> = warning(row, kind)?.peers.iter().map(String::as_str).collect();
    if kind == LINK {
        // A node cannot tell a cut from a peer that is off, or that has just returned.
        let agrees = |peer: &str| {
            let rows = evidence.processes.iter().filter(|other| other.node.as_deref() == Some(peer));
            let mut warnings = rows.filter_map(|other| warning(other, LINK));
            warnings.any(|warning| warning.peers.iter().any(|name| name == node))
        };
        peers.retain(|peer| agrees(peer));
    }
    Some(Report { id: format!("{kind}/{}", row.id()), node, peers })
}

fn hide_symptoms(nodes: &BTreeSet<&str>, processes: &[ProcessRow], findings: &mut Findings) {
    for row in processes.iter().filter(|row| !row.has_answered()) {
        if let Some(node) = row.node.as_deref().filter(|node| nodes.contains(node)) {
            findings.hide(&format!("node/{node}"));
            findings.hide(&format!("process/{}", row.id()));
        }
    }
    for (id, finding) in &findings.found {
        let problem = &finding.problem;
        let stands_alone = match problem.kind.as_str() {
            "disk" => is_error(problem),
            "process" => {
                is_error(problem) && !problem.subject.rsplit('/').take(1).all(|node| nodes.contains(node))
            }
            _ => id == "quorum/lost",
        };
        if CONSEQUENCES.contains(&problem.kind.as_str()) && !stands_alone {
            findings.consequences.insert(id.clone());
        }
    }
}
