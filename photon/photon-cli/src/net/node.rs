//! The part of `photon node` for the nodes that run PrismNET.

use anyhow::Result;
use clap::Subcommand;
use photon_runtime::output::Row;
use prismnet_proto::v1::{DroppedPackets, ListMachinesRequest, Machine, RemoveMachineRequest};
use serde::Serialize;

use super::{Session, check_response};
use crate::outcome::report;

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes with their applied version and counts of failed ports and dropped packets.
    List,
    /// Remove a permanently lost node, so that changes no longer wait for it.
    Remove {
        /// Node name, as shown by `photon node list --service net`.
        node: String,
    },
}

#[derive(Debug, Serialize)]
struct NodeRow {
    name: String,
    address: String,
    version: u64,
    reported_unix_ms: i64,
    ports: u32,
    failed_ports: u32,
    dropped_packets: Vec<DroppedRow>,
}

/// Packets that were dropped for the same reason.
#[derive(Debug, Serialize)]
struct DroppedRow {
    reason: String,
    count: u64,
}

impl From<Machine> for NodeRow {
    fn from(node: Machine) -> Self {
        let Machine { name, address, version, reported_unix_ms, ports, failed_ports, dropped_packets } = node;
        let to_row = |DroppedPackets { reason, count }| DroppedRow { reason, count };
        let dropped_packets = dropped_packets.into_iter().map(to_row).collect();
        Self { name, address, version, reported_unix_ms, ports, failed_ports, dropped_packets }
    }
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] =
        &["NODE", "ADDRESS", "VERSION", "PORTS", "FAILED PORTS", "DROPPED PACKETS"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.address.clone(),
            self.version.to_string(),
            self.ports.to_string(),
            self.failed_ports.to_string(),
            self.dropped_packets.iter().map(|drops| drops.count).sum::<u64>().to_string(),
        ]
    }
}

/// Runs a `photon net node` subcommand.
pub(crate) async fn run(command: NodeCommand, session: &Session) -> Result<()> {
    let mut client = session.client.nodes();
    match command {
        NodeCommand::List => {
            let response = client.list_machines(session.request(ListMachinesRequest {})).await;
            let nodes = check_response(response, || "the nodes cannot be listed".to_owned())?.machines;
            let rows: Vec<_> = nodes.into_iter().map(NodeRow::from).collect();
            Ok(session.output.rows(&rows)?)
        }
        NodeCommand::Remove { node } => {
            let request = session.request(RemoveMachineRequest { name: node.clone() });
            let response = client.remove_machine(request).await;
            check_response(response, || format!("node {node} was not removed"))?;
            Ok(report(&format!("removed {node}"))?)
        }
    }
}
