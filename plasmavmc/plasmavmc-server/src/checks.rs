//! PlasmaVMC's answers for `photon node check` and `photon doctor`.
//!
//! `records` and `ports` cache the inputs, and read them again only after a change. The other modules do no
//! I/O: `evacuation` runs a failover on a copy of the nodes' reservations, `impacts` turns its result into
//! outcomes, and `problems` finds the instances that do not work now.

mod evacuation;
mod impacts;
mod ports;
mod problems;
mod records;

use metadata_store::Backend;
use photon_checks::{Checker, Impact, NodeLoss, ResourceProblem};
use photon_records::unix_ms;
use photon_runtime::Context;
use tonic::Status;

pub(crate) use self::impacts::Prediction;
use self::{ports::PortCache, records::RecordCache};
#[cfg(test)]
pub(crate) use self::{ports::Ports, records::Records};
use crate::{
    Config, editor::EditError, hosts::copy_fault, metadata::ServiceStore, networks::Networks,
    reconciler::Reconciler, status::Guests, system_storage,
};

pub(crate) struct Checks {
    records: RecordCache,
    ports: PortCache,
    guests: Guests,
    backend: Backend,
    has_own_storage: bool,
    reconciler: Option<Reconciler>,
}

impl Checks {
    pub(crate) fn start(
        store: &ServiceStore,
        guests: Guests,
        networks: Networks,
        reconciler: Option<Reconciler>,
        config: &Config,
        context: &Context,
    ) -> Self {
        Self {
            records: RecordCache::start(store, context),
            ports: PortCache::new(networks),
            guests,
            backend: config.metadata.backend,
            has_own_storage: system_storage::holds_images(config),
            reconciler,
        }
    }
}

#[tonic::async_trait]
impl Checker for Checks {
    async fn predict(&self, loss: &NodeLoss) -> Result<Vec<Impact>, Status> {
        let records = self.records.get().await.map_err(EditError::from)?;
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let ports = self.ports.get(&records).await;
        let prediction = Prediction {
            loss,
            records: &records,
            ports: &ports,
            hosts: &observation.hosts,
            is_node_up: &|node| observation.is_node_up(node),
            has_failed: &|id, record| problems::has_failed(observation.report(id, record).as_ref()),
            has_quorum: loss.has_quorum(self.backend.name()),
            has_own_storage: self.has_own_storage,
        };
        Ok(prediction.impacts())
    }

    async fn problems(&self) -> Result<Vec<ResourceProblem>, Status> {
        let records = self.records.get().await.map_err(EditError::from)?;
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let ports = self.ports.get(&records).await;
        let mut found = Vec::new();
        for instance in records.instances.values() {
            let report = observation.report(instance.id, &instance.record);
            let host = observation.hosts.get(&instance.record.machine);
            let is_node_dead = host.is_some_and(|host| host.is_dead);
            found.extend(problems::broken_reference(instance, &ports));
            let node = &instance.record.machine;
            let mut disks = records.disks(&instance.record);
            let drive_fault = disks.find_map(|(id, volume)| copy_fault(node, &host?.record, id, volume));
            let problem = problems::failure(instance, report.as_ref(), is_node_dead, drive_fault, &ports)
                .or_else(|| problems::crash(instance, &report?, unix_ms()))
                .or_else(|| problems::handover(instance, unix_ms()));
            found.extend(problem);
        }
        for volume in records.volumes.values() {
            let instance = volume.record.instance.and_then(|id| records.instances.get(&id));
            let report = instance.and_then(|instance| observation.report(instance.id, &instance.record));
            // The failure of its instance names the missing file already.
            if !problems::has_failed(report.as_ref()) {
                found.extend(problems::missing_file(volume, instance, &observation.hosts));
            }
        }
        Ok(found)
    }

    fn set_start_failure(&self, is_present: bool) {
        self.reconciler.iter().for_each(|reconciler| reconciler.set_start_failure(is_present));
    }
}

#[cfg(test)]
mod tests;
