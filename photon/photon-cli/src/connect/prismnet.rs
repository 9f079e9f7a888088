//! PrismNET's control API. Any of its processes will do.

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

use super::{ANSWER_BYTES_MAX, Caller, failover, named, request};
use crate::context::{self, Context};

/// PrismNET's control API.
#[derive(Clone, Debug)]
pub(crate) struct PrismNet {
    caller: Caller,
    timeout: Duration,
}

impl PrismNet {
    /// Gets ready to call the PrismNET of a context.
    ///
    /// # Errors
    /// When there is no such context, it has no PrismNET, or its files cannot be used.
    pub(crate) fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::of(&context::load(context)?, timeout_s)
    }

    /// The same for a context that was read already.
    ///
    /// # Errors
    /// When it has no PrismNET, or its files cannot be used.
    pub(crate) fn of(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint = named(context.prismnet_endpoint.as_deref(), "PrismNET", "--prismnet-endpoint")?;
        let caller = failover::caller(context, endpoint)?;
        Ok(Self { caller, timeout: Duration::from_secs(timeout_s) })
    }

    /// Calls on networks.
    pub(crate) fn networks(&self) -> NetworksClient<Caller> {
        NetworksClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on subnets.
    pub(crate) fn subnets(&self) -> SubnetsClient<Caller> {
        SubnetsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on ports.
    pub(crate) fn ports(&self) -> PortsClient<Caller> {
        PortsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on security groups and their rules.
    pub(crate) fn security_groups(&self) -> SecurityGroupsClient<Caller> {
        SecurityGroupsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on groups of addresses.
    pub(crate) fn address_groups(&self) -> AddressGroupsClient<Caller> {
        AddressGroupsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on routers.
    pub(crate) fn routers(&self) -> RoutersClient<Caller> {
        RoutersClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on floating IPs.
    pub(crate) fn floating_ips(&self) -> FloatingIpsClient<Caller> {
        FloatingIpsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls that explain what becomes of packets.
    pub(crate) fn explanations(&self) -> ExplanationsClient<Caller> {
        ExplanationsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on encryption between nodes.
    pub(crate) fn encryption(&self) -> EncryptionClient<Caller> {
        EncryptionClient::new(self.caller.clone())
    }

    /// Calls on guests' access to the nodes.
    pub(crate) fn node_access(&self) -> NodeAccessClient<Caller> {
        NodeAccessClient::new(self.caller.clone())
    }

    /// Calls on default networks and tunnels.
    pub(crate) fn hosts(&self) -> HostsClient<Caller> {
        HostsClient::new(self.caller.clone())
    }

    /// Calls on the machines that are in networks.
    pub(crate) fn machines(&self) -> MachinesClient<Caller> {
        MachinesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on what projects have and may have.
    pub(crate) fn projects(&self) -> ProjectsClient<Caller> {
        ProjectsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }
}
