//! A cache of the instances' ports in PrismNET. Without changes, a refresh is one call that reads no record.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use photon_records::Stored;
use prismnet_proto::v1::{FixedIp, Port};
use tokio::time::timeout;
use tonic::Status;
use uuid::Uuid;

use super::records::Records;
use crate::{
    metadata::records::{InstanceRecord, NicRecord},
    networks::Networks,
};

/// After this time, a check uses the last known ports, and the next one continues the refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// The addresses of each port, or `None` if the port does not exist.
type ProjectPorts = BTreeMap<Uuid, Option<Vec<String>>>;

/// The ports that have been looked up, by project.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ports(BTreeMap<String, Arc<ProjectPorts>>);

impl Ports {
    /// Records which of the `used` ports are in a later listing of the project.
    pub(super) fn insert(&mut self, project: &str, used: &BTreeSet<Uuid>, listing: &[Port]) {
        let mut ports: ProjectPorts = used.iter().map(|id| (*id, None)).collect();
        for port in listing {
            if let Some(entry) = port.id.parse().ok().and_then(|id: Uuid| ports.get_mut(&id)) {
                *entry = Some(port.fixed_ips.iter().map(address_reference).collect());
            }
        }
        self.0.insert(project.to_owned(), Arc::new(ports));
    }

    /// Returns the interfaces whose ports are known not to exist.
    pub(super) fn missing<'a>(&self, instance: &'a Stored<InstanceRecord>) -> Vec<&'a NicRecord> {
        let is_missing = |nic: &&NicRecord| self.get(&instance.project, nic.port) == Some(&None);
        instance.record.nics.iter().filter(is_missing).collect()
    }

    /// Returns the port IDs and addresses by which other services know an instance.
    pub(super) fn references(&self, instance: &Stored<InstanceRecord>) -> Vec<String> {
        let mut references = Vec::new();
        for nic in &instance.record.nics {
            references.push(nic.port.to_string());
            if let Some(Some(addresses)) = self.get(&instance.project, nic.port) {
                references.extend_from_slice(addresses);
            }
        }
        references
    }

    fn get(&self, project: &str, port: Uuid) -> Option<&Option<Vec<String>>> {
        self.0.get(project)?.get(&port)
    }

    fn covers(&self, project: &str, used: &BTreeSet<Uuid>) -> bool {
        self.0.get(project).is_some_and(|ports| ports.keys().eq(used))
    }
}

/// Subnets may overlap. An address from a LAN has none.
fn address_reference(FixedIp { subnet_id, address }: &FixedIp) -> String {
    if subnet_id.is_empty() { address.clone() } else { format!("{subnet_id}/{address}") }
}

pub(super) struct PortCache {
    networks: Networks,
    ports: Mutex<Ports>,
    /// Locked during a refresh.
    progress: tokio::sync::Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The position in PrismNET's log of changes.
    cursor: String,
    /// The projects whose ports have not changed since they were listed.
    current: BTreeSet<String>,
}

impl PortCache {
    pub(super) fn new(networks: Networks) -> Self {
        Self { networks, ports: Mutex::default(), progress: tokio::sync::Mutex::default() }
    }

    /// An outage of PrismNET must not hide failed instances, so this returns the last known ports then.
    pub(super) async fn get(&self, records: &Records) -> Ports {
        let result = timeout(REFRESH_TIMEOUT, self.refresh(records)).await;
        if !matches!(result, Ok(Ok(()))) {
            tracing::debug!(?result, "could not read the instances' ports from PrismNET");
        }
        self.ports.lock().clone()
    }

    async fn refresh(&self, records: &Records) -> Result<(), Status> {
        let mut used = BTreeMap::<&str, BTreeSet<Uuid>>::new();
        for instance in records.instances.values() {
            for nic in &instance.record.nics {
                used.entry(&instance.project).or_default().insert(nic.port);
            }
        }
        let mut progress = self.progress.lock().await;
        self.ports.lock().0.retain(|project, _| used.contains_key(project.as_str()));
        if used.is_empty() {
            return Ok(());
        }
        let changes = self.networks.port_changes(&progress.cursor).await?;
        progress.cursor = changes.cursor;
        progress.current.retain(|project| changes.is_complete && used.contains_key(project.as_str()));
        for project in &changes.project_ids {
            progress.current.remove(project);
        }
        for (project, ids) in used {
            let is_current = progress.current.contains(project) && self.ports.lock().covers(project, &ids);
            if !is_current {
                let listing = self.networks.project_ports(project).await?;
                self.ports.lock().insert(project, &ids, &listing);
                progress.current.insert(project.to_owned());
            }
        }
        Ok(())
    }
}
