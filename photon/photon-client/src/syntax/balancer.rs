//! The pools and listeners that a load balancer's ports stand for.

use clap::ValueEnum;
use fiberlb_proto::v1::{self, ListenerSpec, PoolSpec};

use super::port::{Port, Protocol};

/// The description that marks a certificate for deletion with its last site.
pub const SITE_CERTIFICATE: &str = "created with a site";

/// Backend protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum BackendProtocol {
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
    pub fn to_proto(choice: Option<Self>) -> i32 {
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

/// Returns the name of the UDP pool of a load balancer that also has non-UDP ports.
fn udp_pool_name(name: &str) -> String {
    format!("{name}-udp")
}

/// Builds the listener for one of a new load balancer's ports.
pub fn listener_spec(port: Port, name: &str, ports: &[Port]) -> ListenerSpec {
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
pub fn pool_specs(pool: PoolSpec, choice: Option<BackendProtocol>, ports: &[Port]) -> Vec<PoolSpec> {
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
    use super::{super::port::port, *};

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
