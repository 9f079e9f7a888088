//! Explains the operating status of listeners and members on a node. Pure.

use std::{collections::BTreeMap, net::SocketAddr};

use fiberlb_proto::v1::MemberHealth;
use metadata_store::Version;
use uuid::Uuid;

use crate::{
    editor::Stored,
    metadata::records::{
        BalancerRecord, ListenerProtocol, ListenerRecord, MemberRecord, NodeRecord, PoolRecord, StatusMessage,
    },
};

const NOT_APPLIED: &str = "this node has not applied the latest change yet";
const REPORT_TRUNCATED: &str = "unknown: the node's status report is truncated";

/// A load balancer with its listeners, pools and members.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) balancer: Stored<BalancerRecord>,
    pub(crate) listeners: Vec<Stored<ListenerRecord>>,
    pub(crate) pools: Vec<PoolTree>,
}

/// A pool with its members.
#[derive(Debug)]
pub(crate) struct PoolTree {
    pub(crate) pool: Stored<PoolRecord>,
    pub(crate) members: Vec<MemberEntry>,
}

type MemberEntry = (SocketAddr, Version, MemberRecord);

/// A status of one listener or member, and the nodes that report it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) gets_traffic: bool,
    pub(crate) message: String,
    pub(crate) nodes: Vec<String>,
}

/// The nodes' status records, by node name.
pub(crate) type NodeRecords = BTreeMap<String, NodeRecord>;

/// Whether a resource receives traffic, and an explanation.
type Reason = (bool, String);

impl Tree {
    /// Leaves out the members that have no address, which Octavia's API cannot describe.
    pub(crate) fn without_broken_members(mut self) -> Self {
        for pool in &mut self.pools {
            pool.members.retain(|(_, _, member)| !member.is_broken());
        }
        self
    }

    /// The status of a listener, grouping the nodes that agree.
    pub(crate) fn listener_findings(
        &self,
        listener: &Stored<ListenerRecord>,
        nodes: &NodeRecords,
    ) -> Vec<Finding> {
        let required_version = self.balancer.version.max(listener.version);
        let admin_state = if self.balancer.record.is_enabled {
            if listener.record.is_enabled { Ok(()) } else { Err("disabled") }
        } else {
            Err("the load balancer is disabled")
        };
        group_by_status(nodes, |node| match (admin_state, reported_status(&node.listeners, listener.id)) {
            (Err(message), _) => (false, message.to_owned()),
            _ if node.version < required_version => (false, NOT_APPLIED.to_owned()),
            (_, Some(reason)) => reason,
            _ if node.is_partial => (true, REPORT_TRUNCATED.to_owned()),
            _ if listener.record.pool.is_none() && listener.record.handling.policies.is_empty() => {
                (true, without_pool(listener.record.protocol).to_owned())
            }
            _ => (true, "listening".to_owned()),
        })
    }

    /// The status of a member, grouping the nodes that agree.
    pub(crate) fn member_findings(
        &self,
        branch: &PoolTree,
        member: &MemberEntry,
        nodes: &NodeRecords,
    ) -> Vec<Finding> {
        group_by_status(nodes, |node| self.member_on_node(branch, member, node).1)
    }

    /// A member serves if one node can use it, as the others may be unable to reach any member.
    pub(crate) fn member_health(
        &self,
        branch: &PoolTree,
        member: &MemberEntry,
        nodes: &NodeRecords,
    ) -> MemberHealth {
        let all: Vec<_> = nodes.values().map(|node| self.member_on_node(branch, member, node).0).collect();
        let ranking = [MemberHealth::Pending, MemberHealth::Healthy, MemberHealth::Failing];
        ranking.into_iter().find(|health| all.contains(health)).unwrap_or(MemberHealth::Unused)
    }

    fn member_on_node(
        &self,
        branch: &PoolTree,
        (_, version, member): &MemberEntry,
        node: &NodeRecord,
    ) -> (MemberHealth, Reason) {
        let pool = &branch.pool;
        if let Some(reason) = member.broken_reason() {
            return (MemberHealth::Failing, (false, format!("broken: {reason}")));
        }
        let unused = |message: &str| (MemberHealth::Unused, (false, message.to_owned()));
        if let Some(message) = self.disabled_reason(pool, member) {
            return unused(message);
        }
        if member.is_held_back(branch.members.iter().map(|(_, _, other)| other)) {
            return unused(&format!("drained by a deployment of {}", member.drained_by));
        }
        let listeners: Vec<&Stored<ListenerRecord>> = self.listeners_of(pool.id).collect();
        if listeners.is_empty() {
            return unused("no enabled listener uses the pool");
        }
        let versions = listeners.iter().map(|listener| listener.version);
        if node.version < versions.fold(self.balancer.version.max(pool.version).max(*version), Version::max) {
            return (MemberHealth::Pending, (false, NOT_APPLIED.to_owned()));
        }
        let is_unserved = |listener: &&Stored<ListenerRecord>| {
            reported_status(&node.listeners, listener.id).is_some_and(|(gets_traffic, _)| !gets_traffic)
        };
        if listeners.iter().all(is_unserved) {
            return unused("the node serves none of the pool's listeners");
        }
        let health = match node.members.iter().find(|remark| remark.ids.contains(&member.id)) {
            Some(remark) if remark.is_down => MemberHealth::Failing,
            Some(_) if !member.is_backup => MemberHealth::Pending,
            _ => MemberHealth::Healthy,
        };
        (health, member_status(node, member.id, pool.record.enabled_monitor().is_some()))
    }

    /// The reason why the configuration sends no traffic to a member, if any.
    fn disabled_reason(&self, pool: &Stored<PoolRecord>, member: &MemberRecord) -> Option<&'static str> {
        if !self.balancer.record.is_enabled {
            Some("the load balancer is disabled")
        } else if !pool.record.is_enabled {
            Some("the pool is disabled")
        } else if pool.record.bucket.is_some() {
            Some("the pool serves a bucket instead")
        } else if !member.is_enabled {
            Some("disabled")
        } else if member.weight == 0 {
            Some("draining: weight is 0")
        } else {
            None
        }
    }

    /// The enabled listeners that use a pool.
    fn listeners_of(&self, pool: Uuid) -> impl Iterator<Item = &Stored<ListenerRecord>> {
        let listeners = self.listeners.iter().filter(|listener| listener.record.is_enabled);
        listeners.filter(move |listener| listener.record.pools().contains(&pool))
    }
}

fn without_pool(protocol: ListenerProtocol) -> &'static str {
    match protocol {
        ListenerProtocol::Http | ListenerProtocol::TerminatedHttps => "no pool: all requests get 503",
        ListenerProtocol::Tcp => "no pool: all connections are closed",
        ListenerProtocol::Udp => "no pool: all datagrams are dropped",
        ListenerProtocol::Prometheus => "serving /metrics",
    }
}

/// The status of an enabled member on an up-to-date node.
fn member_status(node: &NodeRecord, member: Uuid, is_checked: bool) -> Reason {
    match reported_status(&node.members, member) {
        Some(reason) => reason,
        None if node.is_partial => (true, REPORT_TRUNCATED.to_owned()),
        None if is_checked => (true, "up".to_owned()),
        None => (true, "not checked, as the pool has no health monitor".to_owned()),
    }
}

/// The status that a node's remarks report for `id`.
fn reported_status(remarks: &[StatusMessage], id: Uuid) -> Option<Reason> {
    let remark = remarks.iter().find(|remark| remark.ids.contains(&id))?;
    Some((remark.gets_traffic, remark.message.clone()))
}

/// Evaluates `status_on` for each node, and groups the nodes with equal results.
fn group_by_status(nodes: &NodeRecords, status_on: impl Fn(&NodeRecord) -> Reason) -> Vec<Finding> {
    let mut reasons: BTreeMap<Reason, Vec<String>> = BTreeMap::new();
    for (name, node) in nodes {
        reasons.entry(status_on(node)).or_default().push(name.clone());
    }
    let finding = |((gets_traffic, message), nodes)| Finding { gets_traffic, message, nodes };
    reasons.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::examples;

    fn remark(message: &str, id: Uuid) -> Vec<StatusMessage> {
        vec![StatusMessage {
            is_down: true,
            message: message.to_owned(),
            ids: [id].into(),
            ..StatusMessage::default()
        }]
    }

    fn stored<E>(record: E, version: u64) -> Stored<E> {
        Stored { project: "shop".to_owned(), id: Uuid::now_v7(), version: Version(version), record }
    }

    /// A load balancer with a listener, and a pool with one member.
    fn tree() -> Tree {
        let balancer = stored(examples::balancer(), 1);
        let pool = stored(examples::pool(balancer.id), 2);
        let listeners = vec![stored(examples::listener(balancer.id, 80, Some(pool.id)), 3)];
        let members = vec![("10.0.0.5:80".parse().unwrap(), Version(4), examples::member())];
        Tree { balancer, listeners, pools: vec![PoolTree { pool, members }] }
    }

    fn node_at(version: u64) -> NodeRecord {
        NodeRecord { version: Version(version), ..NodeRecord::default() }
    }

    /// The member's findings, with their node names joined.
    fn findings(tree: &Tree, nodes: &NodeRecords) -> Vec<(bool, String, String)> {
        let pool = &tree.pools[0];
        let findings = tree.member_findings(pool, &pool.members[0], nodes).into_iter();
        findings.map(|finding| (finding.gets_traffic, finding.message, finding.nodes.join(" "))).collect()
    }

    #[test]
    fn nodes_with_same_status_share_a_finding() {
        let tree = tree();
        let members = remark("down: refused", tree.pools[0].members[0].2.id);
        let down = NodeRecord { members, ..node_at(4) };
        let listeners = remark("the port is taken", tree.listeners[0].id);
        let not_listening = NodeRecord { listeners, ..node_at(4) };
        let nodes =
            [("a", node_at(4)), ("b", node_at(9)), ("c", node_at(3)), ("d", down), ("e", not_listening)];
        let nodes = nodes.map(|(name, node)| (name.to_owned(), node)).into();
        let expected = [
            (false, "down: refused", "d"),
            (false, "the node serves none of the pool's listeners", "e"),
            (false, NOT_APPLIED, "c"),
            (true, "not checked, as the pool has no health monitor", "a b"),
        ];
        let expected = expected
            .map(|(gets_traffic, message, names)| (gets_traffic, message.to_owned(), names.to_owned()));
        assert_eq!(findings(&tree, &nodes), expected);
        let listener: Vec<_> = tree.listener_findings(&tree.listeners[0], &nodes);
        let listener: Vec<_> =
            listener.iter().map(|finding| (finding.message.as_str(), finding.nodes.join(" "))).collect();
        assert_eq!(listener, [("the port is taken", "e".to_owned()), ("listening", "a b c d".to_owned())]);
    }

    #[test]
    fn member_is_healthy_once_no_node_is_undecided_and_one_uses_it() {
        let tree = tree();
        let pool = &tree.pools[0];
        let health = |nodes: &[&NodeRecord]| {
            let nodes = nodes.iter().enumerate().map(|(index, node)| (index.to_string(), (*node).clone()));
            tree.member_health(pool, &pool.members[0], &nodes.collect())
        };
        let down = NodeRecord { members: remark("down: refused", pool.members[0].2.id), ..node_at(4) };
        let mut unchecked = down.clone();
        unchecked.members[0].is_down = false;

        assert_eq!(health(&[&node_at(4), &down]), MemberHealth::Healthy);
        assert_eq!(health(&[&node_at(4), &unchecked]), MemberHealth::Pending);
        assert_eq!(health(&[&node_at(4), &node_at(3)]), MemberHealth::Pending);
        assert_eq!(health(&[&down]), MemberHealth::Failing);
    }

    #[test]
    fn deployment_never_drains_the_last_usable_member() {
        let nodes = NodeRecords::from([("a".to_owned(), node_at(4))]);
        let mut tree = tree();
        tree.pools[0].members[0].2.drained_by = "shop".to_owned();
        let other = MemberRecord { weight: 0, ..examples::member() };
        tree.pools[0].members.push(("10.0.0.6:80".parse().unwrap(), Version(4), other));
        assert!(findings(&tree, &nodes)[0].0);

        tree.pools[0].members[1].2.weight = 1;

        assert_eq!(findings(&tree, &nodes)[0].1, "drained by a deployment of shop");
    }

    #[test]
    fn disabled_state_takes_precedence_over_node_status() {
        let nodes = NodeRecords::from([("a".to_owned(), node_at(0))]);
        let message_after = |change: fn(&mut Tree)| {
            let mut tree = tree();
            change(&mut tree);
            findings(&tree, &nodes).remove(0).1
        };
        assert_eq!(message_after(|_| {}), NOT_APPLIED);
        assert!(message_after(|tree| tree.pools[0].members[0].2.weight = 0).starts_with("draining"));
        assert_eq!(message_after(|tree| tree.pools[0].members[0].2.is_enabled = false), "disabled");
        assert_eq!(
            message_after(|tree| tree.pools[0].pool.record.is_enabled = false),
            "the pool is disabled"
        );
        assert_eq!(
            message_after(|tree| tree.balancer.record.is_enabled = false),
            "the load balancer is disabled"
        );
        assert!(
            message_after(|tree| tree.listeners[0].record.pool = None).starts_with("no enabled listener")
        );
    }
}
