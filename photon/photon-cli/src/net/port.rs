//! `photon net port`: who is in a network, and under which addresses.

pub(super) mod row;

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::operator::{Alone, confirm};
use prismnet_proto::v1::{
    AllowedAddress, AllowedAddresses, Binding, CreatePortRequest, DeletePortRequest, FixedIpSpec,
    FixedIpSpecs, ListPortsRequest, Port, PortSpec, UpdatePortRequest,
};
use tonic::Code;

use self::row::PortRow;
use super::{
    Session, all, answer,
    change::{Change, Naming, State, Terms, Wait},
    group,
    names::Names,
    network, parse, show,
};
use crate::outcome::report;

/// Subcommands for ports.
#[derive(Debug, Subcommand)]
pub(super) enum PortVerb {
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
        #[command(flatten)]
        terms: Terms,
    },
}

/// Specification of a port.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Network name or ID.
    network: String,
    /// Port name.
    #[arg(value_name = "NAME", conflicts_with = "name")]
    called: Option<String>,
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
    /// Fixed IP address. Repeatable. Default: one IPv4 and one IPv6 address if the network has both, plus all SLAAC addresses.
    #[arg(long = "address", value_name = "ADDRESS", value_parser = parse::address, value_delimiter = ',')]
    addresses: Vec<String>,
    /// Subnet to allocate an address from (name or ID). Repeatable. A single subnet and a single --address form a pair.
    #[arg(long = "subnet", value_name = "SUBNET", value_delimiter = ',')]
    subnets: Vec<String>,
    /// MAC address. Default: an unused one.
    #[arg(long, value_name = "MAC")]
    mac: Option<String>,
    /// Security group name or ID. Repeatable; an empty string means none. Default: the group named `default`.
    #[arg(long = "group", value_name = "GROUP", value_delimiter = ',')]
    groups: Vec<String>,
    /// Additional allowed source address or CIDR, which other ports may share. Repeatable; an empty string means none. With another MAC
    /// address: 10.0.0.100=00:00:5e:00:01:07.
    #[arg(
        long = "allow-address",
        value_name = "ADDRESS[=MAC]",
        value_parser = parse::allowed,
        value_delimiter = ','
    )]
    allowed: Vec<AllowedAddress>,
    /// DNS name in the network's zone.
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    /// Bandwidth limit in each direction, in Mbit/s; 0 for none.
    #[arg(long, value_name = "NUMBER")]
    bandwidth_mbps: Option<u32>,
}

impl Settings {
    fn spec(self) -> PortSpec {
        let of_subnet = |subnet| FixedIpSpec { subnet, ..FixedIpSpec::default() };
        let at = |address| FixedIpSpec { address, ..FixedIpSpec::default() };
        let fixed_ips: Vec<FixedIpSpec> = match (&self.subnets[..], &self.addresses[..]) {
            ([subnet], [address]) => vec![FixedIpSpec { subnet: subnet.clone(), address: address.clone() }],
            _ => self.subnets.into_iter().map(of_subnet).chain(self.addresses.into_iter().map(at)).collect(),
        };
        PortSpec {
            mac_address: self.mac,
            fixed_ips: parse::list(fixed_ips).map(|fixed_ips| FixedIpSpecs { fixed_ips }),
            security_groups: parse::texts(self.groups),
            allowed_addresses: parse::list(self.allowed).map(|addresses| AllowedAddresses { addresses }),
            dns_name: self.dns_name,
            bandwidth_mbps: self.bandwidth_mbps,
            ..PortSpec::default()
        }
    }
}

/// Carries out a verb on ports.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: PortVerb, session: &Session) -> Result<()> {
    match verb {
        PortVerb::Create(Create { network, called, name, no_port_security, settings, wait }) => {
            let port_security_enabled = no_port_security.then_some(false);
            let spec = PortSpec { name: name.or(called), port_security_enabled, ..settings.spec() };
            let created = create(&network, spec, None, session).await?;
            session.until_served(created.version, &wait).await?;
            print(created, session).await
        }
        PortVerb::List { network } => {
            let ports = all_of(session, &network).await?;
            Ok(session.output.rows(&rows(ports, session).await?)?)
        }
        PortVerb::Show { port } => show::port(&port, session).await,
        PortVerb::Update(wanted) => update(wanted, session).await,
        PortVerb::Delete { port, yes, terms } => {
            confirm(&format!("This deletes port {port}."), yes, Alone::Done)?;
            let (project, expected_version) = (session.project(), terms.if_version);
            let request = DeletePortRequest { project, port: port.clone(), expected_version };
            let deleted = session.client.ports().delete_port(session.request(request)).await;
            let deleted = answer(deleted, || format!("port {port} was not deleted"))?;
            session.until_served(deleted.version, &terms.wait).await?;
            Ok(report(&format!("deleted {port}"))?)
        }
    }
}

/// Creates a port, which is plugged in at once if `binding` says where.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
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
    let created = session.client.ports().create_port(session.request(request)).await;
    // Also a project may have too much.
    let is_full = created.as_ref().is_err_and(|status| {
        status.code() == Code::ResourceExhausted && status.message().contains("no address left")
    });
    answer(created, || match is_full {
        true => {
            let next = session.command(&["subnet", "create", network, "CIDR"]);
            format!("no port was created in network {network}; for more addresses: {next}")
        }
        false => format!("no port was created in network {network}"),
    })
}

async fn update(wanted: Update, session: &Session) -> Result<()> {
    let Update { port, port_security, settings, change } = wanted;
    let Change { naming: Naming { name, description }, state, terms } = change;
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
        expected_version: terms.if_version,
    };
    let updated = session.client.ports().update_port(session.request(request)).await;
    let updated = answer(updated, || format!("port {port} was not changed"))?;
    session.until_served(updated.version, &terms.wait).await?;
    print(updated, session).await
}

/// The ports of a network; all, if none is named.
///
/// # Errors
/// The call's status.
pub(super) async fn all_of(session: &Session, network: &str) -> Result<Vec<Port>> {
    all(async |page_token| {
        let (project, network) = (session.project(), network.to_owned());
        let request = ListPortsRequest { project, network, page_size: 0, page_token };
        let listed = session.client.ports().list_ports(session.request(request)).await;
        let page = answer(listed, || "the ports cannot be listed".to_owned())?;
        Ok((page.ports, page.next_page_token))
    })
    .await
}

/// What the ports are called.
///
/// # Errors
/// The call's status.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(all_of(session, "").await?.into_iter().map(|port| (port.id, port.name)).collect())
}

/// Rows with the names of networks and groups.
async fn rows(ports: Vec<Port>, session: &Session) -> Result<Vec<PortRow>> {
    let (networks, groups) = (network::names(session).await?, group::names(session).await?);
    Ok(ports.into_iter().map(|port| PortRow::new(port, &networks, &groups)).collect())
}

/// Shows a port after a change.
///
/// # Errors
/// The call's status.
pub(super) async fn print(port: Port, session: &Session) -> Result<()> {
    rows(vec![port], session).await?.iter().try_for_each(|row| Ok(session.output.row(row)?))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        settings: Settings,
    }

    #[test]
    fn port_gets_what_was_typed_and_the_rest_stays() {
        let spec = |words: &[&str]| Typed::parse_from([&["port"][..], words].concat()).settings.spec();
        assert_eq!(spec(&[]), PortSpec::default());
        let typed = spec(&[
            "--address",
            "10.0.0.5",
            "--subnet",
            "shop-2",
            "--group",
            "",
            "--mac",
            "52:54:00:00:00:05",
        ]);
        let of = |spec: PortSpec| {
            let fixed_ips = spec.fixed_ips.unwrap().fixed_ips.into_iter();
            fixed_ips.map(|wanted| (wanted.subnet, wanted.address)).collect::<Vec<_>>()
        };
        let pair = |subnet: &str, address: &str| (subnet.to_owned(), address.to_owned());
        assert_eq!(of(typed.clone()), [pair("shop-2", "10.0.0.5")]);
        let several = spec(&["--address", "10.0.0.5,10.0.0.6", "--subnet", "shop-2"]);
        assert_eq!(of(several), [pair("shop-2", ""), pair("", "10.0.0.5"), pair("", "10.0.0.6")]);
        assert!(typed.security_groups.unwrap().texts.is_empty());
        assert_eq!((typed.allowed_addresses, typed.mac_address.unwrap().len()), (None, 17));
    }
}
