//! `photon lb address-pool`: addresses that load balancers may get, and that one machine at a time has, or all of them.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use fiberlb_proto::v1::{
    AddressAnnouncement, AddressPool, CreateAddressPoolRequest, DeleteAddressPoolRequest,
    ListAddressPoolsRequest, UpdateAddressPoolRequest,
};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, answer, change::Wait};
use crate::{
    outcome::report,
    service::addresses::{Range, range},
};

/// Subcommands for address pools.
#[derive(Debug, Subcommand)]
pub(super) enum AddressPoolVerb {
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
    #[arg(long, value_enum, ignore_case = true, value_name = "HOW", default_value = "arp")]
    announce: Announce,
    /// Network interface to assign the addresses to on each node. Required with arp.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    interface: String,
    #[command(flatten)]
    machines: Machines,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to an address pool.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Address pool name.
    pool: String,
    #[command(flatten)]
    machines: Machines,
    #[command(flatten)]
    wait: Wait,
}

/// How the network learns where an address is.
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

/// Who may have the addresses.
#[derive(Debug, Args)]
struct Machines {
    /// Node that may hold the addresses. Repeat in failover order. Default: all current nodes; with bgp, future nodes too.
    #[arg(long = "machine", value_name = "NAME")]
    machines: Vec<String>,
}

#[derive(Debug, Serialize)]
struct AddressPoolRow {
    name: String,
    first_address: String,
    last_address: String,
    announcement: &'static str,
    interface: String,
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
        &["ADDRESS POOL", "FIRST", "LAST", "ANNOUNCED BY", "INTERFACE", "MACHINES"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.first_address.clone(),
            self.last_address.clone(),
            self.announcement.to_owned(),
            self.interface.clone(),
            // Only with BGP are there none.
            if self.machines.is_empty() { "all".to_owned() } else { self.machines.join(", ") },
        ]
    }
}

/// Carries out a verb on address pools.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: AddressPoolVerb, session: &Session) -> Result<()> {
    let mut pools = session.client.address_pools();
    match verb {
        AddressPoolVerb::Create(Create { pool, range, announce, interface, machines, wait }) => {
            let Range(first, last) = range;
            let request = CreateAddressPoolRequest {
                name: pool.clone(),
                first_address: first.to_string(),
                last_address: last.to_string(),
                interface,
                machines: machines.machines,
                announcement: AddressAnnouncement::from(announce).into(),
            };
            let created = pools.create_address_pool(session.request(request)).await;
            let created = answer(created, || format!("address pool {pool} was not created"))?;
            show(created, &wait, session).await
        }
        AddressPoolVerb::List => {
            let listed = pools.list_address_pools(session.request(ListAddressPoolsRequest {})).await;
            let listed = answer(listed, || "the address pools cannot be listed".to_owned())?.address_pools;
            Ok(session.output.rows(&listed.into_iter().map(AddressPoolRow::from).collect::<Vec<_>>())?)
        }
        AddressPoolVerb::Update(Update { pool, machines, wait }) => {
            let request = UpdateAddressPoolRequest { name: pool.clone(), machines: machines.machines };
            let updated = pools.update_address_pool(session.request(request)).await;
            let updated = answer(updated, || format!("address pool {pool} was not changed"))?;
            show(updated, &wait, session).await
        }
        AddressPoolVerb::Delete { pool } => {
            let request = DeleteAddressPoolRequest { name: pool.clone() };
            let deleted = pools.delete_address_pool(session.request(request)).await;
            answer(deleted, || format!("address pool {pool} was not deleted"))?;
            Ok(report(&format!("deleted {pool}"))?)
        }
    }
}

/// Shows an address pool once all machines know it.
async fn show(pool: AddressPool, wait: &Wait, session: &Session) -> Result<()> {
    session.until_served(pool.version, wait).await?;
    Ok(session.output.rows(&[AddressPoolRow::from(pool)])?)
}
