//! External connectivity. An extra namespace on a physical network represents the internet.

use std::{fs::File, io::Write as _, net::SocketAddr, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;

use super::{
    super::testbed::{Echo, Guest, NODE_COUNT, NetIdentity, PROJECT, Testbed, TrafficTag},
    PORT,
};
use crate::process::output;

/// The external host, which has the external network's gateway address.
const WORLD: NetIdentity = NetIdentity::new(9, 1);
const ROUTER: NetIdentity = NetIdentity::new(9, 2);
const FLOATING: NetIdentity = NetIdentity::new(9, 50);
/// Maps the physical network to each node's interface.
const PHYSICAL: &str = "\n[node.physical]\nworld = \"eth1\"\n";
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks that a floating IP works in both directions, and that a guest without one is translated to the
/// router's address.
pub(super) async fn check_external_access(
    testbed: &mut Testbed,
    floating: &Guest,
    other: &Guest,
) -> Result<()> {
    let world = connect(testbed).await?;
    testbed.create_network(PROJECT, WORLD.network, "--external --physical world")?;
    let router = format!("net router update office --external net-9 --external-address {}", ROUTER.ipv4());
    testbed.photon(&router)?;
    let address = FLOATING.ipv4();
    let port = floating.identity.port_name();
    testbed.photon(&format!("net floating-ip create --external net-9 --address {address} --port {port}"))?;
    testbed.photon(&format!("net group allow default tcp:{PORT}"))?;

    let _echo = Echo::start(floating, floating.socket_addr(false, PORT), TrafficTag::default())?;
    let result = world.connect(SocketAddr::from((address, PORT))).await;
    result.context("a floating IP is not reached from outside")?;
    let listener = world.bind_tcp(world.socket_addr(false, PORT))?.listen(1)?;
    for (guest, expected) in [(floating, FLOATING), (other, ROUTER)] {
        let _stream = guest.connect(world.socket_addr(false, PORT)).await?;
        let (_, source) = timeout(ACCEPT_TIMEOUT, listener.accept())
            .await
            .context("no connection reached the external host")??;
        ensure!(source.ip() == expected.ipv4(), "{} was translated to {source}", guest.identity.port_name());
    }
    Ok(())
}

/// Bridges all nodes with the external host, and restarts them with the physical network configured.
async fn connect(testbed: &mut Testbed) -> Result<Guest> {
    let namespace = testbed.network.add()?;
    ip("link add world type bridge")?;
    ip("link set world up")?;
    let mut interfaces = vec![(namespace.clone(), "eth0")];
    for node in 0..NODE_COUNT {
        interfaces.push((testbed.network.namespace(node)?.to_owned(), "eth1"));
    }
    for (number, (namespace, interface)) in interfaces.iter().enumerate() {
        ip(&format!("link add world{number} type veth peer name {interface} netns {namespace}"))?;
        ip(&format!("link set world{number} master world up"))?;
        ip(&format!("-n {namespace} link set {interface} up"))?;
    }
    ip(&format!("-n {namespace} address add {}/24 dev eth0", WORLD.ipv4()))?;
    for node in 0..NODE_COUNT {
        File::options().append(true).open(testbed.cloud.net_config(node))?.write_all(PHYSICAL.as_bytes())?;
        testbed.processes[node].terminate()?;
        testbed.processes[node] = testbed.launch(node)?;
        testbed.wait_until_ready(node).await?;
    }
    Guest::open(&namespace, WORLD)
}

fn ip(args: &str) -> Result<()> {
    output(Command::new("ip").args(args.split(' '))).map(drop)
}
