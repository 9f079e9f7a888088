//! `photon net floating-ip`: outside addresses that move between ports.

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::{
    operator::{Alone, confirm},
    output::Row,
};
use prismnet_proto::v1::{
    CreateFloatingIpRequest, DeleteFloatingIpRequest, FloatingIp, FloatingIpSpec, ListFloatingIpsRequest,
    UpdateFloatingIpRequest,
};
use serde::Serialize;
use tonic::{Response, Status};

use super::{
    Session, all, answer,
    change::{Terms, Wait},
    network, parse, port,
};
use crate::outcome::report;

/// Subcommands for floating IPs.
#[derive(Debug, Subcommand)]
pub(super) enum FloatingIpVerb {
    /// Allocate a floating IP from an external network.
    Create(Create),
    /// List floating IPs.
    List,
    /// Associate a floating IP with another port.
    Move {
        /// Floating IP address or ID.
        address: String,
        /// Port name or ID. An empty string disassociates the address but keeps it allocated.
        port: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Set a floating IP's DNS name. The record is deleted on release. Operators only.
    Name {
        /// Floating IP address or ID.
        address: String,
        /// Name in a `photon dns` zone. An empty string clears it.
        dns_name: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Release a floating IP for others to allocate. Asks for confirmation on a terminal.
    Release {
        /// Floating IP address or ID.
        address: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        terms: Terms,
    },
}

/// Specification of a floating IP.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// External network name or ID. Default: the only external network.
    #[arg(long, value_name = "NETWORK", default_value = "", hide_default_value = true)]
    external: String,
    /// Port to associate (name or ID).
    #[arg(long, value_name = "PORT")]
    port: Option<String>,
    /// Address to allocate. Default: any free address.
    #[arg(
        long,
        value_name = "ADDRESS",
        value_parser = parse::address,
        default_value = "",
        hide_default_value = true
    )]
    address: String,
    /// Name in a `photon dns` zone; the record is created and deleted with the address. Operators only.
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

/// A floating IP, as the API has it.
#[derive(Debug, Serialize)]
struct FloatingIpRow {
    id: String,
    project_id: String,
    address: String,
    external_network_id: String,
    /// What that is called, for people.
    #[serde(skip)]
    network: String,
    port_id: String,
    /// What the port is called, for people.
    #[serde(skip)]
    port: String,
    fixed_address: String,
    router_id: String,
    dns_name: String,
    description: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl Row for FloatingIpRow {
    const COLUMNS: &'static [&'static str] = &["FLOATING IP", "NETWORK", "PORT", "STANDS FOR", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.address.clone(),
            self.network.clone(),
            self.port.clone(),
            self.fixed_address.clone(),
            self.description.clone(),
        ]
    }
}

/// Carries out a verb on floating IPs.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: FloatingIpVerb, session: &Session) -> Result<()> {
    let mut floating_ips = session.client.floating_ips();
    match verb {
        FloatingIpVerb::Create(Create { external, port, address, dns_name, description, wait }) => {
            let spec = FloatingIpSpec {
                external_network: external,
                address,
                port,
                description,
                dns_name,
                ..FloatingIpSpec::default()
            };
            let request = CreateFloatingIpRequest { project: session.project(), spec: Some(spec) };
            let created = floating_ips.create_floating_ip(session.request(request)).await;
            let is_apart =
                created.as_ref().is_err_and(|status| status.message().contains("connect it first"));
            let created = answer(created, || match is_apart {
                true => {
                    let words = ["router", "create", "NAME", "--subnet", "SUBNET", "--external", "NETWORK"];
                    format!("no floating IP can be created without a router: {}", session.command(&words))
                }
                false => "the floating IP was not created".to_owned(),
            })?;
            show(created, &wait, session).await
        }
        FloatingIpVerb::List => Ok(session.output.rows(&rows(all_of(session).await?, session).await?)?),
        FloatingIpVerb::Move { address, port, wait } => {
            let moved =
                update(&address, FloatingIpSpec { port: Some(port), ..FloatingIpSpec::default() }, session)
                    .await;
            show(answer(moved, || format!("{address} was not changed"))?, &wait, session).await
        }
        FloatingIpVerb::Name { address, dns_name, wait } => {
            let named = update(
                &address,
                FloatingIpSpec { dns_name: Some(dns_name), ..FloatingIpSpec::default() },
                session,
            )
            .await;
            show(answer(named, || format!("{address} was not changed"))?, &wait, session).await
        }
        FloatingIpVerb::Release { address, yes, terms } => {
            confirm(&format!("This releases {address}, and others may get it."), yes, Alone::Done)?;
            let (project, expected_version) = (session.project(), terms.if_version);
            let request = DeleteFloatingIpRequest { project, floating_ip: address.clone(), expected_version };
            let released = floating_ips.delete_floating_ip(session.request(request)).await;
            let released = answer(released, || format!("{address} was not released"))?;
            session.until_served(released.version, &terms.wait).await?;
            Ok(report(&format!("released {address}"))?)
        }
    }
}

async fn update(
    address: &str,
    spec: FloatingIpSpec,
    session: &Session,
) -> Result<Response<FloatingIp>, Status> {
    let request = UpdateFloatingIpRequest {
        project: session.project(),
        floating_ip: address.to_owned(),
        spec: Some(spec),
        expected_version: 0,
    };
    session.client.floating_ips().update_floating_ip(session.request(request)).await
}

/// The floating IPs of the project.
///
/// # Errors
/// The call's status.
pub(super) async fn all_of(session: &Session) -> Result<Vec<FloatingIp>> {
    all(async |page_token| {
        let request = ListFloatingIpsRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.floating_ips().list_floating_ips(session.request(request)).await;
        let page = answer(listed, || "the floating IPs cannot be listed".to_owned())?;
        Ok((page.floating_ips, page.next_page_token))
    })
    .await
}

/// Rows with the names of networks and ports.
async fn rows(floating_ips: Vec<FloatingIp>, session: &Session) -> Result<Vec<FloatingIpRow>> {
    let (networks, ports) = (network::names(session).await?, port::names(session).await?);
    let row = |floating_ip: FloatingIp| FloatingIpRow {
        network: networks.of(&floating_ip.external_network_id),
        port: ports.of(&floating_ip.port_id),
        id: floating_ip.id,
        project_id: floating_ip.project_id,
        address: floating_ip.address,
        external_network_id: floating_ip.external_network_id,
        port_id: floating_ip.port_id,
        fixed_address: floating_ip.fixed_address,
        router_id: floating_ip.router_id,
        dns_name: floating_ip.dns_name,
        description: floating_ip.description,
        version: floating_ip.version,
        created_unix_ms: floating_ip.created_unix_ms,
        updated_unix_ms: floating_ip.updated_unix_ms,
        updated_by: floating_ip.updated_by,
    };
    Ok(floating_ips.into_iter().map(row).collect())
}

/// Shows a floating IP once all machines work by a change.
async fn show(floating_ip: FloatingIp, wait: &Wait, session: &Session) -> Result<()> {
    session.until_served(floating_ip.version, wait).await?;
    let rows = rows(vec![floating_ip], session).await?;
    rows.iter().try_for_each(|row| Ok(session.output.row(row)?))
}
