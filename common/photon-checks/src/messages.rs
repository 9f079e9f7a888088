//! Constructors and queries for the generated messages.

use std::{collections::BTreeMap, net::SocketAddr};

use photon_runtime::advice;

use crate::{Fix, Impact, Kind, Node, NodeLoss, Outcome, PublicPort, ResourceProblem};

impl Outcome {
    /// Whether the resource is known to work, at the latest after a failover.
    pub fn works(self) -> bool {
        matches!(self, Self::Unaffected | Self::FailingOver)
    }
}

impl Node {
    /// Returns a node that keeps running.
    pub fn new(name: &str, address: &str) -> Self {
        Self { name: name.to_owned(), address: address.to_owned(), ..Self::default() }
    }

    /// Whether the node is lost or absent.
    pub fn is_off(&self) -> bool {
        self.is_lost || self.is_absent
    }
}

impl NodeLoss {
    /// Returns the loss of the nodes named `lost`, with all quorums intact.
    pub fn new(mut nodes: Vec<Node>, lost: &[&str]) -> Self {
        for node in &mut nodes {
            node.is_lost = lost.contains(&node.name.as_str());
        }
        Self { nodes, ..Self::default() }
    }

    /// Finds a node by its name or IP address.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name || node.address == name)
    }

    /// Whether the node with this name or IP address is one of the lost nodes.
    pub fn is_lost(&self, name: &str) -> bool {
        self.node(name).is_some_and(|node| node.is_lost)
    }

    /// Whether the node with this name or IP address is lost or absent.
    pub fn is_off(&self, name: &str) -> bool {
        self.node(name).is_some_and(Node::is_off)
    }

    /// Whether the store `flaredb` or `chainfire` keeps its quorum. True for any other backend.
    pub fn has_quorum(&self, store: &str) -> bool {
        self.stores_without_quorum.iter().all(|other| other != store)
    }

    /// Whether the service that owns this kind could not answer.
    pub fn is_unknown(&self, kind: Kind) -> bool {
        let mut groups = self.earlier.iter().filter(|impact| impact.kind() == kind && impact.id.is_empty());
        groups.any(|impact| impact.outcome() == Outcome::Unknown)
    }

    /// Indexes the earlier impacts by their references. Of several with one reference, the worst is kept.
    pub fn earlier_by_reference(&self) -> BTreeMap<&str, &Impact> {
        let mut index = BTreeMap::new();
        for impact in &self.earlier {
            for reference in &impact.references {
                let worst = index.entry(reference.as_str()).or_insert(impact);
                if impact.outcome() > worst.outcome() {
                    *worst = impact;
                }
            }
        }
        index
    }
}

impl Impact {
    /// Returns an impact without a project or an ID.
    pub fn new(kind: Kind, outcome: Outcome, name: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            outcome: outcome.into(),
            name: name.into(),
            reason: reason.into(),
            ..Self::default()
        }
    }

    /// Sets the project and the ID of the resource.
    #[must_use]
    pub fn with_ids(self, project_id: impl Into<String>, id: impl Into<String>) -> Self {
        Self { project_id: project_id.into(), id: id.into(), ..self }
    }
}

impl ResourceProblem {
    /// Returns a problem without references or causes. `fix` ends with a `photon` command.
    pub fn new(
        kind: &str,
        project_id: &str,
        name: &str,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self {
            kind: kind.to_owned(),
            project_id: project_id.to_owned(),
            name: name.to_owned(),
            message: message.into(),
            fix: fix.into(),
            ..Self::default()
        }
    }

    /// Adds the change that the text of the fix suggests, if there is one.
    #[must_use]
    pub fn with_fix(mut self, fix: impl Into<Option<advice::Fix>>) -> Self {
        self.fixes.extend(fix.into().map(|fix| Fix { kind: fix.kind, arguments: fix.arguments }));
        self
    }
}

impl PublicPort {
    /// Returns a port. `project_id` is empty for a port of the cloud.
    pub fn new(address: SocketAddr, name: &str, project_id: &str) -> Self {
        Self {
            address: address.to_string(),
            name: name.to_owned(),
            project_id: project_id.to_owned(),
            project: String::new(),
        }
    }
}
