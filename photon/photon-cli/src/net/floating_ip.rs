//! `photon net floating-ip`: external addresses that can move between ports.

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::{operator::NonInteractive, output::Row};
use prismnet_proto::v1::{
    CreateFloatingIpRequest, DeleteFloatingIpRequest, FloatingIp, FloatingIpSpec, ListFloatingIpsRequest,
    UpdateFloatingIpRequest,
};
use serde::Serialize;
use tonic::{Response, Status};

use super::{
    Session,
    change::{Wait, WriteOptions},
    check_response, collect_pages, network, parse, port,
};
use crate::{outcome::report, question::confirm, selection::list::ProjectRow};

/// Subcommands for floating IPs.
#[derive(Debug, Subcommand)]
pub(super) enum FloatingIpCommand {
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
    #[command(alias = "release")]
    Delete {
        /// Floating IP address or ID.
        address: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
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

/// A floating IP, with the API's field names.
#[derive(Debug, Serialize)]
struct FloatingIpRow {
    id: String,
    project_id: String,
    address: String,
    external_network_id: String,
    /// The external network's display name, for the table only.
    #[serde(skip)]
    network: String,
    port_id: String,
    /// The port's display name, for the table only.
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

impl ProjectRow for FloatingIpRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for FloatingIpRow {
    const COLUMNS: &'static [&'static str] =
        &["FLOATING IP", "NETWORK", "PORT", "FIXED ADDRESS", "DESCRIPTION"];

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

/// Runs a `photon net floating-ip` subcommand.
pub(super) async fn run(command: FloatingIpCommand, session: &Session) -> Result<()> {
    let mut floating_ips = session.client.floating_ips();
    match command {
        FloatingIpCommand::Create(Create { external, port, address, dns_name, description, wait }) => {
            let spec = FloatingIpSpec {
                external_network: external,
                address,
                port,
                description,
                dns_name,
                ..FloatingIpSpec::default()
            };
            let request = CreateFloatingIpRequest { project: session.project(), spec: Some(spec) };
            session.announce("FloatingIps/CreateFloatingIp", &request).await;
            let response = floating_ips.create_floating_ip(session.request(request)).await;
            let floating_ip = check_response(response, || "the floating IP was not created".to_owned())?;
            show(floating_ip, &wait, session).await
        }
        FloatingIpCommand::List => {
            let rows = rows(list_all(session).await?, session).await?;
            session.print_list(&rows).await
        }
        FloatingIpCommand::Move { address, port, wait } => {
            let spec = FloatingIpSpec { port: Some(port), ..FloatingIpSpec::default() };
            let response = update(&address, spec, session).await;
            show(check_response(response, || format!("{address} was not changed"))?, &wait, session).await
        }
        FloatingIpCommand::Name { address, dns_name, wait } => {
            let spec = FloatingIpSpec { dns_name: Some(dns_name), ..FloatingIpSpec::default() };
            let response = update(&address, spec, session).await;
            show(check_response(response, || format!("{address} was not changed"))?, &wait, session).await
        }
        FloatingIpCommand::Delete { address, yes, write_options } => {
            let project = session.project();
            let expected_version = write_options.if_version;
            let request = DeleteFloatingIpRequest { project, floating_ip: address.clone(), expected_version };
            session.announce("FloatingIps/DeleteFloatingIp", &request).await;
            confirm(
                &format!("This releases {address}, which may then be allocated to another project."),
                yes,
                NonInteractive::Done,
            )?;
            let response = floating_ips.delete_floating_ip(session.request(request)).await;
            let response = check_response(response, || format!("{address} was not released"))?;
            session.wait_until_applied(response.version, &write_options.wait).await?;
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
    session.announce("FloatingIps/UpdateFloatingIp", &request).await;
    session.client.floating_ips().update_floating_ip(session.request(request)).await
}

/// Lists the project's floating IPs.
pub(super) async fn list_all(session: &Session) -> Result<Vec<FloatingIp>> {
    collect_pages(async |page_token| {
        let request = ListFloatingIpsRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.floating_ips().list_floating_ips(session.request(request)).await;
        let page = check_response(response, || "the floating IPs cannot be listed".to_owned())?;
        Ok((page.floating_ips, page.next_page_token))
    })
    .await
}

/// Converts floating IPs to rows, resolving network and port names.
async fn rows(floating_ips: Vec<FloatingIp>, session: &Session) -> Result<Vec<FloatingIpRow>> {
    let networks = network::names(session).await?;
    let ports = port::names(session).await?;
    let row = |floating_ip: FloatingIp| FloatingIpRow {
        network: networks.name_or_id(&floating_ip.external_network_id),
        port: ports.name_or_id(&floating_ip.port_id),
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

/// Waits until all nodes have applied a change to a floating IP, then prints it.
async fn show(floating_ip: FloatingIp, wait: &Wait, session: &Session) -> Result<()> {
    session.wait_until_applied(floating_ip.version, wait).await?;
    let rows = rows(vec![floating_ip], session).await?;
    rows.iter().try_for_each(|row| Ok(session.output.row(row)?))
}
