//! Options for TCP and UDP listeners and the PROXY protocol.

use clap::{Args, ValueEnum};
use fiberlb_proto::v1::{self, Cidrs, ListenerSpec, PoolSpec};

use super::{https::Protocol, parse::Port};

/// Backend protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum BackendProtocol {
    /// HTTP/1.1.
    Http,
    /// HTTP/2, as used by gRPC servers.
    H2,
    /// Any TCP protocol.
    Tcp,
    /// UDP datagrams.
    Udp,
}

impl BackendProtocol {
    /// Returns the protobuf value. `None` maps to `Unspecified`, which means HTTP.
    pub(super) fn to_proto(choice: Option<Self>) -> i32 {
        let protocol = match choice {
            None => v1::PoolProtocol::Unspecified,
            Some(Self::Http) => v1::PoolProtocol::Http,
            Some(Self::H2) => v1::PoolProtocol::H2,
            Some(Self::Tcp) => v1::PoolProtocol::Tcp,
            Some(Self::Udp) => v1::PoolProtocol::Udp,
        };
        protocol.into()
    }
}

/// Versions of the PROXY protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Version {
    /// No PROXY header.
    None,
    /// Text header.
    V1,
    /// Binary header.
    V2,
}

/// The PROXY protocol option, which passes the client's address to members.
#[derive(Debug, Args)]
pub(super) struct ProxyProtocolArgs {
    /// Send a PROXY protocol header on each member connection. Members must expect it. Default: none.
    #[arg(long, value_enum, ignore_case = true, value_name = "VERSION")]
    proxy_protocol: Option<Version>,
}

impl ProxyProtocolArgs {
    /// Returns the protobuf value. An omitted option maps to `Unspecified`, which leaves the setting
    /// unchanged.
    pub(super) fn to_proto(&self) -> i32 {
        let version = match self.proxy_protocol {
            None => v1::ProxyProtocol::Unspecified,
            Some(Version::None) => v1::ProxyProtocol::None,
            Some(Version::V1) => v1::ProxyProtocol::V1,
            Some(Version::V2) => v1::ProxyProtocol::V2,
        };
        version.into()
    }
}

/// How the kernel balances packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum KernelPath {
    /// No kernel balancing.
    None,
    /// Translate addresses and ports.
    Nat,
    /// Direct server return.
    Direct,
}

impl KernelPath {
    /// Returns the protobuf value. `None` maps to `Unspecified`, which leaves the setting unchanged.
    pub(super) fn to_proto(choice: Option<Self>) -> i32 {
        let path = match choice {
            None => v1::KernelPath::Unspecified,
            Some(Self::None) => v1::KernelPath::None,
            Some(Self::Nat) => v1::KernelPath::Nat,
            Some(Self::Direct) => v1::KernelPath::Direct,
        };
        path.into()
    }
}

/// A listener's trusted proxies.
#[derive(Debug, Args)]
pub(super) struct Proxies {
    /// Expect a PROXY protocol header on connections from this CIDR, e.g. 10.0.0.0/8. Repeatable; an empty
    /// string clears the list.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    proxy_protocol_from: Vec<String>,
}

impl Proxies {
    /// Returns the CIDRs, or `None` if the option was omitted.
    pub(super) fn cidrs(self) -> Option<Cidrs> {
        let is_given = !self.proxy_protocol_from.is_empty();
        let cidrs = self.proxy_protocol_from.into_iter().filter(|cidr| !cidr.is_empty());
        is_given.then(|| Cidrs { cidrs: cidrs.collect() })
    }
}

/// Returns the name of the UDP pool of a load balancer that also has non-UDP ports.
fn udp_pool_name(name: &str) -> String {
    format!("{name}-udp")
}

/// Builds the listener for one of a new load balancer's ports.
pub(crate) fn listener_spec(port: Port, name: &str, ports: &[Port]) -> ListenerSpec {
    let needs_udp_pool = port.is_udp() && ports.iter().any(|port| !port.is_udp());
    ListenerSpec {
        name: Some(port.listener_name(name)),
        protocol_port: Some(port.number.into()),
        default_pool: Some(if needs_udp_pool { udp_pool_name(name) } else { name.to_owned() }),
        ..ListenerSpec::default()
    }
}

/// Builds a new load balancer's pools. A mix of UDP and other ports needs two pools with the same members.
/// `choice` sets the protocol of the first pool, and defaults to one that suits the ports.
pub(crate) fn pool_specs(pool: PoolSpec, choice: Option<BackendProtocol>, ports: &[Port]) -> Vec<PoolSpec> {
    let (udp_ports, stream_ports): (Vec<Port>, Vec<Port>) =
        ports.iter().copied().partition(|port| port.is_udp());
    let is_tcp = stream_ports.iter().all(|port| port.protocol == Some(Protocol::Tcp));
    let protocol = choice.unwrap_or(if is_tcp { BackendProtocol::Tcp } else { BackendProtocol::Http });
    let with_protocol =
        |protocol, pool| PoolSpec { protocol: BackendProtocol::to_proto(Some(protocol)), ..pool };
    if stream_ports.is_empty() {
        return vec![with_protocol(choice.unwrap_or(BackendProtocol::Udp), pool)];
    }
    if udp_ports.is_empty() {
        return vec![with_protocol(protocol, pool)];
    }
    let name = pool.name.as_deref().map(udp_pool_name);
    let proxy_protocol = v1::ProxyProtocol::Unspecified.into();
    let udp_pool = PoolSpec { name, proxy_protocol, tls: None, ..pool.clone() };
    vec![with_protocol(protocol, pool), with_protocol(BackendProtocol::Udp, udp_pool)]
}

#[cfg(test)]
mod tests {
    use super::{super::parse::port, *};

    #[test]
    fn pool_protocols_follow_listener_ports() {
        for (ports, expected) in [
            (&["80", "8080/http"][..], &[("web", v1::PoolProtocol::Http, "web-80 web-8080")][..]),
            (&["5432/tcp"], &[("web", v1::PoolProtocol::Tcp, "web-5432")]),
            (&["80", "5432/tcp"], &[("web", v1::PoolProtocol::Http, "web-80 web-5432")]),
            (&["53/udp"], &[("web", v1::PoolProtocol::Udp, "web-53-udp")]),
            (
                &["53/udp", "53/tcp"],
                &[("web", v1::PoolProtocol::Tcp, "web-53"), ("web-udp", v1::PoolProtocol::Udp, "web-53-udp")],
            ),
        ] {
            let ports: Vec<Port> = ports.iter().map(|text| port(text).unwrap()).collect();
            let listeners: Vec<_> = ports.iter().map(|port| listener_spec(*port, "web", &ports)).collect();
            let pool = PoolSpec { name: Some("web".to_owned()), ..PoolSpec::default() };
            let actual = pool_specs(pool, None, &ports).into_iter().map(|pool| {
                let pool_listeners = listeners.iter().filter(|listener| listener.default_pool == pool.name);
                let pool_listeners: Vec<&str> =
                    pool_listeners.filter_map(|listener| listener.name.as_deref()).collect();
                (pool.name.clone().unwrap(), pool.protocol(), pool_listeners.join(" "))
            });
            let expected = expected.iter().map(|(name, protocol, pool_listeners)| {
                ((*name).to_owned(), *protocol, (*pool_listeners).to_owned())
            });
            assert_eq!(actual.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }
}
