//! Runs unmodified Serf agents with the default LAN timing profile.

use std::path::Path;

use anyhow::Result;

use super::{
    NODES,
    swarm::{LogPatterns, Node, Swarm},
};
use crate::faults::network::{End, Network, address};

const PORT: u16 = 7946;
/// A fixed 32-byte key, which performs the same as a random one.
const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

const LOG_PATTERNS: LogPatterns = LogPatterns {
    joined: |line, node| line.contains(&format!("EventMemberJoin: {} ", node.name)),
    failed: |line, node| line.contains(&format!("EventMemberFailed: {} ", node.name)),
    any_failed: "EventMemberFailed",
};

/// Starts the agents in the slots after ChainFire's, and waits until they have discovered each other.
pub(super) async fn start(network: &Network, dir: &Path) -> Result<Swarm> {
    let nodes = (0..NODES).map(|number| node(network, dir, number)).collect::<Result<_>>()?;
    Swarm::start(nodes, LOG_PATTERNS).await
}

fn node(network: &Network, dir: &Path, number: usize) -> Result<Node> {
    let endpoint = |number: usize| format!("{}:{PORT}", address(End::Node(NODES + number)));
    let name = format!("s{}", number + 1);
    let mut command = network.wrapper(NODES + number)?.to_vec();
    let join =
        (0..NODES).filter(|other| *other != number).map(|other| format!("-retry-join={}", endpoint(other)));
    command.extend(["serf", "agent", "-log-level=info", "-profile=lan"].map(str::to_owned));
    command.extend([
        format!("-node={name}"),
        format!("-bind={}", endpoint(number)),
        format!("-encrypt={KEY}"),
    ]);
    command.extend(join);
    Ok(Node::new(name.clone(), endpoint(number), command, dir.join(format!("serf-{name}.log"))))
}
