//! `photon node old-addresses`: lists the records that name addresses which the nodes have left, with their fixes.

mod balancers;
mod names;
mod networks;
mod servers;
mod translation;

use std::net::IpAddr;

use anyhow::{Result, ensure};
use futures::future::join_all;
use ipnet::IpNet;
use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};
use photon_client::operations::nodes::is_listening;
use photon_cluster::{CredentialStore, PORT};
use photon_runtime::output::{printable, remark};
use serde::Serialize;

use self::translation::Translation;
use crate::{
    context::Context,
    output::{Output, Row, line},
};

/// A record with an old address.
#[derive(Debug, Serialize)]
struct Outdated {
    resource: String,
    /// The outdated value.
    value: String,
    fix: String,
}

impl Outdated {
    fn new(resource: String, value: &str, fix: String) -> Self {
        Self { resource, value: value.to_owned(), fix }
    }
}

impl Row for Outdated {
    const COLUMNS: &'static [&'static str] = &["RESOURCE", "VALUE", "FIX"];

    fn cells(&self) -> Vec<String> {
        vec![self.resource.clone(), self.value.clone(), self.fix.clone()]
    }
}

/// Parses `OLD=NEW`.
pub(super) fn parse_move(text: &str) -> Result<(IpAddr, IpAddr), &'static str> {
    let parse = || {
        let (old, new) = text.split_once('=')?;
        Some((old.trim().parse().ok()?, new.trim().parse().ok()?))
    };
    parse().ok_or("expected a node's old and new IP address, such as 10.0.0.1=192.168.1.10")
}

/// Searches for the addresses in `moves`, or by default for those that this node knows the nodes to have left.
pub(super) async fn run(
    context: &Context,
    mut moves: Vec<(IpAddr, IpAddr)>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let credential_store = CredentialStore::new(context.ca.with_file_name(""));
    if moves.is_empty() {
        moves.extend(credential_store.former_addresses().into_iter().map(|(old, node)| (old, node.address)));
    }
    ensure!(
        !moves.is_empty(),
        "no node is known here to have moved; run this on a voter, or give the addresses as OLD=NEW"
    );
    let nodes = credential_store.roster()?.machines;
    let are_up = join_all(nodes.iter().map(|node| is_listening(node.address, PORT))).await;
    let occupied: Vec<_> =
        nodes.iter().zip(are_up).filter(|(_, is_up)| *is_up).map(|(node, _)| node.address).collect();
    let translation = Translation::new(&moves, &local_subnets()?, &occupied);

    let mut found = Vec::new();
    let mut failures = Vec::new();
    let mut keep = |service: &str, result: Result<Vec<Outdated>>| match result {
        Ok(outdated) => found.extend(outdated),
        Err(error) => failures.push(format!("{service} ({})", error.root_cause())),
    };
    // An address in a guests' subnet means a guest in DNS records and security groups.
    let guest_subnets = networks::guest_subnets(context, timeout_s).await.unwrap_or_default();
    let among_guests = translation.except_in(guest_subnets);
    keep("FiberLB", Box::pin(balancers::search(context, timeout_s, &translation)).await);
    keep("FlashDNS", Box::pin(names::search(context, timeout_s, &translation, &among_guests)).await);
    keep("PrismNET", Box::pin(networks::search(context, timeout_s, &translation, &among_guests)).await);
    keep("LightningSTOR", Box::pin(servers::search_storage(context, timeout_s, &translation)).await);
    keep("the control plane", Box::pin(servers::search_control(context, timeout_s, &translation)).await);

    match output {
        Output::Json => output.rows(&found)?,
        Output::Table => print(&found, failures.is_empty())?,
    }
    if !found.is_empty() {
        remark(&translation.caveat());
    }
    remark(
        "Outside the cloud, update logins (`photon login`), S3 clients, name servers' glue records and routers' \
         forwarded ports. Unused join tokens have the old addresses. Then run: photon doctor",
    );
    ensure!(
        failures.is_empty(),
        "cannot search {}; try again: photon node old-addresses",
        failures.join(", ")
    );
    Ok(())
}

fn print(found: &[Outdated], is_complete: bool) -> Result<()> {
    if found.is_empty() && is_complete {
        line("No record names an old address.")?;
    }
    for Outdated { resource, value, fix } in found {
        line(&format!("{} still has {}", printable(resource), printable(value)))?;
        line(&format!("  fix: {}", printable(fix)))?;
    }
    Ok(())
}

/// The subnets of this host's interfaces.
fn local_subnets() -> Result<Vec<IpNet>> {
    let to_ip = |address: SockaddrStorage| {
        let ipv4 = address.as_sockaddr_in().map(|socket| IpAddr::from(socket.ip()));
        ipv4.or_else(|| address.as_sockaddr_in6().map(|socket| socket.ip().into()))
    };
    let subnets = getifaddrs()?
        .filter_map(|entry| IpNet::with_netmask(to_ip(entry.address?)?, to_ip(entry.netmask?)?).ok());
    Ok(subnets.map(|subnet| subnet.trunc()).collect())
}
