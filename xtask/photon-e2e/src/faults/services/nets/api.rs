//! Maps workload keys to the ports, networks and security groups of one PrismNET process. A key is the
//! resource's name.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use photon_runtime::client::BearerToken;
use prismnet_proto::v1::{
    CreateNetworkRequest, CreatePortRequest, CreateSecurityGroupRequest, DeleteNetworkRequest,
    DeletePortRequest, DeleteSecurityGroupRequest, GetNetworkRequest, GetPortRequest,
    GetSecurityGroupRequest, ListNetworksRequest, ListPortsRequest, ListSecurityGroupsRequest, NetworkSpec,
    Port, PortSpec, SecurityGroupSpec, SubnetSpec, UpdatePortRequest, networks_client::NetworksClient,
    ports_client::PortsClient, security_groups_client::SecurityGroupsClient,
};
use serde_json::Value;
use tonic::{Code, Status, service::interceptor::InterceptedService, transport::Channel};

use super::{
    super::resources::{Api, RecordFacts, Resource, label, retry_until_definite},
    records,
};
use crate::faults::verdict::Verdict;

/// The network with enough addresses for all ports.
pub(super) const WIDE: &str = "wide";
/// The network with fewer addresses than the tenants request.
pub(super) const SMALL: &str = "small";
/// The small subnet's usable addresses: all except the first, the last and the gateway.
const ADDRESSES: usize = 13;
/// Networks are isolated, so they can all use the same range.
const CIDR: &str = "10.0.0.0/24";

type Authorized = InterceptedService<Channel, BearerToken>;

/// The resource type that a key refers to.
enum Kind {
    /// A port in this network.
    Port(&'static str),
    Network,
    Group,
}

impl Kind {
    fn from_key(key: &str) -> Self {
        match key.split('/').next() {
            Some("networks") => Self::Network,
            Some("groups") => Self::Group,
            Some(SMALL) => Self::Port(SMALL),
            _ => Self::Port(WIDE),
        }
    }
}

/// A client for one process's control API.
#[derive(Clone, Debug)]
pub(in super::super) struct Server {
    channel: Channel,
    token: BearerToken,
}

impl Server {
    pub(super) fn new((channel, token): (Channel, BearerToken)) -> Self {
        Self { channel, token }
    }

    fn ports(&self) -> PortsClient<Authorized> {
        PortsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    pub(super) fn networks(&self) -> NetworksClient<Authorized> {
        NetworksClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn groups(&self) -> SecurityGroupsClient<Authorized> {
        SecurityGroupsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    async fn create_port(&self, network: &str, spec: PortSpec) -> Result<Port, Status> {
        let request = CreatePortRequest {
            network: network.to_owned(),
            spec: Some(spec),
            ..CreatePortRequest::default()
        };
        Ok(self.ports().create_port(request).await?.into_inner())
    }

    /// Creates a port outside the recorded history, only to use up an address.
    async fn take_address(&self) -> Result<Port, Status> {
        self.create_port(SMALL, PortSpec::default()).await
    }

    async fn small_network_port_count(&self) -> Result<usize, Status> {
        Ok(self.all_ports(SMALL).await?.len())
    }

    /// Creates ports until the small subnet is full, and returns its number of ports.
    async fn fill(&self) -> Result<usize, Status> {
        for _ in 0..=ADDRESSES {
            match retry_until_definite(async || self.take_address().await).await {
                Err(status) if status.code() == Code::ResourceExhausted => break,
                result => drop(result?),
            }
        }
        retry_until_definite(async || self.small_network_port_count().await).await
    }

    /// Lists the ports of `network`, or all ports if it is empty. A long run creates more than one page.
    async fn all_ports(&self, network: &str) -> Result<Vec<Resource>, Status> {
        let mut ports = Vec::new();
        let mut page_token = String::new();
        loop {
            let request =
                ListPortsRequest { network: network.to_owned(), page_token, ..ListPortsRequest::default() };
            let page = self.ports().list_ports(request).await?.into_inner();
            ports.extend(page.ports.into_iter().map(Resource::from));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(ports);
            }
        }
    }
}

impl Api for Server {
    const KINDS: &'static [&'static str] = &[SMALL, SMALL, SMALL, "networks", "groups"];

    fn read(path: &str, record: &Value) -> RecordFacts {
        records::read(path, record)
    }

    async fn get(&self, key: &str) -> Result<Option<Resource>, Status> {
        let result = match Kind::from_key(key) {
            Kind::Port(_) => {
                let request = GetPortRequest { port: key.to_owned(), ..GetPortRequest::default() };
                self.ports().get_port(request).await.map(|port| Resource::from(port.into_inner()))
            }
            Kind::Network => {
                let request = GetNetworkRequest { network: key.to_owned(), ..GetNetworkRequest::default() };
                self.networks().get_network(request).await.map(|network| Resource::from(network.into_inner()))
            }
            Kind::Group => {
                let request = GetSecurityGroupRequest {
                    security_group: key.to_owned(),
                    ..GetSecurityGroupRequest::default()
                };
                self.groups()
                    .get_security_group(request)
                    .await
                    .map(|group| Resource::from(group.into_inner()))
            }
        };
        match result {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            result => result.map(Some),
        }
    }

    async fn create(&self, key: &str, value: &str) -> Result<Resource, Status> {
        let name = Some(key.to_owned());
        let description = label(key, value);
        match Kind::from_key(key) {
            Kind::Port(network) => {
                let spec = PortSpec { name, description: Some(description), ..PortSpec::default() };
                self.create_port(network, spec).await.map(Resource::from)
            }
            Kind::Network => {
                let spec = NetworkSpec { name, description: Some(description), ..NetworkSpec::default() };
                let subnets = vec![SubnetSpec { cidr: CIDR.to_owned(), ..SubnetSpec::default() }];
                let request =
                    CreateNetworkRequest { spec: Some(spec), subnets, ..CreateNetworkRequest::default() };
                Ok(self.networks().create_network(request).await?.into_inner().into())
            }
            Kind::Group => {
                let spec = SecurityGroupSpec {
                    name,
                    description: Some(description),
                    ..SecurityGroupSpec::default()
                };
                let request =
                    CreateSecurityGroupRequest { spec: Some(spec), ..CreateSecurityGroupRequest::default() };
                Ok(self.groups().create_security_group(request).await?.into_inner().into())
            }
        }
    }

    async fn update(&self, key: &str, version: u64, value: &str) -> Result<Resource, Status> {
        let request = UpdatePortRequest {
            port: key.to_owned(),
            spec: Some(PortSpec { description: Some(label(key, value)), ..PortSpec::default() }),
            expected_version: version,
            ..UpdatePortRequest::default()
        };
        Ok(self.ports().update_port(request).await?.into_inner().into())
    }

    async fn delete(&self, key: &str, version: u64) -> Result<u64, Status> {
        let expected_version = version;
        match Kind::from_key(key) {
            Kind::Port(_) => {
                let port = key.to_owned();
                let request = DeletePortRequest { port, expected_version, ..DeletePortRequest::default() };
                Ok(self.ports().delete_port(request).await?.into_inner().version)
            }
            Kind::Network => {
                let network = key.to_owned();
                let request =
                    DeleteNetworkRequest { network, expected_version, ..DeleteNetworkRequest::default() };
                Ok(self.networks().delete_network(request).await?.into_inner().version)
            }
            Kind::Group => {
                let security_group = key.to_owned();
                let request = DeleteSecurityGroupRequest {
                    security_group,
                    expected_version,
                    ..DeleteSecurityGroupRequest::default()
                };
                Ok(self.groups().delete_security_group(request).await?.into_inner().version)
            }
        }
    }

    async fn list(&self) -> Result<BTreeSet<Resource>, Status> {
        let networks = self.networks().list_networks(ListNetworksRequest::default()).await?.into_inner();
        let mut resources: BTreeSet<Resource> = networks.networks.into_iter().map(Resource::from).collect();
        let groups = self.groups().list_security_groups(ListSecurityGroupsRequest::default()).await?;
        let groups = groups.into_inner().security_groups.into_iter();
        resources.extend(groups.filter(|group| group.name != records::DEFAULT_GROUP).map(Resource::from));
        resources.extend(self.all_ports("").await?);
        Ok(resources)
    }

    /// Fills the small subnet to check that no address has leaked.
    async fn finish(&self, verdict: &mut Verdict) -> Result<()> {
        let ports = self.fill().await.context("the small subnet cannot be filled")?;
        let violation = (ports != ADDRESSES).then(|| format!("a full subnet must have {ADDRESSES} ports"));
        let summary = format!("{ports} ports are in the small subnet when it has no address left");
        verdict.add("addresses", &summary, violation.into_iter().collect());
        Ok(())
    }
}
