//! A hostile guest sends forbidden frames to one guest on its own node and one on another. The victims must
//! receive none of them, and the nodes must count each drop under the right reason.

mod attacks;

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use prismnet_proto::v1::{GetNetworkRequest, networks_client::NetworksClient};
use tokio::{net::UdpSocket, time::timeout};

use self::attacks::{Attack, Endpoints, OPEN_PORT, VXLAN_PORT};
use super::{
    Run,
    frames::{ethernet, ipv4, kind, protocol, udp, vxlan},
    print_note,
    testbed::{Echo, Guest, NODE_COUNT, NetIdentity, PROJECT, PacketSocket, Testbed, TrafficTag},
};
use crate::{
    faults::network::{End, address},
    isolated::Isolated,
    wait::wait_for,
};

/// The only traffic allowed between the guests.
const GROUP: &str = "net group create open --allow udp:7000,icmp:8,icmpv6:128";
const IN_GROUP: &str = "--group open";
/// Every forbidden frame ends with this marker, followed by the attack's number.
const MARK: &[u8] = b"hostile";
/// The attack number for packets injected from outside the cluster.
const EXTERNAL_ATTACK: u8 = u8::MAX;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Nodes update their drop counters twice a second.
const COUNTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Large enough to be fragmented.
const LARGE_BYTES: usize = 4_000;

/// Dropped packets by reason.
type Counts = BTreeMap<String, u64>;

pub(in crate::scenarios) async fn frames_of_a_hostile_guest_are_stopped(run: Run) -> Result<()> {
    Isolated::start(move || attack(run.dir)).outcome().await
}

async fn attack(dir: PathBuf) -> Result<()> {
    let mut testbed = Testbed::start(&dir).await?;
    testbed.create_network(PROJECT, 1, "")?;
    testbed.photon(GROUP)?;
    let hostile = testbed.add_guest(PROJECT, 0, NetIdentity::new(1, 10), IN_GROUP)?;
    let near = testbed.add_guest(PROJECT, 0, NetIdentity::new(1, 11), IN_GROUP)?;
    let far = testbed.add_guest(PROJECT, 1, NetIdentity::new(1, 12), IN_GROUP)?;
    // Indexed by node.
    let victims = [near, far];
    let _echoes = [start_echo_servers(&victims[0])?, start_echo_servers(&victims[1])?];
    let socket = hostile.packet_socket()?;
    let captures = [victims[0].packet_socket()?, victims[1].packet_socket()?];
    check_allowed_traffic(&hostile, &victims).await?;

    let before = drop_counts(&testbed).await?;
    let mut attacks = Vec::new();
    let mut expected = Counts::new();
    for (node, victim) in victims.iter().enumerate() {
        let endpoints = Endpoints {
            sender: hostile.identity,
            victim: victim.identity,
            other: victims[1 - node].identity,
            gateway: NetIdentity::new(1, 1),
            node: address(End::Node(node)),
        };
        attacks = endpoints.attacks();
        send(&socket, &attacks)?;
        send_from_outside(&testbed, node, victim).await?;
        for (_, reason, _) in &attacks {
            *expected.entry((*reason).to_owned()).or_default() += 1;
        }
        *expected.entry("stranger".to_owned()).or_default() += 1;
    }
    check_allowed_traffic(&hostile, &victims).await.context("after the attacks")?;
    for socket in &captures {
        ensure_none_captured(socket, &attacks)?;
    }
    wait_for_drop_counts(&testbed, &before, &expected).await?;
    let count: u64 = expected.values().sum();
    print_note(&format!(
        "{count} frames of {} kinds were stopped, for {} reasons",
        attacks.len() + 1,
        expected.len()
    ));
    Ok(())
}

fn start_echo_servers(guest: &Guest) -> Result<[Echo; 2]> {
    let echo = |is_ipv6| Echo::start(guest, guest.socket_addr(is_ipv6, OPEN_PORT), TrafficTag::default());
    Ok([echo(false)?, echo(true)?])
}

/// Checks that pings, datagrams and fragmented datagrams arrive over IPv4 and IPv6.
async fn check_allowed_traffic(from: &Guest, to: &[Guest]) -> Result<()> {
    for guest in to {
        for is_ipv6 in [false, true] {
            let destination = guest.socket_addr(is_ipv6, OPEN_PORT);
            from.run(&format!("ping -n -c 1 -W 2 {}", destination.ip()))?;
            let socket = from.bind_udp(from.socket_addr(is_ipv6, 0))?;
            socket.connect(destination).await?;
            for payload in [vec![7; 100], vec![8; LARGE_BYTES]] {
                let mut reply = vec![0; LARGE_BYTES];
                socket.send(&payload).await?;
                let result = timeout(RESPONSE_TIMEOUT, socket.recv(&mut reply)).await;
                let bytes = result
                    .with_context(|| format!("{} bytes to {destination} got no reply", payload.len()))??;
                ensure!(reply[..bytes] == payload, "{destination} echoed different data");
            }
        }
    }
    Ok(())
}

fn send(socket: &PacketSocket, attacks: &[Attack]) -> Result<()> {
    for (number, (description, _, frame)) in (0..EXTERNAL_ATTACK).zip(attacks) {
        let marked = [&frame[..], MARK, &[number]].concat();
        socket.send(&marked).with_context(|| format!("{description} cannot be sent"))?;
    }
    Ok(())
}

/// Sends a node a VXLAN packet for the victim, from an address that is not a node's.
async fn send_from_outside(testbed: &Testbed, node: usize, victim: &Guest) -> Result<()> {
    let (channel, token) = testbed.cloud.net_api(0)?;
    let request = GetNetworkRequest { network: "net-1".to_owned(), ..GetNetworkRequest::default() };
    let network = NetworksClient::with_interceptor(channel, token).get_network(request).await?.into_inner();
    let from = NetIdentity::new(1, 99);
    let to = victim.identity;
    let packet = ipv4(from.ipv4(), to.ipv4(), protocol::UDP, &udp(OPEN_PORT, OPEN_PORT, &[]));
    let frame = [&ethernet(to.mac(), from.mac(), kind::IPV4, &packet)[..], MARK, &[EXTERNAL_ATTACK]].concat();
    let socket = UdpSocket::bind((address(End::Clients), 0)).await?;
    let destination = SocketAddr::from((address(End::Node(node)), VXLAN_PORT));
    socket.send_to(&vxlan(network.vni, &frame), destination).await?;
    Ok(())
}

/// Checks that `socket` has captured none of the attack frames.
fn ensure_none_captured(socket: &PacketSocket, attacks: &[Attack]) -> Result<()> {
    for frame in socket.frames()? {
        let Some(offset) = frame.windows(MARK.len()).position(|part| part == MARK) else { continue };
        let number = frame.get(offset + MARK.len()).copied().unwrap_or(EXTERNAL_ATTACK);
        let description = attacks
            .get(usize::from(number))
            .map_or("a packet from outside", |(description, _, _)| *description);
        bail!("{description} was delivered: {frame:02x?}");
    }
    Ok(())
}

/// Sums the drop counters of all nodes.
async fn drop_counts(testbed: &Testbed) -> Result<Counts> {
    let mut totals = Counts::new();
    for node in 0..NODE_COUNT {
        for (reason, count) in testbed.cloud.dropped_packets(node).await? {
            *totals.entry(reason).or_default() += count;
        }
    }
    Ok(totals)
}

/// Waits until the nodes have counted every frame under its expected drop reason.
async fn wait_for_drop_counts(testbed: &Testbed, before: &Counts, expected: &Counts) -> Result<()> {
    let shortfalls = async || {
        let current = drop_counts(testbed).await.ok()?;
        let increase = |reason: &String| {
            current.get(reason).copied().unwrap_or(0) - before.get(reason).copied().unwrap_or(0)
        };
        let missing = expected.iter().filter(|(reason, count)| increase(reason) < **count);
        Some(
            missing
                .map(|(reason, count)| format!("{reason}: {} of {count}", increase(reason)))
                .collect::<Vec<_>>(),
        )
    };
    let is_complete = async || shortfalls().await?.is_empty().then_some(());
    let result = wait_for("the nodes to count the dropped frames", COUNTER_TIMEOUT, is_complete).await;
    let missing = shortfalls().await.unwrap_or_default();
    result.with_context(|| format!("drop counts are too low: {}", missing.join(", ")))
}
