//! The outcomes of images, instances and volumes without some nodes. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use photon_checks::{Impact, Kind, Node, NodeLoss, Outcome};
use photon_records::Stored;
use uuid::Uuid;

use super::{
    evacuation::{Placements, evacuate},
    ports::Ports,
    records::{Records, name_or_id},
};
use crate::{
    hosts::{CopyFault, Host, copy_fault},
    metadata::records::{InstanceRecord, Power, VolumeRecord},
};

const FENCED: &str = "it is powered off after the fencing time, because the database has no quorum";

/// The inputs of a prediction.
pub(crate) struct Prediction<'a> {
    pub(crate) loss: &'a NodeLoss,
    pub(crate) records: &'a Records,
    pub(crate) ports: &'a Ports,
    pub(crate) hosts: &'a BTreeMap<String, Host>,
    /// Whether a node's process is running now.
    pub(crate) is_node_up: &'a dyn Fn(&str) -> bool,
    /// Whether an instance has failed already, which makes it a problem instead of an impact.
    pub(crate) has_failed: &'a dyn Fn(Uuid, &InstanceRecord) -> bool,
    /// Whether PlasmaVMC's store keeps its quorum.
    pub(crate) has_quorum: bool,
    /// Whether the images are in this cloud's LightningSTOR.
    pub(crate) has_own_storage: bool,
}

/// The state of the cloud after the failover.
struct Aftermath<'a> {
    placements: Placements,
    /// The images that cannot be fetched.
    images: BTreeMap<Uuid, Impact>,
    /// The images that a node is known to have, because its guests use them.
    cached_images: BTreeSet<(&'a str, Uuid)>,
}

impl Prediction<'_> {
    pub(crate) fn impacts(&self) -> Vec<Impact> {
        let Records { instances, volumes, images, .. } = self.records;
        let aftermath = Aftermath {
            placements: self.placements(),
            images: self.image_impacts(),
            cached_images: self.cached_images(),
        };
        let visible = images.values().filter(|image| !image.record.is_gone);
        let mut impacts: Vec<Impact> =
            visible.filter_map(|image| aftermath.images.get(&image.id)).cloned().collect();
        impacts.extend(instances.values().filter_map(|instance| self.instance_impact(instance, &aftermath)));
        impacts.extend(volumes.values().filter_map(|volume| self.volume_impact(volume, &aftermath)));
        impacts
    }

    /// `node.name` in the configuration may differ from the node's name in the cloud.
    fn node(&self, name: &str) -> Option<&Node> {
        self.loss.node(name).or_else(|| self.loss.node(&self.hosts.get(name)?.record.node))
    }

    fn is_off(&self, name: &str) -> bool {
        self.node(name).is_some_and(Node::is_off)
    }

    fn is_lost(&self, name: &str) -> bool {
        self.node(name).is_some_and(|node| node.is_lost)
    }

    fn keeps_running(&self, name: &str) -> bool {
        !self.is_off(name) && (self.is_node_up)(name)
    }

    fn fatal_fault(&self, node: &str, id: Uuid, volume: &VolumeRecord) -> Option<CopyFault> {
        copy_fault(node, &self.hosts.get(node)?.record, id, volume).filter(CopyFault::is_fatal)
    }

    fn is_data_lost(&self, id: Uuid, volume: &VolumeRecord) -> bool {
        let mut nodes = volume.machine.iter().chain(&volume.copies);
        volume.machine.is_some()
            && nodes.all(|node| self.is_lost(node) || self.fatal_fault(node, id, volume).is_some())
    }

    fn placements(&self) -> Placements {
        if !self.has_quorum {
            return Placements::new();
        }
        let mut off_nodes: Vec<&String> = self.hosts.keys().filter(|node| self.is_off(node)).collect();
        // The leases of nodes that are off already expire first.
        off_nodes.sort_by_key(|node| self.is_lost(node));
        // Leases start a failover, but only verdicts keep the scheduler away from other failed nodes. ChainFire
        // gives none to more than half of a service.
        let has_verdicts = self.loss.has_quorum("chainfire") && off_nodes.len() * 2 <= self.hosts.len();
        let mut hosts = self.hosts.clone();
        for (name, host) in &mut hosts {
            host.is_dead |= has_verdicts && self.is_off(name);
        }
        evacuate(self.records, hosts, &off_nodes)
    }

    /// Translates LightningSTOR's answer, which names images or else groups of objects.
    fn image_impacts(&self) -> BTreeMap<Uuid, Impact> {
        let earlier = self.loss.earlier_by_reference();
        let all_objects = earlier.get("objects/all").filter(|_| self.has_own_storage);
        let is_incomplete = earlier.contains_key("objects/some") || self.loss.is_unknown(Kind::Objects);
        let mut impacts = BTreeMap::new();
        for Stored { project, id, record, .. } in self.records.images.values() {
            let lost = earlier.get(format!("image-lost/{id}").as_str());
            let unreadable = earlier.get(format!("image/{id}").as_str());
            let (outcome, reason) = match (lost, all_objects, unreadable) {
                (Some(_), ..) => (Outcome::Lost, "too few blocks of its data remain in object storage"),
                (_, Some(all), _) => (all.outcome(), all.reason.as_str()),
                (.., Some(_)) => (Outcome::Unavailable, "object storage cannot read its data"),
                _ if is_incomplete && self.has_own_storage => {
                    (Outcome::Unknown, "object storage cannot tell whether its data stays readable")
                }
                _ => continue,
            };
            let mut impact = Impact::new(Kind::Images, outcome, name_or_id(&record.name, *id), reason);
            impact.is_expected = lost.or(all_objects).or(unreadable).is_some_and(|cause| cause.is_expected);
            impact.is_inherited = true;
            impacts.insert(*id, impact.with_ids(project, id.to_string()));
        }
        impacts
    }

    fn cached_images(&self) -> BTreeSet<(&str, Uuid)> {
        let mut cached = BTreeSet::new();
        for Stored { id, record, .. } in self.records.instances.values() {
            let images = self.records.boot_images(record);
            if !images.is_empty() && record.power != Power::Off && !(self.has_failed)(*id, record) {
                cached.extend(images.into_iter().map(|image| (record.machine.as_str(), image)));
            }
        }
        cached
    }

    fn instance_impact(
        &self,
        instance: &Stored<InstanceRecord>,
        aftermath: &Aftermath<'_>,
    ) -> Option<Impact> {
        let Stored { project, id, record, .. } = instance;
        let placement = aftermath.placements.get(id);
        let is_fenced = !self.has_quorum && record.is_leased && record.power != Power::Off;
        let (outcome, reason) = match placement {
            _ if !self.is_off(&record.machine) => {
                is_fenced.then(|| (Outcome::Unavailable, FENCED.to_owned()))?
            }
            Some(Ok(target)) => self.outcome_on(target, record, aftermath),
            Some(Err(refusal)) => self.without_failover(record, refusal),
            None if !record.recovers => {
                self.without_failover(record, "failover is off, see `photon vm update --recovers`")
            }
            None if !record.is_leased => {
                self.without_failover(record, "not restarted since its failover was enabled")
            }
            None if !self.has_quorum => self.without_failover(record, "the database has no quorum"),
            None => (Outcome::Unknown, format!("node {} has no reservation for it", record.machine)),
        };
        if (self.has_failed)(*id, record) {
            return None;
        }
        let mut impact = Impact::new(Kind::Instances, outcome, name_or_id(&record.name, *id), reason);
        impact.is_expected = !record.recovers;
        // An address or a site does not depend on a guest that is stopped.
        if record.power == Power::Running {
            impact.references = self.ports.references(instance);
            if let Some(Ok(target)) = placement.filter(|_| outcome.works()) {
                impact.references.push(format!("target/{target}"));
            }
        }
        Some(impact.with_ids(project, id.to_string()))
    }

    fn without_failover(&self, record: &InstanceRecord, obstacle: &str) -> (Outcome, String) {
        let is_lost = self.records.disks(record).any(|(id, volume)| self.is_data_lost(id, volume));
        let outcome = if is_lost { Outcome::Lost } else { Outcome::Unavailable };
        (outcome, format!("it cannot fail over from {}: {obstacle}", record.machine))
    }

    /// Checks that the node which the scheduler has chosen can start the guest.
    fn outcome_on(
        &self,
        target: &str,
        record: &InstanceRecord,
        aftermath: &Aftermath<'_>,
    ) -> (Outcome, String) {
        if !self.keeps_running(target) {
            let has_data = self.records.disks(record).any(|(_, volume)| volume.machine.is_some());
            if has_data || !self.hosts.keys().any(|node| self.keeps_running(node)) {
                return self.without_failover(record, &format!("{target} is down too"));
            }
            // It fails over again when the lease of that node expires, possibly back to the first.
            return (
                Outcome::Unknown,
                format!("it may be assigned to {target}, which is down without a verdict"),
            );
        }
        if record.power == Power::Off {
            return (Outcome::FailingOver, format!("it moves to {target}, and stays stopped"));
        }
        let mut needed = self.records.boot_images(record);
        needed.retain(|image| !aftermath.cached_images.contains(&(target, *image)));
        let unreadable = needed.iter().filter_map(|image| aftermath.images.get(image));
        match unreadable.max_by_key(|image| image.outcome()) {
            Some(image) => {
                let reason = format!("{target} needs image {} to start it: {}", image.name, image.reason);
                (image.outcome().min(Outcome::Unavailable), reason)
            }
            None => (Outcome::FailingOver, format!("it restarts on {target}")),
        }
    }

    /// Reports a volume on a failed drive whose replica is on a node that goes off.
    fn last_copy_impact(&self, volume: &Stored<VolumeRecord>) -> Option<Impact> {
        let Stored { project, id, record, .. } = volume;
        let node = record.machine.as_ref().filter(|node| !self.is_off(node))?;
        let fault = self.fatal_fault(node, *id, record)?;
        let replica_node = record.copies.iter().find(|node| self.is_off(node))?;
        let outcome = if self.is_lost(replica_node) { Outcome::Lost } else { Outcome::Unavailable };
        let reason = format!("its only good copy is on {replica_node}, because {}", fault.reason);
        let impact = Impact::new(Kind::Volumes, outcome, name_or_id(&record.name, *id), reason);
        Some(impact.with_ids(project, id.to_string()))
    }

    fn volume_impact(&self, volume: &Stored<VolumeRecord>, aftermath: &Aftermath<'_>) -> Option<Impact> {
        let Stored { project, id, record, .. } = volume;
        if let Some(impact) = self.last_copy_impact(volume) {
            return Some(impact);
        }
        let node = record.machine.as_ref().filter(|node| self.is_off(node) || !self.has_quorum)?;
        let instance = record.instance.and_then(|instance| self.records.instances.get(&instance));
        // A volume that is being detached does not move with its instance.
        let instance =
            instance.filter(|instance| instance.record.disks.iter().any(|disk| disk.volume == *id));
        let target = instance.and_then(|instance| aftermath.placements.get(&instance.id)?.as_ref().ok());
        let needs_no_database = |record: &InstanceRecord| record.power != Power::Off && !record.is_leased;
        let (outcome, mut reason) = match target {
            _ if !self.is_off(node) => {
                if instance.is_some_and(|instance| needs_no_database(&instance.record)) {
                    return None;
                }
                (Outcome::Unavailable, "it cannot be used while the database has no quorum".to_owned())
            }
            Some(target) if self.keeps_running(target) => {
                (Outcome::FailingOver, format!("its replica on {target} takes over"))
            }
            _ if self.is_data_lost(*id, record) => {
                (Outcome::Lost, format!("it is on {node}, and no remaining node has a replica in sync"))
            }
            _ => (Outcome::Unavailable, format!("it stays on {node}")),
        };
        if let Some(instance) = instance {
            reason = format!("{reason} (instance {})", name_or_id(&instance.record.name, instance.id));
        }
        let mut impact = Impact::new(Kind::Volumes, outcome, name_or_id(&record.name, *id), reason);
        impact.is_expected = instance.is_none_or(|instance| !instance.record.recovers);
        impact.is_inherited = instance.is_some();
        Some(impact.with_ids(project, id.to_string()))
    }
}
