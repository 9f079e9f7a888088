//! A client for PrismNET's control API, which every PrismNET process serves.

use std::time::Duration;

use anyhow::Result;
use prismnet_proto::v1::{
    address_groups_client::AddressGroupsClient, encryption_client::EncryptionClient,
    explanations_client::ExplanationsClient, floating_ips_client::FloatingIpsClient,
    hosts_client::HostsClient, machines_client::MachinesClient, networks_client::NetworksClient,
    node_access_client::NodeAccessClient, ports_client::PortsClient, projects_client::ProjectsClient,
    routers_client::RoutersClient, security_groups_client::SecurityGroupsClient,
    subnets_client::SubnetsClient,
};
use tonic::Request;

use super::{AuthChannel, RESPONSE_BYTES_MAX, failover, request, require_endpoint};
use crate::{
    context::{self, Context},
    interruptions::{Announcer, Service},
};

/// PrismNET's control API.
#[derive(Clone, Debug)]
pub struct PrismNet {
    pub announcer: Announcer,
    channel: AuthChannel,
    timeout: Duration,
}

impl PrismNet {
    /// Loads a context and creates a client for its PrismNET endpoint.
    pub fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::from_context(&context::load(context)?, timeout_s)
    }

    /// Like [`Self::connect`], for a loaded context.
    pub fn from_context(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint =
            require_endpoint(context.prismnet_endpoint.as_deref(), "PrismNET", "--prismnet-endpoint")?;
        let channel = failover::open_channel(context, endpoint)?;
        let announcer = Announcer::with_channel(context, Service::PrismNet, &channel);
        Ok(Self { announcer, channel, timeout: Duration::from_secs(timeout_s) })
    }

    pub fn networks(&self) -> NetworksClient<AuthChannel> {
        NetworksClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn subnets(&self) -> SubnetsClient<AuthChannel> {
        SubnetsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn ports(&self) -> PortsClient<AuthChannel> {
        PortsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn security_groups(&self) -> SecurityGroupsClient<AuthChannel> {
        SecurityGroupsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn address_groups(&self) -> AddressGroupsClient<AuthChannel> {
        AddressGroupsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn routers(&self) -> RoutersClient<AuthChannel> {
        RoutersClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn floating_ips(&self) -> FloatingIpsClient<AuthChannel> {
        FloatingIpsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for packet tracing.
    pub fn explanations(&self) -> ExplanationsClient<AuthChannel> {
        ExplanationsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for encryption between nodes.
    pub fn encryption(&self) -> EncryptionClient<AuthChannel> {
        EncryptionClient::new(self.channel.clone())
    }

    /// Returns the client that controls guests' access to nodes.
    pub fn node_access(&self) -> NodeAccessClient<AuthChannel> {
        NodeAccessClient::new(self.channel.clone())
    }

    /// Returns the client for default networks and tunnels.
    pub fn hosts(&self) -> HostsClient<AuthChannel> {
        HostsClient::new(self.channel.clone())
    }

    pub fn nodes(&self) -> MachinesClient<AuthChannel> {
        MachinesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for project usage and quotas.
    pub fn projects(&self) -> ProjectsClient<AuthChannel> {
        ProjectsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Wraps a message in a request with this command's timeout.
    pub fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}
