//! `photon lb address-pool`: pools of virtual IPs, each held by one node at a time (ARP) or by all nodes
//! (BGP).

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use fiberlb_proto::v1::{
    AddressAnnouncement, AddressPool, CreateAddressPoolRequest, DeleteAddressPoolRequest,
    ListAddressPoolsRequest, UpdateAddressPoolRequest,
};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, change::Wait, check_response};
use crate::{
    convention::json,
    outcome::report,
    service::addresses::{Range, range},
};

/// Subcommands for address pools.
#[derive(Debug, Subcommand)]
pub(super) enum AddressPoolCommand {
    /// Create a pool of addresses for load balancers.
    Create(Create),
    /// List address pools.
    List,
    /// Change which nodes may hold the addresses.
    Update(Update),
    /// Delete an address pool that no load balancer uses.
    Delete {
        /// Address pool name.
        pool: String,
    },
}

/// Specification of an address pool.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Address pool name.
    pool: String,
    /// Address range or CIDR, e.g. 10.0.0.200-10.0.0.220 or 192.0.2.0/28. Must not be used elsewhere.
    #[arg(long, value_name = "FIRST-LAST", value_parser = range)]
    range: Range,
    /// How the addresses are announced.
    #[arg(long, value_enum, ignore_case = true, value_name = "MODE", default_value = "arp")]
    announce: Announce,
    /// Network interface to assign the addresses to on each node. Required with arp.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    interface: String,
    #[command(flatten)]
    nodes: NodeArgs,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to an address pool.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Address pool name.
    pool: String,
    #[command(flatten)]
    nodes: NodeArgs,
    #[command(flatten)]
    wait: Wait,
}

/// How a virtual IP is announced to the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Announce {
    /// One node at a time holds an address and announces it on the local network.
    Arp,
    /// All nodes advertise the address to their configured routers, which distribute clients.
    Bgp,
}

impl From<Announce> for AddressAnnouncement {
    fn from(announce: Announce) -> Self {
        match announce {
            Announce::Arp => Self::Arp,
            Announce::Bgp => Self::Bgp,
        }
    }
}

/// The nodes that may hold the addresses.
#[derive(Debug, Args)]
struct NodeArgs {
    /// Node that may hold the addresses. Repeat in failover order. Default: all current nodes; with bgp,
    /// future nodes too.
    #[arg(long = "node", alias = "machine", value_name = "NAME")]
    nodes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct AddressPoolRow {
    name: String,
    first_address: String,
    last_address: String,
    announcement: &'static str,
    interface: String,
    #[serde(flatten, serialize_with = "json::nodes")]
    machines: Vec<String>,
    version: u64,
}

impl From<AddressPool> for AddressPoolRow {
    fn from(pool: AddressPool) -> Self {
        let announcement = match pool.announcement() {
            AddressAnnouncement::Bgp => "bgp",
            AddressAnnouncement::Arp | AddressAnnouncement::Unspecified => "arp",
        };
        let AddressPool { name, first_address, last_address, interface, machines, version, .. } = pool;
        Self { name, first_address, last_address, announcement, interface, machines, version }
    }
}

impl Row for AddressPoolRow {
    const COLUMNS: &'static [&'static str] =
        &["ADDRESS POOL", "FIRST", "LAST", "ANNOUNCED BY", "INTERFACE", "NODES"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.first_address.clone(),
            self.last_address.clone(),
            self.announcement.to_owned(),
            self.interface.clone(),
            // The list can be empty only with BGP, where it means all nodes.
            if self.machines.is_empty() { "all".to_owned() } else { self.machines.join(", ") },
        ]
    }
}

/// Runs a `photon lb address-pool` subcommand.
pub(super) async fn run(command: AddressPoolCommand, session: &Session) -> Result<()> {
    let mut pools = session.client.address_pools();
    match command {
        AddressPoolCommand::Create(Create { pool, range, announce, interface, nodes, wait }) => {
            let Range(first, last) = range;
            let request = CreateAddressPoolRequest {
                name: pool.clone(),
                first_address: first.to_string(),
                last_address: last.to_string(),
                interface,
                machines: nodes.nodes,
                announcement: AddressAnnouncement::from(announce).into(),
            };
            let response = pools.create_address_pool(session.request(request)).await;
            let address_pool = check_response(response, || format!("address pool {pool} was not created"))?;
            show(address_pool, &wait, session).await
        }
        AddressPoolCommand::List => {
            let response = pools.list_address_pools(session.request(ListAddressPoolsRequest {})).await;
            let address_pools =
                check_response(response, || "the address pools cannot be listed".to_owned())?.address_pools;
            Ok(session
                .output
                .rows(&address_pools.into_iter().map(AddressPoolRow::from).collect::<Vec<_>>())?)
        }
        AddressPoolCommand::Update(Update { pool, nodes, wait }) => {
            let request = UpdateAddressPoolRequest { name: pool.clone(), machines: nodes.nodes };
            let response = pools.update_address_pool(session.request(request)).await;
            let address_pool = check_response(response, || format!("address pool {pool} was not changed"))?;
            show(address_pool, &wait, session).await
        }
        AddressPoolCommand::Delete { pool } => {
            let request = DeleteAddressPoolRequest { name: pool.clone() };
            let response = pools.delete_address_pool(session.request(request)).await;
            check_response(response, || format!("address pool {pool} was not deleted"))?;
            Ok(report(&format!("deleted {pool}"))?)
        }
    }
}

/// Waits until all nodes have applied an address pool, then prints it.
async fn show(pool: AddressPool, wait: &Wait, session: &Session) -> Result<()> {
    session.wait_until_applied(pool.version, wait).await?;
    Ok(session.output.rows(&[AddressPoolRow::from(pool)])?)
}
