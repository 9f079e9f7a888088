//! Lists each fault between nodes once, although the nodes at both ends report it, and in place of its symptoms.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{Evidence, PROBES};
use crate::problems::{
    error,
    findings::Findings,
    is_error,
    processes::{ProcessRow, Warning},
    rehearsals::Cut,
};

const LINK: &str = "link";
const PACKET_LOSS: &str = "packet-loss";
const REPLICA_PORTS: &str = "replica-ports";
/// The kinds of faults that disturb all traffic between two nodes.
const GENERAL_KINDS: [&str; 3] = [LINK, "large-packets", PACKET_LOSS];
const PORT_KINDS: [&str; 2] = ["overlay", REPLICA_PORTS];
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
        if kind == REPLICA_PORTS {
            list_at_receivers(&mut reports, findings);
        }
        if kind == PACKET_LOSS {
            disturbed.extend(list_losses_together(&std::mem::take(&mut reports), findings));
        }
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

/// Losses are random, so the paths of one fault are noticed at different times. A single problem has them all,
/// and starts with the node that is on most. Returns the nodes on those paths.
fn list_losses_together<'a>(reports: &[Report<'a>], findings: &mut Findings) -> Vec<&'a str> {
    let hidden: Vec<_> = reports.iter().filter_map(|report| findings.hide(&report.id)).collect();
    let Some(first) = hidden.first() else { return Vec::new() };
    let mut neighbors = BTreeMap::<&str, BTreeSet<&str>>::new();
    for Report { node, peers, .. } in reports {
        for peer in peers {
            neighbors.entry(node).or_default().insert(peer);
            neighbors.entry(peer).or_default().insert(node);
        }
    }
    let nodes = neighbors.keys().copied().collect();
    let mut paths = Vec::new();
    while let Some((node, peers)) = neighbors.iter().min_by_key(|(_, peers)| Reverse(peers.len()))
        && !peers.is_empty()
    {
        let node = *node;
        paths.push(format!("between {node} and {}", Vec::from_iter(peers.iter().copied()).join(", ")));
        neighbors.remove(node);
        for peers in neighbors.values_mut() {
            peers.remove(node);
        }
    }
    let shares = hidden.iter().filter_map(|problem| problem.message.split_once(" %")?.0.parse::<u32>().ok());
    let share = shares.max().map_or_else(|| "some".to_owned(), |percent| format!("up to {percent} %"));
    let message = format!("{share} of the probes are lost {}", paths.join("; "));
    findings.add(PROBES, [error(PACKET_LOSS, "prismnet", message, &first.fix)]);
    nodes
}

/// Only the connecting node notices a closed port. If it misses just one peer, that peer's firewall is the cause.
fn list_at_receivers(reports: &mut Vec<Report<'_>>, findings: &mut Findings) {
    let mut receivers = BTreeMap::<&str, (Vec<&str>, String)>::new();
    for report in reports.extract_if(.., |report| report.peers.len() == 1) {
        if let Some(problem) = findings.hide(&report.id) {
            let (senders, _) = receivers.entry(report.peers[0]).or_insert_with(|| (Vec::new(), problem.fix));
            senders.push(report.node);
        }
    }
    for (receiver, (senders, fix)) in receivers {
        let message = format!(
            "its ephemeral TCP ports are closed to {}, so moves and replicas cannot connect",
            senders.join(", ")
        );
        findings.add(PROBES, [error(REPLICA_PORTS, &format!("prismnet/{receiver}"), message, &fix)]);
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
