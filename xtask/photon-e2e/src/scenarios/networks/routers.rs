//! Routing between networks, and to an external network.

mod outside;

use std::{
    io,
    net::IpAddr,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{
    Run, print_note,
    testbed::{Echo, Guest, NetIdentity, PROJECT, Testbed, TrafficTag},
};
use crate::isolated::Isolated;

const PORT: u16 = 7_000;
/// The MTUs of the first and the second network.
const MTU: usize = 1_450;
const SMALL_MTU: usize = 1_300;
/// The IP and ICMP header sizes of a ping, for IPv4 and IPv6.
const HEADER_BYTES: [usize; 2] = [28, 48];
/// The number of chunks sent in each direction.
const CHUNKS: usize = 1_024;
const CHUNK_BYTES: usize = 64 << 10;
const BULK_TIMEOUT: Duration = Duration::from_secs(30);
const SUBNETS: &str = "net-1,net-1-fd00:1::,net-2,net-2-fd00:2::";

pub(in crate::scenarios) async fn routers_connect_networks_and_floating_ips_reach_guests(
    run: Run,
) -> Result<()> {
    Isolated::start(move || check_routing(run.dir)).outcome().await
}

async fn check_routing(dir: PathBuf) -> Result<()> {
    let mut testbed = Testbed::start(&dir).await?;
    testbed.create_network(PROJECT, 1, "")?;
    testbed.create_network(PROJECT, 2, &format!("--mtu {SMALL_MTU}"))?;
    let first = testbed.add_guest(PROJECT, 0, NetIdentity::new(1, 10), "")?;
    let same_network = testbed.add_guest(PROJECT, 1, NetIdentity::new(1, 11), "")?;
    let routed_guests = [
        testbed.add_guest(PROJECT, 0, NetIdentity::new(2, 10), "")?,
        testbed.add_guest(PROJECT, 1, NetIdentity::new(2, 11), "")?,
    ];
    let echoes = routed_guests
        .iter()
        .map(|guest| Echo::start(guest, guest.socket_addr(false, PORT), TrafficTag::default()));
    let _echoes = echoes.collect::<Result<Vec<_>>>()?;
    let remote = routed_guests[1].socket_addr(false, PORT);
    ensure!(!first.reaches(remote, false).await, "the networks are connected without a router");

    testbed.photon(&format!("net router create office --subnet {SUBNETS}"))?;
    for is_ipv6 in [false, true] {
        let headers = HEADER_BYTES[usize::from(is_ipv6)];
        for gateway in [NetIdentity::new(1, 1), NetIdentity::new(2, 1)] {
            let gateway: IpAddr = if is_ipv6 { gateway.ipv6().into() } else { gateway.ipv4().into() };
            expect_ping_reply(&first, gateway, 56)?;
        }
        expect_ping_reply(&first, same_network.socket_addr(is_ipv6, 0).ip(), MTU - headers)?;
        expect_too_large(&first, same_network.socket_addr(is_ipv6, 0).ip(), MTU - headers + 1, MTU)?;
        for guest in &routed_guests {
            expect_ping_reply(&first, guest.socket_addr(is_ipv6, 0).ip(), SMALL_MTU - headers)?;
            expect_too_large(&first, guest.socket_addr(is_ipv6, 0).ip(), SMALL_MTU - headers + 1, SMALL_MTU)?;
        }
    }
    let start = Instant::now();
    let mut stream = first.connect(remote).await?;
    let result = timeout(BULK_TIMEOUT, bulk_echo(&mut stream)).await;
    result.context("the bulk transfer timed out")??;
    let elapsed = start.elapsed();
    outside::check_external_access(&mut testbed, &first, &same_network).await?;
    let megabytes = (CHUNKS * CHUNK_BYTES) >> 20;
    print_note(&format!(
        "{megabytes} MiB passed a router in each direction at once in {} ms",
        elapsed.as_millis()
    ));
    Ok(())
}

/// Checks that a ping of this size succeeds without fragmentation.
fn expect_ping_reply(from: &Guest, to: IpAddr, bytes: usize) -> Result<()> {
    from.run(&format!("ping -n -M do -c 1 -W 2 -s {bytes} {to}"))
        .map(drop)
        .with_context(|| format!("{} gets no reply from {to} to {bytes} bytes", from.identity.port_name()))
}

/// Checks that a ping of this size fails, and that the sender learns the path MTU.
fn expect_too_large(from: &Guest, to: IpAddr, bytes: usize, mtu: usize) -> Result<()> {
    let output = from.run_unchecked(&format!("ping -n -M do -c 1 -W 2 -s {bytes} {to}"))?;
    let normalized = output.replace(' ', "").replace(':', "=");
    ensure!(
        normalized.contains(&format!("mtu={mtu}")),
        "{bytes} bytes are too large for {to}, but ping printed: {output}"
    );
    Ok(())
}

/// Sends bulk data to an echo server while reading it back.
pub(super) async fn bulk_echo(stream: &mut TcpStream) -> Result<()> {
    let (mut receiver, mut sender) = stream.split();
    let send = async {
        let chunk = vec![7; CHUNK_BYTES];
        for _ in 0..CHUNKS {
            sender.write_all(&chunk).await?;
        }
        Ok::<(), io::Error>(())
    };
    let receive = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        for _ in 0..CHUNKS {
            receiver.read_exact(&mut chunk).await?;
        }
        Ok::<(), io::Error>(())
    };
    tokio::try_join!(send, receive)?;
    Ok(())
}
