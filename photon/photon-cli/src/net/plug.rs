//! `photon net plug` and `photon net unplug`: who a port is given to.

use anyhow::Result;
use clap::{ArgGroup, Args};
use prismnet_proto::v1::{
    Binding, NamespacePlace, PlugPortRequest, PortSpec, TapPlace, UnplugPortRequest, binding::Place,
};

use super::{Session, Unserved, answer, change::Wait, parse, port, show};
use crate::outcome::report;

/// Who gets a port.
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
    /// TAP device to attach to, for a virtual machine to open. With an empty string, PrismNET chooses the name.
    #[arg(long, value_name = "DEVICE", group = "place")]
    tap: Option<String>,
    /// Interface name inside the namespace. Default: eth0.
    #[arg(long, value_name = "NAME", conflicts_with = "tap")]
    interface: Option<String>,
    /// UID allowed to open the device. Default: 0 (root).
    #[arg(long, value_name = "UID", conflicts_with = "namespace")]
    user: Option<u32>,
    /// Node with the namespace or device. Default: the node in the context.
    #[arg(long, value_name = "NAME")]
    machine: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Which port is taken back.
#[derive(Debug, Args)]
pub(super) struct Unplug {
    /// Port name or ID.
    port: String,
    #[command(flatten)]
    wait: Wait,
}

/// What a port is called that is created for a namespace or a device; nothing, if that has no name itself.
fn name(place: &Place) -> Option<String> {
    let path = match place {
        Place::Namespace(NamespacePlace { path, .. }) => path,
        Place::Tap(TapPlace { device, .. }) => device,
    };
    path.rsplit('/').next().filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Gives a port to somebody, and makes sure that it works.
///
/// # Errors
/// The call's status, or [`Unserved`] when it does not work everywhere.
pub(super) async fn plug(wanted: Plug, session: &Session) -> Result<()> {
    let Plug { port: named, new, name: typed, groups, namespace, tap, interface, user, machine, wait } =
        wanted;
    let place = match namespace {
        Some(path) => Place::Namespace(NamespacePlace { path, interface: interface.unwrap_or_default() }),
        None => Place::Tap(TapPlace { device: tap.unwrap_or_default(), user: user.unwrap_or_default() }),
    };
    let name = typed.or_else(|| name(&place));
    let binding = Some(Binding { machine: machine.unwrap_or_default(), place: Some(place) });
    let plugged = match new {
        Some(network) => {
            let spec = PortSpec { name, security_groups: parse::texts(groups), ..PortSpec::default() };
            port::create(&network, spec, binding, session).await?
        }
        None => {
            let port = named.unwrap_or_default();
            let request = PlugPortRequest { project: session.project(), port: port.clone(), binding };
            let plugged = session.client.ports().plug_port(session.request(request)).await;
            answer(plugged, || format!("port {port} was not plugged in"))?
        }
    };
    session.until_served(plugged.version, &wait).await?;
    if wait.no_wait {
        return port::print(plugged, session).await;
    }
    let shown = show::status_of(&plugged.id, session).await?;
    session.output.row(&shown.port)?;
    let complaint = shown.complaint();
    complaint.map_or(Ok(()), |why| Err(Unserved(format!("the port is plugged in, but {why}")).into()))
}

/// Takes a port from whoever has it.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn unplug(Unplug { port, wait }: Unplug, session: &Session) -> Result<()> {
    let request = UnplugPortRequest { project: session.project(), port: port.clone() };
    let unplugged = session.client.ports().unplug_port(session.request(request)).await;
    let unplugged = answer(unplugged, || format!("port {port} was not unplugged"))?;
    session.until_served(unplugged.version, &wait).await?;
    Ok(report(&format!("unplugged {port}"))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        plug: Plug,
    }

    #[test]
    fn port_is_given_to_one_place() {
        let parse = |words: &str| Typed::try_parse_from(["plug"].into_iter().chain(words.split(' ')));
        for words in [
            "web-1 --namespace web --interface eth1 --machine host-1",
            "web-1 --tap tap0 --user 1000",
            "--new shop --namespace web --group web",
        ] {
            assert!(parse(words).is_ok(), "{words}");
        }
        for wrong in [
            "web-1",
            "--namespace web",
            "web-1 --new shop --namespace web",
            "web-1 --namespace web --tap tap0",
            "web-1 --namespace web --user 1000",
            "web-1 --tap tap0 --interface eth1",
            "web-1 --namespace web --group web",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn new_port_is_called_like_who_gets_it() {
        let namespace = |path: &str| NamespacePlace { path: path.to_owned(), interface: String::new() };
        assert_eq!(name(&Place::Namespace(namespace("/run/netns/web"))).as_deref(), Some("web"));
        assert_eq!(name(&Place::Tap(TapPlace::default())), None);
    }
}
