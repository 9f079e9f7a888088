//! `photon net access`: guests' access to the nodes and their other networks.

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use photon_runtime::output::Row;
use prismnet_proto::v1::{
    AccessException, AccessPolicy, GetAccessPolicyRequest, NodeUplink, UpdateAccessPolicyRequest,
};
use serde::Serialize;

use super::{
    Session,
    change::Wait,
    check_response,
    rule::{self, Traffic},
};
use crate::convention::json;

pub(super) const EXAMPLES: &str = "Examples:
  photon net access show
  photon net access close
  photon net access allow nodes tcp:9100 --for monitoring
  photon net access allow 172.30.0.5 tcp:2049
  photon net access block 192.168.1.0/24
  photon net access uplink node-1 br0";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show the closed destinations and the exceptions.
    Show,
    /// Close the nodes, their other networks and their storage servers, except for load balancers, DNS and S3.
    /// Cuts off existing connections.
    Close(Wait),
    /// Let guests reach the nodes, their other networks and their storage servers.
    Open(Open),
    /// Add an exception for a closed or blocked destination.
    Allow(Exception),
    /// Remove an exception.
    Disallow(Exception),
    /// Close another prefix, such as the LAN.
    Block(Prefix),
    /// Remove a blocked prefix.
    Unblock(Prefix),
    /// Change a node's uplink. Opens the networks behind it, and closes those behind other interfaces.
    Uplink(Uplink),
}

#[derive(Debug, Args)]
pub(super) struct Open {
    /// Open only the servers of storage pools and backup targets.
    #[arg(long)]
    storage_only: bool,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, Args)]
pub(super) struct Uplink {
    /// The node's name.
    node: String,
    /// The interfaces that lead to the LAN or the internet.
    #[arg(required = true, value_name = "INTERFACE")]
    interfaces: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, Args)]
pub(super) struct Exception {
    /// An address, a CIDR, or `nodes` for all addresses of all nodes.
    destination: String,
    /// Traffic, as in security group rules: tcp:22, udp:5000-5100, icmp or all.
    #[arg(value_parser = rule::traffic, default_value = "all")]
    traffic: Traffic,
    /// The only project that the exception is for. Default: that of --project, or else all projects.
    #[arg(long = "for", value_name = "PROJECT", value_parser = NonEmptyStringValueParser::new())]
    only: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, Args)]
pub(super) struct Prefix {
    /// An address or CIDR.
    prefix: String,
    #[command(flatten)]
    wait: Wait,
}

impl Exception {
    fn to_proto(&self, session: &Session) -> AccessException {
        AccessException {
            destination: self.destination.clone(),
            protocol: self.traffic.protocol,
            port_range_min: self.traffic.ports.0,
            port_range_max: self.traffic.ports.1,
            project: self.only.clone().unwrap_or_else(|| session.project()),
        }
    }
}

#[derive(Debug, Serialize)]
struct AccessRow {
    destination: String,
    access: &'static str,
    traffic: String,
    /// Empty for all projects.
    #[serde(flatten, serialize_with = "json::project_name")]
    project: String,
}

impl Row for AccessRow {
    const COLUMNS: &'static [&'static str] = &["DESTINATION", "ACCESS", "TRAFFIC", "ONLY FOR"];

    fn cells(&self) -> Vec<String> {
        vec![self.destination.clone(), self.access.to_owned(), self.traffic.clone(), self.project.clone()]
    }
}

fn rows(policy: AccessPolicy) -> Vec<AccessRow> {
    let row = |destination, access| AccessRow {
        destination,
        access,
        traffic: "all".to_owned(),
        project: String::new(),
    };
    let state = if policy.closed { "closed" } else { "open" };
    let mut rows = vec![row("nodes".to_owned(), state)];
    rows.extend(policy.node_networks.into_iter().map(|network| row(network, state)));
    let storage_state =
        if policy.closed && policy.storage_closed { "closed (storage)" } else { "open (storage)" };
    rows.extend(policy.storage_servers.into_iter().map(|server| row(server, storage_state)));
    for NodeUplink { node, interfaces } in policy.uplinks {
        rows.push(row(format!("{} of {node}", interfaces.join(", ")), "uplink"));
    }
    rows.extend(policy.blocked_prefixes.into_iter().map(|prefix| row(prefix, "blocked")));
    for AccessException { destination, protocol, port_range_min, port_range_max, project } in
        policy.exceptions
    {
        let traffic = Traffic { protocol, ports: (port_range_min, port_range_max) }.text();
        rows.push(AccessRow { destination, access: "allowed", traffic, project });
    }
    rows
}

pub(super) async fn run(command: Command, session: &Session) -> Result<()> {
    let mut client = session.client.node_access();
    let mut request = UpdateAccessPolicyRequest::default();
    let wait = match &command {
        Command::Show => {
            let response = client.get_access_policy(session.request(GetAccessPolicyRequest {})).await;
            let policy = check_response(response, || "the access policy cannot be shown".to_owned())?;
            return Ok(session.output.rows(&rows(policy))?);
        }
        Command::Close(wait) => {
            request.closed = Some(true);
            wait
        }
        Command::Open(Open { storage_only: true, wait }) => {
            request.storage_closed = Some(false);
            wait
        }
        Command::Open(Open { storage_only: false, wait }) => {
            request.closed = Some(false);
            wait
        }
        Command::Uplink(Uplink { node, interfaces, wait }) => {
            request.uplink = Some(NodeUplink { node: node.clone(), interfaces: interfaces.clone() });
            wait
        }
        Command::Allow(exception) => {
            request.add_exceptions.push(exception.to_proto(session));
            &exception.wait
        }
        Command::Disallow(exception) => {
            request.remove_exceptions.push(exception.to_proto(session));
            &exception.wait
        }
        Command::Block(Prefix { prefix, wait }) => {
            request.add_blocked_prefixes.push(prefix.clone());
            wait
        }
        Command::Unblock(Prefix { prefix, wait }) => {
            request.remove_blocked_prefixes.push(prefix.clone());
            wait
        }
    };
    let response = client.update_access_policy(session.request(request)).await;
    let mut policy = check_response(response, || "the access policy was not changed".to_owned())?;
    // A separate request, so that the nodes are closed even while one of them is down or not upgraded.
    if matches!(command, Command::Close(_)) && !policy.storage_closed {
        let request =
            UpdateAccessPolicyRequest { storage_closed: Some(true), ..UpdateAccessPolicyRequest::default() };
        let response = client.update_access_policy(session.request(request)).await;
        if response.is_ok() || !policy.storage_servers.is_empty() {
            policy =
                check_response(response, || "the nodes are closed, but not the storage servers".to_owned())?;
        }
    }
    if matches!(command, Command::Uplink(_)) && policy.uplinks.is_empty() {
        anyhow::bail!("nothing was changed, because PrismNET is not upgraded yet");
    }
    session.wait_until_applied(policy.version, wait).await?;
    Ok(session.output.rows(&rows(policy))?)
}
