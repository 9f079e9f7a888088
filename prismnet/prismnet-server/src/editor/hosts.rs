//! Changes that involve the nodes: default networks, host ports, load balancer VIPs and shared addresses.

use std::{collections::BTreeSet, net::IpAddr, slice};

use ipnet::IpNet;
use metadata_store::{MetadataStore as _, StoreError};
use prismnet_fabric::Mac;
use prismnet_proto::{
    hosts::HOSTS,
    v1::{NetworkSpec, RuleSpec, SubnetSpec},
};
use uuid::Uuid;

use super::{
    AddRules, Change, CreateNetwork, EditError, Editor, Stored, addresses::AllocationContext,
    transaction::Transaction,
};
use crate::{
    metadata::{
        keys::{self, Kind},
        owners,
        records::{DefaultsRecord, HostRecord, NetworkRecord, PortRecord, SubnetRecord, UseRecord},
    },
    plan::hosts,
    spec::{self, AddressRequest, InvalidField},
};

const DEFAULT: &str = "default";
/// A default network gets the first of these whose /16 contains no node address.
const SUBNETS: [&str; 3] = ["10.213.0.0/22", "172.29.212.0/22", "192.168.212.0/22"];
/// The maximum number of shared addresses that a port can claim.
const CLAIMS_MAX: usize = 256;

/// Creates the network called `default`, unless the project has it.
#[derive(Debug)]
pub(crate) struct EnsureDefaultNetwork;

impl Change for EnsureDefaultNetwork {
    type Output = Uuid;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Uuid, EditError> {
        let name_key = keys::name(Kind::Network, transaction.project, DEFAULT);
        if let Some(id) = transaction.records.named(&name_key).await?.first() {
            return Ok(*id);
        }
        let node_addresses = transaction.node_addresses().await?;
        let is_unused = |cidr: &&str| {
            cidr.parse().is_ok_and(|cidr: IpNet| {
                !node_addresses.iter().any(|address| IpNet::new_assert(cidr.addr(), 16).contains(address))
            })
        };
        let name = Some(DEFAULT.to_owned());
        let cidr = SUBNETS.into_iter().find(is_unused).unwrap_or(SUBNETS[0]).to_owned();
        let spec = NetworkSpec { name: name.clone(), nat: Some(true), ..NetworkSpec::default() };
        let subnets = [SubnetSpec { name, cidr, ..SubnetSpec::default() }];
        let change = CreateNetwork { spec: &spec, subnets: &subnets };
        let (id, ..) = change.decide(transaction).await?;
        Ok(id)
    }
}

impl Editor {
    /// Adds a rule that allows SSH from the nodes, unless the group has it.
    pub(crate) async fn allow_ssh(
        &self,
        project: &str,
        author: &super::Author,
        group: Uuid,
    ) -> Result<(), EditError> {
        let remote_ip_prefix = HOSTS.to_owned();
        let description = "photon vm ssh".to_owned();
        let rules = [RuleSpec {
            protocol: Some(6),
            port_range_min: Some(22),
            remote_ip_prefix,
            description,
            ..RuleSpec::default()
        }];
        match self.edit(project, author, &AddRules { group, rules: &rules }).await {
            Ok(_) | Err(EditError::RuleExists { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn defaults(&self) -> Result<DefaultsRecord, StoreError> {
        let stored = photon_records::read(self.store(), keys::DEFAULTS).await?;
        Ok(stored.map(|(_, record)| record).unwrap_or_default())
    }
}

/// Gives every node a port in a network.
#[derive(Debug)]
pub(crate) struct AttachHosts(pub(crate) Uuid);

impl Change for AttachHosts {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record) = transaction.object(Kind::Network, self.0).await?;
        let key = keys::object(Kind::Network, transaction.project, self.0);
        Ok(transaction.records.replace(key, version, &NetworkRecord { has_hosts: true, ..record })?)
    }
}

/// Creates the port that holds a load balancer's VIP.
#[derive(Debug)]
pub(crate) struct CreateVip<'a> {
    pub(crate) id: Uuid,
    pub(crate) subnet: &'a Stored<SubnetRecord>,
    pub(crate) address: Option<IpAddr>,
    pub(crate) alias: IpAddr,
}

impl Change for CreateVip<'_> {
    type Output = PortRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<PortRecord, EditError> {
        let alias_key = keys::alias(self.alias);
        let alias_owner =
            transaction.records.peek::<crate::metadata::records::OwnerRecord>(&alias_key).await?;
        if alias_owner.is_some() {
            return Err(EditError::Contended);
        }
        let network = transaction.network(self.subnet.record.network, |network| network.is_shared).await?;
        let subnets = slice::from_ref(self.subnet);
        let initial = spec::new_port(network.id, Mac::NETWORK, false);
        let context = AllocationContext { subnets, mac: initial.mac, current: &[], may_be_gateway: false };
        let fixed_ip = transaction
            .allocate(AddressRequest { subnet: None, address: self.address }, context, &[])
            .await?;
        let IpAddr::V4(address) = fixed_ip.address else {
            return Err(InvalidField::new("subnet", self.subnet.record.cidr, "an IPv4 subnet").into());
        };
        let record = PortRecord {
            mac: hosts::mac(address),
            addresses: vec![fixed_ip],
            alias: Some(self.alias),
            device_owner: owners::BALANCER.to_owned(),
            device_id: format!("lb-{}", self.id),
            stamp: transaction.stamp(),
            ..initial
        };
        let record = PortRecord { hold: transaction.hold_for(&record), ..record };
        transaction.guard(Kind::Network, &network);
        transaction.guard_subnets(subnets, &record.addresses);
        transaction.add_port(self.id, &record).await?;
        if network.project != transaction.project {
            transaction
                .records
                .put_unchecked(keys::guest_port(network.id, self.id), &UseRecord::default())?;
        }
        Ok(record)
    }
}

/// Records that a guest has announced a shared address.
#[derive(Debug)]
pub(crate) struct ClaimAddress {
    pub(crate) port: Uuid,
    pub(crate) address: IpAddr,
    /// A sequence number, higher than that of the previous claim.
    pub(crate) number: u64,
    /// The MAC address from which it was announced.
    pub(crate) mac: Mac,
}

impl Change for ClaimAddress {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record): (_, PortRecord) = transaction.object(Kind::Port, self.port).await?;
        record.claims.insert(self.address, self.number);
        if record.claims.len() > CLAIMS_MAX {
            let oldest = record.claims.values().min().copied();
            record.claims.retain(|_, number| Some(*number) != oldest);
        }
        record.claim_macs.insert(self.address, self.mac);
        record.claim_macs.retain(|address, mac| *mac != record.mac && record.claims.contains_key(address));
        let key = keys::object(Kind::Port, transaction.project, self.port);
        Ok(transaction.records.replace(key, version, &record)?)
    }
}

impl Transaction<'_, '_> {
    pub(super) async fn hosts(&self) -> Result<Vec<HostRecord>, StoreError> {
        let page = self.records.store().scan(&keys::host(""), 0, None).await?;
        page.records.iter().map(|record| record.decode()).collect()
    }

    async fn node_addresses(&self) -> Result<BTreeSet<IpAddr>, StoreError> {
        let hosts = self.hosts().await?.into_iter();
        Ok(hosts
            .flat_map(|host| host.links.unwrap_or_default().addresses.into_iter().chain([host.address]))
            .collect())
    }

    /// Returns the addresses that must not be allocated in a subnet: the nodes' own, if the subnet is routed or
    /// its network is physical.
    pub(super) async fn reserved_addresses(
        &self,
        subnet: &Stored<SubnetRecord>,
    ) -> Result<BTreeSet<IpAddr>, StoreError> {
        let key = keys::object(Kind::Network, &subnet.project, subnet.record.network);
        let network = self.records.peek::<NetworkRecord>(&key).await?;
        let is_physical = network.is_some_and(|(_, network)| network.physical.is_some());
        match (is_physical || subnet.record.is_routed) && !self.may_share_node_address {
            true => self.node_addresses().await,
            false => Ok(BTreeSet::new()),
        }
    }

    /// Rejects NAT unless an operator has allowed it, because it exposes the nodes' LAN.
    pub(super) async fn ensure_nat_allowed(&self) -> Result<(), EditError> {
        let defaults = self.records.peek::<DefaultsRecord>(keys::DEFAULTS).await?;
        match self.author.is_operator || defaults.is_some_and(|(_, defaults)| defaults.default_networks) {
            true => Ok(()),
            false => Err(InvalidField::new(
                "nat",
                true,
                "false, until an operator runs: photon net defaults --networks true",
            )
            .into()),
        }
    }

    /// Only operators may request a specific address in a physical network, because another device on the LAN
    /// may be using it.
    pub(super) fn ensure_may_choose_address(
        &self,
        network: &NetworkRecord,
        requested: Option<IpAddr>,
    ) -> Result<(), InvalidField> {
        match requested.filter(|_| network.physical.is_some() && !self.author.is_operator) {
            Some(address) => Err(InvalidField::new(
                "address",
                address,
                "nothing; only operators choose an address in a physical network",
            )),
            None => Ok(()),
        }
    }
}
