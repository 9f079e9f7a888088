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

/// A PrismNET network with a sender on the first node.
#[derive(Debug)]
pub(super) struct PrismnetPaths {
    control: Control,
    /// The name of the sender's namespace.
    sender: String,
}

impl PrismnetPaths {
    pub(super) async fn set_up(testbed: &mut Testbed) -> Result<Self> {
        link_nodes(&testbed.network)?;
        testbed.photon("project limit default --security-group-rules 1000000")?;
        testbed.photon(&format!("net create {NETWORK} --subnet {SUBNET}"))?;
        for group in ["few", "many"] {
            testbed.photon(&format!("net group create {group}"))?;
            testbed.photon(&format!("net group allow {group} all --from {SUBNET}"))?;
        }
        let control = Control::new(&testbed.cloud)?;
        let sender = testbed.network.add()?;
        control.create_port(None, namespace_binding(0, &sender)).await?;
        Ok(Self { control, sender })
    }

    /// Creates a path to a guest whose security group has one rule.
    pub(super) async fn with_one_rule(&self, testbed: &mut Testbed) -> Result<GuestPath> {
        self.attach_receiver(testbed, "1 rule", "few").await
    }

    /// Creates a path to a guest whose security group has many rules.
    pub(super) async fn with_many_rules(&self, testbed: &mut Testbed) -> Result<GuestPath> {
        let version = self.control.add_rules("many", 0..MANY_RULES).await?;
        self.control.wait_until_applied(version).await?;
        self.attach_receiver(testbed, "prismnet", "many").await
    }

    /// Attaches a receiver in `group` and returns the path to it.
    async fn attach_receiver(
        &self,
        testbed: &mut Testbed,
        name: &'static str,
        group: &str,
    ) -> Result<GuestPath> {
        let receiver = testbed.network.add()?;
        let port = self.control.create_port(Some(group), namespace_binding(1, &receiver)).await?;
        self.control.wait_until_applied(port.version).await?;
        self.control.ensure_active(&port).await?;
        Ok(GuestPath {
            name,
            sender: Namespace::named(&self.sender)?,
            receiver: Namespace::named(&receiver)?,
            destination: SocketAddrV4::new(address(&port)?, PORT),
        })
    }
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
