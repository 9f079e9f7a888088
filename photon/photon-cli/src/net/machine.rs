//! `photon net machine`: the machines that are in the networks, for operators.

use anyhow::Result;
use clap::Subcommand;
use photon_runtime::output::Row;
use prismnet_proto::v1::{DroppedPackets, ListMachinesRequest, Machine, RemoveMachineRequest};
use serde::Serialize;

use super::{Session, answer};
use crate::outcome::report;

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(super) enum MachineVerb {
    /// List nodes with their applied version and counts of failed ports and dropped packets.
    List,
    /// Remove a permanently lost node, so that changes no longer wait for it.
    Remove {
        /// Node name, as shown by `photon net machine list`.
        machine: String,
    },
}

#[derive(Debug, Serialize)]
struct MachineRow {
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

impl From<Machine> for MachineRow {
    fn from(machine: Machine) -> Self {
        let Machine { name, address, version, reported_unix_ms, ports, failed_ports, dropped_packets } =
            machine;
        let dropped = |DroppedPackets { reason, count }| DroppedRow { reason, count };
        let dropped_packets = dropped_packets.into_iter().map(dropped).collect();
        Self { name, address, version, reported_unix_ms, ports, failed_ports, dropped_packets }
    }
}

impl Row for MachineRow {
    const COLUMNS: &'static [&'static str] =
        &["MACHINE", "ADDRESS", "VERSION", "PORTS", "FAILED PORTS", "DROPPED PACKETS"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.address.clone(),
            self.version.to_string(),
            self.ports.to_string(),
            self.failed_ports.to_string(),
            self.dropped_packets.iter().map(|dropped| dropped.count).sum::<u64>().to_string(),
        ]
    }
}

/// Carries out a verb on machines.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: MachineVerb, session: &Session) -> Result<()> {
    let mut machines = session.client.machines();
    match verb {
        MachineVerb::List => {
            let listed = machines.list_machines(session.request(ListMachinesRequest {})).await;
            let listed = answer(listed, || "the nodes cannot be listed".to_owned())?.machines;
            Ok(session.output.rows(&listed.into_iter().map(MachineRow::from).collect::<Vec<_>>())?)
        }
        MachineVerb::Remove { machine } => {
            let request = session.request(RemoveMachineRequest { name: machine.clone() });
            let removed = machines.remove_machine(request).await;
            answer(removed, || format!("node {machine} was not removed"))?;
            Ok(report(&format!("removed {machine}"))?)
        }
    }
}
