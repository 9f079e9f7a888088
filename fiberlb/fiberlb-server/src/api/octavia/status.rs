//! Computes Octavia's provisioning and operating statuses. Does no I/O.
//!
//! `provisioning_status` is PENDING_CREATE or PENDING_UPDATE until all nodes have applied the last change,
//! and then ACTIVE. A node that has not applied it after a minute is presumed dead. The status then becomes
//! ACTIVE if any node has applied the change, and ERROR otherwise.
//!
//! `operating_status` is the member health that nodes report, aggregated for pools and load balancers.

use std::net::SocketAddr;

use metadata_store::Version;
use photon_records::unix_ms;
use uuid::Uuid;

use crate::{
    editor::Stored,
    metadata::records::{ListenerRecord, MemberRecord, NodeRecord, Stamp, StatusMessage},
    status::{NodeRecords, PoolTree, Tree},
};

/// How long nodes may take to apply a change.
const APPLY_TIMEOUT_MS: u64 = 60_000;

/// Computes statuses from a load balancer's resource tree and the nodes' reports.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResourceStatus<'a> {
    pub(super) tree: &'a Tree,
    nodes: &'a NodeRecords,
    now_unix_ms: u64,
}

/// A resource's `provisioning_status` and `operating_status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Statuses {
    pub(super) provisioning: &'static str,
    pub(super) operating: &'static str,
}

/// An entry in a pool's member list.
pub(super) type MemberEntry = (SocketAddr, Version, MemberRecord);

impl<'a> ResourceStatus<'a> {
    pub(super) fn new(tree: &'a Tree, nodes: &'a NodeRecords) -> Self {
        Self { tree, nodes, now_unix_ms: unix_ms() }
    }

    /// A change to any child resource counts as a change to the load balancer.
    pub(super) fn balancer(self) -> Statuses {
        let Tree { balancer, listeners, pools } = self.tree;
        let members = pools.iter().flat_map(|branch| &branch.members);
        let changes = listeners.iter().map(|listener| (listener.version, &listener.record.stamp));
        let changes =
            changes.chain(pools.iter().map(|branch| (branch.pool.version, &branch.pool.record.stamp)));
        let changes = changes.chain(members.map(|(_, version, member)| (*version, &member.stamp)));
        let balancer_change = (balancer.version, &balancer.record.stamp);
        let (version, stamp) =
            changes.fold(balancer_change, |last, change| if change.0 > last.0 { change } else { last });
        Statuses {
            provisioning: self.provisioning(version, stamp),
            operating: self.balancer_operating_status(),
        }
    }

    pub(super) fn listener(self, listener: &Stored<ListenerRecord>) -> Statuses {
        let is_enabled = self.tree.balancer.record.is_enabled && listener.record.is_enabled;
        let counts = self.count_reports(listener.version, listener.id, |node| &node.listeners);
        let operating = match counts {
            _ if !is_enabled => "OFFLINE",
            None => "OFFLINE",
            Some((_, 0)) => "ONLINE",
            // A dedicated address is held by one node, so the others report the listener as down.
            Some((nodes, down)) if down < nodes && self.tree.balancer.record.address.is_some() => "ONLINE",
            Some((nodes, down)) if down < nodes => "DEGRADED",
            Some(_) => "ERROR",
        };
        Statuses { provisioning: self.provisioning(listener.version, &listener.record.stamp), operating }
    }

    pub(super) fn pool(self, branch: &PoolTree) -> Statuses {
        let PoolTree { pool, members } = branch;
        let provisioning = self.provisioning(pool.version, &pool.record.stamp);
        if !self.is_used(branch) {
            return Statuses { provisioning, operating: "OFFLINE" };
        }
        let members = members.iter().map(|member| self.member(branch, member).operating);
        let (down, others): (Vec<_>, Vec<_>) = members
            .filter(|status| !matches!(*status, "OFFLINE" | "DRAINING"))
            .partition(|status| *status == "ERROR");
        let operating = match (down.is_empty(), others.is_empty()) {
            (true, _) => "ONLINE",
            (false, true) => "ERROR",
            (false, false) => "DEGRADED",
        };
        Statuses { provisioning, operating }
    }

    pub(super) fn member(self, branch: &PoolTree, (_, version, member): &MemberEntry) -> Statuses {
        let counts = self.count_reports(*version, member.id, |node| &node.members);
        let operating = match counts {
            _ if !member.is_enabled || !self.is_used(branch) => "OFFLINE",
            None => "OFFLINE",
            Some(_) if member.weight == 0 => "DRAINING",
            Some((nodes, down)) if down == nodes => "ERROR",
            Some(_) if branch.pool.record.enabled_monitor().is_none() => "NO_MONITOR",
            Some(_) => "ONLINE",
        };
        Statuses { provisioning: self.provisioning(*version, &member.stamp), operating }
    }

    /// Returns the statuses of the pool's health monitor, which is online whenever it is enabled.
    pub(super) fn monitor(self, branch: &PoolTree) -> Statuses {
        let operating = if branch.pool.record.enabled_monitor().is_some() { "ONLINE" } else { "OFFLINE" };
        Statuses { operating, ..self.pool(branch) }
    }

    /// True if the pool can receive traffic: it is enabled, an enabled listener uses it, and a node is live.
    fn is_used(self, branch: &PoolTree) -> bool {
        let pool = branch.pool.id;
        let mut listeners = self.tree.listeners.iter().filter(|listener| listener.record.is_enabled);
        let is_enabled = self.tree.balancer.record.is_enabled && branch.pool.record.is_enabled;
        is_enabled
            && !self.nodes.is_empty()
            && listeners.any(|listener| listener.record.pools().contains(&pool))
    }

    /// Returns the operating status of the whole load balancer.
    fn balancer_operating_status(self) -> &'static str {
        if !self.tree.balancer.record.is_enabled || self.nodes.is_empty() {
            return "OFFLINE";
        }
        let listeners = self.tree.listeners.iter().map(|listener| self.listener(listener).operating);
        let pools = self.tree.pools.iter().map(|branch| self.pool(branch).operating);
        let parts: Vec<_> = listeners.chain(pools).filter(|status| *status != "OFFLINE").collect();
        match parts.iter().all(|status| *status == "ONLINE") {
            true => "ONLINE",
            false if parts.contains(&"ERROR") => "ERROR",
            false => "DEGRADED",
        }
    }

    fn provisioning(self, version: Version, stamp: &Stamp) -> &'static str {
        let (up_to_date, lagging): (Vec<_>, Vec<_>) =
            self.nodes.values().partition(|node| node.version >= version);
        let is_timed_out = self.now_unix_ms.saturating_sub(stamp.updated_unix_ms) > APPLY_TIMEOUT_MS;
        match (lagging.is_empty(), is_timed_out) {
            (true, _) => "ACTIVE",
            (false, true) if up_to_date.is_empty() => "ERROR",
            (false, true) => "ACTIVE",
            (false, false) if stamp.created_unix_ms == stamp.updated_unix_ms => "PENDING_CREATE",
            (false, false) => "PENDING_UPDATE",
        }
    }

    /// Counts the nodes that have applied `version`, and those of them that report `id` as down. Returns
    /// `None` if no node has applied it.
    fn count_reports(
        self,
        version: Version,
        id: Uuid,
        remarks: impl Fn(&NodeRecord) -> &Vec<StatusMessage>,
    ) -> Option<(usize, usize)> {
        let mut node_count = 0;
        let mut down_count = 0;
        for node in self.nodes.values().filter(|node| node.version >= version) {
            let is_down = remarks(node).iter().any(|remark| remark.is_down && remark.ids.contains(&id));
            node_count += 1;
            down_count += usize::from(is_down);
        }
        (node_count > 0).then_some((node_count, down_count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        metadata::records::{CheckRecord, MonitorRecord},
        plan::examples,
    };

    fn stored<E>(record: E) -> Stored<E> {
        Stored { project: "shop".to_owned(), id: Uuid::now_v7(), version: Version(5), record }
    }

    /// Returns a load balancer with one listener and a health-checked pool of two members.
    fn tree() -> Tree {
        let balancer = stored(examples::balancer());
        let mut pool = stored(examples::pool(balancer.id));
        let about = Default::default();
        let check = CheckRecord::Tcp;
        pool.record.monitor =
            Some(MonitorRecord { interval_ms: 1, timeout_ms: 1, rise: 1, fall: 1, check, common: about });
        let listeners = vec![stored(examples::listener(balancer.id, 80, Some(pool.id)))];
        let member = |address: &str| (address.parse().unwrap(), Version(5), examples::member());
        let members = vec![member("10.0.0.5:80"), member("10.0.0.6:80")];
        Tree { balancer, listeners, pools: vec![PoolTree { pool, members }] }
    }

    fn node_record(version: u64, down: &[Uuid]) -> NodeRecord {
        let ids = down.iter().copied().collect();
        let down =
            StatusMessage { is_down: true, message: "down".to_owned(), ids, ..StatusMessage::default() };
        NodeRecord { version: Version(version), members: vec![down], ..NodeRecord::default() }
    }

    /// Returns the operating statuses of the load balancer, its listener, its pool and the first member.
    fn operating(tree: &Tree, nodes: &[NodeRecord]) -> [&'static str; 4] {
        let nodes = nodes.iter().enumerate();
        let nodes = nodes.map(|(number, node)| (number.to_string(), node.clone())).collect();
        let status = ResourceStatus::new(tree, &nodes);
        let branch = &tree.pools[0];
        let listener = status.listener(&tree.listeners[0]);
        let pool = status.pool(branch);
        let member = status.member(branch, &branch.members[0]);
        [status.balancer(), listener, pool, member].map(|statuses| statuses.operating)
    }

    #[test]
    fn operating_status_follows_member_health() {
        let mut tree = tree();
        let first = tree.pools[0].members[0].2.id;
        let second = tree.pools[0].members[1].2.id;
        assert_eq!(operating(&tree, &[]), ["OFFLINE"; 4], "no node is live");
        assert_eq!(operating(&tree, &[node_record(5, &[])]), ["ONLINE"; 4]);
        assert_eq!(
            operating(&tree, &[node_record(5, &[first])]),
            ["DEGRADED", "ONLINE", "DEGRADED", "ERROR"]
        );
        assert_eq!(
            operating(&tree, &[node_record(5, &[first, second])]),
            ["ERROR", "ONLINE", "ERROR", "ERROR"]
        );
        let disagreeing_nodes = [node_record(5, &[first]), node_record(5, &[])];
        assert_eq!(operating(&tree, &disagreeing_nodes), ["ONLINE"; 4], "one node reaches the member");
        tree.pools[0].members[0].2.weight = 0;
        assert_eq!(operating(&tree, &[node_record(5, &[])])[3], "DRAINING");
        tree.pools[0].members[0].2.weight = 1;
        tree.pools[0].pool.record.monitor = None;
        assert_eq!(operating(&tree, &[node_record(5, &[])])[3], "NO_MONITOR");
        tree.listeners[0].record.pool = None;
        assert_eq!(operating(&tree, &[node_record(5, &[])]), ["ONLINE", "ONLINE", "OFFLINE", "OFFLINE"]);
        tree.balancer.record.is_enabled = false;
        assert_eq!(operating(&tree, &[node_record(5, &[])]), ["OFFLINE"; 4]);
    }

    #[test]
    fn change_is_pending_until_applied_or_timed_out() {
        let mut tree = tree();
        let provisioning = |tree: &Tree, versions: &[u64], now_unix_ms| {
            let nodes =
                versions.iter().map(|version| (version.to_string(), node_record(*version, &[]))).collect();
            ResourceStatus { tree, nodes: &nodes, now_unix_ms }.balancer().provisioning
        };
        assert_eq!(provisioning(&tree, &[], 0), "ACTIVE", "no node to wait for");
        assert_eq!(provisioning(&tree, &[4, 5], 0), "PENDING_CREATE");
        tree.pools[0].members[1].1 = Version(6);
        tree.pools[0].members[1].2.stamp.updated_unix_ms = 1;
        assert_eq!(provisioning(&tree, &[5, 6], 0), "PENDING_UPDATE");
        assert_eq!(provisioning(&tree, &[6, 7], 0), "ACTIVE");
        let later = 1 + APPLY_TIMEOUT_MS + 1;
        assert_eq!(provisioning(&tree, &[5, 6], later), "ACTIVE", "the lagging node is presumed dead");
        assert_eq!(provisioning(&tree, &[5], later), "ERROR");
    }
}
