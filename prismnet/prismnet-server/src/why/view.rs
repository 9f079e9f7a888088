//! The networks that a caller may see.
//!
//! Whoever belongs to another project is not in here, nor are their rules. So nothing that is said can depend on them. What packets of the caller's
//! own pass is here whoever made it: networks, routers, and the addresses at which these answer.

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
        keys::{self, Place},
        owners,
        records::{GroupRecord, NetworkRecord, PortRecord},
    },
    plan::{Plan, Site, Topology},
    status::MachineRecords,
};

/// What a caller may know, as one revision has it.
#[derive(Debug, Clone, Default)]
pub(crate) struct TenantView {
    /// The one that the question is about.
    project: String,
    /// The caller may know of all projects.
    sees_all: bool,
    pub(super) wanted: DesiredState,
    pub(super) fabric: Fabric,
    pub(super) topologies: BTreeMap<Uuid, Arc<Topology>>,
    pub(super) machines: MachineRecords,
    /// What the security groups are called.
    pub(super) groups: BTreeMap<Uuid, String>,
    /// The ports of the project.
    own: BTreeSet<Uuid>,
    /// Networks and routers of projects that the caller does not know.
    strange: BTreeSet<Uuid>,
}

/// What somebody is called: their id, if they have no name.
pub(super) fn called(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { name.to_owned() }
}

/// Whether a port is a router's, or there for a floating IP. It is nobody's then.
pub(super) fn is_of_networks(port: &PortRecord) -> bool {
    owners::ALL.contains(&port.device_owner.as_str())
}

impl TenantView {
    pub(crate) fn new(project: String, sees_all: bool) -> Self {
        Self { project, sees_all, ..Self::default() }
    }

    /// Takes over a record. `is_known`: the caller may know of its project.
    pub(crate) fn take(&mut self, found: &Record, is_known: bool) {
        let Some(place) = keys::place(&found.key) else { return };
        let is_needed = match place {
            Place::Access
            | Place::Balancers(_)
            | Place::Host(_)
            | Place::Subnet(_)
            | Place::FloatingIp(_) => true,
            Place::Network(id) | Place::Router(id) => {
                if !is_known {
                    self.strange.insert(id);
                }
                true
            }
            Place::Port(id) => {
                if keys::project_of(&found.key) == self.project {
                    self.own.insert(id);
                }
                is_known || found.decode().is_ok_and(|port: PortRecord| is_of_networks(&port))
            }
            Place::Group(id) if is_known => {
                let name = found.decode().map(|group: GroupRecord| group.name);
                self.groups.insert(id, called(&name.unwrap_or_default(), id));
                true
            }
            Place::Group(_) | Place::Budgets(_) => false,
            Place::Rules(..) | Place::AddressGroup(_) => is_known,
        };
        if is_needed {
            self.wanted.put(&found.key, &found.value);
        }
    }

    /// Makes networks of the records, once all are here. `machines` are those that live.
    pub(crate) fn complete(self, machines: MachineRecords) -> Self {
        let nowhere = Site::new(String::new(), Ipv4Addr::UNSPECIFIED.into());
        let plan = Plan::new(nowhere).next(&self.wanted);
        Self { topologies: plan.topologies().clone(), fabric: plan.fabric, machines, ..self }
    }

    pub(super) fn network(&self, vni: Vni) -> Option<(Uuid, &Arc<NetworkRecord>)> {
        let mut networks = self.wanted.networks.iter();
        networks.find(|(_, record)| record.vni == vni).map(|(id, record)| (*id, record))
    }

    /// What a network is called, if that is for the caller to know.
    pub(super) fn network_name(&self, id: Uuid) -> String {
        let known = self.wanted.networks.get(&id).filter(|network| self.is_own(id) || network.is_open());
        known.map_or_else(|| "of another project".to_owned(), |network| called(&network.name, id))
    }

    /// Whether a network or a router is of a project that the caller knows.
    pub(super) fn is_own(&self, id: Uuid) -> bool {
        !self.strange.contains(&id)
    }

    /// Whether somebody may be in a network whom the caller does not know.
    pub(super) fn has_strangers(&self, id: Uuid, network: &NetworkRecord) -> bool {
        !self.sees_all && (!self.is_own(id) || network.is_open())
    }

    /// The ports of the project that have an address, which may be a floating IP, and the address that they have themselves.
    pub(super) fn holders(&self, address: IpAddr) -> Vec<(Uuid, IpAddr)> {
        let ports = self.own.iter().filter_map(|id| Some((*id, self.wanted.port(*id)?)));
        let ports = ports.filter(|(_, port)| !is_of_networks(port));
        let holders = ports.filter(|(_, port)| port.addresses.iter().any(|own| own.address == address));
        let floats = self.wanted.floating_ips.values().filter(|floating| floating.address == address);
        let targets = floats.filter_map(|floating| floating.target);
        let targets = targets.filter(|target| self.own.contains(&target.port));
        holders
            .map(|(id, _)| (id, address))
            .chain(targets.map(|target| (target.port, target.address)))
            .collect()
    }

    /// The floating IPs of a port, with their networks.
    pub(super) fn floats(&self, id: Uuid) -> Vec<(Vni, IpAddr)> {
        let Some(port) = self.wanted.port(id) else { return Vec::new() };
        let Some(network) = self.wanted.networks.get(&port.network) else { return Vec::new() };
        let is_meant = |float: &Float| {
            float.network == network.vni && port.addresses.iter().any(|own| own.address == float.address)
        };
        let networks = self.fabric.networks.iter();
        let floats =
            networks.flat_map(|(vni, network)| network.floats.iter().map(move |float| (*vni, float)));
        floats.filter(|(_, (_, float))| is_meant(float)).map(|(vni, (address, _))| (vni, *address)).collect()
    }
}
