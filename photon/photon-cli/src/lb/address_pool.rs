//! `photon lb address-pool`: pools of virtual IPs, each held by one node at a time (ARP) or by all nodes
//! (BGP).

use std::net::IpAddr;

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use fiberlb_proto::v1::{
    AddressAnnouncement, AddressMove, AddressPool, ChangeAddressPoolRequest, CreateAddressPoolRequest,
    DeleteAddressPoolRequest, ListAddressPoolsRequest, UpdateAddressPoolRequest,
};
use photon_runtime::output::{Row, remark};
use prismnet_proto::v1::{FloatingIp, ListFloatingIpsRequest};
use serde::Serialize;

use super::{Session, change::Wait, check_response};
use crate::{
    connect::PrismNet,
    convention::json,
    failure::Misuse,
    outcome::report,
    service::{
        addresses::{Range, range},
        collect_pages,
    },
};

const FLOATING_IPS_TIMEOUT_S: u64 = 2;

/// Subcommands for address pools.
#[derive(Debug, Subcommand)]
pub(super) enum AddressPoolCommand {
    /// Create a pool of addresses for load balancers.
    Create(Create),
    /// List address pools.
    List,
    /// Change an address pool's range, interface or nodes. Without options, it gets all nodes.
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
    /// Network interface to assign the addresses to on each node. Default: the one in their subnet.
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
    /// New address range or CIDR. Load balancers outside it move, and their DNS names follow.
    #[arg(long, value_name = "FIRST-LAST", value_parser = range)]
    range: Option<Range>,
    /// Stop serving the addresses outside the range now, instead of after DNS caches have expired.
    #[arg(long)]
    release_previous: bool,
    /// Network interface to assign the addresses to on each node.
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// Let each node use its interface in the addresses' subnet.
    #[arg(long, conflicts_with = "interface")]
    auto_interface: bool,
    #[command(flatten)]
    nodes: NodeArgs,
    /// Let all nodes hold the addresses, including future ones.
    #[arg(long, conflicts_with = "nodes")]
    all_nodes: bool,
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
    /// Node that may hold the addresses. Repeat in failover order. A new pool has all nodes,
    /// including future ones.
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
    problems: Vec<String>,
}

impl From<AddressPool> for AddressPoolRow {
    fn from(pool: AddressPool) -> Self {
        let announcement = match pool.announcement() {
            AddressAnnouncement::Bgp => "bgp",
            AddressAnnouncement::Arp | AddressAnnouncement::Unspecified => "arp",
        };
        let AddressPool { name, first_address, last_address, interface, machines, version, problems, .. } =
            pool;
        Self { name, first_address, last_address, announcement, interface, machines, version, problems }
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
            if self.interface.is_empty() && self.announcement == "arp" {
                "by subnet".to_owned()
            } else {
                self.interface.clone()
            },
            if self.machines.is_empty() { "all".to_owned() } else { self.machines.join(", ") },
        ]
    }
}

/// Refuses a range from which a load balancer could take a floating IP. FiberLB does not know those, and the
/// command continues with a warning if PrismNET does not answer.
pub(super) async fn ensure_no_floating_ip(command: &AddressPoolCommand, context: Option<&str>) -> Result<()> {
    let (AddressPoolCommand::Create(Create { range: Range(first, last), .. })
    | AddressPoolCommand::Update(Update { range: Some(Range(first, last)), .. })) = command
    else {
        return Ok(());
    };
    let Ok(net) = PrismNet::connect(context, FLOATING_IPS_TIMEOUT_S) else { return Ok(()) };
    let floating_ips = collect_pages(async |page_token| {
        let request = net.request(ListFloatingIpsRequest { page_token, ..ListFloatingIpsRequest::default() });
        let page = net.floating_ips().list_floating_ips(request).await?.into_inner();
        Ok((page.floating_ips, page.next_page_token))
    });
    let Ok(floating_ips) = floating_ips.await else {
        remark("warning: PrismNET did not list the floating IPs, so check yourself that the range has none");
        return Ok(());
    };
    for FloatingIp { address, .. } in floating_ips {
        if address.parse().is_ok_and(|address: IpAddr| (*first..=*last).contains(&address)) {
            bail!(Misuse(format!("the range contains the floating IP {address}; choose one without it")));
        }
    }
    Ok(())
}

/// Runs a `photon lb address-pool` subcommand.
pub(super) async fn run(command: AddressPoolCommand, session: &Session) -> Result<()> {
    let mut pools = session.client.address_pools();
    match command {
        AddressPoolCommand::Create(Create { pool, range, announce, interface, nodes, wait }) => {
            let Range(first, last) = range;
            let requests_all_nodes = nodes.nodes.is_empty();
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
            warn_of_fixed_nodes(&address_pool, requests_all_nodes);
            show(address_pool, &wait, session).await
        }
        AddressPoolCommand::List => {
            let response = pools.list_address_pools(session.request(ListAddressPoolsRequest {})).await;
            let address_pools =
                check_response(response, || "the address pools cannot be listed".to_owned())?.address_pools;
            address_pools.iter().for_each(|pool| warn(&pool.problems));
            Ok(session
                .output
                .rows(&address_pools.into_iter().map(AddressPoolRow::from).collect::<Vec<_>>())?)
        }
        AddressPoolCommand::Update(options) => update(options, session).await,
        AddressPoolCommand::Delete { pool } => {
            let request = DeleteAddressPoolRequest { name: pool.clone() };
            let response = pools.delete_address_pool(session.request(request)).await;
            check_response(response, || format!("address pool {pool} was not deleted"))?;
            Ok(report(&format!("deleted {pool}"))?)
        }
    }
}

async fn update(options: Update, session: &Session) -> Result<()> {
    let Update { pool, range, release_previous, interface, auto_interface, nodes, all_nodes, wait } = options;
    let mut pools = session.client.address_pools();
    let failure = || format!("address pool {pool} was not changed");
    let interface = interface.or_else(|| auto_interface.then(String::new));
    if range.is_none() && interface.is_none() && !all_nodes && !release_previous {
        let requests_all_nodes = nodes.nodes.is_empty();
        let request = UpdateAddressPoolRequest { name: pool.clone(), machines: nodes.nodes };
        session.announce("AddressPools/UpdateAddressPool", &request).await;
        let address_pool =
            check_response(pools.update_address_pool(session.request(request)).await, failure)?;
        warn_of_fixed_nodes(&address_pool, requests_all_nodes);
        return show(address_pool, &wait, session).await;
    }
    let ends = range.map(|Range(first, last)| (first.to_string(), last.to_string()));
    let (first_address, last_address) = ends.unwrap_or_default();
    let request = ChangeAddressPoolRequest {
        name: pool.clone(),
        first_address,
        last_address,
        interface,
        machines: nodes.nodes,
        all_machines: all_nodes,
        release_previous,
        no_wait: wait.no_wait,
    };
    session.announce("AddressPools/ChangeAddressPool", &request).await;
    let mut remaining = u32::MAX;
    loop {
        let response = pools.change_address_pool(session.request(request.clone())).await;
        let response = check_response(response, || format!("the change of address pool {pool} failed"))?;
        response.moves.iter().for_each(report_move);
        warn(&response.warnings);
        if response.remaining == 0 {
            return show(response.address_pool.unwrap_or_default(), &wait, session).await;
        }
        ensure!(response.remaining < remaining, "{remaining} load balancers are left; repeat the command");
        remaining = response.remaining;
    }
}

fn report_move(moved: &AddressMove) {
    let suffix =
        if moved.serves_old_address { ", and serves both until DNS caches have expired" } else { "" };
    let name = &moved.load_balancer_name;
    remark(&format!("{name} moved from {} to {}{suffix}", moved.old_address, moved.new_address));
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        remark(&format!("warning: {warning}"));
    }
}

fn warn_of_fixed_nodes(pool: &AddressPool, requests_all_nodes: bool) {
    if requests_all_nodes && !pool.machines.is_empty() {
        remark(&format!(
            "warning: a node is down or not upgraded, so the pool has only the current nodes; later, run `photon lb address-pool update {} --all-nodes`",
            pool.name
        ));
    }
}

/// Waits until all nodes have applied an address pool, then prints it.
async fn show(pool: AddressPool, wait: &Wait, session: &Session) -> Result<()> {
    session.wait_until_applied(pool.version, wait).await?;
    warn(&pool.problems);
    Ok(session.output.rows(&[AddressPoolRow::from(pool)])?)
}
