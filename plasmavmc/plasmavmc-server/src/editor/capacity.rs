//! Reserves capacity on nodes.

use std::collections::BTreeMap;

use metadata_store::Version;
use photon_records::{declarations::dry_run, read};
use plasmavmc_placement::{Machine, PlacementRequest, Refusals, Resources, place_with_pools};
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    hosts::{NodeChoice, Standby, add_compute, pool_demands, total_reserved},
    metadata::{
        keys,
        records::{HostRecord, InstanceRecord, Power, ReservedRecord},
    },
};

/// Releases the vCPUs of an instance that is off, such as one whose guest has powered itself off.
#[derive(Debug)]
pub(crate) struct ReleaseCpus {
    pub(crate) id: Uuid,
}

impl Change for ReleaseCpus {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record) = transaction.instance(self.id).await?;
        if record.power != Power::Off {
            return Ok(());
        }
        let key = keys::object(keys::Kind::Instance, transaction.project, self.id);
        transaction.records.require_unchanged(key, version);
        transaction.reserve_compute(self.id, &record).await
    }
}

impl Transaction<'_, '_> {
    /// Returns the vCPUs and memory that an instance reserves. One that is off reserves no vCPUs, once all nodes
    /// know to reserve them again when it starts.
    pub(super) fn compute_resources(&self, record: &InstanceRecord) -> Resources {
        let is_released = record.power == Power::Off && self.features.is_open();
        let cpus = if is_released { 0 } else { record.cpus };
        Resources { cpus, memory_mib: record.memory_mib.into(), disk_gib: 0 }
    }

    /// Updates an instance's reservation on its node and its destination, after a change of power or size.
    pub(super) async fn reserve_compute(
        &mut self,
        id: Uuid,
        record: &InstanceRecord,
    ) -> Result<(), EditError> {
        let resources = self.compute_resources(record);
        let update = |reserved: &mut ReservedRecord| {
            let current = reserved.instances.entry(id).or_insert(resources);
            // The gate is closed again after a restart, which must not undo a release.
            let is_released = record.power == Power::Off && current.cpus == 0;
            *current = if is_released { Resources { cpus: 0, ..resources } } else { resources };
        };
        for node in record.destination.iter().chain([&record.machine]) {
            let version = self.change_reservations(node, update).await?;
            // Even an unchanged reservation must conflict with a concurrent `ReleaseCpus`.
            let key = keys::reserved(node);
            if !self.records.has_version_check(&key) {
                self.records.require_unchanged(key, version);
            }
        }
        Ok(())
    }

    /// Returns the capacity that a placement of `instance` must leave free on each node.
    fn standby_capacity(&self, instance: Option<Uuid>) -> BTreeMap<String, Resources> {
        if self.lifecycle_features.is_open() { self.hosts.standby(instance) } else { BTreeMap::new() }
    }

    /// Chooses a node and records the new reservation on it. The volumes that `add_reservation` adds are
    /// charged to their pools.
    pub(super) async fn schedule(
        &mut self,
        request: &PlacementRequest<'_>,
        add_reservation: impl Fn(&mut ReservedRecord) + Send,
    ) -> Result<String, EditError> {
        self.schedule_with(Standby::Keep, request, add_reservation).await
    }

    /// The node cache may be stale, so the chosen node is verified against the store, and the whole cache is
    /// refreshed before giving up.
    pub(super) async fn schedule_with(
        &mut self,
        standby: Standby,
        request: &PlacementRequest<'_>,
        add_reservation: impl Fn(&mut ReservedRecord) + Send,
    ) -> Result<String, EditError> {
        // No watch updates the node cache of a dry run.
        if dry_run::is_active() {
            self.hosts.refresh().await?;
        }
        let mut added = ReservedRecord::default();
        add_reservation(&mut added);
        let volumes = self.increased_volumes(&ReservedRecord::default(), &added).await?;
        let mut request = request.clone();
        if !volumes.pools.is_empty() {
            request.resources.disk_gib = request.resources.disk_gib.min(total_reserved(&volumes).disk_gib);
        }
        let salt = rand::random();
        let mut is_refreshed = false;
        loop {
            let kept = match added.instances.keys().next() {
                Some(instance) if standby == Standby::Keep => self.standby_capacity(Some(*instance)),
                _ => BTreeMap::new(),
            };
            let choice = self.hosts.choose_node_for_volumes(&request, &volumes, &kept, salt).await?;
            let NodeChoice { node, version, reserved, pool_demands: cached_demands } = match choice {
                Ok(choice) => choice,
                Err(refusals) if is_refreshed => {
                    let nothing = BTreeMap::new();
                    let retry =
                        self.hosts.choose_node_for_volumes(&request, &volumes, &nothing, salt).await?;
                    return Err(if retry.is_ok() { refusals.due_to_standby() } else { refusals }.into());
                }
                Err(_refusals) => {
                    self.hosts.refresh().await?;
                    is_refreshed = true;
                    continue;
                }
            };
            let key = keys::reserved(&node);
            let (reserved_version, mut record): (_, ReservedRecord) =
                self.records.read(&key).await?.unwrap_or_default();
            let has_same_demands = volumes.pools.is_empty()
                || self
                    .hosts
                    .get(&node)
                    .is_some_and(|host| pool_demands(&host.record, &record, &volumes) == cached_demands);
            if total_reserved(&record) != reserved || !has_same_demands {
                self.hosts.update_reserved(&node, reserved_version, record);
                continue;
            }
            add_reservation(&mut record);
            record.pools.extend(volumes.pools);
            self.records.replace(key, reserved_version, &record)?;
            self.records.require_unchanged(keys::host(&node), version);
            self.records.require_unchanged(keys::cordon(&node), Version::ABSENT);
            return Ok(node);
        }
    }

    /// Changes a node's reservations. Fails if an increase exceeds the node's capacity.
    pub(super) async fn reserve(
        &mut self,
        node: &str,
        change: impl FnOnce(&mut ReservedRecord) + Send,
    ) -> Result<(), EditError> {
        self.change_reservations(node, change).await.map(drop)
    }

    /// Returns the version at which the reservations were read.
    async fn change_reservations(
        &mut self,
        node: &str,
        change: impl FnOnce(&mut ReservedRecord) + Send,
    ) -> Result<Version, EditError> {
        let key = keys::reserved(node);
        let (version, before): (_, ReservedRecord) = self.records.read(&key).await?.unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(version);
        }
        let volumes = self.increased_volumes(&before, &after).await?;
        after.standby.retain(|instance, _| after.instances.contains_key(instance));
        after.pools.retain(|volume, _| after.volumes.contains_key(volume));
        after.pools.extend(volumes.pools.clone());
        let total_before = total_reserved(&before);
        let total_after = total_reserved(&after);
        let additional = Resources {
            cpus: total_after.cpus.saturating_sub(total_before.cpus),
            memory_mib: total_after.memory_mib.saturating_sub(total_before.memory_mib),
            disk_gib: total_after.disk_gib.saturating_sub(total_before.disk_gib),
        };
        if additional != Resources::default() || !volumes.pools.is_empty() {
            self.ensure_capacity(node, &before, additional, &volumes).await?;
        }
        self.records.replace(key, version, &after)?;
        Ok(version)
    }

    /// Checks that a node has the additional resources free, beyond its standby capacity. Cordons are ignored.
    async fn ensure_capacity(
        &mut self,
        node: &str,
        reserved: &ReservedRecord,
        additional: Resources,
        volumes: &ReservedRecord,
    ) -> Result<(), EditError> {
        let key = keys::host(node);
        let not_found = || EditError::NodeNotFound { node: node.to_owned() };
        let (version, host): (_, HostRecord) =
            read(self.records.store(), &key).await?.ok_or_else(not_found)?;
        let candidate =
            Machine { capacity: host.capacity, reserved: total_reserved(reserved), ..Machine::default() };
        let mut nodes = BTreeMap::from([(node.to_owned(), candidate)]);
        let request = PlacementRequest { resources: additional, ..PlacementRequest::default() };
        let demands = BTreeMap::from([(node.to_owned(), pool_demands(&host, reserved, volumes))]);
        place_with_pools(&nodes, &request, &demands, 0)?;
        if let Some(kept) = self.standby_capacity(None).remove(node) {
            nodes.values_mut().for_each(|node| node.reserved = add_compute(node.reserved, kept));
            place_with_pools(&nodes, &request, &demands, 0).map_err(Refusals::due_to_standby)?;
        }
        self.records.require_unchanged(key, version);
        Ok(())
    }
}
