//! Turns the services' answers into the API's message, and describes its entries.

use std::cmp::Reverse;

use photon_checks::{Kind, Node, NodeLoss, Outcome};
use photon_join_proto::cloud::{Impact, KindImpact, NodeCheck};

const IMPACTS_MAX: usize = 10_000;
/// Each kind with its name, and the noun for one of its entries.
const KINDS: [(Kind, &str, &str); 9] = [
    (Kind::Quorum, "quorum", "store"),
    (Kind::Objects, "objects", "objects of"),
    (Kind::Images, "images", "image"),
    (Kind::Instances, "instances", "instance"),
    (Kind::Volumes, "volumes", "volume"),
    (Kind::Addresses, "addresses", "address"),
    (Kind::Sites, "sites", "site"),
    (Kind::Zones, "zones", "zone"),
    (Kind::Nodes, "nodes", "node"),
];

/// The noun for one resource of a kind.
pub(crate) fn noun(kind: Kind) -> &'static str {
    KINDS.iter().find(|(other, ..)| *other == kind).map_or("resource", |(_, _, noun)| noun)
}

fn label(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Unaffected => "unaffected",
        Outcome::FailingOver => "failing_over",
        Outcome::Unavailable => "unavailable",
        Outcome::Lost => "lost",
        _ => "unknown",
    }
}

/// Whether the resource is known to work, at the latest after a failover.
pub fn works(impact: &Impact) -> bool {
    [Outcome::Unaffected, Outcome::FailingOver].map(label).contains(&impact.outcome.as_str())
}

/// Whether the service could not tell.
pub fn is_unknown(impact: &Impact) -> bool {
    impact.outcome == label(Outcome::Unknown)
}

/// Whether the nodes have the resource's only data.
pub fn is_lost(impact: &Impact) -> bool {
    impact.outcome == label(Outcome::Lost)
}

/// Describes an impact in one line, such as `instance shop/db: lost (its disk is only on n2)`.
pub fn describe(impact: &Impact) -> String {
    let Impact { kind, outcome, project, id, name, reason, .. } = impact;
    let noun = KINDS.iter().find(|(_, name, _)| name == kind).map_or("resource", |(_, _, noun)| noun);
    let subject = if name.is_empty() {
        kind.clone()
    } else if id.is_empty() {
        name.clone()
    } else if project.is_empty() {
        format!("{noun} {name}")
    } else {
        format!("{noun} {project}/{name}")
    };
    format!("{subject}: {} ({reason})", outcome.replace('_', " ")).replace(char::is_control, " ")
}

pub(super) fn summarize(loss: NodeLoss) -> NodeCheck {
    let NodeLoss { nodes, earlier: mut impacts, .. } = loss;
    impacts.retain(|impact| impact.outcome() != Outcome::Unaffected);
    // A newer service may use an outcome that this version does not know.
    for impact in impacts.iter_mut().filter(|impact| impact.outcome() == Outcome::Unspecified) {
        impact.set_outcome(Outcome::Unknown);
    }
    let kinds = KINDS.map(|(kind, name, _)| {
        let of_kind = impacts.iter().filter(|impact| impact.kind() == kind);
        let worst = of_kind.clone().map(photon_checks::Impact::outcome).max();
        KindImpact {
            kind: name.to_owned(),
            outcome: label(worst.unwrap_or(Outcome::Unaffected)).to_owned(),
            count: u32::try_from(of_kind.count()).unwrap_or(u32::MAX),
        }
    });
    // Truncation must not drop what lowers the tolerance.
    impacts.sort_by_cached_key(|impact| {
        let severity = (impact.outcome().works(), impact.is_expected, Reverse(impact.outcome()));
        (severity, impact.kind, impact.project.clone(), impact.name.clone())
    });
    let names =
        |select: fn(&&Node) -> bool| nodes.iter().filter(select).map(|node| node.name.clone()).collect();
    NodeCheck {
        nodes: names(|node| node.is_lost),
        absent_nodes: names(|node| node.is_absent && !node.is_lost),
        is_safe: impacts.iter().all(|impact| impact.outcome().works()),
        // The lost nodes are listed only if they would not return.
        kinds: kinds.into_iter().filter(|kind| kind.kind != "nodes" || kind.count > 0).collect(),
        impacts: impacts.into_iter().take(IMPACTS_MAX).map(to_api).collect(),
    }
}

fn to_api(impact: photon_checks::Impact) -> Impact {
    let kind = KINDS.iter().find(|(kind, ..)| *kind == impact.kind()).map_or("other", |(_, name, _)| name);
    Impact {
        kind: kind.to_owned(),
        outcome: label(impact.outcome()).to_owned(),
        name: if impact.name.is_empty() { impact.id.clone() } else { impact.name },
        project: impact.project,
        id: impact.id,
        reason: impact.reason,
        is_expected: impact.is_expected,
    }
}
