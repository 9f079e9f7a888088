//! Decides from the nodes' reports whether a change has reached the cloud. This module does no I/O.

use photon_cluster::secrets::Version;

use super::link::Report;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Answering,
    /// It has not answered for a short time.
    Silent,
    /// It counts as switched off.
    Absent,
}

#[derive(Debug, Clone)]
pub(super) struct NodeView {
    pub(super) name: String,
    pub(super) is_voter: bool,
    pub(super) presence: Presence,
    pub(super) report: Report,
}

/// The nodes that lack a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// What the next step must wait for.
    pub(super) waiting_for: Vec<String>,
    pub(super) absent: Vec<String>,
}

impl Progress {
    /// `version` is that of the entry `id`, or `None` if the secret was never changed.
    pub(super) fn of(id: &str, version: Option<Version>, nodes: &[NodeView]) -> Self {
        let has_loaded = |node: &NodeView| node.report.loaded.get(id) == version.as_ref();
        let mut progress = Self::default();
        for node in nodes.iter().filter(|node| !has_loaded(node)) {
            let reason = match (node.presence, &node.report.obstacle) {
                (Presence::Absent, _) => {
                    progress.absent.push(node.name.clone());
                    continue;
                }
                (Presence::Silent, _) => "it does not answer",
                (Presence::Answering, Some(obstacle)) => obstacle,
                (Presence::Answering, None) if node.report.loaded.get(id) > version.as_ref() => {
                    "it has a later one"
                }
                (Presence::Answering, None) => "it has not received the change yet",
            };
            progress.waiting_for.push(format!("{}: {reason}", node.name));
        }
        if progress.waiting_for.is_empty() && !is_majority(nodes, has_loaded) {
            progress.waiting_for.push("a majority of the voters".to_owned());
        }
        progress
    }
}

/// Whether more than half of the voters meet a condition.
pub(super) fn is_majority(nodes: &[NodeView], condition: impl Fn(&NodeView) -> bool) -> bool {
    let voters = || nodes.iter().filter(|node| node.is_voter);
    2 * voters().filter(|node| condition(node)).count() > voters().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three voters and a worker. `None` stands for a node that has loaded the change.
    fn progress(nodes: [Option<Presence>; 4]) -> Progress {
        let view = |(number, presence): (u8, Option<Presence>)| {
            let loaded = presence.is_none().then(|| ("ca".to_owned(), Version::default()));
            NodeView {
                name: format!("n{number}"),
                is_voter: number <= 3,
                presence: presence.unwrap_or(Presence::Answering),
                report: Report { loaded: loaded.into_iter().collect(), obstacle: None },
            }
        };
        let views: Vec<_> = (1..).zip(nodes).map(view).collect();
        Progress::of("ca", Some(Version::default()), &views)
    }

    #[test]
    fn step_waits_for_every_node_that_may_be_running() {
        assert_eq!(progress([None; 4]), Progress::default());
        let waiting = progress([None, None, Some(Presence::Silent), Some(Presence::Answering)]).waiting_for;
        assert_eq!(waiting, ["n3: it does not answer", "n4: it has not received the change yet"]);
    }

    #[test]
    fn absent_nodes_are_named_but_only_a_majority_continues() {
        let absent = Some(Presence::Absent);
        let minority_absent = progress([None, None, absent, absent]);
        assert!(minority_absent.waiting_for.is_empty());
        assert_eq!(minority_absent.absent, ["n3", "n4"]);
        assert_eq!(progress([None, absent, absent, None]).waiting_for, ["a majority of the voters"]);
    }
}
