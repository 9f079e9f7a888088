//! Resolves a webhook's host, and applies its project's network limits to the addresses.
//!
//! The limits are those of a load balancer's members: no node, no loopback or link-local address, and nothing
//! that PrismNET closes to the project. A node's port is admitted if only the project's own listeners hold it.
//! A cloud without PrismNET has only the first limits. While PrismNET is unavailable, nothing is admitted.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use http::{Uri, uri::Scheme};
use photon_addresses::link::{is_routable, node_addresses};
use photon_records::declarations::dry_run;
use photon_runtime::{
    ClientTls,
    errors::chain,
    feature_level::{self, FeatureLevelError},
};
use prismnet_proto::{
    hosts::NAT_HOST,
    v1::{MemberQuery, ResolveMembersRequest, ResolvedMember, hosts_client::HostsClient},
};
use tokio::{net::lookup_host, time::timeout};
use tonic::Code;

use crate::storage::disks::Disks;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const PRISMNET_TIMEOUT: Duration = Duration::from_secs(3);
/// The port of PrismNET's control API on the nodes of a roster.
const PRISMNET_PORT: u16 = 7204;
/// Further addresses of a name are not used.
const ADDRESSES_MAX: usize = 8;
/// The first segments of NAT64's well-known prefix (RFC 6052 §2.1).
const NAT64_PREFIX: [u16; 6] = [0x64, 0xff9b, 0, 0, 0, 0];

/// The reason why a URL has no usable address.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DestinationError {
    #[error("cannot resolve {host}: {reason}")]
    Unresolved { host: String, reason: String },
    #[error("{0}")]
    Forbidden(String),
    #[error("cannot check the project's network limits: {0}")]
    LimitsUnknown(String),
}

/// Decides which addresses webhooks may reach.
#[derive(Debug, Clone)]
pub(crate) struct Destinations {
    pub(crate) disks: Disks,
    /// This process's credentials, and the CA certificate beside which the cloud's processes are listed.
    pub(crate) cloud: Option<(ClientTls, PathBuf)>,
}

impl Destinations {
    /// Returns the addresses of `url`. If a project is given, it must be allowed to reach all of them.
    pub(crate) async fn resolve(
        &self,
        url: &Uri,
        project: Option<&str>,
    ) -> Result<Vec<SocketAddr>, DestinationError> {
        let host = unbracketed_host(url);
        let default_port = if url.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
        let port = url.port_u16().unwrap_or(default_port);
        let unresolved = |reason: String| DestinationError::Unresolved { host: host.to_owned(), reason };
        let lookup = timeout(LOOKUP_TIMEOUT, lookup_host((host, port))).await;
        let lookup = lookup.map_err(|elapsed| unresolved(elapsed.to_string()))?;
        let addresses = lookup.map_err(|error| unresolved(error.to_string()))?.take(ADDRESSES_MAX);
        let addresses: Vec<_> =
            addresses.map(|address| SocketAddr::new(address.ip().to_canonical(), port)).collect();
        if let Some(project) = project {
            let targets: Vec<_> = addresses.iter().map(|address| final_address(address.ip())).collect();
            self.check(project, &targets, port).await?;
        }
        Ok(addresses)
    }

    async fn check(&self, project: &str, addresses: &[IpAddr], port: u16) -> Result<(), DestinationError> {
        if let Some(address) = addresses.iter().find(|address| !is_remote(**address)) {
            return Err(node_refusal(*address));
        }
        let processes = self.processes()?;
        let view = self.disks.cluster().view();
        let peers = view.disks.values().filter_map(|disk| disk.address.parse::<Uri>().ok());
        let mut nodes = node_addresses();
        nodes.insert(NAT_HOST);
        for uri in peers.chain(processes.iter().cloned()) {
            nodes.extend(unbracketed_host(&uri).parse::<IpAddr>().ok());
        }
        let verdicts = self.ask_prismnet(processes, project, addresses, port).await?;
        admit(addresses, &nodes, &verdicts)
    }

    /// The URLs of the cloud's processes. A deployment that was configured by hand may have no list.
    fn processes(&self) -> Result<Vec<Uri>, DestinationError> {
        let Some((_, ca_file)) = &self.cloud else { return Ok(Vec::new()) };
        match feature_level::endpoints(ca_file) {
            Ok(endpoints) => Ok(endpoints.iter().filter_map(|endpoint| endpoint.parse().ok()).collect()),
            Err(FeatureLevelError::UnknownNodes { file, .. }) if matches!(file.try_exists(), Ok(false)) => {
                Ok(Vec::new())
            }
            Err(error) => Err(DestinationError::LimitsUnknown(chain(&error).to_string())),
        }
    }

    /// Asks the processes in turn until one answers as PrismNET. Returns a verdict for each address, or none
    /// in a cloud without PrismNET.
    async fn ask_prismnet(
        &self,
        mut processes: Vec<Uri>,
        project: &str,
        addresses: &[IpAddr],
        port: u16,
    ) -> Result<Vec<ResolvedMember>, DestinationError> {
        let Some((credentials, _)) = &self.cloud else { return Ok(Vec::new()) };
        let has_usual_port = |uri: &Uri| uri.port_u16() == Some(PRISMNET_PORT);
        let has_prismnet = processes.iter().any(has_usual_port);
        if has_prismnet {
            processes.retain(has_usual_port);
        }
        let query = |address: &IpAddr| MemberQuery {
            address: address.to_string(),
            protocol_port: port.into(),
            ..MemberQuery::default()
        };
        let request = ResolveMembersRequest {
            project: project.to_owned(),
            members: addresses.iter().map(query).collect(),
        };
        let mut failure = None;
        for process in processes {
            let endpoint = credentials.endpoint(&process.to_string());
            let endpoint =
                endpoint.map_err(|error| DestinationError::LimitsUnknown(chain(&error).to_string()))?;
            let mut client = HostsClient::new(endpoint.timeout(PRISMNET_TIMEOUT).connect_lazy());
            let result = if dry_run::is_active() {
                client.check_members(request.clone()).await
            } else {
                client.resolve_members(request.clone()).await
            };
            match result {
                Ok(response) => return Ok(response.into_inner().members),
                Err(status) if status.code() == Code::Unimplemented => {}
                Err(status) => failure = Some(format!("PrismNET is unavailable: {}", status.message())),
            }
        }
        if let Some(reason) = failure {
            return Err(DestinationError::LimitsUnknown(reason));
        }
        if has_prismnet {
            // PrismNET may only be too old for `CheckMembers`.
            dry_run::skips("whether the project may reach the webhook's address");
        }
        Ok(Vec::new())
    }
}

/// Refuses nodes and closed addresses, except where the port is the project's own listener.
fn admit(
    addresses: &[IpAddr],
    nodes: &BTreeSet<IpAddr>,
    verdicts: &[ResolvedMember],
) -> Result<(), DestinationError> {
    for (index, address) in addresses.iter().enumerate() {
        match verdicts.get(index) {
            Some(verdict) if verdict.is_own_listener => {}
            _ if nodes.contains(address) => return Err(node_refusal(*address)),
            Some(verdict) if !verdict.error.is_empty() => {
                return Err(DestinationError::Forbidden(verdict.error.clone()));
            }
            _ => {}
        }
    }
    Ok(())
}

fn node_refusal(address: IpAddr) -> DestinationError {
    DestinationError::Forbidden(format!(
        "{address} is a node or not a remote host; only an operator may set such a URL, unless it has a node's \
         LAN address and a port that only the project's load balancers use"
    ))
}

fn unbracketed_host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// The address that a packet reaches after NAT64.
fn final_address(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) if address.segments().starts_with(&NAT64_PREFIX) => {
            let [.., a, b, c, d] = address.octets();
            Ipv4Addr::new(a, b, c, d).into()
        }
        address => address,
    }
}

/// Whether an address can name another host. Linux connects to itself for the unspecified address.
fn is_remote(address: IpAddr) -> bool {
    let is_special =
        matches!(address, IpAddr::V4(address) if address.octets()[0] == 0 || address.is_broadcast());
    is_routable(address) && !is_special && !address.is_unspecified() && !address.is_multicast()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_admitted_only_at_the_projects_own_listener() {
        let node: IpAddr = "192.0.2.1".parse().unwrap();
        let other: IpAddr = "192.0.2.9".parse().unwrap();
        let nodes = BTreeSet::from([node]);
        let open = ResolvedMember::default();
        let closed = ResolvedMember { error: "closed".to_owned(), ..ResolvedMember::default() };
        let own = ResolvedMember { is_own_listener: true, ..closed.clone() };
        assert!(admit(&[node, other], &nodes, &[own.clone(), open.clone()]).is_ok());
        assert!(admit(&[node, other], &nodes, &[own, closed]).is_err());
        assert!(admit(&[node], &nodes, &[open]).is_err());
        assert!(admit(&[node], &nodes, &[]).is_err());
        assert!(admit(&[other], &nodes, &[]).is_ok());
    }

    #[test]
    fn only_addresses_of_other_hosts_are_remote() {
        let is_admitted =
            |text: &str| is_remote(final_address(text.parse::<IpAddr>().unwrap().to_canonical()));
        for local in [
            "127.9.9.9",
            "0.0.0.0",
            "::",
            "::1",
            "::ffff:127.0.0.1",
            "169.254.0.1",
            "fe80::1",
            "64:ff9b::7f00:1",
        ] {
            assert!(!is_admitted(local), "{local}");
        }
        for remote in ["192.0.2.7", "10.0.0.1", "2001:db8::1", "64:ff9b::c000:207"] {
            assert!(is_admitted(remote), "{remote}");
        }
    }
}
