//! The desired state: all network records at one revision. Pure.
//!
//! Ports and rules are numerous and change often, so each network and security group has its own map of them,
//! and a consumer finds changes by comparing pointers. If a record's schema is too new to decode, its last
//! readable version stays in effect.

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
    keys::{self, RecordKey},
    records::{
        AddressGroupRecord, FloatingIpRecord, HostRecord, NetworkRecord, PortRecord, RouterRecord,
        RulesRecord, SubnetRecord,
    },
};
use crate::{access::AccessState, budget::Budgets};

/// A snapshot of the records. Clones are cheap, because they share the records.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct DesiredState {
    /// The last revision that changed this state.
    pub(crate) version: Version,
    pub(crate) networks: Records<NetworkRecord>,
    pub(crate) subnets: Records<SubnetRecord>,
    pub(crate) routers: Records<RouterRecord>,
    pub(crate) floating_ips: Records<FloatingIpRecord>,
    pub(crate) address_groups: Records<AddressGroupRecord>,
    /// Ports by network ID.
    pub(crate) ports: BTreeMap<Uuid, Records<PortRecord>>,
    /// The projects of ports, networks and security groups.
    #[serde(default)]
    pub(crate) projects: Records<String>,
    /// Rule records by security group ID. Every group has an entry, and each record holds several rules.
    pub(crate) rules: BTreeMap<Uuid, Records<RulesRecord>>,
    /// Tunnel addresses by node name.
    pub(crate) hosts: BTreeMap<String, IpAddr>,
    #[serde(default)]
    pub(crate) access: Shared<AccessState>,
    #[serde(default)]
    pub(crate) budgets: Shared<Budgets>,
    /// Maps each port's ID to its network's ID.
    #[serde(skip)]
    port_networks: BTreeMap<Uuid, Uuid>,
    /// The keys of records that could not be decoded, and so are outdated or missing here.
    unread: BTreeSet<String>,
}

impl DesiredState {
    /// Returns the ID of a port's network.
    pub(crate) fn network_of(&self, port: Uuid) -> Option<Uuid> {
        self.port_networks.get(&port).copied()
    }

    pub(crate) fn port(&self, id: Uuid) -> Option<&Arc<PortRecord>> {
        self.ports.get(&self.network_of(id)?)?.get(&id)
    }

    /// Lists the records whose current version this release cannot decode.
    pub(crate) fn undecodable(&self) -> impl Iterator<Item = RecordKey> {
        self.unread.iter().filter_map(|key| keys::parse_record_key(key))
    }

    fn try_put(&mut self, parsed_key: RecordKey, key: &str, value: &[u8]) -> Result<(), StoreError> {
        match parsed_key {
            RecordKey::Network(id) => self.networks.put(id, decode_shared(key, value)?),
            RecordKey::Subnet(id) => self.subnets.put(id, decode_shared(key, value)?),
            RecordKey::Port(id) => self.put_port(id, decode_shared(key, value)?),
            // Only the group's existence affects forwarding.
            RecordKey::Group(id) => {
                self.rules.entry(id).or_default();
            }
            RecordKey::Rules(group, id) => {
                self.rules.entry(group).or_default().put(id, decode_shared(key, value)?)
            }
            RecordKey::AddressGroup(id) => self.address_groups.put(id, decode_shared(key, value)?),
            RecordKey::Router(id) => self.routers.put(id, decode_shared(key, value)?),
            RecordKey::FloatingIp(id) => self.floating_ips.put(id, decode_shared(key, value)?),
            RecordKey::Host(name) => {
                let host: HostRecord = decode(key, value)?;
                self.hosts.insert(name.clone(), host.address);
                self.access.edit().hosts.insert(name, host);
            }
            RecordKey::Access => self.access.edit().policy = decode(key, value)?,
            RecordKey::Balancers(node) => {
                drop(self.access.edit().balancers.insert(node, decode(key, value)?))
            }
            RecordKey::Budgets(project) => drop(self.budgets.edit().insert(project, decode(key, value)?)),
        }
        Ok(())
    }

    fn put_port(&mut self, id: Uuid, port: Arc<PortRecord>) {
        if self.network_of(id).is_some_and(|network| network != port.network) {
            self.remove_port(id);
        }
        self.port_networks.insert(id, port.network);
        self.ports.entry(port.network).or_default().put(id, port);
    }

    fn remove_port(&mut self, id: Uuid) {
        let Some(network) = self.port_networks.remove(&id) else { return };
        if let Some(ports) = self.ports.get_mut(&network) {
            ports.remove(id);
            if ports.is_empty() {
                self.ports.remove(&network);
            }
        }
    }

    /// Copies a record's last readable version from `previous`.
    fn carry_over(&mut self, parsed_key: RecordKey, previous: &Self) {
        match parsed_key {
            RecordKey::Network(id) => copy_record(&mut self.networks, &previous.networks, id),
            RecordKey::Subnet(id) => copy_record(&mut self.subnets, &previous.subnets, id),
            RecordKey::Port(id) => {
                if let Some(port) = previous.port(id) {
                    self.put_port(id, Arc::clone(port));
                }
            }
            RecordKey::Group(_) => {}
            RecordKey::Rules(group, id) => {
                if let Some(rules) = previous.rules.get(&group) {
                    copy_record(self.rules.entry(group).or_default(), rules, id);
                }
            }
            RecordKey::AddressGroup(id) => {
                copy_record(&mut self.address_groups, &previous.address_groups, id)
            }
            RecordKey::Router(id) => copy_record(&mut self.routers, &previous.routers, id),
            RecordKey::FloatingIp(id) => copy_record(&mut self.floating_ips, &previous.floating_ips, id),
            RecordKey::Host(name) => {
                copy_named_record(&mut self.hosts, &previous.hosts, &name);
                copy_named_record(&mut self.access.edit().hosts, &previous.access.hosts, &name);
            }
            RecordKey::Access => self.access.edit().policy = previous.access.policy.clone(),
            RecordKey::Balancers(node) => {
                copy_named_record(&mut self.access.edit().balancers, &previous.access.balancers, &node)
            }
            RecordKey::Budgets(project) => {
                copy_named_record(self.budgets.edit(), &previous.budgets, &project)
            }
        }
    }
}

fn decode_shared<E: Entity>(key: &str, value: &[u8]) -> Result<Arc<E>, StoreError> {
    decode(key, value).map(Arc::new)
}

fn copy_record<T>(records: &mut Records<T>, previous: &Records<T>, id: Uuid) {
    if let Some(record) = previous.get(&id) {
        records.put(id, Arc::clone(record));
    }
}

fn copy_named_record<T: Clone>(
    records: &mut BTreeMap<String, T>,
    previous: &BTreeMap<String, T>,
    name: &str,
) {
    records.extend(previous.get(name).map(|record| (name.to_owned(), record.clone())));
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
        let Some(parsed_key) = keys::parse_record_key(key) else { return false };
        if let RecordKey::Port(id) | RecordKey::Network(id) | RecordKey::Group(id) = parsed_key
            && !self.projects.contains_key(&id)
        {
            self.projects.put(id, Arc::new(keys::project_of(key).to_owned()));
        }
        match self.try_put(parsed_key, key, value) {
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
        let Some(parsed_key) = keys::parse_record_key(key) else { return false };
        self.unread.remove(key);
        if let RecordKey::Port(id) | RecordKey::Network(id) | RecordKey::Group(id) = parsed_key {
            self.projects.remove(id);
        }
        match parsed_key {
            RecordKey::Network(id) => self.networks.remove(id),
            RecordKey::Subnet(id) => self.subnets.remove(id),
            RecordKey::Port(id) => self.remove_port(id),
            RecordKey::Group(id) => drop(self.rules.remove(&id)),
            RecordKey::Rules(group, id) => {
                // The group may be gone already, with all of its rules.
                if let Some(rules) = self.rules.get_mut(&group) {
                    rules.remove(id);
                }
            }
            RecordKey::AddressGroup(id) => self.address_groups.remove(id),
            RecordKey::Router(id) => self.routers.remove(id),
            RecordKey::FloatingIp(id) => self.floating_ips.remove(id),
            RecordKey::Host(name) => {
                self.hosts.remove(&name);
                self.access.edit().hosts.remove(&name);
            }
            RecordKey::Access => self.access.edit().policy = Default::default(),
            RecordKey::Balancers(node) => drop(self.access.edit().balancers.remove(&node)),
            RecordKey::Budgets(project) => drop(self.budgets.edit().remove(&project)),
        }
        true
    }

    fn after(mut self, previous: &Self) -> Self {
        let undecodable: Vec<RecordKey> = self.undecodable().collect();
        undecodable.into_iter().for_each(|parsed_key| self.carry_over(parsed_key, previous));
        self
    }

    fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    fn save(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    fn load(bytes: &[u8]) -> io::Result<Self> {
        let mut state: Self = serde_json::from_slice(bytes)?;
        let ports =
            state.ports.iter().flat_map(|(network, ports)| ports.keys().map(move |port| (*port, *network)));
        state.port_networks = ports.collect();
        Ok(state)
    }
}

#[cfg(test)]
mod tests;
