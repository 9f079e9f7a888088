//! Networks that a router connects, and the way outside.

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
    Run, say,
    testbed::{Echo, Guest, PROJECT, Station, Testbed, Voice},
};
use crate::isolated::Isolated;

const PORT: u16 = 7_000;
/// What the first network takes, and the second one.
const MTU: usize = 1_450;
const SMALL_MTU: usize = 1_300;
/// Of IPv4 and IPv6, each with the one of a ping.
const HEADER_BYTES: [usize; 2] = [28, 48];
/// Of 64 KiB each, in each direction.
const PIECES: usize = 1_024;
const PIECE_BYTES: usize = 64 << 10;
const BULK_AT_MOST: Duration = Duration::from_secs(30);
const SUBNETS: &str = "net-1,net-1-fd00:1::,net-2,net-2-fd00:2::";

pub(in crate::scenarios) async fn routers_connect_networks_and_floating_ips_reach_guests(
    run: Run,
) -> Result<()> {
    Isolated::start(move || route(run.folder)).outcome().await
}

async fn route(folder: PathBuf) -> Result<()> {
    let mut site = Testbed::start(&folder).await?;
    site.create_network(PROJECT, 1, "")?;
    site.create_network(PROJECT, 2, &format!("--mtu {SMALL_MTU}"))?;
    let first = site.guest(PROJECT, 0, Station::new(1, 10), "")?;
    let same_network = site.guest(PROJECT, 1, Station::new(1, 11), "")?;
    let others =
        [site.guest(PROJECT, 0, Station::new(2, 10), "")?, site.guest(PROJECT, 1, Station::new(2, 11), "")?];
    let echoes = others.iter().map(|guest| Echo::start(guest, guest.at(false, PORT), Voice::default()));
    let _echoes = echoes.collect::<Result<Vec<_>>>()?;
    let far = others[1].at(false, PORT);
    ensure!(!first.reaches(far, false).await, "networks are connected that no router connects");

    site.photon(&format!("net router create office --subnet {SUBNETS}"))?;
    for is_ipv6 in [false, true] {
        let headers = HEADER_BYTES[usize::from(is_ipv6)];
        for gateway in [Station::new(1, 1), Station::new(2, 1)] {
            let gateway: IpAddr = if is_ipv6 { gateway.ipv6().into() } else { gateway.ipv4().into() };
            answers(&first, gateway, 56)?;
        }
        answers(&first, same_network.at(is_ipv6, 0).ip(), MTU - headers)?;
        is_too_large(&first, same_network.at(is_ipv6, 0).ip(), MTU - headers + 1, MTU)?;
        for guest in &others {
            answers(&first, guest.at(is_ipv6, 0).ip(), SMALL_MTU - headers)?;
            is_too_large(&first, guest.at(is_ipv6, 0).ip(), SMALL_MTU - headers + 1, SMALL_MTU)?;
        }
    }
    let began = Instant::now();
    let mut stream = first.connect(far).await?;
    let passed = timeout(BULK_AT_MOST, exchange(&mut stream)).await;
    passed.context("much at once does not get through")??;
    let took = began.elapsed();
    outside::is_reached(&mut site, &first, &same_network).await?;
    let megabytes = (PIECES * PIECE_BYTES) >> 20;
    say(&format!("{megabytes} MiB passed a router in each direction at once in {} ms", took.as_millis()));
    Ok(())
}

/// Makes sure that a ping of this size passes in one piece.
fn answers(from: &Guest, to: IpAddr, bytes: usize) -> Result<()> {
    from.run(&format!("ping -n -M do -c 1 -W 2 -s {bytes} {to}"))
        .map(drop)
        .with_context(|| format!("{} gets no answer from {to} to {bytes} bytes", from.station.port()))
}

/// Makes sure that a ping of this size does not, and that its sender is told what would.
fn is_too_large(from: &Guest, to: IpAddr, bytes: usize, mtu: usize) -> Result<()> {
    let said = from.attempt(&format!("ping -n -M do -c 1 -W 2 -s {bytes} {to}"))?;
    let told = said.replace(' ', "").replace(':', "=");
    ensure!(
        told.contains(&format!("mtu={mtu}")),
        "{bytes} bytes are too large for {to}, and ping says: {said}"
    );
    Ok(())
}

/// Sends much while as much comes back.
///
/// # Errors
/// When the connection ends before.
pub(super) async fn exchange(stream: &mut TcpStream) -> Result<()> {
    let (mut receiver, mut sender) = stream.split();
    let send = async {
        let piece = vec![7; PIECE_BYTES];
        for _ in 0..PIECES {
            sender.write_all(&piece).await?;
        }
        Ok::<(), io::Error>(())
    };
    let receive = async {
        let mut piece = vec![0; PIECE_BYTES];
        for _ in 0..PIECES {
            receiver.read_exact(&mut piece).await?;
        }
        Ok::<(), io::Error>(())
    };
    tokio::try_join!(send, receive)?;
    Ok(())
}
