//! The networks that a caller may see.
//!
//! The view omits other projects' guest ports and rules, so a diagnosis cannot leak them. It includes the
//! infrastructure that the caller's packets traverse, regardless of owner: networks, routers and their
//! addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use metadata_store::Record;
use photon_records::{DesiredState as _, Plan as _};
use prismnet_fabric::{Fabric, Float, Vni};
use uuid::Uuid;

use crate::{
    desired_state::DesiredState,
    metadata::{
        keys::{self, RecordKey},
        owners,
        records::{GroupRecord, NetworkRecord, PortRecord},
    },
    plan::{ClusterView, Plan, Topology},
    status::NodeStatuses,
};

/// The resources visible to a caller at one store revision.
#[derive(Debug, Clone, Default)]
pub(crate) struct TenantView {
    /// The project that the query is about.
    project: String,
    /// The caller may see all projects.
    sees_all: bool,
    pub(super) desired: DesiredState,
    pub(super) fabric: Fabric,
    pub(super) topologies: BTreeMap<Uuid, Arc<Topology>>,
    pub(super) nodes: NodeStatuses,
    /// `None` selects the standard port.
    pub(crate) vxlan_port: Option<u16>,
    /// Security group names by ID.
    pub(super) groups: BTreeMap<Uuid, String>,
    /// The ports of the project.
    pub(super) project_ports: BTreeSet<Uuid>,
    /// Networks and routers of projects that are hidden from the caller.
    foreign: BTreeSet<Uuid>,
}

/// Returns a resource's name, or its ID if it has none.
pub(super) fn name_or_id(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { name.to_owned() }
}

/// Whether a port belongs to a router or a floating IP rather than to a guest.
pub(super) fn is_system_port(port: &PortRecord) -> bool {
    owners::ALL.contains(&port.device_owner.as_str())
}

impl TenantView {
    pub(crate) fn new(project: String, sees_all: bool) -> Self {
        Self { project, sees_all, ..Self::default() }
    }

    /// Adds a record if the view needs it. `is_visible` is true if the caller may see the record's project.
    pub(crate) fn add_record(&mut self, record: &Record, is_visible: bool) {
        let Some(key) = keys::parse_record_key(&record.key) else { return };
        let is_needed = match key {
            RecordKey::Access
            | RecordKey::Balancers(_)
            | RecordKey::Host(_)
            | RecordKey::Subnet(_)
            | RecordKey::FloatingIp(_) => true,
            RecordKey::Network(id) | RecordKey::Router(id) => {
                if !is_visible {
                    self.foreign.insert(id);
                }
                true
            }
            RecordKey::Port(id) => {
                if keys::project_of(&record.key) == self.project {
                    self.project_ports.insert(id);
                }
                is_visible || record.decode().is_ok_and(|port: PortRecord| is_system_port(&port))
            }
            RecordKey::Group(id) if is_visible => {
                let name = record.decode().map(|group: GroupRecord| group.name);
                self.groups.insert(id, name_or_id(&name.unwrap_or_default(), id));
                true
            }
            RecordKey::Group(_) | RecordKey::Budgets(_) => false,
            RecordKey::Rules(..) | RecordKey::AddressGroup(_) => is_visible,
        };
        if is_needed {
            self.desired.put(&record.key, &record.value);
        }
    }

    /// Builds the fabric after all records have been added. `nodes` holds the status of the live nodes.
    pub(crate) fn complete(self, nodes: NodeStatuses) -> Self {
        let empty_cluster = ClusterView::new(String::new(), Ipv4Addr::UNSPECIFIED.into());
        let plan = Plan::new(empty_cluster).next(&self.desired);
        Self { topologies: plan.topologies().clone(), fabric: plan.fabric, nodes, ..self }
    }

    pub(super) fn network(&self, vni: Vni) -> Option<(Uuid, &Arc<NetworkRecord>)> {
        let mut networks = self.desired.networks.iter();
        networks.find(|(_, record)| record.vni == vni).map(|(id, record)| (*id, record))
    }

    /// Returns a network's name, or a generic description if the caller may not see it.
    pub(super) fn network_name(&self, id: Uuid) -> String {
        let visible =
            self.desired.networks.get(&id).filter(|network| self.is_visible(id) || network.is_open());
        visible.map_or_else(|| "of another project".to_owned(), |network| name_or_id(&network.name, id))
    }

    /// Whether a network or router belongs to a project that the caller may see.
    pub(super) fn is_visible(&self, id: Uuid) -> bool {
        !self.foreign.contains(&id)
    }

    /// Whether a network may contain ports that are hidden from the caller.
    pub(super) fn may_have_hidden_ports(&self, id: Uuid, network: &NetworkRecord) -> bool {
        !self.sees_all && (!self.is_visible(id) || network.is_open())
    }

    /// Returns the project's ports that have `address` as a fixed or floating IP, each with the corresponding
    /// fixed address.
    pub(super) fn ports_with_address(&self, address: IpAddr) -> Vec<(Uuid, IpAddr)> {
        let ports = self.project_ports.iter().filter_map(|id| Some((*id, self.desired.port(*id)?)));
        let ports = ports.filter(|(_, port)| !is_system_port(port));
        let holders = ports.filter(|(_, port)| port.addresses.iter().any(|fixed| fixed.address == address));
        let floats = self.desired.floating_ips.values().filter(|floating_ip| floating_ip.address == address);
        let targets = floats.filter_map(|floating_ip| floating_ip.target);
        let targets = targets.filter(|target| self.project_ports.contains(&target.port));
        holders
            .map(|(id, _)| (id, address))
            .chain(targets.map(|target| (target.port, target.address)))
            .collect()
    }

    /// The floating IPs of a port, with their networks.
    pub(super) fn floating_ips(&self, id: Uuid) -> Vec<(Vni, IpAddr)> {
        let Some(port) = self.desired.port(id) else { return Vec::new() };
        let Some(network) = self.desired.networks.get(&port.network) else { return Vec::new() };
        let targets_port = |float: &Float| {
            float.network == network.vni && port.addresses.iter().any(|fixed| fixed.address == float.address)
        };
        let networks = self.fabric.networks.iter();
        let floats =
            networks.flat_map(|(vni, network)| network.floats.iter().map(move |float| (*vni, float)));
        floats
            .filter(|(_, (_, float))| targets_port(float))
            .map(|(vni, (address, _))| (vni, *address))
            .collect()
    }
}
