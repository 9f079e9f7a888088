//! Probes the paths to the other nodes as traffic uses them: through the tunnel with small and full-sized packets,
//! and over TCP to an ephemeral port, like a move or a replica.

use std::{
    collections::BTreeMap,
    future::pending,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use nix::net::if_::if_nameindex;
use photon_records::Machines;
use photon_runtime::{
    Condition, Context, Health,
    feature_level::{DISASTER_RECOVERY, FeatureGate},
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    has_started, probes,
    verdicts::{Echoes, History, Round, Verdict},
};
use crate::{
    config::NodeConfig, encryption, metadata::records::NodeStatusRecord, plan::Plan,
    reconciler::NodeDiagnostics,
};

const INTERVAL: Duration = Duration::from_secs(15);
/// The interval for the paths that have a fault, or may have one.
const SUSPECT_INTERVAL: Duration = Duration::from_secs(3);
/// A request for fresh results gets enough rounds for a verdict.
const REQUESTED_ROUNDS_MAX: usize = 4;
/// The probes of each size in a round.
const PROBES: usize = 3;
const SUSPECT_PROBES: usize = 10;
/// Covers a lost packet, which TCP repeats after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_200);
const ETHERNET_MTU: u32 = 1_500;
const JUMBO_MTU: u32 = 9_000;
/// The sizes that are tried on a path that drops large packets.
const COMMON_MTUS: [u32; 10] = [1_280, 1_360, 1_400, 1_420, 1_450, 1_480, 1_492, 1_500, 4_000, 8_000];
const NAMES_MAX: usize = 5;

pub(super) struct PeerMonitor {
    node: NodeDiagnostics,
    nodes: Machines<NodeStatusRecord>,
    /// Older nodes do not echo probes.
    gate: FeatureGate,
    health: Health,
    /// This node's address, if it runs instances.
    replica_address: Option<IpAddr>,
    notices: Vec<(Verdict, Condition)>,
    paths: BTreeMap<String, Path>,
}

#[derive(Debug, Default)]
struct Path {
    history: History,
    /// The size of the large probes between the nodes, and the largest that has passed if they do not.
    mtu: u32,
    passing_mtu: Option<u32>,
}

#[derive(Debug)]
struct Peer {
    name: String,
    address: IpAddr,
    mtu: u32,
    api: Option<SocketAddr>,
    probe_port: Option<u16>,
    is_suspect: bool,
}

impl PeerMonitor {
    pub(super) fn new(
        node: NodeDiagnostics,
        config: &NodeConfig,
        nodes: Machines<NodeStatusRecord>,
        context: &Context,
    ) -> Self {
        let kinds = [
            (Verdict::Cut, "link"),
            (Verdict::Overlay, "overlay"),
            (Verdict::LargePackets, "large-packets"),
            (Verdict::Loss, "packet-loss"),
            (Verdict::Ports, "replica-ports"),
        ];
        Self {
            node,
            nodes,
            gate: context.feature_gate(DISASTER_RECOVERY),
            health: context.health.clone(),
            replica_address: config.address.filter(|_| config.instances.is_some()),
            notices: kinds.map(|(verdict, kind)| (verdict, context.health.notice(kind))).into(),
            paths: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self) {
        // A single node opens no port, and does not wake up.
        drop(self.node.plans.wait_for(|plan| !plan.peers.is_empty()).await);
        let listener = match self.replica_address {
            Some(address) => TcpListener::bind((address, 0)).await.ok(),
            None => None,
        };
        let port = listener.as_ref().and_then(|listener| Some(listener.local_addr().ok()?.port()));
        self.node.reporter.set_probe_port(port);
        tokio::join!(accept_all(listener), self.probe_forever());
    }

    async fn probe_forever(&mut self) {
        let mut rehearsal = self.health.rehearsal();
        let mut all_probed_at = Instant::now();
        loop {
            let has_suspects = self.paths.values().any(|path| path.history.is_suspect());
            let is_requested = rehearsal.next(if has_suspects { SUSPECT_INTERVAL } else { INTERVAL }).await;
            let probes_all = is_requested || !has_suspects || all_probed_at.elapsed() >= INTERVAL;
            if probes_all {
                all_probed_at = Instant::now();
            }
            self.probe(|path| probes_all || path.history.is_suspect(), is_requested).await;
            for _ in 1..if is_requested { REQUESTED_ROUNDS_MAX } else { 1 } {
                self.probe(|path| !path.history.is_settled(), true).await;
            }
            self.report();
        }
    }

    /// Runs one round on the selected paths.
    async fn probe(&mut self, is_selected: impl Fn(&Path) -> bool, is_thorough: bool) {
        let Some(namespace) = self.node.service_namespace.clone().filter(|_| self.gate.is_open()) else {
            return;
        };
        let Ok(Ok(mut living)) = timeout(SUSPECT_INTERVAL, self.nodes.living()).await else { return };
        let plan = Arc::clone(&self.node.plans.borrow());
        living.retain(|name, status| has_started(status) && plan.peer_address(name).is_some());
        self.paths.retain(|name, _| living.contains_key(name));
        let mut peers = Vec::new();
        for (name, status) in living {
            let path = self.paths.entry(name.clone()).or_default();
            if let Some(address) = plan.peer_address(&name).filter(|_| is_selected(path)) {
                peers.push(Peer {
                    mtu: full_size(&plan, &name),
                    api: status.api.strip_prefix("https://").and_then(|address| address.parse().ok()),
                    probe_port: status.probe_port.filter(|_| self.replica_address.is_some()),
                    is_suspect: path.history.is_suspect(),
                    name,
                    address,
                });
            }
        }
        if peers.is_empty() {
            return;
        }
        let probes: Vec<_> = peers.iter().map(|peer| peer.probes(is_thorough)).collect();
        let is_encrypted = has_encrypted_tunnel();
        let frame = |peer: &Peer, mtu| (peer.address, frame_bytes(peer.address, mtu, is_encrypted));
        let frames =
            peers.iter().zip(&probes).flat_map(|(peer, mtus)| mtus.iter().map(|mtu| frame(peer, *mtu)));
        let frames: Vec<_> = frames.collect();
        let echoing = spawn_blocking(move || probes::overlay(&namespace, &frames));
        let connections: Vec<_> = peers.iter().map(Peer::connect).collect();
        let (missing, connections) = tokio::join!(echoing, join_all(connections));
        let Ok(Ok(missing)) = missing else {
            return tracing::debug!(?missing, "could not probe the overlay");
        };
        let mut is_echoed = (0..).map(|index| !missing.contains(&index));
        for ((peer, mtus), connected) in peers.iter().zip(probes).zip(connections) {
            let results: Vec<_> = mtus.into_iter().zip(&mut is_echoed).collect();
            let count = |size: u32| Echoes {
                sent: results.iter().filter(|(mtu, _)| *mtu == size).count(),
                received: results.iter().filter(|result| **result == (size, true)).count(),
            };
            let path = self.paths.entry(peer.name.clone()).or_default();
            path.mtu = peer.mtu;
            path.passing_mtu =
                results.iter().filter(|(mtu, is_echoed)| *is_echoed && *mtu > 0).map(|(mtu, _)| *mtu).max();
            path.history.record(Round { small: count(0), large: count(peer.mtu), ..connected });
        }
    }

    fn report(&self) {
        for (verdict, notice) in &self.notices {
            let affected: Vec<_> =
                self.paths.iter().filter(|(_, path)| path.history.verdict == *verdict).collect();
            let Some((_, path)) = affected.iter().min_by_key(|(_, path)| path.passing_mtu) else {
                notice.ok();
                continue;
            };
            let names: Vec<String> = affected.iter().map(|(name, _)| (*name).clone()).collect();
            let (problem, fix) = self.describe(*verdict, path, &names);
            notice.warn_about_peers(problem, fix, names);
        }
    }

    fn describe(&self, verdict: Verdict, path: &Path, names: &[String]) -> (String, String) {
        let (named, others) = names.split_at(names.len().min(NAMES_MAX));
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        let ends = format!("between this node and {}{more}", named.join(", "));
        match verdict {
            Verdict::Cut => (
                format!("nothing passes {ends}, although the nodes are running"),
                "check the routes, firewalls and switches between them".to_owned(),
            ),
            Verdict::LargePackets => {
                let lower = path.passing_mtu.map(|mtu| format!(", or lower the MTU of these nodes' cards to {mtu}"));
                (
                    format!("packets of the MTU of {} bytes are lost {ends}, while small ones pass", path.mtu),
                    format!("raise the MTU of the cards, switches and tunnels between them{}", lower.unwrap_or_default()),
                )
            }
            Verdict::Loss => (
                format!("{} % of the probes are lost {ends}", path.history.loss_percent()),
                "check the cables, cards and switches between them, and whether a link is overloaded".to_owned(),
            ),
            Verdict::Ports => (
                format!("ephemeral TCP ports are closed {ends}, so moves and replicas cannot connect"),
                "in every firewall, admit the nodes to each other's TCP ports of net.ipv4.ip_local_port_range".to_owned(),
            ),
            _ => (
                format!("guests' packets do not pass {ends}"),
                format!(
                    "open UDP port {} between the nodes in every firewall, and see: photon net encryption show",
                    self.node.vxlan_port
                ),
            ),
        }
    }
}

impl Peer {
    /// Returns the MTU that each probe fills. 0 stands for a small probe.
    fn probes(&self, is_thorough: bool) -> Vec<u32> {
        let count = if is_thorough || self.is_suspect { SUSPECT_PROBES } else { PROBES };
        let mut mtus = [0, self.mtu].repeat(count);
        mtus.extend(COMMON_MTUS.iter().filter(|mtu| self.is_suspect && **mtu < self.mtu));
        mtus
    }

    /// Returns a round with the results of the TCP tests.
    async fn connect(&self) -> Round {
        let reaches = async |address: Option<SocketAddr>| {
            Some(matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address?)).await, Ok(Ok(_))))
        };
        let port = self.probe_port.map(|port| SocketAddr::new(self.address, port));
        let (reaches_api, reaches_port) =
            tokio::join!(reaches(self.api.filter(|_| self.is_suspect)), reaches(port));
        // An API that has a host name is taken to be reachable.
        let reaches_api = if self.is_suspect && self.api.is_none() { Some(true) } else { reaches_api };
        Round { reaches_api, reaches_port, ..Round::default() }
    }
}

/// Returns the size of the largest packets between this node and a peer. Networks and TCP adapt to a peer without
/// jumbo frames, but existing networks do not adapt to a smaller MTU than Ethernet's.
fn full_size(plan: &Plan, peer: &str) -> u32 {
    let mtu_of = |node: &str| plan.access.hosts.get(node)?.links.as_ref()?.mtu;
    let peer_mtu = mtu_of(peer).unwrap_or_default().max(ETHERNET_MTU);
    mtu_of(plan.node()).unwrap_or(ETHERNET_MTU).min(peer_mtu).min(JUMBO_MTU)
}

/// Returns the size of the frame that fills a packet of `mtu` bytes in the tunnel.
fn frame_bytes(peer: IpAddr, mtu: u32, is_encrypted: bool) -> usize {
    let mtu = if is_encrypted { encryption::inner_mtu(peer, mtu) } else { mtu };
    // The IP, UDP and VXLAN headers.
    mtu.saturating_sub(if peer.is_ipv4() { 36 } else { 56 }) as usize
}

fn has_encrypted_tunnel() -> bool {
    let is_tunnel = |name: &[u8]| name.starts_with(encryption::INTERFACE_PREFIX.as_bytes());
    if_nameindex().is_ok_and(|links| links.iter().any(|link| is_tunnel(link.name().to_bytes())))
}

/// Closes each connection at once.
async fn accept_all(listener: Option<TcpListener>) {
    let Some(listener) = listener else { return pending().await };
    loop {
        if listener.accept().await.is_err() {
            sleep(CONNECT_TIMEOUT).await;
        }
    }
}
