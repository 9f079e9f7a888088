//! `photon net plug` and `photon net unplug`: attaches a port to a network namespace or TAP device, and
//! detaches it.

use anyhow::Result;
use clap::{ArgGroup, Args};
use prismnet_proto::v1::{
    Binding, NamespacePlace, PlugPortRequest, PortSpec, TapPlace, UnplugPortRequest, binding::Place,
};

use super::{NotApplied, Session, change::Wait, check_response, parse, port, show};
use crate::outcome::report;

/// Arguments of `photon net plug`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("place").required(true))]
pub(super) struct Plug {
    /// Port name or ID.
    #[arg(required_unless_present = "new", conflicts_with = "new")]
    port: Option<String>,
    /// Create a new port in this network (name or ID).
    #[arg(long, value_name = "NETWORK")]
    new: Option<String>,
    /// Name of the new port. Default: the namespace or device name.
    #[arg(long, conflicts_with = "port")]
    name: Option<String>,
    /// Security group for the new port. Repeatable. Default: the group named `default`.
    #[arg(long = "group", value_name = "GROUP", value_delimiter = ',', conflicts_with = "port")]
    groups: Vec<String>,
    /// Network namespace to attach to: its `ip netns` name or its path.
    #[arg(long, value_name = "NAME", group = "place")]
    namespace: Option<String>,
    /// TAP device to attach to, for a virtual machine to open. With an empty string, PrismNET chooses the
    /// name.
    #[arg(long, value_name = "DEVICE", group = "place")]
    tap: Option<String>,
    /// Interface name inside the namespace. Default: eth0.
    #[arg(long, value_name = "NAME", conflicts_with = "tap")]
    interface: Option<String>,
    /// UID allowed to open the device. Default: 0 (root).
    #[arg(long, value_name = "UID", conflicts_with = "namespace")]
    user: Option<u32>,
    /// Node with the namespace or device. Default: the node in the context.
    #[arg(long, alias = "machine", value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Arguments of `photon net unplug`.
#[derive(Debug, Args)]
pub(super) struct Unplug {
    /// Port name or ID.
    port: String,
    #[command(flatten)]
    wait: Wait,
}

/// Derives a new port's name from its namespace or device. Returns `None` if that has no name.
fn default_port_name(place: &Place) -> Option<String> {
    let path = match place {
        Place::Namespace(NamespacePlace { path, .. }) => path,
        Place::Tap(TapPlace { device, .. }) => device,
    };
    path.rsplit('/').next().filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Attaches a port and checks its status. Fails with [`NotApplied`] if the port does not work on every node.
pub(super) async fn plug(args: Plug, session: &Session) -> Result<()> {
    let Plug {
        port: existing_port,
        new,
        name: explicit_name,
        groups,
        namespace,
        tap,
        interface,
        user,
        node,
        wait,
    } = args;
    let place = match namespace {
        Some(path) => Place::Namespace(NamespacePlace { path, interface: interface.unwrap_or_default() }),
        None => Place::Tap(TapPlace { device: tap.unwrap_or_default(), user: user.unwrap_or_default() }),
    };
    let name = explicit_name.or_else(|| default_port_name(&place));
    let binding = Some(Binding { machine: node.unwrap_or_default(), place: Some(place) });
    let attached_port = match new {
        Some(network) => {
            let spec = PortSpec { name, security_groups: parse::texts(groups), ..PortSpec::default() };
            port::create(&network, spec, binding, session).await?
        }
        None => {
            let port = existing_port.unwrap_or_default();
            let request = PlugPortRequest { project: session.project(), port: port.clone(), binding };
            session.announce("Ports/PlugPort", &request).await;
            let response = session.client.ports().plug_port(session.request(request)).await;
            check_response(response, || format!("port {port} was not attached"))?
        }
    };
    session.wait_until_applied(attached_port.version, &wait).await?;
    if wait.no_wait {
        return port::print(attached_port, session).await;
    }
    let status = show::fetch_port_details(&attached_port.id, session).await?;
    session.output.row(&status.port)?;
    let problem = status.failure_message();
    problem.map_or(Ok(()), |reason| Err(NotApplied(format!("the port is attached, but {reason}")).into()))
}

/// Detaches a port.
pub(super) async fn unplug(Unplug { port, wait }: Unplug, session: &Session) -> Result<()> {
    let request = UnplugPortRequest { project: session.project(), port: port.clone() };
    session.announce("Ports/UnplugPort", &request).await;
    let response = session.client.ports().unplug_port(session.request(request)).await;
    let response = check_response(response, || format!("port {port} was not unplugged"))?;
    session.wait_until_applied(response.version, &wait).await?;
    Ok(report(&format!("unplugged {port}"))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        plug: Plug,
    }

    #[test]
    fn plug_requires_one_port_and_one_target() {
        let parse = |line: &str| TestCli::try_parse_from(["plug"].into_iter().chain(line.split(' ')));
        for line in [
            "web-1 --namespace web --interface eth1 --node host-1",
            "web-1 --tap tap0 --user 1000",
            "--new shop --namespace web --group web",
        ] {
            assert!(parse(line).is_ok(), "{line}");
        }
        for invalid in [
            "web-1",
            "--namespace web",
            "web-1 --new shop --namespace web",
            "web-1 --namespace web --tap tap0",
            "web-1 --namespace web --user 1000",
            "web-1 --tap tap0 --interface eth1",
            "web-1 --namespace web --group web",
        ] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn new_port_is_named_after_target() {
        let namespace = |path: &str| NamespacePlace { path: path.to_owned(), interface: String::new() };
        assert_eq!(default_port_name(&Place::Namespace(namespace("/run/netns/web"))).as_deref(), Some("web"));
        assert_eq!(default_port_name(&Place::Tap(TapPlace::default())), None);
    }
}
