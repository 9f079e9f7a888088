//! `photon net show` and `photon net port show`: the status of ports on each node, with failure reasons.

use anyhow::Result;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use photon_runtime::{
    operator::with_progress,
    output::{Output, Row, line},
};
use prismnet_proto::v1::{Finding, GetNetworkRequest, GetPortStatusRequest, GetPortStatusResponse, Network};
use serde::Serialize;

use super::{
    Session, check_response, errors, group,
    names::Names,
    network::{self, NetworkRow},
    port::{self, row::PortRow},
    subnet::{self, SubnetRow},
};
use crate::{convention::json, selection::hint};

/// Maximum number of concurrent port status requests.
const STATUS_CONCURRENCY: usize = 16;

/// A port with the status that the nodes report for it.
#[derive(Debug, Serialize)]
pub(super) struct PortDetails {
    pub(super) port: PortRow,
    is_active: bool,
    findings: Vec<FindingRow>,
    /// The project of suggested commands.
    #[serde(skip)]
    project: String,
}

#[derive(Debug, Serialize)]
struct FindingRow {
    is_well: bool,
    message: String,
    #[serde(flatten, serialize_with = "json::nodes")]
    machines: Vec<String>,
}

/// A network with its subnets and ports.
#[derive(Debug, Serialize)]
struct NetworkDetails {
    network: NetworkRow,
    subnets: Vec<SubnetRow>,
    ports: Vec<PortDetails>,
}

/// A table row: a port's status on one or more nodes.
#[derive(Debug, Serialize)]
struct StatusRow {
    port: String,
    addresses: String,
    works: bool,
    why: String,
    #[serde(flatten, serialize_with = "json::nodes")]
    machines: String,
}

impl Row for StatusRow {
    const COLUMNS: &'static [&'static str] = &["PORT", "ADDRESSES", "WORKS", "WHY", "NODES"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.port.clone(),
            self.addresses.clone(),
            if self.works { "yes" } else { "no" }.to_owned(),
            self.why.clone(),
            self.machines.clone(),
        ]
    }
}

impl From<Finding> for FindingRow {
    fn from(Finding { is_well, message, machines: nodes }: Finding) -> Self {
        Self { is_well, message, machines: nodes }
    }
}

impl PortDetails {
    /// Returns one row per finding, or a single row if node reports do not apply.
    fn status_rows(&self) -> Vec<StatusRow> {
        let row = |works, why, nodes| StatusRow {
            port: self.port.display_name(),
            addresses: self.port.addresses(),
            works,
            why,
            machines: nodes,
        };
        if let Some((works, why)) = self.status_without_findings() {
            return vec![row(works, why, String::new())];
        }
        let node_names = |finding: &FindingRow| match self.findings.len() {
            1 if finding.machines.len() > 1 => "all".to_owned(),
            _ => finding.machines.join(", "),
        };
        let rows = self
            .findings
            .iter()
            .map(|finding| row(finding.is_well, finding.message.clone(), node_names(finding)));
        rows.collect()
    }

    /// Returns whether the port works, and why, in the cases that need no report from a node.
    fn status_without_findings(&self) -> Option<(bool, String)> {
        if self.port.is_network_owned() {
            Some((true, "it belongs to a router or a floating IP".to_owned()))
        } else if self.port.is_detached() {
            let hint = errors::TRANSLATION
                .command(&self.project, &["plug", &self.port.display_name(), "--namespace", "NAMESPACE"]);
            Some((false, format!("not attached; to attach it: {hint}")))
        } else if self.findings.is_empty() {
            Some((false, "no node runs PrismNET".to_owned()))
        } else {
            None
        }
    }

    /// Describes the first failure if the port is not active.
    pub(super) fn failure_message(&self) -> Option<String> {
        let row = self.status_rows().into_iter().find(|row| !row.works).filter(|_| !self.is_active)?;
        Some(match row.machines.as_str() {
            "" | "all" => format!("it does not work: {}", row.why),
            nodes => format!("it does not work on {nodes}: {}", row.why),
        })
    }
}

impl NetworkDetails {
    fn table(&self, session: &Session) -> Vec<StatusRow> {
        if !self.ports.is_empty() {
            return self.ports.iter().flat_map(PortDetails::status_rows).collect();
        }
        let network = self.network.display_name();
        let why = match self.subnets.is_empty() {
            true => {
                let hint = session.command(&["subnet", "create", &network, "CIDR"]);
                format!("the network has no subnet; create one: {hint}")
            }
            false => {
                let hint = session.command(&["port", "create", &network, "--name", "NAME"]);
                format!("the network has no ports; create a port: {hint}")
            }
        };
        let addresses = String::new();
        let nodes = String::new();
        vec![StatusRow { port: "no port".to_owned(), addresses, works: false, why, machines: nodes }]
    }
}

/// Fetches a port's status on each node.
async fn fetch_status(port: &str, session: &Session) -> Result<GetPortStatusResponse> {
    let request = GetPortStatusRequest { project: session.project(), port: port.to_owned() };
    let response = session.client.ports().get_port_status(session.request(request)).await;
    check_response(response, || format!("port {port} cannot be shown"))
}

fn port_details(status: GetPortStatusResponse, networks: &Names, groups: &Names) -> PortDetails {
    let port = status.port.unwrap_or_default();
    let project = hint::project_of(&port.project_id);
    PortDetails {
        port: PortRow::new(port, networks, groups),
        is_active: status.is_active,
        findings: status.findings.into_iter().map(FindingRow::from).collect(),
        project,
    }
}

/// Fetches a port's status and resolves its network and security group names.
pub(super) async fn fetch_port_details(port: &str, session: &Session) -> Result<PortDetails> {
    let status = fetch_status(port, session).await?;
    let networks = network::names(session).await?;
    let groups = group::names(session).await?;
    Ok(port_details(status, &networks, &groups))
}

/// Shows a port.
pub(super) async fn port(port: &str, session: &Session) -> Result<()> {
    let details = fetch_port_details(port, session).await?;
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&details)?)?),
        Output::Table => Ok(session.output.rows(&details.status_rows())?),
    }
}

/// Shows a network with its ports.
pub(super) async fn network(network: &str, session: &Session) -> Result<()> {
    let request = GetNetworkRequest { project: session.project(), network: network.to_owned() };
    let response = session.client.networks().get_network(session.request(request)).await;
    let network = check_response(response, || format!("network {network} cannot be shown"))?;
    let details = fetch_network_details(network, session).await?;
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&details)?)?),
        Output::Table => Ok(session.output.rows(&details.table(session))?),
    }
}

async fn fetch_network_details(network: Network, session: &Session) -> Result<NetworkDetails> {
    let ports = port::list_all(session, &network.id).await?;
    let subnets = subnet::list_all(session, &network.id).await?;
    let requests = stream::iter(ports.iter().map(|port| fetch_status(&port.id, session)));
    let requests = requests.buffered(STATUS_CONCURRENCY).try_collect::<Vec<_>>();
    let statuses =
        with_progress(requests, || format!("fetching the status of {} ports", ports.len())).await?;
    let networks: Names = [(network.id.clone(), network.name.clone())].into_iter().collect();
    let groups = group::names(session).await?;
    let cidrs: Names = subnets.iter().map(|subnet| (subnet.id.clone(), subnet.cidr.clone())).collect();
    Ok(NetworkDetails {
        ports: statuses.into_iter().map(|status| port_details(status, &networks, &groups)).collect(),
        subnets: subnets.into_iter().map(|subnet| SubnetRow::new(subnet, &networks)).collect(),
        network: NetworkRow::new(network, &cidrs),
    })
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::{Binding, FixedIp, Port};

    use super::*;

    fn finding(is_well: bool, message: &str, nodes: &[&str]) -> Finding {
        let nodes = nodes.iter().map(|&name| name.to_owned()).collect();
        Finding { is_well, message: message.to_owned(), machines: nodes }
    }

    fn port(is_active: bool, binding: Option<Binding>, findings: Vec<Finding>) -> PortDetails {
        let port = Port {
            name: "web-1".to_owned(),
            fixed_ips: vec![FixedIp { subnet_id: "s".to_owned(), address: "10.0.0.5".to_owned() }],
            binding,
            ..Port::default()
        };
        let status = GetPortStatusResponse { port: Some(port), is_active, findings };
        port_details(status, &Names::default(), &Names::default())
    }

    fn lines(details: &PortDetails) -> String {
        details.status_rows().iter().map(|row| row.cells().join(" | ")).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn each_finding_is_a_row() {
        let findings = vec![
            finding(false, "there is not a network namespace web", &["host-1"]),
            finding(true, "it is known here", &["host-2", "host-3"]),
        ];
        let broken = port(false, Some(Binding::default()), findings);
        expect_test::expect![[r#"
            web-1 | 10.0.0.5 | no | there is not a network namespace web | host-1
            web-1 | 10.0.0.5 | yes | it is known here | host-2, host-3"#]]
        .assert_eq(&lines(&broken));
        let message = "it does not work on host-1: there is not a network namespace web";
        assert_eq!(broken.failure_message().as_deref(), Some(message));
        let healthy =
            port(true, Some(Binding::default()), vec![finding(true, "it works", &["host-1", "host-2"])]);
        assert_eq!(
            (lines(&healthy).as_str(), healthy.failure_message()),
            ("web-1 | 10.0.0.5 | yes | it works | all", None)
        );
    }

    #[test]
    fn detached_port_suggests_plug_command() {
        let hint = "photon net plug web-1 --namespace NAMESPACE";
        assert!(lines(&port(false, None, Vec::new())).contains(&format!("to attach it: {hint} |")));
    }
}
