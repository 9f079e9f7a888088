//! Sets up network paths between guests on two nodes, using PrismNET or one of the alternatives.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    path::Path,
    process::Command,
};

use anyhow::Result;

use crate::{
    bench::networks::control::{Control, NETWORK, SUBNET, address, namespace_binding},
    faults::network::{self, End, Network},
    namespace::Namespace,
    process::output,
    scenarios::networks::testbed::Testbed,
};

/// The receiver's UDP and TCP port.
const PORT: u16 = 7_000;
const MANY_RULES: u32 = 100_000;

const NODES_SCRIPT: &str = include_str!("paths/machines.sh");
const BRIDGE_SCRIPT: &str = include_str!("paths/bridge.sh");
const ROUTED_SCRIPT: &str = include_str!("paths/routed.sh");
/// Exists if the kernel has `br_netfilter` loaded.
const BRIDGE_SYSCTL_DIR: &str = "/proc/sys/net/bridge";

/// A network path from one guest to another.
#[derive(Debug)]
pub(super) struct GuestPath {
    pub(super) name: &'static str,
    pub(super) sender: Namespace,
    pub(super) receiver: Namespace,
    /// The receiver's address.
    pub(super) destination: SocketAddrV4,
}

/// Creates two PrismNET paths: to a guest whose security group has one rule, and to one whose group has many.
pub(super) async fn prismnet_paths(testbed: &mut Testbed) -> Result<[GuestPath; 2]> {
    link_nodes(&testbed.network)?;
    testbed.photon("project limit default --security-group-rules 1000000")?;
    testbed.photon(&format!("net create {NETWORK} --subnet {SUBNET}"))?;
    for group in ["few", "many"] {
        testbed.photon(&format!("net group create {group}"))?;
        testbed.photon(&format!("net group allow {group} all --from {SUBNET}"))?;
    }
    let control = Control::new(&testbed.cloud)?;
    let version = control.add_rules("many", 0..MANY_RULES).await?;
    control.wait_until_applied(version).await?;
    let sender = testbed.network.add()?;
    control.create_port(None, namespace_binding(0, &sender)).await?;
    let few = attach_receiver(testbed, &control, &sender, "1 rule", "few").await?;
    let many = attach_receiver(testbed, &control, &sender, "prismnet", "many").await?;
    Ok([few, many])
}

/// Attaches a receiver in `group` and returns the path to it.
async fn attach_receiver(
    testbed: &mut Testbed,
    control: &Control,
    sender: &str,
    name: &'static str,
    group: &str,
) -> Result<GuestPath> {
    let receiver = testbed.network.add()?;
    let port = control.create_port(Some(group), namespace_binding(1, &receiver)).await?;
    control.wait_until_applied(port.version).await?;
    control.ensure_active(&port).await?;
    let from = Namespace::named(sender)?;
    let to = Namespace::named(&receiver)?;
    Ok(GuestPath { name, sender: from, receiver: to, destination: SocketAddrV4::new(address(&port)?, PORT) })
}

/// Links the first two nodes directly, as in the other setups. Otherwise PrismNET's packets would cross an
/// extra bridge.
fn link_nodes(network: &Network) -> Result<()> {
    let nodes = [network.namespace(0)?, network.namespace(1)?];
    let ip = |args: &str| output(Command::new("ip").args(args.split_whitespace())).map(drop);
    ip(&format!("link add cable netns {} type veth peer name cable netns {}", nodes[0], nodes[1]))?;
    for (slot, node) in nodes.into_iter().enumerate() {
        let own = network::address(End::Node(slot));
        let other = network::address(End::Node(1 - slot));
        ip(&format!("-n {node} link set cable up"))?;
        ip(&format!("-n {node} route add {other}/32 dev cable src {own}"))?;
    }
    Ok(())
}

/// Creates the bridged and routed paths.
pub(super) fn peer_paths(network: &mut Network) -> Result<Vec<GuestPath>> {
    let mut paths = Vec::new();
    if Path::new(BRIDGE_SYSCTL_DIR).exists() {
        paths.push(path_from_script("bridge", BRIDGE_SCRIPT, network)?);
    } else {
        tracing::warn!("skipping the bridge: this kernel has no br_netfilter, or has not loaded it");
    }
    paths.push(path_from_script("routed", ROUTED_SCRIPT, network)?);
    Ok(paths)
}

fn path_from_script(name: &'static str, script: &str, network: &mut Network) -> Result<GuestPath> {
    let namespaces = [network.add()?, network.add()?, network.add()?, network.add()?];
    output(Command::new("sh").args(["-c", &format!("{NODES_SCRIPT}{script}"), "sh"]).args(&namespaces))?;
    let [.., from, to] = &namespaces;
    let destination = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 2), PORT);
    Ok(GuestPath { name, sender: Namespace::named(from)?, receiver: Namespace::named(to)?, destination })
}
