//! PrismNET's answers for `photon node check` and `photon doctor`.
//!
//! The records are cached until a watch reports a change. `impacts` predicts from them without I/O.

mod impacts;

use std::{collections::BTreeMap, sync::Arc};

use metadata_store::{Backend, Record, Scan, StoreError};
use photon_checks::{Checker, Impact, NodeLoss, ResourceProblem};
use photon_records::{ChangedProjects, Stored, resources, scan_all};
use photon_runtime::{Context, advice::FixKind};
use tokio::sync::Mutex;
use tonic::Status;
use uuid::Uuid;

use crate::{
    editor::EditError,
    metadata::{
        ServiceStore, keys,
        records::{FloatingIpRecord, HostRecord, NetworkRecord, PortRecord, RouterRecord},
    },
};

const PREFIXES: &[&str] = &[keys::HOSTS, keys::NETWORKS, keys::PORTS, keys::ROUTERS, keys::FLOATING_IPS];

/// Each kind is read at its own revision, so a record may name one that is missing.
#[derive(Debug, Default)]
struct Records {
    hosts: BTreeMap<String, HostRecord>,
    networks: BTreeMap<Uuid, NetworkRecord>,
    ports: BTreeMap<Uuid, Stored<PortRecord>>,
    routers: Vec<Stored<RouterRecord>>,
    floating_ips: Vec<Stored<FloatingIpRecord>>,
}

impl Records {
    async fn read(store: &ServiceStore) -> Result<Self, StoreError> {
        let networks = resources::<NetworkRecord>(store, keys::NETWORKS).await?;
        let ports = resources::<PortRecord>(store, keys::PORTS).await?;
        let routers = resources(store, keys::ROUTERS).await?;
        let floating_ips = resources(store, keys::FLOATING_IPS).await?;
        let hosts = scan_all(store, &Scan::under(keys::HOSTS), decode_host).await?;
        Ok(Self {
            hosts: hosts.into_iter().collect(),
            networks: networks.into_iter().map(|network| (network.id, network.record)).collect(),
            ports: ports.into_iter().map(|port| (port.id, port)).collect(),
            routers,
            floating_ips,
        })
    }

    /// Reports a floating IP whose port is attached on a node that has been removed. No other reference within
    /// PrismNET can break, because a resource that is in use cannot be deleted.
    fn broken_reference(&self, floating_ip: &Stored<FloatingIpRecord>) -> Option<ResourceProblem> {
        let port = self.ports.get(&floating_ip.record.target?.port)?;
        let node = &port.record.binding.as_ref()?.machine;
        // PlasmaVMC attaches an instance's port again when the instance starts.
        if self.hosts.contains_key(node) || belongs_to_instance(&port.record) {
            return None;
        }
        let address = floating_ip.record.address;
        let name = format!("address {address}");
        let message =
            format!("floating IP {address} leads to a port on node {node}, which is not in the cloud");
        let fix = FixKind::UnplugPort.fix().with("port", port.id);
        let advice = format!("attach the port on another node, after: {fix}");
        let mut problem =
            ResourceProblem::new("broken-reference", &floating_ip.project, &name, message, advice)
                .with_fix(fix);
        problem.references = vec![port.id.to_string(), address.to_string()];
        Some(problem)
    }
}

fn decode_host(record: &Record) -> Result<(String, HostRecord), StoreError> {
    Ok((record.key.trim_start_matches(keys::HOSTS).to_owned(), record.decode()?))
}

fn belongs_to_instance(port: &PortRecord) -> bool {
    port.device_owner == "compute:plasmavmc"
        || port.holder().is_some_and(|holder| holder.service == "plasmavmc")
}

pub(crate) struct Checks {
    store: ServiceStore,
    backend: Backend,
    /// Its watches start at the first check, so a process that is never asked has none.
    changes: ChangedProjects,
    /// The cursor of `changes` from before the records were read, and the records.
    cached: Mutex<(String, Arc<Records>)>,
}

impl Checks {
    pub(crate) fn start(store: &ServiceStore, backend: Backend, context: &Context) -> Self {
        let changes = ChangedProjects::default();
        context.spawn_watcher("checked records", changes.clone().run(store.clone(), PREFIXES));
        Self { store: store.clone(), backend, changes, cached: Mutex::default() }
    }

    /// A lost watch counts as a change, so this fails while the store is unavailable.
    async fn records(&self) -> Result<Arc<Records>, EditError> {
        let mut cached = self.cached.lock().await;
        let (cursor, _) = self.changes.since("");
        if cached.0 != cursor {
            *cached = (cursor, Arc::new(Records::read(&self.store).await?));
        }
        Ok(Arc::clone(&cached.1))
    }
}

#[tonic::async_trait]
impl Checker for Checks {
    async fn predict(&self, loss: &NodeLoss) -> Result<Vec<Impact>, Status> {
        let records = self.records().await?;
        Ok(impacts::predict(&records, loss, loss.has_quorum(self.backend.name())))
    }

    async fn problems(&self) -> Result<Vec<ResourceProblem>, Status> {
        let records = self.records().await?;
        Ok(records.floating_ips.iter().filter_map(|address| records.broken_reference(address)).collect())
    }
}

#[cfg(test)]
mod tests;
