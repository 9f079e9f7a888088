//! The PrismNET API calls that the benchmark uses, over a single connection.

use std::{
    net::Ipv4Addr,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::client::BearerToken;
use prismnet_proto::v1::{
    AddRulesRequest, AwaitVersionRequest, Binding, CreatePortRequest, DeletePortRequest,
    GetPortStatusRequest, NamespacePlace, Port, PortSpec, RuleSpec, TapPlace, Texts, UpdatePortRequest,
    binding::Place, machines_client::MachinesClient, ports_client::PortsClient,
    security_groups_client::SecurityGroupsClient,
};
use tonic::{service::interceptor::InterceptedService, transport::Channel};

use super::filler_rule_match;
use crate::cloud::Cloud;

/// The benchmark's only network.
pub(super) const NETWORK: &str = "net";
pub(super) const SUBNET: &str = "10.64.0.0/16";
/// The group of ports created without one. Its members can reach each other.
pub(super) const DEFAULT_GROUP: &str = "default";
/// PrismNET's limit on rules per request.
const RULES_PER_REQUEST_MAX: usize = 10_000;
const TCP: u32 = 6;
const APPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// A PrismNET API client with operator credentials.
#[derive(Clone, Debug)]
pub(super) struct Control {
    channel: Channel,
    token: BearerToken,
}

impl Control {
    /// Creates a client for the cloud's first PrismNET process.
    pub(super) fn new(cloud: &Cloud) -> Result<Self> {
        let (channel, token) = cloud.net_api(0)?;
        Ok(Self { channel, token })
    }

    fn ports(&self) -> PortsClient<InterceptedService<Channel, BearerToken>> {
        PortsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    /// Creates a port and binds it immediately.
    pub(super) async fn create_port(&self, group: Option<&str>, binding: Binding) -> Result<Port> {
        let spec = PortSpec { security_groups: group.map(single_group), ..PortSpec::default() };
        let request = CreatePortRequest {
            network: NETWORK.to_owned(),
            spec: Some(spec),
            binding: Some(binding),
            ..CreatePortRequest::default()
        };
        Ok(self.ports().create_port(request).await?.into_inner())
    }

    /// Replaces a port's security groups with `group`. Returns the version of the change.
    pub(super) async fn set_security_group(&self, port: &Port, group: &str) -> Result<u64> {
        let spec = PortSpec { security_groups: Some(single_group(group)), ..PortSpec::default() };
        let request =
            UpdatePortRequest { port: port.id.clone(), spec: Some(spec), ..UpdatePortRequest::default() };
        Ok(self.ports().update_port(request).await?.into_inner().version)
    }

    /// Deletes a port; returns the version of the change.
    pub(super) async fn delete_port(&self, port: &Port) -> Result<u64> {
        let request = DeletePortRequest { port: port.id.clone(), ..DeletePortRequest::default() };
        Ok(self.ports().delete_port(request).await?.into_inner().version)
    }

    /// Checks that the nodes report the port as active.
    pub(super) async fn ensure_active(&self, port: &Port) -> Result<()> {
        let request = GetPortStatusRequest { port: port.id.clone(), ..GetPortStatusRequest::default() };
        let status = self.ports().get_port_status(request).await?.into_inner();
        ensure!(status.is_active, "port is not active: {:?}", status.findings);
        Ok(())
    }

    /// Adds the rules with these numbers to a group; returns the version of the last change.
    pub(super) async fn add_rules(&self, group: &str, numbers: Range<u32>) -> Result<u64> {
        let mut groups = SecurityGroupsClient::with_interceptor(self.channel.clone(), self.token.clone());
        let rules: Vec<_> = numbers.map(rule).collect();
        let mut version = 0;
        for rules in rules.chunks(RULES_PER_REQUEST_MAX) {
            let request = AddRulesRequest {
                security_group: group.to_owned(),
                rules: rules.to_vec(),
                ..AddRulesRequest::default()
            };
            let added = groups.add_rules(request).await?.into_inner().rules;
            version = added.first().context("no rule was added")?.version;
        }
        Ok(version)
    }

    /// Waits until every node reports that it has applied `version`.
    pub(super) async fn wait_until_applied(&self, version: u64) -> Result<()> {
        let mut client = MachinesClient::with_interceptor(self.channel.clone(), self.token.clone());
        let started = Instant::now();
        loop {
            let request = AwaitVersionRequest { version, ..AwaitVersionRequest::default() };
            let lagging = client.await_version(request).await?.into_inner().waiting_for;
            if lagging.is_empty() {
                return Ok(());
            }
            ensure!(
                started.elapsed() < APPLY_TIMEOUT,
                "{} did not apply a change in time",
                lagging.join(", ")
            );
        }
    }
}

fn single_group(group: &str) -> Texts {
    Texts { texts: vec![group.to_owned()] }
}

fn rule(number: u32) -> RuleSpec {
    let (source, port) = filler_rule_match(number);
    RuleSpec {
        protocol: Some(TCP),
        port_range_min: Some(port),
        remote_ip_prefix: source.to_string(),
        ..RuleSpec::default()
    }
}

/// A binding to a network namespace on `node`.
pub(super) fn namespace_binding(node: usize, name: &str) -> Binding {
    let place = NamespacePlace { path: name.to_owned(), ..NamespacePlace::default() };
    Binding { machine: node_name(node), place: Some(Place::Namespace(place)) }
}

/// A binding to a TAP device on `node`. No instance uses the device.
pub(super) fn tap_binding(node: usize) -> Binding {
    Binding { machine: node_name(node), place: Some(Place::Tap(TapPlace::default())) }
}

fn node_name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// Returns a port's first fixed address.
pub(super) fn address(port: &Port) -> Result<Ipv4Addr> {
    let first = port.fixed_ips.first().context("a port has no address")?;
    Ok(first.address.parse()?)
}
