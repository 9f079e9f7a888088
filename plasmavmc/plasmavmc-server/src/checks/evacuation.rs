//! A dry run of the failover of several nodes, with the rules and the scheduler of the real one. Each instance
//! takes its capacity and its place in its group before the next is placed. This module does no I/O.

use std::{collections::BTreeMap, sync::Arc};

use photon_records::Stored;
use plasmavmc_placement::{Machine, PlacementRequest, Resources, place_with_pools};
use uuid::Uuid;

use super::records::Records;
use crate::{
    hosts::{Host, add_compute, check_node, pool_demands, total_reserved},
    metadata::records::{GroupRecord, InstanceRecord, ReservedRecord},
    standby::{FailoverTargets, can_fail_over, members_after_failure, recovery_order, scheduler_view},
};

/// Each instance's new node, or why it has none.
pub(super) type Placements = BTreeMap<Uuid, Result<String, String>>;

/// Places the instances of `failed_nodes` that may fail over. The scheduler avoids the `hosts` that are dead.
pub(super) fn evacuate(
    records: &Records,
    hosts: BTreeMap<String, Host>,
    failed_nodes: &[&String],
) -> Placements {
    let sources = failed_nodes.iter().filter_map(|node| hosts.get_key_value(*node));
    let mut pending = Vec::new();
    for (node, host) in sources {
        for id in recovery_order(&host.reservations) {
            if let Some(instance) = records.instances.get(&id)
                && instance.record.machine == *node
                && can_fail_over(&instance.record)
            {
                pending.push((instance, Arc::clone(&host.reservations)));
            }
        }
    }
    let mut evacuation = Evacuation {
        records,
        nodes: hosts.iter().map(|(name, host)| (name.clone(), scheduler_view(host))).collect(),
        hosts,
        groups: records.groups.values().map(|group| (group.id, group.record.clone())).collect(),
    };
    let mut placements = Placements::new();
    // The failover retries too: a group member that has moved can open a zone for another.
    loop {
        let count_before = pending.len();
        pending.retain(|(instance, source)| {
            let placement = evacuation.place(instance, source);
            let is_refused = placement.is_err();
            placements.insert(instance.id, placement);
            is_refused
        });
        if pending.len() == count_before {
            return placements;
        }
    }
}

struct Evacuation<'a> {
    records: &'a Records,
    hosts: BTreeMap<String, Host>,
    nodes: BTreeMap<String, Machine>,
    groups: BTreeMap<Uuid, GroupRecord>,
}

impl Evacuation<'_> {
    fn place(
        &mut self,
        instance: &Stored<InstanceRecord>,
        source: &ReservedRecord,
    ) -> Result<String, String> {
        let record = &instance.record;
        let targets = self.targets(record)?;
        let node = match targets.destination(record) {
            Some(destination) => destination.clone(),
            None => self.schedule(instance, source, &targets)?,
        };
        if let Some(group) = record.group.and_then(|group| self.groups.get_mut(&group)) {
            group.members.insert(instance.id, node.clone());
        }
        Ok(node)
    }

    fn targets(&self, record: &InstanceRecord) -> Result<FailoverTargets, String> {
        let mut targets = FailoverTargets::new(&self.hosts, &record.machine, self.records.disks(record));
        let out_of_sync = || "no other node has replicas of all its disks in sync".to_owned();
        let mut reason = targets.fault.take().unwrap_or_else(out_of_sync);
        for (node, host) in &self.hosts {
            if targets.nodes.contains(node)
                && let Err(obstacle) = check_node(record, &host.record)
            {
                reason = format!("{node} cannot run it: {obstacle}");
                targets.nodes.remove(node);
            }
        }
        if targets.nodes.is_empty() { Err(reason) } else { Ok(targets) }
    }

    fn schedule(
        &mut self,
        instance: &Stored<InstanceRecord>,
        source: &ReservedRecord,
        targets: &FailoverTargets,
    ) -> Result<String, String> {
        let Stored { id, record, .. } = instance;
        let compute = source.instances.get(id).copied().unwrap_or_default();
        let group = record.group.and_then(|group| self.groups.get(&group));
        let members =
            group.map(|group| members_after_failure(group, (*id, &record.machine), &BTreeMap::new()));
        let rule = group.zip(members.as_ref()).map(|(group, members)| group.as_rule(members));
        let mut volumes = ReservedRecord { volumes: targets.new_gib.clone(), ..ReservedRecord::default() };
        for (id, volume) in self.records.disks(record) {
            if targets.new_gib.contains_key(&id) && !volume.pool.is_empty() {
                volumes.pools.insert(id, volume.pool.clone());
            }
        }
        let (request, fallback) = targets.requests(compute, rule, source.standby.get(id));
        let node = match (self.choose_node(request, &volumes), fallback) {
            (Err(_), Some(fallback)) => self.choose_node(fallback, &volumes)?,
            (result, _) => result?,
        };
        self.reserve(&node, compute, volumes);
        Ok(node)
    }

    fn choose_node(
        &self,
        mut request: PlacementRequest<'_>,
        volumes: &ReservedRecord,
    ) -> Result<String, String> {
        request.resources.disk_gib = total_reserved(volumes).disk_gib;
        let mut demands = BTreeMap::new();
        if !volumes.pools.is_empty() {
            for (name, host) in &self.hosts {
                demands.insert(name.clone(), pool_demands(&host.record, &host.reservations, volumes));
            }
        }
        place_with_pools(&self.nodes, &request, &demands, 0).map_err(|refusals| refusals.to_string())
    }

    fn reserve(&mut self, name: &str, compute: Resources, volumes: ReservedRecord) {
        if let Some(node) = self.nodes.get_mut(name) {
            node.reserved = add_compute(node.reserved, compute);
            node.reserved.disk_gib += total_reserved(&volumes).disk_gib;
        }
        if let Some(host) = self.hosts.get_mut(name).filter(|_| !volumes.pools.is_empty()) {
            let reservations = Arc::make_mut(&mut host.reservations);
            reservations.volumes.extend(volumes.volumes);
            reservations.pools.extend(volumes.pools);
        }
    }
}
