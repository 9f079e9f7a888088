//! One of PrismNET's processes. It is asked for ports, networks and security groups by the names that the clients' notes have for them.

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
    super::resources::{Api, Said, Thing, answered, text},
    records,
};
use crate::faults::verdict::Verdict;

/// The network of ports that nobody fights for.
pub(super) const WIDE: &str = "wide";
/// The network whose subnet has fewer addresses than are wanted.
pub(super) const SMALL: &str = "small";
/// Addresses of the small subnet for ports: all but its first, its last and its gateway's.
const ADDRESSES: usize = 13;
/// Networks have nothing to do with each other, so each may have the same addresses.
const CIDR: &str = "10.0.0.0/24";

type Authorized = InterceptedService<Channel, BearerToken>;

/// What a key is for.
enum Kind {
    /// A port in this network.
    Port(&'static str),
    Network,
    Group,
}

impl Kind {
    fn of(key: &str) -> Self {
        match key.split('/').next() {
            Some("networks") => Self::Network,
            Some("groups") => Self::Group,
            Some(SMALL) => Self::Port(SMALL),
            _ => Self::Port(WIDE),
        }
    }
}

/// The control API of a process.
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

    /// Makes a port of which the notes know nothing, for the sake of its address.
    async fn take_address(&self) -> Result<Port, Status> {
        self.create_port(SMALL, PortSpec::default()).await
    }

    /// How many ports are in the small network.
    async fn neighbours(&self) -> Result<usize, Status> {
        Ok(self.all_ports(SMALL).await?.len())
    }

    /// Makes ports until the small subnet is full; returns how many there are.
    async fn fill(&self) -> Result<usize, Status> {
        for _ in 0..=ADDRESSES {
            match answered(async || self.take_address().await).await {
                Err(status) if status.code() == Code::ResourceExhausted => break,
                answer => drop(answer?),
            }
        }
        answered(async || self.neighbours().await).await
    }

    /// The ports of a network, or of all of them. A long run leaves more than one page of them.
    async fn all_ports(&self, network: &str) -> Result<Vec<Thing>, Status> {
        let (mut ports, mut page_token) = (Vec::new(), String::new());
        loop {
            let request =
                ListPortsRequest { network: network.to_owned(), page_token, ..ListPortsRequest::default() };
            let page = self.ports().list_ports(request).await?.into_inner();
            ports.extend(page.ports.into_iter().map(Thing::from));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(ports);
            }
        }
    }
}

impl Api for Server {
    const KINDS: &'static [&'static str] = &[SMALL, SMALL, SMALL, "networks", "groups"];

    fn read(path: &str, record: &Value) -> Said {
        records::read(path, record)
    }

    async fn get(&self, key: &str) -> Result<Option<Thing>, Status> {
        let found = match Kind::of(key) {
            Kind::Port(_) => {
                let request = GetPortRequest { port: key.to_owned(), ..GetPortRequest::default() };
                self.ports().get_port(request).await.map(|port| Thing::from(port.into_inner()))
            }
            Kind::Network => {
                let request = GetNetworkRequest { network: key.to_owned(), ..GetNetworkRequest::default() };
                self.networks().get_network(request).await.map(|network| Thing::from(network.into_inner()))
            }
            Kind::Group => {
                let request = GetSecurityGroupRequest {
                    security_group: key.to_owned(),
                    ..GetSecurityGroupRequest::default()
                };
                self.groups().get_security_group(request).await.map(|group| Thing::from(group.into_inner()))
            }
        };
        match found {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    async fn create(&self, key: &str, value: &str) -> Result<Thing, Status> {
        let (name, description) = (Some(key.to_owned()), text(key, value));
        match Kind::of(key) {
            Kind::Port(network) => {
                let spec = PortSpec { name, description: Some(description), ..PortSpec::default() };
                self.create_port(network, spec).await.map(Thing::from)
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

    async fn update(&self, key: &str, version: u64, value: &str) -> Result<Thing, Status> {
        let request = UpdatePortRequest {
            port: key.to_owned(),
            spec: Some(PortSpec { description: Some(text(key, value)), ..PortSpec::default() }),
            expected_version: version,
            ..UpdatePortRequest::default()
        };
        Ok(self.ports().update_port(request).await?.into_inner().into())
    }

    async fn delete(&self, key: &str, version: u64) -> Result<u64, Status> {
        let expected_version = version;
        match Kind::of(key) {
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

    async fn list(&self) -> Result<BTreeSet<Thing>, Status> {
        let networks = self.networks().list_networks(ListNetworksRequest::default()).await?.into_inner();
        let mut things: BTreeSet<Thing> = networks.networks.into_iter().map(Thing::from).collect();
        let groups = self.groups().list_security_groups(ListSecurityGroupsRequest::default()).await?;
        let groups = groups.into_inner().security_groups.into_iter();
        things.extend(groups.filter(|group| group.name != records::USUAL_GROUP).map(Thing::from));
        things.extend(self.all_ports("").await?);
        Ok(things)
    }

    /// Takes every address that is left in the small subnet.
    async fn finish(&self, verdict: &mut Verdict) -> Result<()> {
        let ports = self.fill().await.context("the small subnet cannot be filled")?;
        let lost = (ports != ADDRESSES).then(|| format!("the subnet has {ADDRESSES}, and is full then"));
        let words = format!("{ports} ports are in the small subnet when it has no address left");
        verdict.add("addresses", &words, lost.into_iter().collect());
        Ok(())
    }
}
