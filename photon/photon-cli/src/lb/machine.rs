//! `photon lb machine`: the machines that serve load balancers, for operators.

use anyhow::Result;
use clap::Subcommand;
use fiberlb_proto::v1::{ListMachinesRequest, Machine, RemoveMachineRequest, Router};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, answer};
use crate::outcome::report;

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(super) enum MachineVerb {
    /// List nodes with their applied version, failed listeners and members, and BGP router status.
    List,
    /// Remove a permanently lost node, so that changes no longer wait for it.
    Remove {
        /// Node name, as shown by `photon lb machine list`.
        machine: String,
    },
}

#[derive(Debug, Serialize)]
struct RouterRow {
    address: String,
    is_up: bool,
    message: String,
}

impl From<Router> for RouterRow {
    fn from(Router { address, is_up, message }: Router) -> Self {
        Self { address, is_up, message }
    }
}

#[derive(Debug, Serialize)]
struct MachineRow {
    name: String,
    version: u64,
    reported_unix_ms: i64,
    failed_listeners: u32,
    failed_members: u32,
    addresses: Vec<String>,
    routers: Vec<RouterRow>,
}

impl From<Machine> for MachineRow {
    fn from(machine: Machine) -> Self {
        Self {
            name: machine.name,
            version: machine.version,
            reported_unix_ms: machine.reported_unix_ms,
            failed_listeners: machine.failed_listeners,
            failed_members: machine.failed_members,
            addresses: machine.addresses,
            routers: machine.routers.into_iter().map(RouterRow::from).collect(),
        }
    }
}

impl Row for MachineRow {
    const COLUMNS: &'static [&'static str] =
        &["MACHINE", "VERSION", "FAILED LISTENERS", "FAILED MEMBERS", "ADDRESSES", "ROUTERS"];

    fn cells(&self) -> Vec<String> {
        let routers = self.routers.iter().map(|router| format!("{} {}", router.address, router.message));
        vec![
            self.name.clone(),
            self.version.to_string(),
            self.failed_listeners.to_string(),
            self.failed_members.to_string(),
            self.addresses.join(", "),
            routers.collect::<Vec<_>>().join(", "),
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
            let listed = answer(listed, || "could not list the nodes".to_owned())?.machines;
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
