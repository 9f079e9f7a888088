//! The rules for where an instance of a failed node goes, shared by the failover and its prediction.

use std::collections::{BTreeMap, BTreeSet};

use plasmavmc_placement::{Group, PlacementRequest, Resources};
use uuid::Uuid;

use crate::{
    hosts::{Host, copy_fault},
    metadata::records::{InstanceRecord, SnapshotRecord, SnapshotState, VolumeRecord},
    quota::gib,
};

/// Whether the instance may be started elsewhere without an answer from its node.
pub(crate) fn can_fail_over(record: &InstanceRecord) -> bool {
    record.recovers && record.is_leased && !record.is_going
}

/// Whether the replicas of an instance's disks, `volumes`, contain a snapshot.
pub(crate) fn survives_failover<'a>(
    id: Uuid,
    snapshot: &SnapshotRecord,
    volumes: impl Iterator<Item = (Uuid, &'a VolumeRecord)>,
) -> bool {
    let mut included = volumes.filter(|(volume, _)| snapshot.volumes.contains(volume));
    snapshot.state == SnapshotState::Ready
        && included.all(|(_, volume)| volume.replica_snapshots.contains_key(&id))
}

/// The nodes that an instance can fail over to.
#[derive(Debug)]
pub(crate) struct FailoverTargets {
    /// The nodes with readable in-sync replicas of all volumes that have data.
    pub(crate) nodes: BTreeSet<String>,
    /// The sizes of the volumes that have no data yet.
    pub(crate) new_gib: BTreeMap<Uuid, u64>,
    /// Why a replica that is in sync cannot be read.
    pub(crate) fault: Option<String>,
}

impl FailoverTargets {
    pub(crate) fn new<'a>(
        hosts: &BTreeMap<String, Host>,
        lost_node: &str,
        volumes: impl Iterator<Item = (Uuid, &'a VolumeRecord)>,
    ) -> Self {
        let mut nodes: BTreeSet<String> = hosts.keys().filter(|name| *name != lost_node).cloned().collect();
        let mut new_gib = BTreeMap::new();
        let mut unreadable = None;
        for (id, volume) in volumes {
            if volume.machine.is_none() {
                new_gib.insert(id, gib(volume.size_bytes));
                continue;
            }
            nodes.retain(|node| volume.copies.contains(node));
            for (node, host) in volume.copies.iter().filter_map(|node| hosts.get_key_value(node)) {
                if let Some(fault) =
                    copy_fault(node, &host.record, id, volume).filter(|fault| !fault.is_readable)
                {
                    nodes.remove(node);
                    unreadable = Some(fault.reason);
                }
            }
        }
        Self { nodes, new_gib, fault: unreadable }
    }

    /// Returns the destination of a pending move, which needs no scheduling because it has a reservation.
    pub(crate) fn destination<'a>(&self, record: &'a InstanceRecord) -> Option<&'a String> {
        record.destination.as_ref().filter(|node| self.nodes.contains(*node))
    }

    /// Returns the request for the scheduler, and the one to try if that is refused.
    pub(crate) fn requests<'a>(
        &'a self,
        compute: Resources,
        group: Option<Group<'a>>,
        standby_node: Option<&'a String>,
    ) -> (PlacementRequest<'a>, Option<PlacementRequest<'a>>) {
        let anywhere = PlacementRequest {
            resources: Resources { disk_gib: self.new_gib.values().sum(), ..compute },
            machine: None,
            among: Some(&self.nodes),
            zone: None,
            group,
        };
        // An instance without data could start anywhere, and must not take the capacity kept for another.
        let Some(node) = standby_node.filter(|node| self.nodes.contains(*node)) else {
            return (anywhere, None);
        };
        let on_standby = PlacementRequest { machine: Some(node), ..anywhere.clone() };
        (on_standby, (self.nodes.len() > 1).then_some(anywhere))
    }
}
