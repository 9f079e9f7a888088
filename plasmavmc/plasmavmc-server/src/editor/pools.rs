//! The storage pools of volumes. A volume uses the pool of the same name on every node.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, ReservedRecord, VolumeRecord},
    },
    spec::{InvalidField, pool_name, quoted},
};

impl Transaction<'_, '_> {
    /// Checks that a new volume can use a pool: all nodes understand pools, and one has it.
    pub(super) async fn check_pool(&self, pool: &str) -> Result<(), EditError> {
        if pool.is_empty() {
            return Ok(());
        }
        // After a restart, the gate stays closed while a node is down. A pool in use proves that it has been open.
        let hosts = self.hosts.all().await?;
        if hosts.keys().all(|node| self.hosts.reserved_by_pool(node).is_empty()) {
            self.require_feature("a storage pool").await?;
        }
        if !self.pool_names().await?.contains(pool) {
            // The node cache may be stale.
            self.hosts.refresh().await?;
        }
        let names = self.pool_names().await?;
        if names.contains(pool) {
            return Ok(());
        }
        let accepted = Vec::from_iter(names).join(", ");
        Err(InvalidField::new("pool", quoted(pool), accepted).into())
    }

    /// Returns the candidates that have the pools of all of an instance's disks.
    pub(super) async fn nodes_with_pools(
        &self,
        instance: &InstanceRecord,
        candidates: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, EditError> {
        let hosts = self.hosts.all().await?;
        let mut nodes = candidates.clone();
        for disk in &instance.disks {
            if let Some(pool) = self.named_pool(disk.volume).await? {
                nodes
                    .retain(|node| hosts.get(node).is_some_and(|host| host.record.pools.contains_key(&pool)));
            }
        }
        Ok(nodes)
    }

    /// Returns the volume reservations that are new or larger in `after`, with their pools.
    pub(super) async fn increased_volumes(
        &self,
        before: &ReservedRecord,
        after: &ReservedRecord,
    ) -> Result<ReservedRecord, EditError> {
        let mut increased = ReservedRecord::default();
        for (volume, size_gib) in &after.volumes {
            // A new boot disk takes over the reservation of the old one, together with its pool.
            let is_taken_over = after.pools.contains_key(volume) && !before.pools.contains_key(volume);
            if is_taken_over
                || before.volumes.get(volume).is_some_and(|reserved_gib| reserved_gib >= size_gib)
            {
                continue;
            }
            increased.volumes.insert(*volume, *size_gib);
            if let Some(pool) = self.named_pool(*volume).await? {
                increased.pools.insert(*volume, pool);
            }
        }
        Ok(increased)
    }

    /// Returns a volume's pool, unless that is the default one. It never changes, so no compare is needed.
    async fn named_pool(&self, volume: Uuid) -> Result<Option<String>, EditError> {
        let key = keys::object(Kind::Volume, self.project, volume);
        let mut record = self.records.written::<VolumeRecord>(&key)?;
        if record.is_none() {
            record = self.records.peek(&key).await?.map(|(_, record)| record);
        }
        Ok(record.map(|record| record.pool).filter(|pool| !pool.is_empty()))
    }

    async fn pool_names(&self) -> Result<BTreeSet<String>, EditError> {
        let mut names = BTreeSet::from([pool_name("").to_owned()]);
        for host in self.hosts.all().await?.values() {
            names.extend(host.record.pools.keys().cloned());
        }
        Ok(names)
    }
}
