//! Answers whether an instance could start on another node if its own failed now. This module does no I/O.
//!
//! Each instance that fails over has a *standby node*, which holds its replicas and is named in its own node's
//! reservations. A standby node keeps enough free for the instances of any one other node. That only restricts
//! later placements, so the answer can change, and the instance's node then chooses again.

mod targets;

use std::collections::{BTreeMap, BTreeSet};

use plasmavmc_placement::{Machine, PlacementRequest, Resources, place, place_with_pools};
use uuid::Uuid;

pub(crate) use self::targets::{FailoverTargets, can_fail_over, survives_failover};
use crate::{
    hosts::{
        Host, add_compute, check_node, copy_fault, pool_demands, pool_fault, standby_demands, total_reserved,
    },
    metadata::records::{GroupRecord, InstanceRecord, ReservedRecord, VolumeRecord},
    planted,
    quota::gib,
};

/// What a failover of an instance would do now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Protection {
    /// It would start on this node.
    Protected(String),
    /// This node can take it, but lacks its data or is not recorded as its standby node yet.
    Pending(String),
    /// It would stay down, for this reason.
    Unprotected(String),
}

/// Whether an instance's replicas may be given up for ones on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relocation {
    /// Only a running guest can fill a new replica.
    Never,
    /// A node that is down or cordoned is waited for, because it needs only the changes when it returns.
    FromLiveNodes,
    Always,
    /// The copies keep failing although their node looks suitable, so any other is preferred.
    Preferred,
}

impl Relocation {
    pub(crate) fn for_guest(is_running: bool) -> Self {
        if is_running { Self::FromLiveNodes } else { Self::Never }
    }
}

/// An instance, and everything that its failover depends on.
#[derive(Debug)]
pub(crate) struct Failover<'a> {
    pub(crate) id: Uuid,
    pub(crate) record: &'a InstanceRecord,
    pub(crate) volumes: Vec<(Uuid, &'a VolumeRecord)>,
    pub(crate) group: Option<&'a GroupRecord>,
    /// The reservations of the instance's node.
    pub(crate) source: &'a ReservedRecord,
    pub(crate) hosts: &'a BTreeMap<String, Host>,
}

impl Failover<'_> {
    pub(crate) fn protection(&self, relocation: Relocation) -> Protection {
        if !self.record.is_leased {
            return Protection::Unprotected("not restarted since its failover was enabled".to_owned());
        }
        let destination = self.record.destination.as_ref();
        let node = match destination {
            // The destination has a reservation, so a failover completes the move.
            Some(node) if self.is_alive(node) => Ok(node.clone()),
            Some(node) => Err(format!("it is moving to node {node}, which is down")),
            None => self.standby_node(relocation),
        };
        match node {
            Ok(node) => {
                let is_reserved = destination.or_else(|| self.source.standby.get(&self.id)) == Some(&node);
                let has_data = self.has_good_replicas(&node);
                if is_reserved && has_data { Protection::Protected(node) } else { Protection::Pending(node) }
            }
            Err(reason) => Protection::Unprotected(reason),
        }
    }

    /// Returns the node that should stand by, or why there is none. A suitable current one is kept.
    pub(crate) fn standby_node(&self, relocation: Relocation) -> Result<String, String> {
        let question = Question::new(self);
        let replica_nodes: BTreeSet<&String> =
            self.volumes_with_data().filter_map(|volume| volume.twin.as_ref()).collect();
        let has_all_replicas = |node: &&String| replica_nodes.iter().all(|other| other == node);
        let mut current = replica_nodes.iter().copied().chain(self.source.standby.get(&self.id));
        let is_allowed = |node: &&String| relocation != Relocation::Never || has_all_replicas(node);
        let waits = matches!(relocation, Relocation::Never | Relocation::FromLiveNodes);
        let reason_to_wait = replica_nodes.iter().find_map(|node| self.reason_to_wait_for(node));
        if let Some(reason) = reason_to_wait.filter(|_| waits) {
            return Err(reason);
        }
        if relocation == Relocation::Preferred
            && let Ok(node) = question.choose(&replica_nodes)
        {
            return Ok(node);
        }
        if let Some(node) = current.find(|node| is_allowed(node) && question.check(node).is_ok()) {
            return Ok(node.clone());
        }
        if let Some(node) = replica_nodes.first().filter(|_| relocation == Relocation::Never) {
            let reason =
                question.check(node).err().unwrap_or_else(|| "they are on different nodes".to_owned());
            return Err(format!("its replicas move only while it runs, and {reason}"));
        }
        question.choose(&BTreeSet::new())
    }

    /// Whether the records already name `node` for the instance and all of its replicas.
    pub(crate) fn is_assigned_to(&self, node: &str) -> bool {
        self.source.standby.get(&self.id).is_some_and(|current| current == node)
            && self.volumes_with_data().all(|volume| volume.twin.as_deref() == Some(node))
    }

    /// Returns the volumes that would lose a usable replica in sync if `node` became the standby node.
    pub(crate) fn replicas_given_up_for(&self, node: &str) -> Vec<Uuid> {
        let is_given_up = |id: Uuid, volume: &VolumeRecord| {
            let mut others = volume.copies.iter().filter(|other| *other != node);
            others.any(|other| {
                let host = self.hosts.get(other);
                host.is_some_and(|host| {
                    !copy_fault(other, &host.record, id, volume).is_some_and(|fault| fault.is_fatal())
                })
            })
        };
        self.volumes.iter().filter(|(id, volume)| is_given_up(*id, volume)).map(|(id, _)| *id).collect()
    }

    fn has_good_replicas(&self, node: &str) -> bool {
        let Some(host) = self.hosts.get(node) else { return false };
        let mut volumes = self.volumes.iter().filter(|(_, volume)| volume.machine.is_some());
        volumes.all(|(id, volume)| {
            volume.copies.contains(node) && copy_fault(node, &host.record, *id, volume).is_none()
        })
    }

    /// Returns why a node with replicas cannot stand by now, if that is expected to pass.
    fn reason_to_wait_for(&self, node: &str) -> Option<String> {
        let host = self.hosts.get(node)?;
        if host.is_dead {
            return Some(format!("its replicas' node {node} is down"));
        }
        let faults =
            self.volumes_with_data().filter_map(|volume| pool_fault(node, &host.record, &volume.pool));
        if let Some(fault) = faults.max_by_key(|fault| fault.is_lasting) {
            return (!fault.is_lasting).then_some(fault.reason);
        }
        let has_failed_rehearsal = host.record.rehearsal.obstacle.is_some() || is_avoided(host);
        if has_failed_rehearsal
            && !host.is_drained
            && let Err(reason) = check_node(self.record, &host.record)
        {
            return Some(format!("{node} cannot run it: {reason}"));
        }
        let is_waited_for = scheduler_view(host).is_cordoned && !host.is_drained;
        is_waited_for.then(|| format!("its replicas' node {node} is cordoned"))
    }

    fn volumes_with_data(&self) -> impl Iterator<Item = &VolumeRecord> {
        self.volumes.iter().map(|(_, volume)| *volume).filter(|volume| volume.machine.is_some())
    }

    fn is_alive(&self, node: &str) -> bool {
        self.hosts.get(node).is_some_and(|host| !host.is_dead)
    }
}

/// Returns a failed node's instances. Those with a standby node come first, so that no other takes their capacity.
pub(crate) fn recovery_order(source: &ReservedRecord) -> Vec<Uuid> {
    let mut instances: Vec<Uuid> = source.instances.keys().copied().collect();
    instances.sort_by_key(|id| !source.standby.contains_key(id));
    instances
}

/// Returns where the other members of an instance's group are once its node has failed.
pub(crate) fn members_after_failure(
    group: &GroupRecord,
    (id, failed_node): (Uuid, &str),
    standby: &BTreeMap<Uuid, String>,
) -> BTreeMap<Uuid, String> {
    let others = group.members.iter().filter(|(member, _)| **member != id);
    let locate = |(member, node): (&Uuid, &String)| {
        let node = if node == failed_node { standby.get(member)? } else { node };
        Some((*member, node.clone()))
    };
    others.filter_map(locate).collect()
}

fn is_avoided(host: &Host) -> bool {
    host.record.rehearsal.avoidance.is_some()
}

/// Returns a node as the scheduler sees it.
pub(crate) fn scheduler_view(host: &Host) -> Machine {
    Machine {
        zone: host.record.zone.clone(),
        capacity: host.record.capacity,
        reserved: host.reserved,
        is_cordoned: host.is_cordoned && !planted::has("standby-ignores-cordon"),
        is_dead: host.is_dead,
    }
}

/// The scheduler's input, with the failed node's other instances already on their standby nodes.
struct Question<'a> {
    failover: &'a Failover<'a>,
    nodes: BTreeMap<String, Machine>,
    members: BTreeMap<Uuid, String>,
    compute: Resources,
}

impl<'a> Question<'a> {
    fn new(failover: &'a Failover<'a>) -> Self {
        let Failover { id, record, group, source, hosts, .. } = *failover;
        let reservations_of = |node: &str| hosts.get(node).map(|host| &*host.reservations);
        let others = standby_demands(source, Some(id), reservations_of);
        let to_machine = |(name, host): (&String, &Host)| {
            let reserved = add_compute(host.reserved, others.get(name.as_str()).copied().unwrap_or_default());
            (name.clone(), Machine { reserved, ..scheduler_view(host) })
        };
        let members = group.map(|group| members_after_failure(group, (id, &record.machine), &source.standby));
        Self {
            failover,
            nodes: hosts.iter().map(to_machine).collect(),
            members: members.unwrap_or_default(),
            compute: source.instances.get(&id).copied().unwrap_or_default(),
        }
    }

    fn request(&self) -> PlacementRequest<'_> {
        let group = self.failover.group.map(|group| group.as_rule(&self.members));
        PlacementRequest { resources: self.compute, group, ..PlacementRequest::default() }
    }

    /// Checks that a node could start the instance, has working drives, and has space for the disks that it lacks.
    fn check(&self, node: &str) -> Result<(), String> {
        let Failover { record, volumes, hosts, .. } = self.failover;
        let host = hosts.get(node).filter(|_| node != record.machine);
        let host = host.ok_or_else(|| format!("there is no node {node}"))?;
        if let Some(fault) =
            volumes.iter().find_map(|(_, volume)| pool_fault(node, &host.record, &volume.pool))
        {
            return Err(fault.reason);
        }
        let mut missing = ReservedRecord::default();
        for (id, volume) in volumes.iter().filter(|(id, _)| !host.reservations.volumes.contains_key(id)) {
            missing.volumes.insert(*id, gib(volume.size_bytes));
            if !volume.pool.is_empty() {
                missing.pools.insert(*id, volume.pool.clone());
            }
        }
        let resources = Resources { disk_gib: total_reserved(&missing).disk_gib, ..self.compute };
        let request = PlacementRequest { resources, machine: Some(node), ..self.request() };
        let demands = [(node.to_owned(), pool_demands(&host.record, &host.reservations, &missing))].into();
        place_with_pools(&self.nodes, &request, &demands, 0).map_err(|refusals| refusals.to_string())?;
        check_node(record, &host.record).map_err(|reason| format!("{node} cannot run it: {reason}"))
    }

    /// Chooses among all nodes but `avoided`. Another zone is preferred, because nodes in one zone may fail together.
    fn choose(&self, avoided: &BTreeSet<&String>) -> Result<String, String> {
        let own_node = &self.failover.record.machine;
        let mut suitable = BTreeSet::new();
        let mut reasons = Vec::new();
        for node in self.nodes.keys().filter(|node| *node != own_node && !avoided.contains(node)) {
            match self.check(node) {
                Ok(()) => drop(suitable.insert(node.clone())),
                Err(reason) => reasons.push(reason),
            }
        }
        if suitable.is_empty() {
            return Err(summarize(&reasons));
        }
        let is_preferred = |node: &String| !self.failover.hosts.get(node).is_some_and(is_avoided);
        if suitable.iter().any(is_preferred) {
            suitable.retain(is_preferred);
        }
        let zone_of = |node: &String| self.nodes.get(node).map(|node| &node.zone);
        if suitable.iter().any(|node| zone_of(node) != zone_of(own_node)) {
            suitable.retain(|node| zone_of(node) != zone_of(own_node));
        }
        // Every caller must get the same answer, so the salt is not random.
        let (_, salt) = self.failover.id.as_u64_pair();
        let request = PlacementRequest { among: Some(&suitable), ..self.request() };
        place(&self.nodes, &request, salt).map_err(|refusals| refusals.to_string())
    }
}

/// The number of nodes whose refusal is quoted.
const REASONS_MAX: usize = 3;

fn summarize(reasons: &[String]) -> String {
    let (quoted, others) = reasons.split_at(reasons.len().min(REASONS_MAX));
    match (quoted, others.len()) {
        ([], _) => "there is no other node".to_owned(),
        (_, 0) => quoted.join("; "),
        (_, count) => format!("{}; and {count} more", quoted.join("; ")),
    }
}
