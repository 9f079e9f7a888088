//! The part of `photon node` for the nodes that serve load balancers.

use anyhow::Result;
use clap::Subcommand;
use fiberlb_proto::v1::{ListMachinesRequest, Machine, RemoveMachineRequest, Router};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, check_response};
use crate::outcome::report;

/// Subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes with their applied version, failed listeners and members, and BGP router status.
    List,
    /// Remove a permanently lost node, so that changes no longer wait for it.
    Remove {
        /// Node name, as shown by `photon node list --service lb`.
        node: String,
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
struct NodeRow {
    name: String,
    version: u64,
    reported_unix_ms: i64,
    failed_listeners: u32,
    failed_members: u32,
    addresses: Vec<String>,
    routers: Vec<RouterRow>,
}

impl From<Machine> for NodeRow {
    fn from(node: Machine) -> Self {
        Self {
            name: node.name,
            version: node.version,
            reported_unix_ms: node.reported_unix_ms,
            failed_listeners: node.failed_listeners,
            failed_members: node.failed_members,
            addresses: node.addresses,
            routers: node.routers.into_iter().map(RouterRow::from).collect(),
        }
    }
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] =
        &["NODE", "VERSION", "FAILED LISTENERS", "FAILED MEMBERS", "ADDRESSES", "ROUTERS"];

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

/// Runs a `photon lb node` subcommand.
pub(crate) async fn run(command: NodeCommand, session: &Session) -> Result<()> {
    let mut client = session.client.nodes();
    match command {
        NodeCommand::List => {
            let response = client.list_machines(session.request(ListMachinesRequest {})).await;
            let nodes = check_response(response, || "could not list the nodes".to_owned())?.machines;
            Ok(session.output.rows(&nodes.into_iter().map(NodeRow::from).collect::<Vec<_>>())?)
        }
        NodeCommand::Remove { node } => {
            let request = session.request(RemoveMachineRequest { name: node.clone() });
            let response = client.remove_machine(request).await;
            check_response(response, || format!("node {node} was not removed"))?;
            Ok(report(&format!("removed {node}"))?)
        }
    }
}
