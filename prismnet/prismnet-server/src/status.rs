//! Explains a port's status on each node. Pure.

use std::collections::BTreeMap;

use metadata_store::Version;
use uuid::Uuid;

use crate::{
    editor::Stored,
    metadata::{
        owners,
        records::{MachineRecord, NetworkRecord, PortRecord},
    },
};

const ABSENT: &str = "it is plugged in on this node, which is down";
const OLDER: &str = "this node has not applied the latest change yet";

/// What all machines are, by their names.
pub(crate) type MachineRecords = BTreeMap<String, MachineRecord>;

/// What decides whether a port works, beside the machines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) port: Uuid,
    /// Of the last change of the port or its network.
    pub(crate) version: Version,
    pub(crate) is_enabled: bool,
    pub(crate) is_network_enabled: bool,
    /// Where it is plugged in.
    pub(crate) machine: Option<&'a str>,
    /// It belongs to a router, a floating IP or a load balancer.
    pub(crate) is_everywhere: bool,
}

/// How a port does, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PortHealth {
    /// It does not work somewhere, or is not to work.
    Down,
    /// Some machines do not work by the last change yet.
    Behind,
    /// It works wherever it has to.
    Well,
}

/// What some machines say of the same port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) is_well: bool,
    pub(crate) message: String,
    pub(crate) machines: Vec<String>,
}

/// How a port does at a machine, and why.
type Reason<'a> = (PortHealth, &'a str);

impl<'a> Subject<'a> {
    pub(crate) fn new(port: &'a Stored<PortRecord>, network: &Stored<NetworkRecord>) -> Self {
        Self {
            port: port.id,
            version: port.version.max(network.version),
            is_enabled: port.record.is_enabled,
            is_network_enabled: network.record.is_enabled,
            machine: port.record.binding.as_ref().map(|binding| binding.machine.as_str()),
            is_everywhere: port.record.alias.is_some()
                || owners::ALL.contains(&port.record.device_owner.as_str()),
        }
    }

    /// How it does altogether.
    pub(crate) fn standing(self, machines: &MachineRecords) -> PortHealth {
        // Where there are no machines, nothing is wrong with what is on all of them.
        let without_machines = if self.unwanted().is_some() { PortHealth::Down } else { PortHealth::Well };
        self.reasons(machines).map(|(_, (standing, _))| standing).min().unwrap_or(without_machines)
    }

    /// What the machines make of it. Those that say the same are in one finding, and first come those where it does not work.
    pub(crate) fn findings(self, machines: &MachineRecords) -> Vec<Finding> {
        let mut found: BTreeMap<Reason<'_>, Vec<String>> = BTreeMap::new();
        for (name, reason) in self.reasons(machines) {
            found.entry(reason).or_default().push(name.to_owned());
        }
        let findings = found.into_iter().map(|((standing, message), machines)| Finding {
            is_well: standing == PortHealth::Well,
            message: message.to_owned(),
            machines,
        });
        findings.collect()
    }

    /// What each machine that counts makes of it, by its name.
    fn reasons(self, machines: &'a MachineRecords) -> impl Iterator<Item = (&'a str, Reason<'a>)> {
        let unwanted: Option<Reason<'a>> = self.unwanted().map(|why| (PortHealth::Down, why));
        let there = machines
            .iter()
            .map(move |(name, machine)| (name.as_str(), unwanted.unwrap_or_else(|| self.at(name, machine))));
        // It may be plugged in at a machine that is dead, or was never there.
        let absent = self.machine.filter(|name| !machines.contains_key(*name));
        there.chain(absent.map(|name| (name, unwanted.unwrap_or((PortHealth::Down, ABSENT)))))
    }

    /// What a machine makes of it if it is wanted.
    fn at(self, name: &str, machine: &'a MachineRecord) -> Reason<'a> {
        let failure = machine.failures.iter().find(|failure| failure.ports.contains(&self.port));
        match (failure, self.machine) {
            _ if machine.version < self.version => (PortHealth::Behind, OLDER),
            (Some(failure), _) => (PortHealth::Down, failure.message.as_str()),
            (None, None) => (PortHealth::Well, "routers, floating IPs and load balancers are on all nodes"),
            (None, Some(place)) if place == name => (PortHealth::Well, "it is plugged in there"),
            (None, Some(_)) => (PortHealth::Well, "the node sends it packets"),
        }
    }

    /// Why nobody gets packets of it, whatever the machines do.
    fn unwanted(self) -> Option<&'static str> {
        if !self.is_network_enabled {
            Some("its network is disabled")
        } else if !self.is_enabled {
            Some("it is disabled")
        } else if self.machine.is_none() && !self.is_everywhere {
            Some("it is not plugged in")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prismnet_fabric::Mac;

    use super::*;
    use crate::metadata::records::{BindingRecord, FailureRecord, Notes, PlugRecord, Stamp};

    fn stored<E>(record: E, version: u64) -> Stored<E> {
        Stored { project: "shop".to_owned(), id: Uuid::now_v7(), version: Version(version), record }
    }

    fn network() -> Stored<NetworkRecord> {
        let record = NetworkRecord {
            allowed_projects: None,
            has_hosts: false,
            has_nat: false,
            name: "office".to_owned(),
            description: String::new(),
            is_enabled: true,
            vni: 7,
            mtu: 1_400,
            is_shared: false,
            is_external: false,
            physical: None,
            guards_ports: true,
            dns_domain: String::new(),
            is_unrecorded: false,
            stamp: Stamp::default(),
            notes: Notes::default(),
        };
        stored(record, 1)
    }

    /// A port that is plugged in at a machine.
    fn port(machine: &str) -> Stored<PortRecord> {
        let plug = PlugRecord::Tap { device: None, user: 0 };
        let record = PortRecord {
            bandwidth_mbps: None,
            alias: None,
            claims: [].into(),
            network: Uuid::now_v7(),
            name: String::new(),
            description: String::new(),
            is_enabled: true,
            mac: Mac([0x0a, 0x50, 0x4e, 0, 0, 9]),
            addresses: Vec::new(),
            is_guarded: true,
            groups: BTreeSet::new(),
            pairs: Vec::new(),
            device_id: String::new(),
            device_owner: String::new(),
            binding: Some(BindingRecord { machine: machine.to_owned(), plug }),
            dns_name: String::new(),
            stamp: Stamp::default(),
            notes: Notes::default(),
        };
        stored(record, 4)
    }

    fn machines<const N: usize>(versions: [(&str, u64); N]) -> MachineRecords {
        let machine = |version| MachineRecord { version: Version(version), ..MachineRecord::default() };
        versions.map(|(name, version)| (name.to_owned(), machine(version))).into()
    }

    /// What is said, and by whom.
    fn said(findings: &[Finding]) -> Vec<(bool, &str, String)> {
        let said =
            findings.iter().map(|found| (found.is_well, found.message.as_str(), found.machines.join(" ")));
        said.collect()
    }

    #[test]
    fn machines_that_say_the_same_are_in_one_finding() {
        let (network, port) = (network(), port("b"));
        let mut machines = machines([("a", 4), ("b", 9), ("c", 3), ("d", 4)]);
        let subject = Subject::new(&port, &network);
        let findings = subject.findings(&machines);
        let expected = [
            (false, OLDER, "c".to_owned()),
            (true, "it is plugged in there", "b".to_owned()),
            (true, "the node sends it packets", "a d".to_owned()),
        ];
        assert_eq!(said(&findings), expected);
        assert_eq!(subject.standing(&machines), PortHealth::Behind);

        machines.remove("c");
        assert_eq!(subject.standing(&machines), PortHealth::Well);
        let failure =
            FailureRecord { message: "there is no such namespace".to_owned(), ports: [port.id].into() };
        machines.get_mut("b").unwrap().failures.push(failure);
        let findings = subject.findings(&machines);
        assert_eq!(said(&findings)[0], (false, "there is no such namespace", "b".to_owned()));
        machines.remove("b");
        let findings = subject.findings(&machines);
        assert_eq!(said(&findings)[0], (false, ABSENT, "b".to_owned()));
        assert_eq!(subject.standing(&machines), PortHealth::Down);
    }

    #[test]
    fn what_the_records_do_not_want_is_said_first() {
        let machines = machines([("a", 0)]);
        let why = |change: fn(&mut NetworkRecord, &mut PortRecord)| {
            let (mut network, mut port) = (network(), port("a"));
            change(&mut network.record, &mut port.record);
            Subject::new(&port, &network).findings(&machines).remove(0).message
        };
        assert_eq!(why(|_, _| {}), OLDER);
        assert_eq!(why(|_, port| port.binding = None), "it is not plugged in");
        assert_eq!(why(|_, port| port.is_enabled = false), "it is disabled");
        assert_eq!(why(|network, _| network.is_enabled = false), "its network is disabled");
    }

    #[test]
    fn what_routers_have_is_on_all_machines() {
        let (network, mut port) = (network(), port("a"));
        port.record.binding = None;
        let standing = |port: &Stored<PortRecord>, machines: &MachineRecords| {
            Subject::new(port, &network).standing(machines)
        };
        let none = MachineRecords::new();
        assert_eq!(standing(&port, &none), PortHealth::Down);
        owners::INTERFACE.clone_into(&mut port.record.device_owner);
        assert_eq!(standing(&port, &none), PortHealth::Well);
        assert_eq!(standing(&port, &machines([("a", 4), ("b", 3)])), PortHealth::Behind);
    }
}
