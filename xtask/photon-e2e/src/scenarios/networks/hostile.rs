//! A guest sends what none should, to one at its own machine and to one at another. Whoever listens at these sees nothing of it, and the machines say
//! why.

mod attacks;

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use prismnet_proto::v1::{GetNetworkRequest, networks_client::NetworksClient};
use tokio::{net::UdpSocket, time::timeout};

use self::attacks::{Attack, Ends, OPEN, OVERLAY};
use super::{
    Run,
    frames::{ethernet, ipv4, kind, overlay, protocol, udp},
    say,
    testbed::{Echo, Guest, MACHINES, PROJECT, Station, Testbed, Voice, Wire},
};
use crate::{
    faults::network::{End, address},
    isolated::Isolated,
    wait::wait_for,
};

/// All that guests may send each other here.
const GROUP: &str = "net group create open --allow udp:7000,icmp:8,icmpv6:128";
const IN_GROUP: &str = "--group open";
/// It stands at the end of each frame that must not arrive, and the attack's number behind it.
const MARK: &[u8] = b"hostile";
/// That of packets which do not come from a guest.
const STRANGER: u8 = u8::MAX;
const ANSWERED_AT_MOST: Duration = Duration::from_secs(5);
/// Machines count what they have dropped twice a second.
const COUNTED_AT_MOST: Duration = Duration::from_secs(5);
/// Larger than a frame.
const LARGE_BYTES: usize = 4_000;

/// By why packets are dropped.
type Counts = BTreeMap<String, u64>;

pub(in crate::scenarios) async fn frames_of_a_hostile_guest_are_stopped(run: Run) -> Result<()> {
    Isolated::start(move || attack(run.folder)).outcome().await
}

async fn attack(folder: PathBuf) -> Result<()> {
    let mut site = Testbed::start(&folder).await?;
    site.create_network(PROJECT, 1, "")?;
    site.photon(GROUP)?;
    let hostile = site.guest(PROJECT, 0, Station::new(1, 10), IN_GROUP)?;
    let near = site.guest(PROJECT, 0, Station::new(1, 11), IN_GROUP)?;
    let far = site.guest(PROJECT, 1, Station::new(1, 12), IN_GROUP)?;
    // By the numbers of their machines.
    let victims = [near, far];
    let _echoes = [echoes(&victims[0])?, echoes(&victims[1])?];
    let (wire, seen) = (hostile.wire()?, [victims[0].wire()?, victims[1].wire()?]);
    controls_pass(&hostile, &victims).await?;

    let before = dropped(&site).await?;
    let (mut attacks, mut expected) = (Vec::new(), Counts::new());
    for (machine, victim) in victims.iter().enumerate() {
        let ends = Ends {
            own: hostile.station,
            victim: victim.station,
            other: victims[1 - machine].station,
            gateway: Station::new(1, 1),
            machine: address(End::Node(machine)),
        };
        attacks = ends.attacks();
        send(&wire, &attacks)?;
        send_from_outside(&site, machine, victim).await?;
        for (_, why, _) in &attacks {
            *expected.entry((*why).to_owned()).or_default() += 1;
        }
        *expected.entry("stranger".to_owned()).or_default() += 1;
    }
    controls_pass(&hostile, &victims).await.context("after the attacks")?;
    for wire in &seen {
        nothing_was_seen(wire, &attacks)?;
    }
    are_counted(&site, &before, &expected).await?;
    let count: u64 = expected.values().sum();
    say(&format!(
        "{count} frames of {} kinds were stopped, for {} reasons",
        attacks.len() + 1,
        expected.len()
    ));
    Ok(())
}

fn echoes(guest: &Guest) -> Result<[Echo; 2]> {
    let echo = |is_ipv6| Echo::start(guest, guest.at(is_ipv6, OPEN), Voice::default());
    Ok([echo(false)?, echo(true)?])
}

/// Pings, datagrams and parts of large ones arrive, by IPv4 and IPv6.
async fn controls_pass(from: &Guest, to: &[Guest]) -> Result<()> {
    for guest in to {
        for is_ipv6 in [false, true] {
            let place = guest.at(is_ipv6, OPEN);
            from.run(&format!("ping -n -c 1 -W 2 {}", place.ip()))?;
            let socket = from.datagrams(from.at(is_ipv6, 0))?;
            socket.connect(place).await?;
            for said in [vec![7; 100], vec![8; LARGE_BYTES]] {
                let mut heard = vec![0; LARGE_BYTES];
                socket.send(&said).await?;
                let answered = timeout(ANSWERED_AT_MOST, socket.recv(&mut heard)).await;
                let bytes =
                    answered.with_context(|| format!("{} bytes to {place} got no answer", said.len()))??;
                ensure!(heard[..bytes] == said, "{place} says what it was not told");
            }
        }
    }
    Ok(())
}

fn send(wire: &Wire, attacks: &[Attack]) -> Result<()> {
    for (number, (what, _, frame)) in (0..STRANGER).zip(attacks) {
        let marked = [&frame[..], MARK, &[number]].concat();
        wire.send(&marked).with_context(|| format!("{what} cannot be sent"))?;
    }
    Ok(())
}

/// Sends a machine what another one would send for the victim. But there is none at this address.
async fn send_from_outside(site: &Testbed, machine: usize, victim: &Guest) -> Result<()> {
    let (channel, token) = site.cloud.net_api(0)?;
    let request = GetNetworkRequest { network: "net-1".to_owned(), ..GetNetworkRequest::default() };
    let network = NetworksClient::with_interceptor(channel, token).get_network(request).await?.into_inner();
    let (from, to) = (Station::new(1, 99), victim.station);
    let packet = ipv4(from.ipv4(), to.ipv4(), protocol::UDP, &udp(OPEN, OPEN, &[]));
    let frame = [&ethernet(to.mac(), from.mac(), kind::IPV4, &packet)[..], MARK, &[STRANGER]].concat();
    let socket = UdpSocket::bind((address(End::Clients), 0)).await?;
    let place = SocketAddr::from((address(End::Node(machine)), OVERLAY));
    socket.send_to(&overlay(network.vni, &frame), place).await?;
    Ok(())
}

/// Makes sure that none of the frames was seen where this wire is.
fn nothing_was_seen(wire: &Wire, attacks: &[Attack]) -> Result<()> {
    for frame in wire.frames()? {
        let Some(place) = frame.windows(MARK.len()).position(|part| part == MARK) else { continue };
        let number = frame.get(place + MARK.len()).copied().unwrap_or(STRANGER);
        let what = attacks.get(usize::from(number)).map_or("a packet from outside", |(what, _, _)| *what);
        bail!("{what} has got through: {frame:02x?}");
    }
    Ok(())
}

/// What all machines have dropped so far.
async fn dropped(site: &Testbed) -> Result<Counts> {
    let mut all = Counts::new();
    for machine in 0..MACHINES {
        for (why, count) in site.cloud.dropped_packets(machine).await? {
            *all.entry(why).or_default() += count;
        }
    }
    Ok(all)
}

/// Waits until the machines have counted each of the frames for the reason that it was to be dropped for.
async fn are_counted(site: &Testbed, before: &Counts, expected: &Counts) -> Result<()> {
    let counted = async || {
        let now = dropped(site).await.ok()?;
        let since = |why: &String| now.get(why).copied().unwrap_or(0) - before.get(why).copied().unwrap_or(0);
        let missing = expected.iter().filter(|(why, count)| since(why) < **count);
        Some(missing.map(|(why, count)| format!("{why}: {} of {count}", since(why))).collect::<Vec<_>>())
    };
    let all = async || counted().await?.is_empty().then_some(());
    let waited = wait_for("the machines to say why they have dropped what", COUNTED_AT_MOST, all).await;
    let missing = counted().await.unwrap_or_default();
    waited.with_context(|| format!("too few for some reasons: {}", missing.join(", ")))
}
