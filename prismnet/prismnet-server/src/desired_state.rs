//! The desired state: all network records at one revision. Pure.
//!
//! Ports and rules are many and change all the time, so those of each network and each security group are kept for themselves: whoever has worked
//! by a copy sees by its pointers what is new. Of a record that only newer programs can read, the last form that this one can read stays.

mod records;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    sync::Arc,
};

use metadata_store::{Entity, StoreError, Version, decode};
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::records::{Records, Shared};
use crate::metadata::{
    keys::{self, Place},
    records::{
        AddressGroupRecord, FloatingIpRecord, HostRecord, NetworkRecord, PortRecord, RouterRecord,
        RulesRecord, SubnetRecord,
    },
};
use crate::{access::AccessState, budget::Budgets};

/// What is wanted. A clone is cheap, as it shares the records.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct DesiredState {
    /// Of the last revision that changed anything here.
    pub(crate) version: Version,
    pub(crate) networks: Records<NetworkRecord>,
    pub(crate) subnets: Records<SubnetRecord>,
    pub(crate) routers: Records<RouterRecord>,
    pub(crate) floating_ips: Records<FloatingIpRecord>,
    pub(crate) address_groups: Records<AddressGroupRecord>,
    /// By their networks.
    pub(crate) ports: BTreeMap<Uuid, Records<PortRecord>>,
    /// The projects of ports, networks and security groups.
    #[serde(default)]
    pub(crate) projects: Records<String>,
    /// By their security groups, all of which are here. Several rules are in a record.
    pub(crate) rules: BTreeMap<Uuid, Records<RulesRecord>>,
    /// Where machines get packets, by their names.
    pub(crate) hosts: BTreeMap<String, IpAddr>,
    #[serde(default)]
    pub(crate) access: Shared<AccessState>,
    #[serde(default)]
    pub(crate) budgets: Shared<Budgets>,
    /// In which networks ports are.
    #[serde(skip)]
    places: BTreeMap<Uuid, Uuid>,
    /// The keys of records that are older in here than they are wanted, or missing.
    unread: BTreeSet<String>,
}

impl DesiredState {
    /// The network of a port.
    pub(crate) fn network_of(&self, port: Uuid) -> Option<Uuid> {
        self.places.get(&port).copied()
    }

    pub(crate) fn port(&self, id: Uuid) -> Option<&Arc<PortRecord>> {
        self.ports.get(&self.network_of(id)?)?.get(&id)
    }

    /// What this program is too old to read as it is now.
    pub(crate) fn unread(&self) -> impl Iterator<Item = Place> {
        self.unread.iter().filter_map(|key| keys::place(key))
    }

    fn try_put(&mut self, place: Place, key: &str, value: &[u8]) -> Result<(), StoreError> {
        match place {
            Place::Network(id) => self.networks.put(id, read(key, value)?),
            Place::Subnet(id) => self.subnets.put(id, read(key, value)?),
            Place::Port(id) => self.put_port(id, read(key, value)?),
            // Nothing that it says matters here.
            Place::Group(id) => {
                self.rules.entry(id).or_default();
            }
            Place::Rules(group, id) => self.rules.entry(group).or_default().put(id, read(key, value)?),
            Place::AddressGroup(id) => self.address_groups.put(id, read(key, value)?),
            Place::Router(id) => self.routers.put(id, read(key, value)?),
            Place::FloatingIp(id) => self.floating_ips.put(id, read(key, value)?),
            Place::Host(name) => {
                let host: HostRecord = decode(key, value)?;
                self.hosts.insert(name.clone(), host.address);
                self.access.edit().hosts.insert(name, host);
            }
            Place::Access => self.access.edit().policy = decode(key, value)?,
            Place::Balancers(node) => drop(self.access.edit().balancers.insert(node, decode(key, value)?)),
            Place::Budgets(project) => drop(self.budgets.edit().insert(project, decode(key, value)?)),
        }
        Ok(())
    }

    fn put_port(&mut self, id: Uuid, port: Arc<PortRecord>) {
        if self.network_of(id).is_some_and(|network| network != port.network) {
            self.remove_port(id);
        }
        self.places.insert(id, port.network);
        self.ports.entry(port.network).or_default().put(id, port);
    }

    fn remove_port(&mut self, id: Uuid) {
        let Some(network) = self.places.remove(&id) else { return };
        if let Some(ports) = self.ports.get_mut(&network) {
            ports.remove(id);
            if ports.is_empty() {
                self.ports.remove(&network);
            }
        }
    }

    /// Takes over the form of a record that was known `before`.
    fn keep(&mut self, place: Place, before: &Self) {
        match place {
            Place::Network(id) => keep(&mut self.networks, &before.networks, id),
            Place::Subnet(id) => keep(&mut self.subnets, &before.subnets, id),
            Place::Port(id) => {
                if let Some(port) = before.port(id) {
                    self.put_port(id, Arc::clone(port));
                }
            }
            Place::Group(_) => {}
            Place::Rules(group, id) => {
                if let Some(rules) = before.rules.get(&group) {
                    keep(self.rules.entry(group).or_default(), rules, id);
                }
            }
            Place::AddressGroup(id) => keep(&mut self.address_groups, &before.address_groups, id),
            Place::Router(id) => keep(&mut self.routers, &before.routers, id),
            Place::FloatingIp(id) => keep(&mut self.floating_ips, &before.floating_ips, id),
            Place::Host(name) => {
                keep_named(&mut self.hosts, &before.hosts, &name);
                keep_named(&mut self.access.edit().hosts, &before.access.hosts, &name);
            }
            Place::Access => self.access.edit().policy = before.access.policy.clone(),
            Place::Balancers(node) => {
                keep_named(&mut self.access.edit().balancers, &before.access.balancers, &node)
            }
            Place::Budgets(project) => keep_named(self.budgets.edit(), &before.budgets, &project),
        }
    }
}

fn read<E: Entity>(key: &str, value: &[u8]) -> Result<Arc<E>, StoreError> {
    decode(key, value).map(Arc::new)
}

fn keep<T>(records: &mut Records<T>, before: &Records<T>, id: Uuid) {
    if let Some(record) = before.get(&id) {
        records.put(id, Arc::clone(record));
    }
}

fn keep_named<T: Clone>(records: &mut BTreeMap<String, T>, before: &BTreeMap<String, T>, name: &str) {
    records.extend(before.get(name).map(|record| (name.to_owned(), record.clone())));
}

impl photon_records::DesiredState for DesiredState {
    const FILE: &'static str = "networks.checkpoint";
    const WORK: &'static str = "packets are handled";
    const RECORDS: &'static str = "networks";

    fn version(&self) -> Version {
        self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn put(&mut self, key: &str, value: &[u8]) -> bool {
        let Some(place) = keys::place(key) else { return false };
        if let Place::Port(id) | Place::Network(id) | Place::Group(id) = place
            && !self.projects.contains_key(&id)
        {
            self.projects.put(id, Arc::new(keys::project_of(key).to_owned()));
        }
        match self.try_put(place, key, value) {
            Ok(()) => {
                self.unread.remove(key);
            }
            Err(error) => {
                let error = chain(&error);
                tracing::error!(%error, "this version cannot read a record, and keeps using its previous revision");
                self.unread.insert(key.to_owned());
            }
        }
        true
    }

    fn remove(&mut self, key: &str) -> bool {
        let Some(place) = keys::place(key) else { return false };
        self.unread.remove(key);
        if let Place::Port(id) | Place::Network(id) | Place::Group(id) = place {
            self.projects.remove(id);
        }
        match place {
            Place::Network(id) => self.networks.remove(id),
            Place::Subnet(id) => self.subnets.remove(id),
            Place::Port(id) => self.remove_port(id),
            Place::Group(id) => drop(self.rules.remove(&id)),
            Place::Rules(group, id) => {
                // The group may be gone already, with all of its rules.
                if let Some(rules) = self.rules.get_mut(&group) {
                    rules.remove(id);
                }
            }
            Place::AddressGroup(id) => self.address_groups.remove(id),
            Place::Router(id) => self.routers.remove(id),
            Place::FloatingIp(id) => self.floating_ips.remove(id),
            Place::Host(name) => {
                self.hosts.remove(&name);
                self.access.edit().hosts.remove(&name);
            }
            Place::Access => self.access.edit().policy = Default::default(),
            Place::Balancers(node) => drop(self.access.edit().balancers.remove(&node)),
            Place::Budgets(project) => drop(self.budgets.edit().remove(&project)),
        }
        true
    }

    fn after(mut self, before: &Self) -> Self {
        let unread: Vec<Place> = self.unread().collect();
        unread.into_iter().for_each(|place| self.keep(place, before));
        self
    }

    fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    fn save(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    fn load(bytes: &[u8]) -> io::Result<Self> {
        let mut wanted: Self = serde_json::from_slice(bytes)?;
        let ports =
            wanted.ports.iter().flat_map(|(network, ports)| ports.keys().map(move |port| (*port, *network)));
        wanted.places = ports.collect();
        Ok(wanted)
    }
}

#[cfg(test)]
mod tests;
