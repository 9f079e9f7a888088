//! Reserves capacity on nodes.

use std::collections::BTreeMap;

use metadata_store::Version;
use photon_records::read;
use plasmavmc_placement::{Machine, PlacementRequest, Resources, place};

use super::{EditError, transaction::Transaction};
use crate::{
    hosts::{NodeChoice, total_reserved},
    metadata::{
        keys,
        records::{HostRecord, ReservedRecord},
    },
};

impl Transaction<'_, '_> {
    /// Chooses a node and records the new reservation on it.
    ///
    /// The node cache may be stale, so the chosen node is verified against the store, and the whole cache is
    /// refreshed before giving up.
    pub(super) async fn schedule(
        &mut self,
        request: &PlacementRequest<'_>,
        add_reservation: impl FnOnce(&mut ReservedRecord) + Send,
    ) -> Result<String, EditError> {
        let salt = rand::random();
        let mut is_refreshed = false;
        loop {
            let NodeChoice { node, version, reserved } = match self.hosts.choose_node(request, salt).await? {
                Ok(choice) => choice,
                Err(refusals) if is_refreshed => return Err(refusals.into()),
                Err(_refusals) => {
                    self.hosts.refresh().await?;
                    is_refreshed = true;
                    continue;
                }
            };
            let key = keys::reserved(&node);
            let (reserved_version, mut record): (_, ReservedRecord) =
                self.records.read(&key).await?.unwrap_or_default();
            if total_reserved(&record) != reserved {
                self.hosts.update_reserved(&node, reserved_version, record);
                continue;
            }
            add_reservation(&mut record);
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
        let key = keys::reserved(node);
        let (version, before): (_, ReservedRecord) = self.records.read(&key).await?.unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(());
        }
        let total_before = total_reserved(&before);
        let total_after = total_reserved(&after);
        let additional = Resources {
            cpus: total_after.cpus.saturating_sub(total_before.cpus),
            memory_mib: total_after.memory_mib.saturating_sub(total_before.memory_mib),
            disk_gib: total_after.disk_gib.saturating_sub(total_before.disk_gib),
        };
        if additional != Resources::default() {
            self.ensure_capacity(node, total_before, additional).await?;
        }
        Ok(self.records.replace(key, version, &after)?)
    }

    /// Checks that a node has the additional resources free. Cordons are ignored.
    async fn ensure_capacity(
        &mut self,
        node: &str,
        reserved: Resources,
        additional: Resources,
    ) -> Result<(), EditError> {
        let key = keys::host(node);
        let not_found = || EditError::NodeNotFound { node: node.to_owned() };
        let (version, host): (_, HostRecord) =
            read(self.records.store(), &key).await?.ok_or_else(not_found)?;
        let candidate = Machine { capacity: host.capacity, reserved, ..Machine::default() };
        let nodes = BTreeMap::from([(node.to_owned(), candidate)]);
        let request = PlacementRequest { resources: additional, ..PlacementRequest::default() };
        place(&nodes, &request, 0)?;
        self.records.require_unchanged(key, version);
        Ok(())
    }
}
