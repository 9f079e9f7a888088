//! `photon net forward`: forwards ports of a node's address to a guest, in the kernel.

use std::slice;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use photon_runtime::output::{Row, remark};
use prismnet_proto::v1::{GetPortRequest, Port, PortForward, PortForwards, PortSpec, UpdatePortRequest};
use serde::Serialize;

use super::{Session, change::Wait, check_response, name_or_id, port};
use crate::selection::list::ProjectRow;

pub(super) const EXAMPLES: &str = "Examples:
  photon net forward add mail 25 587 993
  photon net forward add pbx 10000-10100/udp
  photon net forward add git 2222:22
  photon net forward list
  photon net forward remove git 2222";

const TCP: u32 = 6;
const UDP: u32 = 17;

/// Subcommands for forwarded ports.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Forward ports to a guest in a network with NAT.
    Add(Selection),
    /// List forwarded ports.
    List,
    /// Stop forwarding ports. Open TCP connections continue, and UDP flows end.
    Remove(Selection),
}

/// A guest's network port and the node's ports.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Name or ID of the guest's network port. An instance's port has the instance's name.
    port: String,
    /// The node's ports, and the guest's first port if it differs, e.g. 25, 2222:22 or 10000-10100/udp.
    #[arg(value_name = "FIRST[-LAST][:GUEST_PORT][/udp]", required = true, value_parser = parse, value_delimiter = ',')]
    ranges: Vec<PortForward>,
    #[command(flatten)]
    wait: Wait,
}

/// Output row for a range of forwarded ports.
#[derive(Debug, Serialize)]
struct ForwardRow {
    project_id: String,
    port_id: String,
    port: String,
    /// The node whose addresses lead to the guest. Empty while the port is detached.
    node: String,
    protocol: u32,
    first_port: u32,
    last_port: u32,
    guest_port: u32,
}

impl ProjectRow for ForwardRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for ForwardRow {
    const COLUMNS: &'static [&'static str] = &["NODE", "PROTOCOL", "NODE PORTS", "PORT", "GUEST PORTS"];

    fn cells(&self) -> Vec<String> {
        let range = |first| range_text(first, first + self.last_port - self.first_port);
        let protocol = protocol_name(self.protocol).to_owned();
        vec![self.node.clone(), protocol, range(self.first_port), self.port.clone(), range(self.guest_port)]
    }
}

fn protocol_name(protocol: u32) -> &'static str {
    if protocol == TCP { "tcp" } else { "udp" }
}

fn range_text(first: u32, last: u32) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

fn parse(text: &str) -> Result<PortForward, String> {
    let invalid = || "expected ports from 1 to 65535, such as 25, 2222:22 or 10000-10100/udp".to_owned();
    let number = |text: &str| {
        text.trim().parse::<u16>().ok().filter(|port| *port > 0).map(u32::from).ok_or_else(invalid)
    };
    let (numbers, transport) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol =
        [TCP, UDP].into_iter().find(|protocol| transport.eq_ignore_ascii_case(protocol_name(*protocol)));
    let (range, guest) =
        numbers.split_once(':').map_or((numbers, None), |(range, guest)| (range, Some(guest)));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    Ok(PortForward {
        protocol: protocol.ok_or_else(invalid)?,
        first_port: number(first)?,
        last_port: number(last)?,
        guest_port: number(guest.unwrap_or(first))?,
    })
}

/// Runs a `photon net forward` subcommand.
pub(super) async fn run(command: Command, session: &Session) -> Result<()> {
    let (selection, is_addition) = match command {
        Command::List => return print(&port::list_all(session, "").await?, session).await,
        Command::Add(selection) => (selection, true),
        Command::Remove(selection) => (selection, false),
    };
    let Selection { port: name, ranges, wait } = selection;
    let request = GetPortRequest { project: session.project(), port: name.clone() };
    let response = session.client.ports().get_port(session.request(request)).await;
    let current = check_response(response, || format!("port {name} cannot be read"))?;
    let mut forwards = current.forwards;
    for range in &ranges {
        let node_ports = |forward: &PortForward| (forward.protocol, forward.first_port, forward.last_port);
        let count = forwards.len();
        forwards.retain(|forward| node_ports(forward) != node_ports(range));
        let ports = range_text(range.first_port, range.last_port);
        ensure!(
            is_addition || forwards.len() < count,
            "{ports}/{} is not forwarded to {name}",
            protocol_name(range.protocol)
        );
        forwards.extend(is_addition.then_some(*range));
    }
    let spec =
        PortSpec { forwards: Some(PortForwards { forwards: forwards.clone() }), ..PortSpec::default() };
    let request = UpdatePortRequest {
        project: session.project(),
        port: current.id,
        spec: Some(spec),
        expected_version: current.version,
    };
    let response = session.client.ports().update_port(session.request(request)).await;
    let updated = check_response(response, || format!("port {name} was not changed"))?;
    ensure!(updated.forwards == forwards, "port forwarding needs a newer PrismNET; upgrade all nodes first");
    session.wait_until_applied(updated.version, &wait).await?;
    if let Some(range) = ranges.first().filter(|_| is_addition && updated.port_security_enabled) {
        let last = range.guest_port + range.last_port - range.first_port;
        let traffic = format!("{}:{}", protocol_name(range.protocol), range_text(range.guest_port, last));
        let next = session.command(&["group", "allow", "GROUP", &traffic]);
        remark(&format!("the port's security groups must allow the clients, as with: {next}"));
    }
    print(slice::from_ref(&updated), session).await
}

async fn print(ports: &[Port], session: &Session) -> Result<()> {
    let mut rows = Vec::new();
    for port in ports {
        for &PortForward { protocol, first_port, last_port, guest_port } in &port.forwards {
            rows.push(ForwardRow {
                project_id: port.project_id.clone(),
                port_id: port.id.clone(),
                port: name_or_id(&port.name, &port.id),
                node: port.binding.as_ref().map(|binding| binding.machine.clone()).unwrap_or_default(),
                protocol,
                first_port,
                last_port,
                guest_port,
            });
        }
    }
    session.print_list(&rows).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ports_ranges_and_mappings() {
        let fields = |text| {
            parse(text)
                .ok()
                .map(|range| [range.protocol, range.first_port, range.last_port, range.guest_port])
        };
        assert_eq!(fields("25"), Some([6, 25, 25, 25]));
        assert_eq!(fields("2222:22/tcp"), Some([6, 2222, 2222, 22]));
        assert_eq!(fields("100-110:200/UDP"), Some([17, 100, 110, 200]));
        for text in ["", "0", "65536", "22:", "1-2-3", "80/http", "53/udp:53"] {
            assert_eq!(fields(text), None, "{text}");
        }
    }
}
