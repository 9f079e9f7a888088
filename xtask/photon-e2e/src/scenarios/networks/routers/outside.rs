//! The way outside: a network that is there without the cloud, in which one more namespace stands for the rest of the world.

use std::{fs::File, io::Write as _, net::SocketAddr, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;

use super::{
    super::testbed::{Echo, Guest, MACHINES, PROJECT, Station, Testbed, Voice},
    PORT,
};
use crate::process::output;

/// The world is where the external network has its gateway.
const WORLD: Station = Station::new(9, 1);
const ROUTER: Station = Station::new(9, 2);
const FLOATING: Station = Station::new(9, 50);
/// By which interface machines get there.
const PHYSICAL: &str = "\n[node.physical]\nworld = \"eth1\"\n";
const SEEN_AT_MOST: Duration = Duration::from_secs(5);

/// One guest gets a floating IP, is reached by it and known by it; the other one gets outside from the router's address.
pub(super) async fn is_reached(site: &mut Testbed, floating: &Guest, other: &Guest) -> Result<()> {
    let world = connect(site).await?;
    site.create_network(PROJECT, WORLD.network, "--external --physical world")?;
    let router = format!("net router update office --external net-9 --external-address {}", ROUTER.ipv4());
    site.photon(&router)?;
    let (address, port) = (FLOATING.ipv4(), floating.station.port());
    site.photon(&format!("net floating-ip create --external net-9 --address {address} --port {port}"))?;
    site.photon(&format!("net group allow default tcp:{PORT}"))?;

    let _echo = Echo::start(floating, floating.at(false, PORT), Voice::default())?;
    let reached = world.connect(SocketAddr::from((address, PORT))).await;
    reached.context("a floating IP is not reached from outside")?;
    let listener = world.socket(world.at(false, PORT))?.listen(1)?;
    for (guest, expected) in [(floating, FLOATING), (other, ROUTER)] {
        let _stream = guest.connect(world.at(false, PORT)).await?;
        let (_, seen) =
            timeout(SEEN_AT_MOST, listener.accept()).await.context("nobody has come outside")??;
        ensure!(seen.ip() == expected.ipv4(), "{} is known outside as {seen}", guest.station.port());
    }
    Ok(())
}

/// Joins all machines and the world, and tells the machines.
async fn connect(site: &mut Testbed) -> Result<Guest> {
    let place = site.network.add()?;
    ip("link add world type bridge")?;
    ip("link set world up")?;
    let mut places = vec![(place.clone(), "eth0")];
    for machine in 0..MACHINES {
        places.push((site.network.namespace(machine)?.to_owned(), "eth1"));
    }
    for (number, (place, interface)) in places.iter().enumerate() {
        ip(&format!("link add world{number} type veth peer name {interface} netns {place}"))?;
        ip(&format!("link set world{number} master world up"))?;
        ip(&format!("-n {place} link set {interface} up"))?;
    }
    ip(&format!("-n {place} address add {}/24 dev eth0", WORLD.ipv4()))?;
    for machine in 0..MACHINES {
        File::options().append(true).open(site.cloud.net_config(machine))?.write_all(PHYSICAL.as_bytes())?;
        site.processes[machine].terminate()?;
        site.processes[machine] = site.launch(machine)?;
        site.until_ready(machine).await?;
    }
    Guest::open(&place, WORLD)
}

fn ip(words: &str) -> Result<()> {
    output(Command::new("ip").args(words.split(' '))).map(drop)
}
