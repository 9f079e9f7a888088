//! Options for TCP and UDP listeners and the PROXY protocol.

use clap::{Args, ValueEnum};
use fiberlb_proto::v1::{self, Cidrs, ListenerSpec, PoolSpec};

use super::{https::Protocol, parse::Port};

/// Backend protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Speech {
    /// HTTP/1.1.
    Http,
    /// HTTP/2, as used by gRPC servers.
    H2,
    /// Any TCP protocol.
    Tcp,
    /// UDP datagrams.
    Udp,
}

impl Speech {
    /// What the API has for it; without one, it is HTTP.
    pub(super) fn number(wanted: Option<Self>) -> i32 {
        let protocol = match wanted {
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

/// How members are told who the client is.
#[derive(Debug, Args)]
pub(super) struct Introduction {
    /// Send a PROXY protocol header on each member connection. Members must expect it. Default: none.
    #[arg(long, value_enum, ignore_case = true, value_name = "VERSION")]
    proxy_protocol: Option<Version>,
}

impl Introduction {
    /// What the API has for it; without one, it stays as it is.
    pub(super) fn number(&self) -> i32 {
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
    /// What the API has for it; without one, it stays as it is.
    pub(super) fn number(wanted: Option<Self>) -> i32 {
        let path = match wanted {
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
    /// Expect a PROXY protocol header on connections from this CIDR, e.g. 10.0.0.0/8. Repeatable; an empty string clears the list.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    proxy_protocol_from: Vec<String>,
}

impl Proxies {
    /// What was given, if anything was.
    pub(super) fn cidrs(self) -> Option<Cidrs> {
        let is_given = !self.proxy_protocol_from.is_empty();
        let cidrs = self.proxy_protocol_from.into_iter().filter(|cidr| !cidr.is_empty());
        is_given.then(|| Cidrs { cidrs: cidrs.collect() })
    }
}

/// What the members for datagrams are called where there are others as well.
fn beside(name: &str) -> String {
    format!("{name}-udp")
}

/// The listener at one of the ports of a new load balancer.
pub(super) fn listener(port: Port, name: &str, ports: &[Port]) -> ListenerSpec {
    let is_beside = port.is_udp() && ports.iter().any(|port| !port.is_udp());
    ListenerSpec {
        name: Some(port.listener(name)),
        protocol_port: Some(port.number.into()),
        default_pool: Some(if is_beside { beside(name) } else { name.to_owned() }),
        ..ListenerSpec::default()
    }
}

/// The pools of a new load balancer: the same members are in one for connections, and in one for datagrams, as far as the ports need both.
/// `wanted` is what members speak that do not get datagrams alone; without it, that follows from the ports.
pub(super) fn pools(pool: PoolSpec, wanted: Option<Speech>, ports: &[Port]) -> Vec<PoolSpec> {
    let (datagrams, streams): (Vec<Port>, Vec<Port>) = ports.iter().copied().partition(|port| port.is_udp());
    let is_tcp = streams.iter().all(|port| port.protocol == Some(Protocol::Tcp));
    let speech = wanted.unwrap_or(if is_tcp { Speech::Tcp } else { Speech::Http });
    let of = |speech, pool| PoolSpec { protocol: Speech::number(Some(speech)), ..pool };
    if streams.is_empty() {
        return vec![of(wanted.unwrap_or(Speech::Udp), pool)];
    }
    if datagrams.is_empty() {
        return vec![of(speech, pool)];
    }
    let name = pool.name.as_deref().map(beside);
    let proxy_protocol = v1::ProxyProtocol::Unspecified.into();
    let other = PoolSpec { name, proxy_protocol, tls: None, ..pool.clone() };
    vec![of(speech, pool), of(Speech::Udp, other)]
}

#[cfg(test)]
mod tests {
    use super::{super::parse::port, *};

    #[test]
    fn each_port_has_a_pool_that_speaks_as_its_clients_do() {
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
            let listeners: Vec<_> = ports.iter().map(|port| listener(*port, "web", &ports)).collect();
            let pool = PoolSpec { name: Some("web".to_owned()), ..PoolSpec::default() };
            let made = pools(pool, None, &ports).into_iter().map(|pool| {
                let own = listeners.iter().filter(|listener| listener.default_pool == pool.name);
                let own: Vec<&str> = own.filter_map(|listener| listener.name.as_deref()).collect();
                (pool.name.clone().unwrap(), pool.protocol(), own.join(" "))
            });
            let expected =
                expected.iter().map(|(name, speaks, own)| ((*name).to_owned(), *speaks, (*own).to_owned()));
            assert_eq!(made.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }
}
