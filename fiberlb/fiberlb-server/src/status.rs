//! Explains the operating status of listeners and members on a node. Pure.

use std::{collections::BTreeMap, net::SocketAddr};

use metadata_store::Version;
use uuid::Uuid;

use crate::{
    editor::Stored,
    metadata::records::{
        BalancerRecord, ListenerProtocol, ListenerRecord, MachineRecord, MemberRecord, PoolRecord, Remark,
    },
};

const OLDER: &str = "this node has not applied the latest change yet";
const UNKNOWN: &str = "unknown: the node's status report is truncated";

/// A load balancer with all that it has.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) balancer: Stored<BalancerRecord>,
    pub(crate) listeners: Vec<Stored<ListenerRecord>>,
    pub(crate) pools: Vec<Branch>,
}

/// A pool with its members.
#[derive(Debug)]
pub(crate) struct Branch {
    pub(crate) pool: Stored<PoolRecord>,
    pub(crate) members: Vec<(SocketAddr, Version, MemberRecord)>,
}

/// What some machines say of the same thing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) gets_traffic: bool,
    pub(crate) message: String,
    pub(crate) machines: Vec<String>,
}

/// What all machines are, by their names.
pub(crate) type MachineRecords = BTreeMap<String, MachineRecord>;

/// Whether there is traffic, and why or why not.
type Reason = (bool, String);

impl Tree {
    /// What the machines say of a listener.
    pub(crate) fn of_listener(
        &self,
        listener: &Stored<ListenerRecord>,
        machines: &MachineRecords,
    ) -> Vec<Finding> {
        let newest = self.balancer.version.max(listener.version);
        let wanted = if self.balancer.record.is_enabled {
            if listener.record.is_enabled { Ok(()) } else { Err("disabled") }
        } else {
            Err("the load balancer is disabled")
        };
        gather(machines, |machine| match (wanted, said(&machine.listeners, listener.id)) {
            (Err(why), _) => (false, why.to_owned()),
            _ if machine.version < newest => (false, OLDER.to_owned()),
            (_, Some(reason)) => reason,
            _ if machine.is_partial => (true, UNKNOWN.to_owned()),
            _ if listener.record.pool.is_none() && listener.record.handling.policies.is_empty() => {
                (true, without_pool(listener.record.protocol).to_owned())
            }
            _ => (true, "listening".to_owned()),
        })
    }

    /// What the machines say of a member.
    pub(crate) fn of_member(
        &self,
        Branch { pool, .. }: &Branch,
        (_, version, member): &(SocketAddr, Version, MemberRecord),
        machines: &MachineRecords,
    ) -> Vec<Finding> {
        let listeners: Vec<&Stored<ListenerRecord>> = self.listeners_of(pool.id).collect();
        let versions = listeners.iter().map(|listener| listener.version);
        let newest = versions.fold(self.balancer.version.max(pool.version).max(*version), Version::max);
        let unwanted = self
            .unwanted(pool, member)
            .or_else(|| listeners.is_empty().then_some("no enabled listener uses the pool"));
        let is_checked = pool.record.checked_by().is_some();
        gather(machines, |machine| {
            if let Some(why) = unwanted {
                return (false, why.to_owned());
            }
            if machine.version < newest {
                return (false, OLDER.to_owned());
            }
            let is_off = |listener: &&Stored<ListenerRecord>| {
                said(&machine.listeners, listener.id).is_some_and(|(gets_traffic, _)| !gets_traffic)
            };
            if listeners.iter().all(is_off) {
                return (false, "the node serves none of the pool's listeners".to_owned());
            }
            of_machine(machine, member.id, is_checked)
        })
    }

    /// Why nobody is to send requests to a member.
    fn unwanted(&self, pool: &Stored<PoolRecord>, member: &MemberRecord) -> Option<&'static str> {
        if !self.balancer.record.is_enabled {
            Some("the load balancer is disabled")
        } else if !pool.record.is_enabled {
            Some("the pool is disabled")
        } else if !member.is_enabled {
            Some("disabled")
        } else if member.weight == 0 {
            Some("draining: weight is 0")
        } else {
            None
        }
    }

    /// Where requests for a pool come from.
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

/// What a machine that works by the newest records says of a member that is wanted.
fn of_machine(machine: &MachineRecord, member: Uuid, is_checked: bool) -> Reason {
    match said(&machine.members, member) {
        Some(reason) => reason,
        None if machine.is_partial => (true, UNKNOWN.to_owned()),
        None if is_checked => (true, "up".to_owned()),
        None => (true, "not checked, as the pool has no health monitor".to_owned()),
    }
}

/// What a machine says of one of many.
fn said(remarks: &[Remark], id: Uuid) -> Option<Reason> {
    let remark = remarks.iter().find(|remark| remark.ids.contains(&id))?;
    Some((remark.gets_traffic, remark.message.clone()))
}

/// Asks each machine, and puts those together that say the same.
fn gather(machines: &MachineRecords, ask: impl Fn(&MachineRecord) -> Reason) -> Vec<Finding> {
    let mut reasons: BTreeMap<Reason, Vec<String>> = BTreeMap::new();
    for (name, machine) in machines {
        reasons.entry(ask(machine)).or_default().push(name.clone());
    }
    let finding = |((gets_traffic, message), machines)| Finding { gets_traffic, message, machines };
    reasons.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::examples;

    fn remark(message: &str, id: Uuid) -> Vec<Remark> {
        vec![Remark { is_down: true, message: message.to_owned(), ids: [id].into(), ..Remark::default() }]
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
        Tree { balancer, listeners, pools: vec![Branch { pool, members }] }
    }

    fn machine(version: u64) -> MachineRecord {
        MachineRecord { version: Version(version), ..MachineRecord::default() }
    }

    /// What is said of the member, machine by machine.
    fn findings(tree: &Tree, machines: &MachineRecords) -> Vec<(bool, String, String)> {
        let branch = &tree.pools[0];
        let findings = tree.of_member(branch, &branch.members[0], machines).into_iter();
        findings.map(|found| (found.gets_traffic, found.message, found.machines.join(" "))).collect()
    }

    #[test]
    fn machines_that_say_the_same_are_in_one_finding() {
        let tree = tree();
        let members = remark("down: refused", tree.pools[0].members[0].2.id);
        let down = MachineRecord { members, ..machine(4) };
        let listeners = remark("the port is taken", tree.listeners[0].id);
        let deaf = MachineRecord { listeners, ..machine(4) };
        let machines = [("a", machine(4)), ("b", machine(9)), ("c", machine(3)), ("d", down), ("e", deaf)];
        let machines = machines.map(|(name, machine)| (name.to_owned(), machine)).into();
        let expected = [
            (false, "down: refused", "d"),
            (false, "the node serves none of the pool's listeners", "e"),
            (false, OLDER, "c"),
            (true, "not checked, as the pool has no health monitor", "a b"),
        ];
        let expected = expected.map(|(traffic, why, who)| (traffic, why.to_owned(), who.to_owned()));
        assert_eq!(findings(&tree, &machines), expected);
        let listener: Vec<_> = tree.of_listener(&tree.listeners[0], &machines);
        let listener: Vec<_> =
            listener.iter().map(|found| (found.message.as_str(), found.machines.join(" "))).collect();
        assert_eq!(listener, [("the port is taken", "e".to_owned()), ("listening", "a b c d".to_owned())]);
    }

    #[test]
    fn what_the_records_do_not_want_is_said_first() {
        let machines = MachineRecords::from([("a".to_owned(), machine(0))]);
        let why = |change: fn(&mut Tree)| {
            let mut tree = tree();
            change(&mut tree);
            findings(&tree, &machines).remove(0).1
        };
        assert_eq!(why(|_| {}), OLDER);
        assert!(why(|tree| tree.pools[0].members[0].2.weight = 0).starts_with("draining"));
        assert_eq!(why(|tree| tree.pools[0].members[0].2.is_enabled = false), "disabled");
        assert_eq!(why(|tree| tree.pools[0].pool.record.is_enabled = false), "the pool is disabled");
        assert_eq!(why(|tree| tree.balancer.record.is_enabled = false), "the load balancer is disabled");
        assert!(why(|tree| tree.listeners[0].record.pool = None).starts_with("no enabled listener"));
    }
}
