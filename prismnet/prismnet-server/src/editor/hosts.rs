//! Changes where networks meet the nodes: default networks, the nodes' own ports, load balancers' addresses, and shared addresses.

use std::{collections::BTreeSet, net::IpAddr, slice};

use ipnet::IpNet;
use metadata_store::{MetadataStore as _, StoreError};
use prismnet_proto::{
    hosts::HOSTS,
    v1::{NetworkSpec, RuleSpec, SubnetSpec},
};
use uuid::Uuid;

use super::{
    AddRules, Change, CreateNetwork, EditError, Editor, Stored, addresses::Offer, transaction::Transaction,
};
use crate::{
    metadata::{
        keys::{self, Kind},
        owners,
        records::{DefaultsRecord, HostRecord, NetworkRecord, PortRecord, SubnetRecord, UseRecord},
    },
    plan::hosts,
    spec::{self, AddressRequest, Invalid},
};

const DEFAULT: &str = "default";
/// A default network gets the first of these that is far from all addresses of the nodes.
const SUBNETS: [&str; 3] = ["10.213.0.0/22", "172.29.212.0/22", "192.168.212.0/22"];
/// Shared addresses that one port has at a time.
const CLAIMS_MAX: usize = 256;

/// Creates the network called `default`, unless the project has it.
#[derive(Debug)]
pub(crate) struct EnsureDefaultNetwork;

impl Change for EnsureDefaultNetwork {
    type Made = Uuid;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Uuid, EditError> {
        if let Some(id) =
            transaction.records.named(&keys::name(Kind::Network, transaction.project, DEFAULT)).await?.first()
        {
            return Ok(*id);
        }
        let used = transaction.node_addresses().await?;
        let is_far = |cidr: &&str| {
            cidr.parse().is_ok_and(|cidr: IpNet| {
                !used.iter().any(|address| IpNet::new_assert(cidr.addr(), 16).contains(address))
            })
        };
        let (name, cidr) =
            (Some(DEFAULT.to_owned()), SUBNETS.into_iter().find(is_far).unwrap_or(SUBNETS[0]).to_owned());
        let spec = NetworkSpec { name: name.clone(), nat: Some(true), ..NetworkSpec::default() };
        Ok(CreateNetwork { spec: &spec, subnets: &[SubnetSpec { name, cidr, ..SubnetSpec::default() }] }
            .decide(transaction)
            .await?
            .0)
    }
}

impl Editor {
    /// Lets the nodes reach SSH in a security group.
    pub(crate) async fn allow_ssh(
        &self,
        project: &str,
        author: &super::Author,
        group: Uuid,
    ) -> Result<(), EditError> {
        let (remote_ip_prefix, description) = (HOSTS.to_owned(), "photon vm ssh".to_owned());
        let rules = [RuleSpec {
            protocol: Some(6),
            port_range_min: Some(22),
            remote_ip_prefix,
            description,
            ..RuleSpec::default()
        }];
        match self.edit(project, author, &AddRules { group, rules: &rules }).await {
            Ok(_) | Err(EditError::SameRule { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn defaults(&self) -> Result<DefaultsRecord, StoreError> {
        Ok(photon_records::read(self.store(), keys::DEFAULTS)
            .await?
            .map(|(_, record)| record)
            .unwrap_or_default())
    }
}

/// Gives every node a port in a network.
#[derive(Debug)]
pub(crate) struct AttachHosts(pub(crate) Uuid);

impl Change for AttachHosts {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record) = transaction.object(Kind::Network, self.0).await?;
        let key = keys::object(Kind::Network, transaction.project, self.0);
        Ok(transaction.records.replace(key, version, &NetworkRecord { has_hosts: true, ..record })?)
    }
}

/// Creates the port of a load balancer's address.
#[derive(Debug)]
pub(crate) struct CreateVip<'a> {
    pub(crate) id: Uuid,
    pub(crate) subnet: &'a Stored<SubnetRecord>,
    pub(crate) address: Option<IpAddr>,
    pub(crate) alias: IpAddr,
}

impl Change for CreateVip<'_> {
    type Made = PortRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<PortRecord, EditError> {
        if transaction
            .records
            .look::<crate::metadata::records::OwnerRecord>(&keys::alias(self.alias))
            .await?
            .is_some()
        {
            return Err(EditError::Contended);
        }
        let network = transaction.network(self.subnet.record.network, |network| network.is_shared).await?;
        let (subnets, new) =
            (slice::from_ref(self.subnet), spec::new_port(network.id, prismnet_fabric::Mac::NETWORK, false));
        let offer = Offer { subnets, mac: new.mac, before: &[], may_be_gateway: false };
        let own =
            transaction.grant(AddressRequest { subnet: None, address: self.address }, offer, &[]).await?;
        let IpAddr::V4(address) = own.address else {
            return Err(Invalid::new("subnet", self.subnet.record.cidr, "an IPv4 subnet").into());
        };
        let record = PortRecord {
            mac: hosts::mac(address),
            addresses: vec![own],
            alias: Some(self.alias),
            device_owner: owners::BALANCER.to_owned(),
            device_id: format!("lb-{}", self.id),
            stamp: transaction.stamp(),
            ..new
        };
        transaction.keep(Kind::Network, &network);
        transaction.keep_subnets(subnets, &record.addresses);
        transaction.add_port(self.id, &record).await?;
        if network.project != transaction.project {
            transaction.records.put_along(keys::guest(network.id, self.id), &UseRecord {})?;
        }
        Ok(record)
    }
}

/// Notes that a guest has announced a shared address.
#[derive(Debug)]
pub(crate) struct ClaimAddress {
    pub(crate) port: Uuid,
    pub(crate) address: IpAddr,
    /// Higher than that of the claim before.
    pub(crate) number: u64,
}

impl Change for ClaimAddress {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record): (_, PortRecord) = transaction.object(Kind::Port, self.port).await?;
        record.claims.insert(self.address, self.number);
        if record.claims.len() > CLAIMS_MAX {
            let oldest = record.claims.values().min().copied();
            record.claims.retain(|_, number| Some(*number) != oldest);
        }
        Ok(transaction.records.replace(
            keys::object(Kind::Port, transaction.project, self.port),
            version,
            &record,
        )?)
    }
}

impl Transaction<'_, '_> {
    pub(super) async fn hosts(&self) -> Result<Vec<HostRecord>, StoreError> {
        self.records
            .store()
            .scan(&keys::host(""), 0, None)
            .await?
            .records
            .iter()
            .map(|found| found.decode())
            .collect()
    }

    async fn node_addresses(&self) -> Result<BTreeSet<IpAddr>, StoreError> {
        let hosts = self.hosts().await?.into_iter();
        Ok(hosts
            .flat_map(|host| host.links.unwrap_or_default().addresses.into_iter().chain([host.address]))
            .collect())
    }

    /// The addresses that nodes have in a subnet's network, which nobody gets.
    pub(super) async fn reserved_in(
        &self,
        subnet: &Stored<SubnetRecord>,
    ) -> Result<BTreeSet<IpAddr>, StoreError> {
        let network = self
            .records
            .look::<NetworkRecord>(&keys::object(Kind::Network, &subnet.project, subnet.record.network))
            .await?;
        match network.is_some_and(|(_, network)| network.physical.is_some()) && !self.may_share_node_address {
            true => self.node_addresses().await,
            false => Ok(BTreeSet::new()),
        }
    }

    /// Refuses NAT, which opens the nodes' own network, unless an operator has allowed it.
    pub(super) async fn ensure_nat_allowed(&self) -> Result<(), EditError> {
        let defaults = self.records.look::<DefaultsRecord>(keys::DEFAULTS).await?;
        match self.author.is_operator || defaults.is_some_and(|(_, defaults)| defaults.default_networks) {
            true => Ok(()),
            false => Err(Invalid::new(
                "nat",
                true,
                "false, until an operator types: photon net defaults --networks true",
            )
            .into()),
        }
    }

    /// Refuses that a project picks an address of a real LAN, where it may be anybody's.
    pub(super) fn ensure_may_choose(
        &self,
        network: &NetworkRecord,
        wanted: Option<IpAddr>,
    ) -> Result<(), Invalid> {
        match wanted.filter(|_| network.physical.is_some() && !self.author.is_operator) {
            Some(address) => Err(Invalid::new(
                "address",
                address,
                "nothing; only operators choose an address in a physical network",
            )),
            None => Ok(()),
        }
    }
}
