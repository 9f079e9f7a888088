//! `photon net subnet`: manages subnets, their allocation ranges and the network settings advertised to
//! guests.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use photon_client::syntax::network::default_subnet_name;
use photon_runtime::{operator::NonInteractive, output::Row};
use prismnet_proto::v1::{
    AddressRange, AddressRanges, CreateSubnetRequest, DeleteSubnetRequest, Ipv6Mode, ListSubnetsRequest,
    Route, Subnet, SubnetSpec, UpdateSubnetRequest,
};
use serde::Serialize;
use tonic::Code;

use super::{
    Session,
    change::{NameArgs, Wait, WriteOptions},
    check_response, collect_pages, name_or_id,
    names::Names,
    network,
    parse::{self, RouteRow},
};
use crate::{outcome::report, question::confirm, selection::list::ProjectRow};

/// Subcommands for subnets.
#[derive(Debug, Subcommand)]
pub(super) enum SubnetCommand {
    /// Add a subnet to a network.
    Create(Create),
    /// List subnets.
    List {
        /// Filter by network name or ID.
        #[arg(default_value = "", hide_default_value = true)]
        network: String,
    },
    /// Update a subnet's address allocation and guest network settings.
    Update(Update),
    /// Delete a subnet whose addresses no port uses. Asks for confirmation on a terminal.
    Delete {
        /// Subnet name or ID.
        subnet: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

/// Specification of a subnet.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Network name or ID.
    network: String,
    /// Subnet CIDR, e.g. 10.0.1.0/24.
    #[arg(value_parser = parse::cidr)]
    cidr: String,
    /// Subnet name. Default: the network name and first address, e.g. shop-10.0.1.0.
    #[arg(long)]
    name: Option<String>,
    /// Disable DHCP.
    #[arg(long)]
    no_dhcp: bool,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to a subnet.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Subnet name or ID.
    subnet: String,
    /// Whether DHCP is enabled.
    #[arg(long, value_name = "true|false")]
    dhcp: Option<bool>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    naming: NameArgs,
    #[command(flatten)]
    write_options: WriteOptions,
}

/// Settings of a subnet.
#[derive(Debug, Args)]
struct Settings {
    /// Gateway address, or none. Default: the first address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse::gateway)]
    gateway: Option<String>,
    /// Range for automatic address allocation, e.g. 10.0.1.10-10.0.1.99. Repeatable. Default: the whole
    /// subnet.
    #[arg(long = "range", value_name = "FIRST-LAST", value_parser = parse::range, value_delimiter = ',')]
    ranges: Vec<AddressRange>,
    /// DNS server for guests. Repeatable. Default, or with an empty string: the cloud's DNS server.
    #[arg(long, value_name = "ADDRESS", value_parser = parse::address, value_delimiter = ',')]
    dns: Vec<String>,
    /// Route to advertise to guests, e.g. 10.9.0.0/16=10.0.1.9. Repeatable; an empty string clears the list.
    #[arg(long = "route", value_name = "CIDR=ADDRESS", value_parser = parse::route, value_delimiter = ',')]
    routes: Vec<Route>,
    /// IPv6 address mode. Default: stateful.
    #[arg(long, value_enum, ignore_case = true, value_name = "MODE")]
    ipv6_mode: Option<Mode>,
    /// Route this IPv6 prefix, which the provider delivers to a node, to the guests. Operators only.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    routed: Option<bool>,
}

/// IPv6 address mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// Addresses from DHCPv6.
    Stateful,
    /// Addresses from SLAAC, other settings from DHCPv6.
    Stateless,
    /// SLAAC without DHCPv6.
    Slaac,
}

impl Mode {
    /// Converts to the API's enum value. `None` maps to `Unspecified`, which leaves the mode unchanged.
    fn proto_value(mode: Option<Self>) -> i32 {
        let mode = match mode {
            None => Ipv6Mode::Unspecified,
            Some(Self::Stateful) => Ipv6Mode::Stateful,
            Some(Self::Stateless) => Ipv6Mode::Stateless,
            Some(Self::Slaac) => Ipv6Mode::Slaac,
        };
        mode.into()
    }
}

impl Settings {
    fn spec(self) -> SubnetSpec {
        SubnetSpec {
            routed: self.routed,
            gateway: self.gateway,
            allocation_ranges: parse::list(self.ranges).map(|ranges| AddressRanges { ranges }),
            dns_servers: parse::texts(self.dns),
            host_routes: parse::routes(self.routes),
            ipv6_mode: Mode::proto_value(self.ipv6_mode),
            ..SubnetSpec::default()
        }
    }
}

#[derive(Debug, Serialize)]
struct RangeRow {
    first: String,
    last: String,
}

/// Output row for a subnet, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct SubnetRow {
    id: String,
    project_id: String,
    network_id: String,
    /// The network's name, for table output.
    #[serde(skip)]
    network: String,
    name: String,
    description: String,
    cidr: String,
    gateway: String,
    allocation_ranges: Vec<RangeRow>,
    dhcp: bool,
    routed: bool,
    dns_servers: Vec<String>,
    host_routes: Vec<RouteRow>,
    ipv6_mode: &'static str,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl SubnetRow {
    pub(super) fn new(subnet: Subnet, networks: &Names) -> Self {
        let range = |AddressRange { first, last }: AddressRange| RangeRow { first, last };
        Self {
            ipv6_mode: subnet.ipv6_mode().as_str_name().trim_start_matches("IPV6_MODE_"),
            network: networks.name_or_id(&subnet.network_id),
            id: subnet.id,
            project_id: subnet.project_id,
            network_id: subnet.network_id,
            name: subnet.name,
            description: subnet.description,
            cidr: subnet.cidr,
            gateway: subnet.gateway,
            allocation_ranges: subnet.allocation_ranges.into_iter().map(range).collect(),
            dhcp: subnet.dhcp,
            routed: subnet.routed,
            dns_servers: subnet.dns_servers,
            host_routes: subnet.host_routes.into_iter().map(RouteRow::from).collect(),
            version: subnet.version,
            created_unix_ms: subnet.created_unix_ms,
            updated_unix_ms: subnet.updated_unix_ms,
            updated_by: subnet.updated_by,
        }
    }
}

impl ProjectRow for SubnetRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for SubnetRow {
    const COLUMNS: &'static [&'static str] =
        &["SUBNET", "NETWORK", "CIDR", "GATEWAY", "RANGE", "DHCP", "DNS", "ROUTES"];

    fn cells(&self) -> Vec<String> {
        let ranges = self.allocation_ranges.iter().map(|RangeRow { first, last }| format!("{first}-{last}"));
        let dhcp = match (self.dhcp, self.ipv6_mode) {
            (false, _) => "no".to_owned(),
            (true, "UNSPECIFIED") => "yes".to_owned(),
            (true, mode) => mode.to_ascii_lowercase(),
        };
        vec![
            name_or_id(&self.name, &self.id),
            self.network.clone(),
            self.cidr.clone(),
            if self.gateway.is_empty() { "none" } else { &self.gateway }.to_owned(),
            ranges.collect::<Vec<_>>().join(", "),
            dhcp,
            self.dns_servers.join(", "),
            parse::format_routes(&self.host_routes),
        ]
    }
}

/// Runs a `photon net subnet` subcommand.
pub(super) async fn run(command: SubnetCommand, session: &Session) -> Result<()> {
    match command {
        SubnetCommand::Create(args) => create(args, session).await,
        SubnetCommand::List { network } => {
            let subnets = list_all(session, &network).await?;
            let networks = network::names(session).await?;
            let rows: Vec<_> = subnets.into_iter().map(|subnet| SubnetRow::new(subnet, &networks)).collect();
            session.print_list(&rows).await
        }
        SubnetCommand::Update(args) => update(args, session).await,
        SubnetCommand::Delete { subnet, yes, write_options } => {
            delete(&subnet, yes, &write_options, session).await
        }
    }
}

/// Lists the subnets of `network`, or of all networks if it is empty.
pub(super) async fn list_all(session: &Session, network: &str) -> Result<Vec<Subnet>> {
    let mut subnets = list_in(&session.project, network, session).await?;
    if network.is_empty() {
        for shared in network::list_shared(session).await? {
            if subnets.iter().all(|subnet| subnet.network_id != shared.id) {
                subnets.extend(list_in("", &shared.id, session).await?);
            }
        }
    }
    Ok(subnets)
}

async fn list_in(project: &str, network: &str, session: &Session) -> Result<Vec<Subnet>> {
    collect_pages(async |page_token| {
        let project = project.to_owned();
        let network = network.to_owned();
        let request = ListSubnetsRequest { project, network, page_size: 0, page_token };
        let response = session.client.subnets().list_subnets(session.request(request)).await;
        let page = check_response(response, || "the subnets cannot be listed".to_owned())?;
        Ok((page.subnets, page.next_page_token))
    })
    .await
}

/// Returns the subnets' CIDRs by ID.
pub(super) async fn cidrs(session: &Session, network: &str) -> Result<Names> {
    Ok(list_all(session, network).await?.into_iter().map(|subnet| (subnet.id, subnet.cidr)).collect())
}

/// Returns the subnets' names by ID.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(list_all(session, "").await?.into_iter().map(|subnet| (subnet.id, subnet.name)).collect())
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { network, cidr, name: explicit_name, no_dhcp, settings, wait } = args;
    let spec = SubnetSpec {
        name: Some(explicit_name.unwrap_or_else(|| default_subnet_name(&network, &cidr))),
        cidr: cidr.clone(),
        dhcp: no_dhcp.then_some(false),
        ..settings.spec()
    };
    let request =
        CreateSubnetRequest { project: session.project(), network: network.clone(), spec: Some(spec) };
    let response = session.client.subnets().create_subnet(session.request(request)).await;
    let subnet = check_response(response, || format!("network {network}: subnet {cidr} was not created"))?;
    session.wait_until_applied(subnet.version, &wait).await?;
    show(subnet, session).await
}

async fn update(args: Update, session: &Session) -> Result<()> {
    let Update { subnet, dhcp, settings, naming, write_options } = args;
    let NameArgs { name, description } = naming;
    let request = UpdateSubnetRequest {
        project: session.project(),
        subnet: subnet.clone(),
        spec: Some(SubnetSpec { name, description, dhcp, ..settings.spec() }),
        expected_version: write_options.if_version,
    };
    session.announce("Subnets/UpdateSubnet", &request).await;
    let response = session.client.subnets().update_subnet(session.request(request)).await;
    let updated_subnet = check_response(response, || format!("subnet {subnet} was not changed"))?;
    session.wait_until_applied(updated_subnet.version, &write_options.wait).await?;
    show(updated_subnet, session).await
}

/// Shows a subnet after a change.
async fn show(subnet: Subnet, session: &Session) -> Result<()> {
    let networks = network::names(session).await?;
    Ok(session.output.row(&SubnetRow::new(subnet, &networks))?)
}

async fn delete(subnet: &str, yes: bool, write_options: &WriteOptions, session: &Session) -> Result<()> {
    confirm(&format!("This deletes subnet {subnet}."), yes, NonInteractive::Done)?;
    let project = session.project();
    let expected_version = write_options.if_version;
    let request = DeleteSubnetRequest { project, subnet: subnet.to_owned(), expected_version };
    let response = session.client.subnets().delete_subnet(session.request(request)).await;
    let is_used = response.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition);
    let response = check_response(response, || match is_used {
        true => {
            let hint = session.command(&["port", "list"]);
            format!("subnet {subnet} was not deleted; list the ports that use it: {hint}")
        }
        false => format!("subnet {subnet} was not deleted"),
    })?;
    session.wait_until_applied(response.version, &write_options.wait).await?;
    Ok(report(&format!("deleted {subnet}"))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        settings: Settings,
    }

    fn spec(args: &[&str]) -> SubnetSpec {
        TestCli::parse_from([&["subnet"][..], args].concat()).settings.spec()
    }

    #[test]
    fn omitted_settings_are_unchanged() {
        assert_eq!(spec(&[]), SubnetSpec::default());
        let cleared = spec(&["--gateway", "none", "--dns", "", "--route", ""]);
        assert_eq!(cleared.gateway.as_deref(), Some(""));
        assert!(
            cleared.dns_servers.unwrap().texts.is_empty() && cleared.host_routes.unwrap().routes.is_empty()
        );
        assert_eq!(cleared.allocation_ranges, None);
    }

    #[test]
    fn row_uses_input_syntax() {
        let settings = spec(&["--range", "10.0.1.10-10.0.1.99", "--route", "10.9.0.0/16=10.0.1.9"]);
        let subnet = Subnet {
            name: "printers".to_owned(),
            network_id: "n".to_owned(),
            cidr: "10.0.1.0/24".to_owned(),
            allocation_ranges: settings.allocation_ranges.unwrap().ranges,
            host_routes: settings.host_routes.unwrap().routes,
            dhcp: true,
            ..Subnet::default()
        };
        let cells = SubnetRow::new(subnet, &Names::default()).cells();
        let expected = [
            "printers",
            "n",
            "10.0.1.0/24",
            "none",
            "10.0.1.10-10.0.1.99",
            "yes",
            "",
            "10.9.0.0/16=10.0.1.9",
        ];
        assert_eq!(cells, expected);
    }
}
