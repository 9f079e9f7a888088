//! Tests that the ports on which processes serve clients can be reached from another node.
//!
//! Only addresses that a process of the cloud has bound are probed, and no request is sent to a site.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
pub use photon_checks::PORTS_MAX;
use photon_checks::{PublicPort, ResourceProblem, v1::Empty};
use photon_join_proto::cloud::{
    BlockedPort, CheckPortsRequest, PortTarget, port_probes_client::PortProbesClient,
};
use tokio::{
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use super::{
    Prober, ProcessRow,
    prober::{checks_client, if_supported},
    processes::socket_of,
    resources::Answers,
};
use crate::STANDALONE_NODE;

const SERVICES: [&str; 3] = ["fiberlb", "flashdns", "lightningstor"];
/// Covers a lost packet, which TCP repeats after a second.
const PROBE_TIMEOUT: Duration = Duration::from_millis(2_500);
const QUERY_INTERVAL: Duration = Duration::from_millis(500);
/// A query for the root's SOA record (RFC 1035 §4.1). A refusal proves the path too.
const QUERY: [u8; 17] = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 6, 0, 1];

/// Probes the ports of all processes. Another node probes those of `own_node`, if one is running.
pub async fn probe_cloud(prober: &Prober, processes: &[ProcessRow], own_node: &str) -> Answers {
    let is_other = |row: &ProcessRow| row.node.as_ref().is_some_and(|node| node != own_node);
    let peer = processes.iter().find(|row| row.service() == "photon-join" && row.is_ready() && is_other(row));
    let mut calls = Vec::new();
    for row in processes.iter().filter(|row| SERVICES.contains(&row.service())) {
        let peer = peer.filter(|_| !is_other(row));
        calls.push(async move { (format!("ports of {}", row.id()), probe_row(prober, row, peer).await) });
    }
    join_all(calls).await.into_iter().collect()
}

async fn probe_row(
    prober: &Prober,
    row: &ProcessRow,
    peer: Option<&ProcessRow>,
) -> Result<Vec<ResourceProblem>, String> {
    if !row.is_ready() {
        return Err(String::new());
    }
    let ports = list(prober, row).await?;
    let to_target = |port: &PublicPort| PortTarget {
        address: port.address.clone(),
        is_dns: port.project_id.is_empty() && port.name == "DNS",
    };
    let targets: Vec<_> = ports.iter().map(to_target).collect();
    let blocked = match peer.filter(|_| !targets.is_empty()) {
        Some(peer) => {
            let request = CheckPortsRequest { targets };
            let call = |channel| async move {
                if_supported(PortProbesClient::new(channel).check_ports(request).await)
            };
            prober.call(&peer.endpoint, call).await?.ok_or_else(String::new)?.ports
        }
        None => probe(&targets).await,
    };
    if blocked.is_empty() {
        return Ok(Vec::new());
    }
    let node = row.node.as_deref().unwrap_or(STANDALONE_NODE);
    let mut problems = Vec::new();
    // A listener may have been deleted or moved in the meantime.
    for port in list(prober, row).await? {
        let failure = blocked.iter().find(|failure| failure.address == port.address);
        problems.extend(failure.map(|failure| to_problem(port, failure, node)));
    }
    Ok(problems)
}

fn to_problem(port: PublicPort, failure: &BlockedPort, node: &str) -> ResourceProblem {
    let BlockedPort { address, protocols, reason } = failure;
    let name = if port.project_id.is_empty() { format!("{} on {node}", port.name) } else { port.name };
    let message = format!("{address} is bound, but cannot be reached over {protocols}: {reason}");
    let fix =
        format!("allow {protocols} to {address} in the firewall of {node}, also from the cloud's nodes");
    let mut problem = ResourceProblem::new("public-port", &port.project_id, &name, message, fix);
    problem.project = port.project;
    problem
}

/// Returns a process's ports, with the addresses that clients use.
async fn list(prober: &Prober, row: &ProcessRow) -> Result<Vec<PublicPort>, String> {
    let Some(process) = socket_of(&row.endpoint) else { return Ok(Vec::new()) };
    let call = |channel| async move {
        if_supported(checks_client(channel).list_public_ports(Empty::default()).await)
    };
    let ports = prober.call(&row.endpoint, call).await?.unwrap_or_default().ports;
    let resolve = |mut port: PublicPort| {
        port.address = public_address(port.address.parse().ok()?, process.ip())?.to_string();
        Some(port)
    };
    Ok(ports.into_iter().filter_map(resolve).collect())
}

/// Returns the targets that cannot be reached from this node.
pub async fn probe(targets: &[PortTarget]) -> Vec<BlockedPort> {
    let probes: Vec<_> = targets.iter().map(probe_target).collect();
    join_all(probes).await.into_iter().flatten().collect()
}

/// Whether this node can connect to a target. Unlike [`probe`], it counts a missing route as a failure.
pub(super) async fn is_reachable(target: &PortTarget) -> bool {
    matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(&target.address)).await, Ok(Ok(_)))
}

async fn probe_target(target: &PortTarget) -> Option<BlockedPort> {
    let address: SocketAddr = target.address.parse().ok()?;
    let (tcp, udp) = tokio::join!(
        failure(async { TcpStream::connect(address).await.map(drop) }),
        failure(async { if target.is_dns { query(address).await } else { Ok(()) } }),
    );
    let (protocols, reason) = match (tcp, udp) {
        (None, None) => return None,
        (Some(reason), None) => ("TCP", reason),
        (None, Some(reason)) => ("UDP", reason),
        (Some(reason), Some(_)) => ("TCP and UDP", reason),
    };
    Some(BlockedPort { address: target.address.clone(), protocols: protocols.to_owned(), reason })
}

/// Returns where clients reach a bound address, if that is known.
fn public_address(bound: SocketAddr, node: IpAddr) -> Option<SocketAddr> {
    let is_on_node = bound.ip().is_unspecified() && bound.is_ipv4() == node.is_ipv4();
    let ip = if is_on_node { node } else { bound.ip() };
    (!ip.is_loopback() && !ip.is_unspecified()).then_some(SocketAddr::new(ip, bound.port()))
}

/// Returns why a probe failed. A local error, such as a missing route, is no evidence against the port.
async fn failure(probe: impl Future<Output = io::Result<()>>) -> Option<String> {
    let Ok(result) = timeout(PROBE_TIMEOUT, probe).await else { return Some("no answer".to_owned()) };
    let kind = result.err()?.kind();
    let rejections = [ErrorKind::ConnectionRefused, ErrorKind::HostUnreachable, ErrorKind::PermissionDenied];
    rejections.contains(&kind).then(|| kind.to_string())
}

async fn query(address: SocketAddr) -> io::Result<()> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    let mut response = [0; 512];
    loop {
        socket.send(&QUERY).await?;
        if let Ok(received) = timeout(QUERY_INTERVAL, socket.recv(&mut response)).await {
            return received.map(drop);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_stands_for_the_node_and_loopback_is_not_public() {
        for (bound, expected) in [
            ("0.0.0.0:53", Some("10.0.0.1:53")),
            ("192.0.2.7:443", Some("192.0.2.7:443")),
            ("127.0.0.1:9000", None),
            ("[::]:53", None),
        ] {
            let address = public_address(bound.parse().unwrap(), [10, 0, 0, 1].into());
            assert_eq!(address, expected.map(|expected| expected.parse().unwrap()));
        }
    }
}
