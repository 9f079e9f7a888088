//! Ways from a guest at one machine to a guest at another one, made by PrismNET and by others.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    path::Path,
    process::Command,
};

use anyhow::Result;

use crate::{
    bench::networks::control::{Control, NETWORK, SUBNET, address, in_namespace},
    faults::network::{self, End, Network},
    namespace::Namespace,
    process::output,
    scenarios::networks::testbed::Testbed,
};

/// Where the receiver is let in, by UDP and by TCP.
const PORT: u16 = 7_000;
const MANY_RULES: u32 = 100_000;

const MACHINES: &str = include_str!("lanes/machines.sh");
const BRIDGE: &str = include_str!("lanes/bridge.sh");
const ROUTED: &str = include_str!("lanes/routed.sh");
/// It is there where the kernel has netfilter for bridges.
const BRIDGES_SETTINGS: &str = "/proc/sys/net/bridge";

/// A way from one guest to another one.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) name: &'static str,
    pub(super) from: Namespace,
    pub(super) to: Namespace,
    /// Where the receiver is.
    pub(super) at: SocketAddrV4,
}

/// PrismNET's, to a guest whose group has one rule, and to one whose group has many more.
///
/// # Errors
/// When a port does not work.
pub(super) async fn ours(site: &mut Testbed) -> Result<[Lane; 2]> {
    join(&site.network)?;
    site.photon("project limit default --security-group-rules 1000000")?;
    site.photon(&format!("net create {NETWORK} --subnet {SUBNET}"))?;
    for group in ["few", "many"] {
        site.photon(&format!("net group create {group}"))?;
        site.photon(&format!("net group allow {group} all --from {SUBNET}"))?;
    }
    let control = Control::new(&site.cloud)?;
    let version = control.add_rules("many", 0..MANY_RULES).await?;
    control.until_in_force(version).await?;
    let sender = site.network.add()?;
    control.create_port(None, in_namespace(0, &sender)).await?;
    let few = lane(site, &control, &sender, ("1 rule", "few")).await?;
    Ok([few, lane(site, &control, &sender, ("prismnet", "many")).await?])
}

/// Plugs a receiver in.
async fn lane(
    site: &mut Testbed,
    control: &Control,
    sender: &str,
    (name, group): (&'static str, &str),
) -> Result<Lane> {
    let receiver = site.network.add()?;
    let port = control.create_port(Some(group), in_namespace(1, &receiver)).await?;
    control.until_in_force(port.version).await?;
    control.ensure_works(&port).await?;
    let (from, to) = (Namespace::named(sender)?, Namespace::named(&receiver)?);
    Ok(Lane { name, from, to, at: SocketAddrV4::new(address(&port)?, PORT) })
}

/// Gives the first two machines a cable, as the others have. Otherwise their packets would pass one bridge more.
fn join(network: &Network) -> Result<()> {
    let machines = [network.namespace(0)?, network.namespace(1)?];
    let ip = |words: &str| output(Command::new("ip").args(words.split_whitespace())).map(drop);
    ip(&format!("link add cable netns {} type veth peer name cable netns {}", machines[0], machines[1]))?;
    for (slot, machine) in machines.into_iter().enumerate() {
        let [own, other] = [slot, 1 - slot].map(|slot| network::address(End::Node(slot)));
        ip(&format!("-n {machine} link set cable up"))?;
        ip(&format!("-n {machine} route add {other}/32 dev cable src {own}"))?;
    }
    Ok(())
}

/// Those of others.
///
/// # Errors
/// When the kernel refuses anything.
pub(super) fn peers(network: &mut Network) -> Result<Vec<Lane>> {
    let mut lanes = Vec::new();
    if Path::new(BRIDGES_SETTINGS).exists() {
        lanes.push(peer("bridge", BRIDGE, network)?);
    } else {
        tracing::warn!("the bridge is left out: this kernel has no br_netfilter, or has not loaded it");
    }
    lanes.push(peer("routed", ROUTED, network)?);
    Ok(lanes)
}

fn peer(name: &'static str, script: &str, network: &mut Network) -> Result<Lane> {
    let places = [network.add()?, network.add()?, network.add()?, network.add()?];
    output(Command::new("sh").args(["-c", &format!("{MACHINES}{script}"), "sh"]).args(&places))?;
    let [.., from, to] = &places;
    let at = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 2), PORT);
    Ok(Lane { name, from: Namespace::named(from)?, to: Namespace::named(to)?, at })
}
