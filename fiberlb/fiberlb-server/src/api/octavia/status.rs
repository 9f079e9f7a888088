//! Octavia's provisioning and operating statuses. Pure.
//!
//! `provisioning_status` says whether the machines work by the last change: ACTIVE, or PENDING_CREATE and PENDING_UPDATE until they do. That
//! does not last: who has not followed after a minute is taken for gone. Then it is ERROR if nobody has, and ACTIVE if somebody has.
//!
//! `operating_status` says how it works: what machines report of members, and what follows from that for pools and load balancers.

use std::net::SocketAddr;

use metadata_store::Version;
use photon_records::unix_ms;
use uuid::Uuid;

use crate::{
    editor::Stored,
    metadata::records::{ListenerRecord, MachineRecord, MemberRecord, Remark, Stamp},
    status::{Branch, MachineRecords, Tree},
};

/// How long machines have to follow a change.
const FOLLOWED_WITHIN_MS: u64 = 60_000;

/// A load balancer with all that it has, and what the machines say of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResourceStatus<'a> {
    pub(super) tree: &'a Tree,
    machines: &'a MachineRecords,
    now_unix_ms: u64,
}

/// Whether something is as it is wanted, and how it works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Statuses {
    pub(super) provisioning: &'static str,
    pub(super) operating: &'static str,
}

/// A member, as the list of its pool has it.
pub(super) type ScopedStatuses = (SocketAddr, Version, MemberRecord);

impl<'a> ResourceStatus<'a> {
    pub(super) fn new(tree: &'a Tree, machines: &'a MachineRecords) -> Self {
        Self { tree, machines, now_unix_ms: unix_ms() }
    }

    /// A change of anything that it has is one of the load balancer.
    pub(super) fn balancer(self) -> Statuses {
        let Tree { balancer, listeners, pools } = self.tree;
        let members = pools.iter().flat_map(|branch| &branch.members);
        let changes = listeners.iter().map(|listener| (listener.version, &listener.record.stamp));
        let changes =
            changes.chain(pools.iter().map(|branch| (branch.pool.version, &branch.pool.record.stamp)));
        let changes = changes.chain(members.map(|(_, version, member)| (*version, &member.stamp)));
        let own = (balancer.version, &balancer.record.stamp);
        let (version, stamp) =
            changes.fold(own, |last, change| if change.0 > last.0 { change } else { last });
        Statuses { provisioning: self.provisioning(version, stamp), operating: self.working() }
    }

    pub(super) fn listener(self, listener: &Stored<ListenerRecord>) -> Statuses {
        let is_wanted = self.tree.balancer.record.is_enabled && listener.record.is_enabled;
        let told = self.told(listener.version, listener.id, |machine| &machine.listeners);
        let operating = match told {
            _ if !is_wanted => "OFFLINE",
            None => "OFFLINE",
            Some((_, 0)) => "ONLINE",
            // An address of its own is on one machine, and the others say so.
            Some((machines, down)) if down < machines && self.tree.balancer.record.address.is_some() => {
                "ONLINE"
            }
            Some((machines, down)) if down < machines => "DEGRADED",
            Some(_) => "ERROR",
        };
        Statuses { provisioning: self.provisioning(listener.version, &listener.record.stamp), operating }
    }

    pub(super) fn pool(self, branch: &Branch) -> Statuses {
        let Branch { pool, members } = branch;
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

    pub(super) fn member(self, branch: &Branch, (_, version, member): &ScopedStatuses) -> Statuses {
        let told = self.told(*version, member.id, |machine| &machine.members);
        let operating = match told {
            _ if !member.is_enabled || !self.is_used(branch) => "OFFLINE",
            None => "OFFLINE",
            Some(_) if member.weight == 0 => "DRAINING",
            Some((machines, down)) if down == machines => "ERROR",
            Some(_) if branch.pool.record.checked_by().is_none() => "NO_MONITOR",
            Some(_) => "ONLINE",
        };
        Statuses { provisioning: self.provisioning(*version, &member.stamp), operating }
    }

    /// Of the pool's health monitor, which works for as long as it is wanted.
    pub(super) fn monitor(self, branch: &Branch) -> Statuses {
        let operating = if branch.pool.record.checked_by().is_some() { "ONLINE" } else { "OFFLINE" };
        Statuses { operating, ..self.pool(branch) }
    }

    /// Whether requests get to the pool, and somebody passes them.
    fn is_used(self, branch: &Branch) -> bool {
        let pool = branch.pool.id;
        let mut listeners = self.tree.listeners.iter().filter(|listener| listener.record.is_enabled);
        let is_wanted = self.tree.balancer.record.is_enabled && branch.pool.record.is_enabled;
        is_wanted
            && !self.machines.is_empty()
            && listeners.any(|listener| listener.record.pools().contains(&pool))
    }

    /// How the load balancer works as a whole.
    fn working(self) -> &'static str {
        if !self.tree.balancer.record.is_enabled || self.machines.is_empty() {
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
        let (followed, behind): (Vec<_>, Vec<_>) =
            self.machines.values().partition(|machine| machine.version >= version);
        let is_over = self.now_unix_ms.saturating_sub(stamp.updated_unix_ms) > FOLLOWED_WITHIN_MS;
        match (behind.is_empty(), is_over) {
            (true, _) => "ACTIVE",
            (false, true) if followed.is_empty() => "ERROR",
            (false, true) => "ACTIVE",
            (false, false) if stamp.created_unix_ms == stamp.updated_unix_ms => "PENDING_CREATE",
            (false, false) => "PENDING_UPDATE",
        }
    }

    /// How many machines know of something at a version, and at how many of them it fails. `None`: nobody does.
    fn told(
        self,
        version: Version,
        id: Uuid,
        remarks: impl Fn(&MachineRecord) -> &Vec<Remark>,
    ) -> Option<(usize, usize)> {
        let mut machines = (0, 0);
        for machine in self.machines.values().filter(|machine| machine.version >= version) {
            let is_down = remarks(machine).iter().any(|remark| remark.is_down && remark.ids.contains(&id));
            machines = (machines.0 + 1, machines.1 + usize::from(is_down));
        }
        (machines.0 > 0).then_some(machines)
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

    /// A load balancer with a listener, and a pool of two members, which are checked.
    fn tree() -> Tree {
        let balancer = stored(examples::balancer());
        let mut pool = stored(examples::pool(balancer.id));
        let about = Default::default();
        let check = CheckRecord::Tcp;
        pool.record.monitor =
            Some(MonitorRecord { interval_ms: 1, timeout_ms: 1, rise: 1, fall: 1, check, about });
        let listeners = vec![stored(examples::listener(balancer.id, 80, Some(pool.id)))];
        let member = |address: &str| (address.parse().unwrap(), Version(5), examples::member());
        let members = vec![member("10.0.0.5:80"), member("10.0.0.6:80")];
        Tree { balancer, listeners, pools: vec![Branch { pool, members }] }
    }

    fn machine(version: u64, down: &[Uuid]) -> MachineRecord {
        let ids = down.iter().copied().collect();
        let down = Remark { is_down: true, message: "down".to_owned(), ids, ..Remark::default() };
        MachineRecord { version: Version(version), members: vec![down], ..MachineRecord::default() }
    }

    /// Of the load balancer, its listener, its pool and the first member.
    fn operating(tree: &Tree, machines: &[MachineRecord]) -> [&'static str; 4] {
        let machines = machines.iter().enumerate();
        let machines = machines.map(|(number, machine)| (number.to_string(), machine.clone())).collect();
        let (standing, branch) = (ResourceStatus::new(tree, &machines), &tree.pools[0]);
        let (listener, pool) = (standing.listener(&tree.listeners[0]), standing.pool(branch));
        let member = standing.member(branch, &branch.members[0]);
        [standing.balancer(), listener, pool, member].map(|statuses| statuses.operating)
    }

    #[test]
    fn members_decide_how_their_load_balancer_works() {
        let mut tree = tree();
        let [one, two] = [0, 1].map(|number: usize| tree.pools[0].members[number].2.id);
        assert_eq!(operating(&tree, &[]), ["OFFLINE"; 4], "nobody balances load");
        assert_eq!(operating(&tree, &[machine(5, &[])]), ["ONLINE"; 4]);
        assert_eq!(operating(&tree, &[machine(5, &[one])]), ["DEGRADED", "ONLINE", "DEGRADED", "ERROR"]);
        assert_eq!(operating(&tree, &[machine(5, &[one, two])]), ["ERROR", "ONLINE", "ERROR", "ERROR"]);
        let halves = [machine(5, &[one]), machine(5, &[])];
        assert_eq!(operating(&tree, &halves), ["ONLINE"; 4], "one machine reaches it");
        tree.pools[0].members[0].2.weight = 0;
        assert_eq!(operating(&tree, &[machine(5, &[])])[3], "DRAINING");
        tree.pools[0].members[0].2.weight = 1;
        tree.pools[0].pool.record.monitor = None;
        assert_eq!(operating(&tree, &[machine(5, &[])])[3], "NO_MONITOR");
        tree.listeners[0].record.pool = None;
        assert_eq!(operating(&tree, &[machine(5, &[])]), ["ONLINE", "ONLINE", "OFFLINE", "OFFLINE"]);
        tree.balancer.record.is_enabled = false;
        assert_eq!(operating(&tree, &[machine(5, &[])]), ["OFFLINE"; 4]);
    }

    #[test]
    fn change_is_pending_until_the_machines_follow_and_not_for_ever() {
        let mut tree = tree();
        let provisioning = |tree: &Tree, versions: &[u64], now_unix_ms| {
            let machines =
                versions.iter().map(|version| (version.to_string(), machine(*version, &[]))).collect();
            ResourceStatus { tree, machines: &machines, now_unix_ms }.balancer().provisioning
        };
        assert_eq!(provisioning(&tree, &[], 0), "ACTIVE", "there is nobody to wait for");
        assert_eq!(provisioning(&tree, &[4, 5], 0), "PENDING_CREATE");
        tree.pools[0].members[1].1 = Version(6);
        tree.pools[0].members[1].2.stamp.updated_unix_ms = 1;
        assert_eq!(provisioning(&tree, &[5, 6], 0), "PENDING_UPDATE");
        assert_eq!(provisioning(&tree, &[6, 7], 0), "ACTIVE");
        let later = 1 + FOLLOWED_WITHIN_MS + 1;
        assert_eq!(provisioning(&tree, &[5, 6], later), "ACTIVE", "one of them is gone");
        assert_eq!(provisioning(&tree, &[5], later), "ERROR");
    }
}
