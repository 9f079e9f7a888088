//! Reserves capacity on nodes.

use std::collections::BTreeMap;

use metadata_store::Version;
use photon_records::read;
use plasmavmc_placement::{Machine, PlacementRequest, Resources, place};

use super::{EditError, transaction::Transaction};
use crate::{
    hosts::{Found, total},
    metadata::{
        keys,
        records::{HostRecord, ReservedRecord},
    },
};

impl Transaction<'_, '_> {
    /// Chooses a machine for something new, and notes what that takes there.
    ///
    /// What this process knows of the machines may be old. So the store is asked about the one that is chosen, and about all before none will do.
    pub(super) async fn settle(
        &mut self,
        wish: &PlacementRequest<'_>,
        take: impl FnOnce(&mut ReservedRecord) + Send,
    ) -> Result<String, EditError> {
        let (salt, mut is_refreshed) = (rand::random(), false);
        loop {
            let Found { machine, version, reserved } = match self.hosts.find(wish, salt).await? {
                Ok(found) => found,
                Err(refusals) if is_refreshed => return Err(refusals.into()),
                Err(_refusals) => {
                    self.hosts.refresh().await?;
                    is_refreshed = true;
                    continue;
                }
            };
            let key = keys::reserved(&machine);
            let (found, mut record): (_, ReservedRecord) = self.records.read(&key).await?.unwrap_or_default();
            if total(&record) != reserved {
                self.hosts.learn(&machine, found, record);
                continue;
            }
            take(&mut record);
            self.records.replace(key, found, &record)?;
            self.records.keep(keys::host(&machine), version);
            self.records.keep(keys::cordon(&machine), Version::ABSENT);
            return Ok(machine);
        }
    }

    /// Changes what is taken of a machine by what is there already. If that becomes more, there has to be room for it.
    pub(super) async fn reserve(
        &mut self,
        machine: &str,
        change: impl FnOnce(&mut ReservedRecord) + Send,
    ) -> Result<(), EditError> {
        let key = keys::reserved(machine);
        let (version, before): (_, ReservedRecord) = self.records.read(&key).await?.unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(());
        }
        let (had, has) = (total(&before), total(&after));
        let more = Resources {
            cpus: has.cpus.saturating_sub(had.cpus),
            memory_mib: has.memory_mib.saturating_sub(had.memory_mib),
            disk_gib: has.disk_gib.saturating_sub(had.disk_gib),
        };
        if more != Resources::default() {
            self.ensure_room(machine, had, more).await?;
        }
        Ok(self.records.replace(key, version, &after)?)
    }

    /// Makes sure that a machine has so much more. Whether it takes new instances makes no difference.
    async fn ensure_room(
        &mut self,
        machine: &str,
        reserved: Resources,
        more: Resources,
    ) -> Result<(), EditError> {
        let key = keys::host(machine);
        let missing = || EditError::NoMachine { machine: machine.to_owned() };
        let (version, host): (_, HostRecord) = read(self.records.store(), &key).await?.ok_or_else(missing)?;
        let there = Machine { capacity: host.capacity, reserved, ..Machine::default() };
        place(
            &BTreeMap::from([(machine.to_owned(), there)]),
            &PlacementRequest { resources: more, ..PlacementRequest::default() },
            0,
        )?;
        self.records.keep(key, version);
        Ok(())
    }
}
