//! `photon net show` and `photon net port show`: whether ports work, machine by machine, and why not.

use anyhow::Result;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use photon_runtime::{
    operator::told,
    output::{Output, Row, line},
};
use prismnet_proto::v1::{Finding, GetNetworkRequest, GetPortStatusRequest, GetPortStatusResponse, Network};
use serde::Serialize;

use super::{
    Session, answer, convert, group,
    names::Names,
    network::{self, NetworkRow},
    port::{self, row::PortRow},
    subnet::{self, SubnetRow},
};

/// So many ports are asked about at a time.
const ASKED_AT_ONCE: usize = 16;

/// A port with what the machines say of it.
#[derive(Debug, Serialize)]
pub(super) struct PortShown {
    pub(super) port: PortRow,
    is_active: bool,
    findings: Vec<FindingRow>,
    /// As it was given.
    #[serde(skip)]
    project: String,
}

#[derive(Debug, Serialize)]
struct FindingRow {
    is_well: bool,
    message: String,
    machines: Vec<String>,
}

/// A network with all that it has.
#[derive(Debug, Serialize)]
struct NetworkShown {
    network: NetworkRow,
    subnets: Vec<SubnetRow>,
    ports: Vec<PortShown>,
}

/// What some machines say of a port.
#[derive(Debug, Serialize)]
struct Said {
    port: String,
    addresses: String,
    works: bool,
    why: String,
    machines: String,
}

impl Row for Said {
    const COLUMNS: &'static [&'static str] = &["PORT", "ADDRESSES", "WORKS", "WHY", "MACHINES"];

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
    fn from(Finding { is_well, message, machines }: Finding) -> Self {
        Self { is_well, message, machines }
    }
}

impl PortShown {
    /// A row for each thing that is said.
    fn said(&self) -> Vec<Said> {
        let row = |works, why, machines| Said {
            port: self.port.called(),
            addresses: self.port.addresses(),
            works,
            why,
            machines,
        };
        if let Some((works, why)) = self.standing() {
            return vec![row(works, why, String::new())];
        }
        let by = |finding: &FindingRow| match self.findings.len() {
            1 if finding.machines.len() > 1 => "all".to_owned(),
            _ => finding.machines.join(", "),
        };
        let said =
            self.findings.iter().map(|finding| row(finding.is_well, finding.message.clone(), by(finding)));
        said.collect()
    }

    /// Whether it works, and why, if that is not for the machines to say.
    fn standing(&self) -> Option<(bool, String)> {
        if self.port.is_of_networks() {
            Some((true, "it belongs to a router or a floating IP".to_owned()))
        } else if self.port.is_idle() {
            let next = convert::WORDS
                .command(&self.project, &["plug", &self.port.called(), "--namespace", "NAMESPACE"]);
            Some((false, format!("it is not plugged in; to plug it in: {next}")))
        } else if self.findings.is_empty() {
            Some((false, "no node runs PrismNET".to_owned()))
        } else {
            None
        }
    }

    /// Why it does not work everywhere.
    pub(super) fn complaint(&self) -> Option<String> {
        let said = self.said().into_iter().find(|said| !said.works).filter(|_| !self.is_active)?;
        Some(match said.machines.as_str() {
            "" | "all" => format!("it does not work: {}", said.why),
            machines => format!("it does not work on {machines}: {}", said.why),
        })
    }
}

impl NetworkShown {
    fn table(&self, session: &Session) -> Vec<Said> {
        if !self.ports.is_empty() {
            return self.ports.iter().flat_map(PortShown::said).collect();
        }
        let network = self.network.called();
        let why = match self.subnets.is_empty() {
            true => {
                let next = session.command(&["subnet", "create", &network, "CIDR"]);
                format!("the network has no subnet; create one: {next}")
            }
            false => {
                let next = session.command(&["port", "create", &network, "--name", "NAME"]);
                format!("the network has no ports; create a port: {next}")
            }
        };
        let (addresses, machines) = (String::new(), String::new());
        vec![Said { port: "no port".to_owned(), addresses, works: false, why, machines }]
    }
}

/// What machines make of a port.
///
/// # Errors
/// The call's status.
async fn status(port: &str, session: &Session) -> Result<GetPortStatusResponse> {
    let request = GetPortStatusRequest { project: session.project(), port: port.to_owned() };
    let status = session.client.ports().get_port_status(session.request(request)).await;
    answer(status, || format!("port {port} cannot be shown"))
}

fn shown(status: GetPortStatusResponse, project: String, networks: &Names, groups: &Names) -> PortShown {
    PortShown {
        port: PortRow::new(status.port.unwrap_or_default(), networks, groups),
        is_active: status.is_active,
        findings: status.findings.into_iter().map(FindingRow::from).collect(),
        project,
    }
}

/// A port with what the machines say of it.
///
/// # Errors
/// The call's status.
pub(super) async fn status_of(port: &str, session: &Session) -> Result<PortShown> {
    let status = status(port, session).await?;
    let (networks, groups) = (network::names(session).await?, group::names(session).await?);
    Ok(shown(status, session.project(), &networks, &groups))
}

/// Shows a port.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn port(port: &str, session: &Session) -> Result<()> {
    let shown = status_of(port, session).await?;
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&shown)?)?),
        Output::Table => Ok(session.output.rows(&shown.said())?),
    }
}

/// Shows a network with its ports.
///
/// # Errors
/// As above.
pub(super) async fn network(network: &str, session: &Session) -> Result<()> {
    let request = GetNetworkRequest { project: session.project(), network: network.to_owned() };
    let found = session.client.networks().get_network(session.request(request)).await;
    let found = answer(found, || format!("network {network} cannot be shown"))?;
    let shown = with_ports(found, session).await?;
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&shown)?)?),
        Output::Table => Ok(session.output.rows(&shown.table(session))?),
    }
}

async fn with_ports(network: Network, session: &Session) -> Result<NetworkShown> {
    let (ports, subnets) =
        (port::all_of(session, &network.id).await?, subnet::all_of(session, &network.id).await?);
    let asked = stream::iter(ports.iter().map(|port| status(&port.id, session)));
    let asked = asked.buffered(ASKED_AT_ONCE).try_collect::<Vec<_>>();
    let found = told(asked, || format!("asking about {} ports", ports.len())).await?;
    let networks: Names = [(network.id.clone(), network.name.clone())].into_iter().collect();
    let groups = group::names(session).await?;
    let cidrs: Names = subnets.iter().map(|subnet| (subnet.id.clone(), subnet.cidr.clone())).collect();
    Ok(NetworkShown {
        ports: found.into_iter().map(|status| shown(status, session.project(), &networks, &groups)).collect(),
        subnets: subnets.into_iter().map(|subnet| SubnetRow::new(subnet, &networks)).collect(),
        network: NetworkRow::new(network, &cidrs),
    })
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::{Binding, FixedIp, Port};

    use super::*;

    fn finding(is_well: bool, message: &str, machines: &[&str]) -> Finding {
        let machines = machines.iter().map(|&name| name.to_owned()).collect();
        Finding { is_well, message: message.to_owned(), machines }
    }

    fn port(is_active: bool, binding: Option<Binding>, findings: Vec<Finding>) -> PortShown {
        let port = Port {
            name: "web-1".to_owned(),
            fixed_ips: vec![FixedIp { subnet_id: "s".to_owned(), address: "10.0.0.5".to_owned() }],
            binding,
            ..Port::default()
        };
        let status = GetPortStatusResponse { port: Some(port), is_active, findings };
        shown(status, String::new(), &Names::default(), &Names::default())
    }

    fn lines(shown: &PortShown) -> String {
        shown.said().iter().map(|said| said.cells().join(" | ")).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn each_thing_that_machines_say_is_a_row() {
        let findings = vec![
            finding(false, "there is not a network namespace web", &["host-1"]),
            finding(true, "it is known here", &["host-2", "host-3"]),
        ];
        let broken = port(false, Some(Binding::default()), findings);
        expect_test::expect![[r#"
            web-1 | 10.0.0.5 | no | there is not a network namespace web | host-1
            web-1 | 10.0.0.5 | yes | it is known here | host-2, host-3"#]]
        .assert_eq(&lines(&broken));
        let complaint = "it does not work on host-1: there is not a network namespace web";
        assert_eq!(broken.complaint().as_deref(), Some(complaint));
        let well =
            port(true, Some(Binding::default()), vec![finding(true, "it works", &["host-1", "host-2"])]);
        assert_eq!(
            (lines(&well).as_str(), well.complaint()),
            ("web-1 | 10.0.0.5 | yes | it works | all", None)
        );
    }

    #[test]
    fn port_that_nobody_has_says_what_to_type() {
        let next = "photon net plug web-1 --namespace NAMESPACE";
        assert!(lines(&port(false, None, Vec::new())).contains(&format!("to plug it in: {next} |")));
    }
}
