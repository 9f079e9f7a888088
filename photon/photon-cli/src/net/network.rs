//! `photon net create`, `list`, `update` and `delete`: manages networks.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use clap::{Args, builder::NonEmptyStringValueParser};
use photon_client::syntax::network::default_subnet_name;
use photon_runtime::{
    operator::NonInteractive,
    output::{Row, remark},
};
use prismnet_proto::v1::{
    AddressRange, AddressRanges, CreateNetworkRequest, DeleteNetworkRequest, ListNetworksRequest, Network,
    NetworkSpec, SubnetSpec, UpdateNetworkRequest,
};
use serde::Serialize;
use tonic::Code;

use super::{
    Session, addresses,
    change::{Change, NameArgs, State, Wait, WriteOptions, state},
    check_response, collect_pages, name_or_id,
    names::Names,
    parse, subnet,
};
use crate::{
    outcome::report,
    question::confirm,
    selection::{self, list::ProjectRow},
};

/// Specification of a network.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Name of the network and its first subnet.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Subnet CIDR, e.g. 10.0.0.0/24. Repeatable or comma-separated.
    #[arg(long = "subnet", value_name = "CIDR", value_parser = parse::cidr, value_delimiter = ',')]
    subnets: Vec<String>,
    /// Allocation range, e.g. the unused addresses of a LAN. Default: all of each subnet.
    #[arg(long = "range", value_name = "FIRST-LAST", value_parser = parse::range, value_delimiter = ',', requires = "subnets")]
    ranges: Vec<AddressRange>,
    /// Mark as an external network for routers and floating IPs. Operators only.
    #[arg(long)]
    external: bool,
    /// Allow all projects to create ports in the network. Operators only.
    #[arg(long)]
    shared: bool,
    /// Physical network to attach to, as named in the nodes' configuration, e.g. an office LAN. Operators
    /// only.
    #[arg(long, value_name = "NAME", group = "segment")]
    physical: Option<String>,
    /// Put the guests on the LAN at this card, bridge or bond of the nodes, with addresses from the LAN's
    /// router. Repeatable or comma-separated. Without a value: each node's uplink. Operators only.
    #[arg(long, value_name = "[NODE=]INTERFACE", num_args = 0..=1, default_missing_value = "uplink", value_delimiter = ',', group = "segment", conflicts_with_all = ["subnets", "external"])]
    lan: Vec<String>,
    /// VLAN ID on the physical network or LAN, 1 to 4094. Operators only. Default: untagged.
    #[arg(long, value_name = "NUMBER", requires = "segment")]
    vlan: Option<u32>,
    /// Disable source address checks and security groups for new ports.
    #[arg(long)]
    no_port_security: bool,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to a network.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Network name or ID.
    network: String,
    /// Whether this is an external network for routers and floating IPs. Operators only.
    #[arg(long, value_name = "true|false")]
    external: Option<bool>,
    /// Whether all projects may create ports in the network. Operators only.
    #[arg(long, value_name = "true|false")]
    shared: Option<bool>,
    /// Whether source address checks and security groups apply to new ports.
    #[arg(long, value_name = "true|false")]
    port_security: Option<bool>,
    /// The nodes' interfaces of a LAN network. Replaces the list. Operators only.
    #[arg(long, value_name = "[NODE=]INTERFACE", value_delimiter = ',')]
    lan: Vec<String>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    change: Change,
}

/// Settings of a network.
#[derive(Debug, Args)]
struct Settings {
    /// MTU advertised to guests, from 68 (1280 with IPv6) to 9000. Default: the largest that fits between
    /// nodes.
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u32>,
    /// DNS zone for port names. Default: the cloud's zone.
    #[arg(long, value_name = "ZONE")]
    dns_domain: Option<String>,
    /// Whether to log flows for `photon net flows`. Default: true.
    #[arg(long, value_name = "true|false")]
    flow_records: Option<bool>,
    /// Whether guests get outbound access by NAT to their node's address, without a router. Default: false.
    #[arg(long, value_name = "true|false")]
    nat: Option<bool>,
    /// The other projects that may use an external, shared or LAN network: names, `*` for all, or an empty string
    /// for none. Operators only. Default: all, but none in a LAN network.
    #[arg(long, value_name = "PROJECTS", value_delimiter = ',')]
    projects: Vec<String>,
}

/// Arguments of `photon net delete`.
#[derive(Debug, Args)]
pub(super) struct Delete {
    /// Network name or ID.
    network: String,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    write_options: WriteOptions,
}

/// Output row for a network, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct NetworkRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    admin_state_up: bool,
    mtu: u32,
    shared: bool,
    external: bool,
    physical_network: String,
    vlan_id: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lan_interfaces: Vec<String>,
    vni: u32,
    port_security_enabled: bool,
    dns_domain: String,
    flow_records: bool,
    nat: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    allowed_projects: Option<Vec<String>>,
    subnet_ids: Vec<String>,
    /// The subnets' CIDRs, for table output.
    #[serde(skip)]
    subnets: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl NetworkRow {
    /// `subnets` maps subnet IDs to CIDRs.
    pub(super) fn new(network: Network, subnets: &Names) -> Self {
        Self {
            subnets: subnets.join_names(&network.subnet_ids),
            id: network.id,
            project_id: network.project_id,
            name: network.name,
            description: network.description,
            admin_state_up: network.admin_state_up,
            mtu: network.mtu,
            shared: network.shared,
            external: network.external,
            physical_network: network.physical_network,
            vlan_id: network.vlan_id,
            lan_interfaces: network.lan_interfaces,
            vni: network.vni,
            port_security_enabled: network.port_security_enabled,
            dns_domain: network.dns_domain,
            flow_records: network.flow_records,
            nat: network.nat,
            allowed_projects: network.allowed_projects.map(|projects| projects.texts),
            subnet_ids: network.subnet_ids,
            version: network.version,
            created_unix_ms: network.created_unix_ms,
            updated_unix_ms: network.updated_unix_ms,
            updated_by: network.updated_by,
        }
    }

    pub(super) fn display_name(&self) -> String {
        name_or_id(&self.name, &self.id)
    }

    /// Lists the network's special properties. Empty for an ordinary project network.
    fn kind(&self) -> String {
        let lan = format!("LAN at {}", self.lan_interfaces.join(" "));
        let segment = if self.lan_interfaces.is_empty() { &self.physical_network } else { &lan };
        let physical = match (segment.as_str(), self.vlan_id) {
            ("", _) => None,
            (name, 0) => Some(name.to_owned()),
            (name, vlan) => Some(format!("{name} VLAN {vlan}")),
        };
        let external = self.external.then(|| "external".to_owned());
        let shared = self.shared.then(|| "shared".to_owned());
        let restricted = self.allowed_projects.as_ref().map(|_| "restricted".to_owned());
        let nat = self.nat.then(|| "NAT".to_owned());
        let labels: Vec<_> = [external, shared, restricted, nat, physical].into_iter().flatten().collect();
        labels.join(", ")
    }
}

impl ProjectRow for NetworkRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for NetworkRow {
    const COLUMNS: &'static [&'static str] =
        &["NETWORK", "PROJECT", "SUBNETS", "MTU", "KIND", "STATE", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.display_name(),
            self.project_id.clone(),
            self.subnets.clone(),
            self.mtu.to_string(),
            self.kind(),
            state(self.admin_state_up),
            self.description.clone(),
        ]
    }
}

impl Create {
    /// Builds one request for the network and its subnets. Each subnet gets a name so that later commands can
    /// refer to it.
    fn into_request(self, project: String) -> CreateNetworkRequest {
        let subnet_spec = |(index, cidr): (usize, String)| SubnetSpec {
            name: Some(if index == 0 { self.name.clone() } else { default_subnet_name(&self.name, &cidr) }),
            cidr,
            ..SubnetSpec::default()
        };
        let mut subnets: Vec<_> = self.subnets.into_iter().enumerate().map(subnet_spec).collect();
        for range in self.ranges {
            let contains_range = |subnet: &SubnetSpec| {
                let bounds_and_start =
                    addresses::network(&subnet.cidr).zip(range.first.parse::<IpAddr>().ok());
                bounds_and_start
                    .is_some_and(|(addresses::Range(first, last), start)| (first..=last).contains(&start))
            };
            // A range outside every subnet goes to the first subnet, and PrismNET rejects it.
            let index = subnets.iter().position(contains_range).unwrap_or_default();
            if let Some(subnet) = subnets.get_mut(index) {
                subnet.allocation_ranges.get_or_insert_with(AddressRanges::default).ranges.push(range);
            }
        }
        let spec = NetworkSpec {
            name: Some(self.name),
            description: self.description,
            mtu: self.settings.mtu,
            shared: self.shared.then_some(true),
            external: self.external.then_some(true),
            physical_network: self.physical,
            vlan_id: self.vlan,
            lan_interfaces: parse::texts(self.lan),
            port_security_enabled: self.no_port_security.then_some(false),
            dns_domain: self.settings.dns_domain,
            flow_records: self.settings.flow_records,
            nat: self.settings.nat,
            allowed_projects: parse::texts(self.settings.projects),
            ..NetworkSpec::default()
        };
        CreateNetworkRequest { project, spec: Some(spec), subnets }
    }
}

/// Creates a network with its subnets.
pub(super) async fn create(args: Create, session: &Session) -> Result<()> {
    let name = args.name.clone();
    let wait = Wait { no_wait: args.wait.no_wait };
    let takes_whole_lan = args.physical.is_some() && !args.subnets.is_empty() && args.ranges.is_empty();
    let is_lan = !args.lan.is_empty();
    let request = session.request(args.into_request(session.project()));
    let response = session.client.networks().create_network(request).await;
    let network = check_response(response, || format!("network {name} was not created"))?;
    ensure!(
        !is_lan || !network.lan_interfaces.is_empty(),
        "this PrismNET has no LAN networks, and made {name} an ordinary one; delete it, and upgrade all nodes"
    );
    session.wait_until_applied(network.version, &wait).await?;
    if takes_whole_lan {
        let next = session.command(&["subnet", "update", &name, "--range", "FIRST-LAST"]);
        remark(&format!(
            "any address not used by a node may be allocated; if other devices are in this network: {next}"
        ));
    }
    if is_lan {
        let next = session.command(&["group", "allow", "default", "tcp:22", "--from", "CIDR"]);
        remark(&format!("security groups apply to its guests; to open a port to the LAN: {next}"));
    }
    show(network, session).await
}

/// Lists networks with their subnet CIDRs.
pub(super) async fn list(session: &Session) -> Result<()> {
    let mut networks = list_all(session, &session.project).await?;
    let mut shared = list_shared(session).await?;
    shared.retain(|network| networks.iter().all(|own| own.id != network.id));
    networks.extend(shared);
    let subnets = subnet::cidrs(session, "").await?;
    let rows: Vec<_> = networks.into_iter().map(|network| NetworkRow::new(network, &subnets)).collect();
    session.print_list(&rows).await
}

/// Updates a network.
pub(super) async fn update(args: Update, session: &Session) -> Result<()> {
    let Update { network, external, shared, port_security, lan, settings, change } = args;
    let Change { naming: NameArgs { name, description }, state, write_options } = change;
    let spec = NetworkSpec {
        name,
        description,
        admin_state_up: state.map(State::admin_state_up),
        mtu: settings.mtu,
        shared,
        external,
        port_security_enabled: port_security,
        lan_interfaces: parse::texts(lan),
        dns_domain: settings.dns_domain,
        flow_records: settings.flow_records,
        nat: settings.nat,
        allowed_projects: parse::texts(settings.projects),
        ..NetworkSpec::default()
    };
    let request = UpdateNetworkRequest {
        project: session.project(),
        network: network.clone(),
        spec: Some(spec),
        expected_version: write_options.if_version,
    };
    session.announce("Networks/UpdateNetwork", &request).await;
    let response = session.client.networks().update_network(session.request(request)).await;
    let updated_network = check_response(response, || format!("network {network} was not changed"))?;
    session.wait_until_applied(updated_network.version, &write_options.wait).await?;
    show(updated_network, session).await
}

/// Deletes a network after confirmation, and waits until all nodes have removed it.
pub(super) async fn delete(Delete { network, yes, write_options }: Delete, session: &Session) -> Result<()> {
    confirm(&format!("This deletes network {network} with its subnets."), yes, NonInteractive::Done)?;
    let request = DeleteNetworkRequest {
        project: session.project(),
        network: network.clone(),
        expected_version: write_options.if_version,
    };
    let response = session.client.networks().delete_network(session.request(request)).await;
    let is_used = response.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition);
    let response = check_response(response, || match is_used {
        true => {
            let hint = session.command(&["port", "list", &network]);
            format!("network {network} was not deleted; list its ports: {hint}")
        }
        false => format!("network {network} was not deleted"),
    })?;
    session.wait_until_applied(response.version, &write_options.wait).await?;
    Ok(report(&format!("deleted {network}"))?)
}

/// Lists the networks of `project`, or all networks visible to the caller if it is empty.
pub(super) async fn list_all(session: &Session, project: &str) -> Result<Vec<Network>> {
    collect_pages(async |page_token| {
        let request = ListNetworksRequest { project: project.to_owned(), page_size: 0, page_token };
        let response = session.client.networks().list_networks(session.request(request)).await;
        let page = check_response(response, || "the networks cannot be listed".to_owned())?;
        Ok((page.networks, page.next_page_token))
    })
    .await
}

/// Returns the shared and external networks that a project's list also shows. A request that names a project
/// omits them, and so does a list with `--project`.
pub(super) async fn list_shared(session: &Session) -> Result<Vec<Network>> {
    if session.project.is_empty() || !selection::is_implicit() {
        return Ok(Vec::new());
    }
    let mut networks = list_all(session, "").await?;
    networks.retain(|network| network.shared || network.external);
    Ok(networks)
}

/// Returns the names of all visible networks by ID, including those of other projects.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(list_all(session, "").await?.into_iter().map(|network| (network.id, network.name)).collect())
}

/// Shows a network after a change.
async fn show(network: Network, session: &Session) -> Result<()> {
    let subnets = subnet::cidrs(session, &network.id).await?;
    Ok(session.output.row(&NetworkRow::new(network, &subnets))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        create: Create,
    }

    #[test]
    fn create_request_includes_named_subnets() {
        let line = "create shop --subnet 10.0.0.0/24,10.0.1.0/24 --subnet fd00:1::/64 --mtu 1450";
        let request = TestCli::parse_from(line.split(' ')).create.into_request(String::new());
        let names: Vec<_> = request.subnets.iter().filter_map(|subnet| subnet.name.as_deref()).collect();
        assert_eq!(names, ["shop", "shop-10.0.1.0", "shop-fd00:1::"]);
        let spec = request.spec.unwrap();
        assert_eq!((spec.mtu, spec.shared, spec.port_security_enabled), (Some(1_450), None, None));
        assert!(
            TestCli::try_parse_from(["create", "shop", "--vlan", "7"]).is_err(),
            "--vlan requires --physical"
        );
    }

    #[test]
    fn row_shows_external_and_physical_network() {
        let network = Network {
            name: "office".to_owned(),
            external: true,
            physical_network: "lan".to_owned(),
            vlan_id: 7,
            subnet_ids: vec!["s".to_owned()],
            ..Network::default()
        };
        let subnets = [("s".to_owned(), "192.0.2.0/24".to_owned())].into_iter().collect();
        let row = NetworkRow::new(network, &subnets);
        assert_eq!(row.cells()[..5], ["office", "", "192.0.2.0/24", "0", "external, lan VLAN 7"]);
    }
}
