//! `photon net port`: manages ports and their addresses.

pub(super) mod row;

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::operator::NonInteractive;
use prismnet_proto::v1::{
    AllowedAddress, AllowedAddresses, Binding, CreatePortRequest, DeletePortRequest, FixedIpSpec,
    FixedIpSpecs, GetPortRequest, ListPortsRequest, Port, PortSpec, UpdatePortRequest,
};

use self::row::PortRow;
use super::{
    Session,
    change::{Change, NameArgs, State, Wait, WriteOptions},
    check_response, collect_pages, group,
    names::Names,
    network, parse, show,
};
use crate::{outcome::report, question::confirm};

/// The `device_owner` of the ports that PlasmaVMC creates.
const INSTANCE_OWNER: &str = "compute:plasmavmc";

/// Subcommands for ports.
#[derive(Debug, Subcommand)]
pub(super) enum PortCommand {
    /// Create a port. Attach it with `photon net plug`.
    Create(Create),
    /// List ports.
    List {
        /// Filter by network name or ID.
        #[arg(default_value = "", hide_default_value = true)]
        network: String,
    },
    /// Show a port's status on each node, with failure reasons.
    Show {
        /// Port name or ID.
        port: String,
    },
    /// Update a port's addresses, security groups or allowed source addresses.
    Update(Update),
    /// Detach and delete a port. Asks for confirmation on a terminal.
    Delete {
        /// Port name or ID.
        port: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        /// Delete it even if an instance or a load balancer has it, which breaks that. Operators only.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

/// Specification of a port.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Network name or ID.
    network: String,
    /// Port name.
    #[arg(value_name = "NAME", conflicts_with = "name")]
    positional_name: Option<String>,
    /// Port name, as an alternative to the positional argument.
    #[arg(long)]
    name: Option<String>,
    /// Disable source address checks and security groups.
    #[arg(long, conflicts_with = "groups")]
    no_port_security: bool,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to a port.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Port name or ID.
    port: String,
    /// Whether source address checks and security groups apply.
    #[arg(long, value_name = "true|false")]
    port_security: Option<bool>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    change: Change,
}

/// Port settings. Lists replace the existing ones.
#[derive(Debug, Args)]
struct Settings {
    /// Fixed IP address. Repeatable. Default: one IPv4 and one IPv6 address if the network has both, plus all
    /// SLAAC addresses.
    #[arg(long = "address", value_name = "ADDRESS", value_parser = parse::address, value_delimiter = ',')]
    addresses: Vec<String>,
    /// Subnet to allocate an address from (name or ID). Repeatable. A single subnet and a single --address
    /// form a pair.
    #[arg(long = "subnet", value_name = "SUBNET", value_delimiter = ',')]
    subnets: Vec<String>,
    /// MAC address. Default: an unused one.
    #[arg(long, value_name = "MAC")]
    mac: Option<String>,
    /// Security group name or ID. Repeatable; an empty string means none. Default: the group named `default`.
    #[arg(long = "group", value_name = "GROUP", value_delimiter = ',')]
    groups: Vec<String>,
    /// Additional allowed source address or CIDR, which other ports may share. Repeatable; an empty string
    /// means none. With another MAC address: 10.0.0.100=00:00:5e:00:01:07.
    #[arg(
        long = "allow-address",
        value_name = "ADDRESS[=MAC]",
        value_parser = parse::allowed_address,
        value_delimiter = ','
    )]
    allowed: Vec<AllowedAddress>,
    /// DNS name in the network's zone.
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    /// Bandwidth limit in each direction, in Mbit/s; 0 for none.
    #[arg(long, value_name = "NUMBER")]
    bandwidth_mbps: Option<u32>,
    /// Whether the guest may serve DHCP and advertise itself as a router on its LAN. Operators only.
    #[arg(long, value_name = "true|false")]
    dhcp_server: Option<bool>,
}

impl Settings {
    fn spec(self) -> PortSpec {
        let from_subnet = |subnet| FixedIpSpec { subnet, ..FixedIpSpec::default() };
        let from_address = |address| FixedIpSpec { address, ..FixedIpSpec::default() };
        let fixed_ips: Vec<FixedIpSpec> = match (&self.subnets[..], &self.addresses[..]) {
            ([subnet], [address]) => vec![FixedIpSpec { subnet: subnet.clone(), address: address.clone() }],
            _ => self
                .subnets
                .into_iter()
                .map(from_subnet)
                .chain(self.addresses.into_iter().map(from_address))
                .collect(),
        };
        PortSpec {
            mac_address: self.mac,
            fixed_ips: parse::list(fixed_ips).map(|fixed_ips| FixedIpSpecs { fixed_ips }),
            security_groups: parse::texts(self.groups),
            allowed_addresses: parse::list(self.allowed).map(|addresses| AllowedAddresses { addresses }),
            dns_name: self.dns_name,
            bandwidth_mbps: self.bandwidth_mbps,
            dhcp_server: self.dhcp_server,
            ..PortSpec::default()
        }
    }
}

/// Runs a `photon net port` subcommand.
pub(super) async fn run(command: PortCommand, session: &Session) -> Result<()> {
    match command {
        PortCommand::Create(Create { network, positional_name, name, no_port_security, settings, wait }) => {
            let port_security_enabled = no_port_security.then_some(false);
            let spec = PortSpec { name: name.or(positional_name), port_security_enabled, ..settings.spec() };
            let port = create(&network, spec, None, session).await?;
            session.wait_until_applied(port.version, &wait).await?;
            print(port, session).await
        }
        PortCommand::List { network } => {
            let ports = list_all(session, &network).await?;
            session.print_list(&rows(ports, session).await?).await
        }
        PortCommand::Show { port } => show::port(&port, session).await,
        PortCommand::Update(args) => update(args, session).await,
        PortCommand::Delete { port, yes, force, write_options } => {
            let project = session.project();
            let expected_version = write_options.if_version;
            let request = DeletePortRequest { project, port: port.clone(), expected_version, force };
            if force || !is_of_instance(&port, session).await {
                session.announce("Ports/DeletePort", &request).await;
            }
            confirm(&format!("This deletes port {port}."), yes, NonInteractive::Done)?;
            let response = session.client.ports().delete_port(session.request(request)).await;
            let response = check_response(response, || format!("port {port} was not deleted"))?;
            session.wait_until_applied(response.version, &write_options.wait).await?;
            Ok(report(&format!("deleted {port}"))?)
        }
    }
}

/// PrismNET refuses to delete such a port, except in a dry run, where the caller stands in for PlasmaVMC.
async fn is_of_instance(port: &str, session: &Session) -> bool {
    let request = GetPortRequest { project: session.project(), port: port.to_owned() };
    let response = session.client.ports().get_port(session.request(request)).await;
    response.is_ok_and(|port| port.get_ref().device_owner == INSTANCE_OWNER)
}

/// Creates a port, and attaches it in the same request if `binding` is set.
pub(super) async fn create(
    network: &str,
    spec: PortSpec,
    binding: Option<Binding>,
    session: &Session,
) -> Result<Port> {
    let request = CreatePortRequest {
        project: session.project(),
        network: network.to_owned(),
        spec: Some(spec),
        binding,
    };
    let response = session.client.ports().create_port(session.request(request)).await;
    check_response(response, || format!("no port was created in network {network}"))
}

async fn update(args: Update, session: &Session) -> Result<()> {
    let Update { port, port_security, settings, change } = args;
    let Change { naming: NameArgs { name, description }, state, write_options } = change;
    let spec = PortSpec {
        name,
        description,
        admin_state_up: state.map(State::admin_state_up),
        port_security_enabled: port_security,
        ..settings.spec()
    };
    let request = UpdatePortRequest {
        project: session.project(),
        port: port.clone(),
        spec: Some(spec),
        expected_version: write_options.if_version,
    };
    session.announce("Ports/UpdatePort", &request).await;
    let response = session.client.ports().update_port(session.request(request)).await;
    let updated_port = check_response(response, || format!("port {port} was not changed"))?;
    session.wait_until_applied(updated_port.version, &write_options.wait).await?;
    print(updated_port, session).await
}

/// Lists the ports of `network`, or of all networks if it is empty.
pub(super) async fn list_all(session: &Session, network: &str) -> Result<Vec<Port>> {
    collect_pages(async |page_token| {
        let project = session.project();
        let network = network.to_owned();
        let request = ListPortsRequest { project, network, page_size: 0, page_token };
        let response = session.client.ports().list_ports(session.request(request)).await;
        let page = check_response(response, || "the ports cannot be listed".to_owned())?;
        Ok((page.ports, page.next_page_token))
    })
    .await
}

/// Returns the names of the project's ports by ID.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(list_all(session, "").await?.into_iter().map(|port| (port.id, port.name)).collect())
}

/// Builds port rows, resolving network and security group names.
async fn rows(ports: Vec<Port>, session: &Session) -> Result<Vec<PortRow>> {
    let networks = network::names(session).await?;
    let groups = group::names(session).await?;
    Ok(ports.into_iter().map(|port| PortRow::new(port, &networks, &groups)).collect())
}

/// Shows a port after a change.
pub(super) async fn print(port: Port, session: &Session) -> Result<()> {
    let port_rows = rows(vec![port], session).await?;
    port_rows.iter().try_for_each(|row| Ok(session.output.row(row)?))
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

    #[test]
    fn spec_contains_only_given_settings() {
        let spec = |args: &[&str]| TestCli::parse_from([&["port"][..], args].concat()).settings.spec();
        assert_eq!(spec(&[]), PortSpec::default());
        let single = spec(&[
            "--address",
            "10.0.0.5",
            "--subnet",
            "shop-2",
            "--group",
            "",
            "--mac",
            "52:54:00:00:00:05",
        ]);
        let fixed_ip_pairs = |spec: PortSpec| {
            let fixed_ips = spec.fixed_ips.unwrap().fixed_ips.into_iter();
            fixed_ips.map(|fixed_ip| (fixed_ip.subnet, fixed_ip.address)).collect::<Vec<_>>()
        };
        let pair = |subnet: &str, address: &str| (subnet.to_owned(), address.to_owned());
        assert_eq!(fixed_ip_pairs(single.clone()), [pair("shop-2", "10.0.0.5")]);
        let several = spec(&["--address", "10.0.0.5,10.0.0.6", "--subnet", "shop-2"]);
        assert_eq!(fixed_ip_pairs(several), [pair("shop-2", ""), pair("", "10.0.0.5"), pair("", "10.0.0.6")]);
        assert!(single.security_groups.unwrap().texts.is_empty());
        assert_eq!((single.allowed_addresses, single.mac_address.unwrap().len()), (None, 17));
    }
}
