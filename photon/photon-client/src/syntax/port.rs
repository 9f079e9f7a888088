//! Parses ports and addresses.

use std::{
    fmt::{self, Display},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use clap::ValueEnum;
use fiberlb_proto::v1::ListenerProtocol;

use crate::failure::Misuse;

/// This port defaults to plain HTTP even if the load balancer has a certificate.
const HTTP_PORT: u16 = 80;

/// Listener protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// Plaintext HTTP.
    Http,
    /// HTTP with TLS termination. Members receive plaintext.
    Https,
    /// TCP passthrough.
    Tcp,
    /// UDP datagrams.
    Udp,
    /// Serve the load balancer's Prometheus metrics over HTTP at /metrics.
    Prometheus,
}

impl Protocol {
    /// Returns the protobuf value. `None` maps to `Unspecified`, which leaves the setting unchanged.
    pub fn to_proto(choice: Option<Self>) -> i32 {
        let protocol = match choice {
            None => ListenerProtocol::Unspecified,
            Some(Self::Http) => ListenerProtocol::Http,
            Some(Self::Https) => ListenerProtocol::TerminatedHttps,
            Some(Self::Tcp) => ListenerProtocol::Tcp,
            Some(Self::Udp) => ListenerProtocol::Udp,
            Some(Self::Prometheus) => ListenerProtocol::Prometheus,
        };
        protocol.into()
    }
}

/// A listener port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Port {
    /// The port number.
    pub number: u16,
    /// The protocol, if one was specified.
    pub protocol: Option<Protocol>,
}

impl Port {
    /// Returns the protocol of a listener on this port, whose load balancer may have a certificate.
    pub fn protocol_or_default(self, has_certificate: bool) -> Protocol {
        let is_secure = has_certificate && self.number != HTTP_PORT;
        self.protocol.unwrap_or(if is_secure { Protocol::Https } else { Protocol::Http })
    }

    /// Whether the port takes datagrams.
    pub fn is_udp(self) -> bool {
        self.protocol == Some(Protocol::Udp)
    }

    /// Returns the default name of a listener on this port, e.g. `web-80` or `dns-53-udp`.
    pub fn listener_name(self, balancer: &str) -> String {
        format!("{balancer}-{}{}", self.number, if self.is_udp() { "-udp" } else { "" })
    }
}

/// Only UDP gets a suffix, so that the duplicate check distinguishes TCP and UDP ports with the same number.
impl Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, if self.is_udp() { "/udp" } else { "" })
    }
}

/// Parses a port with an optional protocol: `80`, `80/http`, `443/https`, `5432/tcp` or `53/udp`.
pub fn port(text: &str) -> Result<Port, String> {
    let (number, protocol) = match text.split_once('/') {
        None => (text, None),
        Some((number, suffix)) => match Protocol::from_str(suffix, true) {
            Ok(protocol) => (number, Some(protocol)),
            Err(_) => {
                let accepted = "expected PORT/http, PORT/https, PORT/tcp or PORT/udp";
                return Err(format!("{accepted}; {suffix:?} is not supported"));
            }
        },
    };
    if number.contains(':') {
        return Err(
            "expected only a port, such as 80; set the address with `photon lb create --address`".to_owned()
        );
    }
    let number = number.parse().ok().filter(|number| *number > 0);
    let number =
        number.ok_or_else(|| "expected a port from 1 to 65535, such as 80 or 443/https".to_owned())?;
    Ok(Port { number, protocol })
}

/// Parses a member's `IP:PORT`.
pub fn member(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().ok().filter(|address: &SocketAddr| address.port() > 0).ok_or_else(|| address_error(text))
}

/// Whether `text` has the form of a host name, and not of an address.
pub fn is_host_name(text: &str) -> bool {
    text.contains(char::is_alphabetic)
        && text.chars().all(|character| character.is_alphanumeric() || "-_.".contains(character))
}

/// Returns the most specific error message for an invalid member address.
fn address_error(text: &str) -> &'static str {
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);

    if text.parse::<Ipv4Addr>().is_ok() {
        "the port is missing; expected an IP address and a port, such as 10.0.0.5:8080"
    } else if text.parse::<Ipv6Addr>().is_ok() {
        "an IPv6 address needs brackets and a port, such as [fd00::5]:8080"
    } else if is_host_name(host) {
        "a host name is not supported here; expected an IP address and a port, such as 127.0.0.1:8080"
    } else {
        "expected an IP address and a port from 1 to 65535, such as 10.0.0.5:8080 or [fd00::5]:8080"
    }
}

/// Fails with a usage error that names the first duplicate value.
pub fn ensure_unique<T: PartialEq + Display>(values: &[T]) -> Result<(), Misuse> {
    let duplicate = values.iter().enumerate().find(|(index, value)| values[..*index].contains(value));
    duplicate.map_or(Ok(()), |(_, value)| Err(Misuse(format!("{value} is given twice; nothing was changed"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_accepts_optional_protocol() {
        for (text, number, protocol) in [
            ("80", 80, None),
            ("8080/http", 8080, Some(Protocol::Http)),
            ("443/HTTPS", 443, Some(Protocol::Https)),
            ("5432/tcp", 5432, Some(Protocol::Tcp)),
            ("53/udp", 53, Some(Protocol::Udp)),
        ] {
            assert_eq!(port(text), Ok(Port { number, protocol }));
        }
        for invalid in ["", "0", "70000", "80/", "80/sctp", "http", "/http", "*:80", "10.0.0.5:80"] {
            assert!(port(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn member_requires_ip_and_port() {
        assert!(member("10.0.0.5:8080").is_ok() && member("[FD00::5]:8080").is_ok());
        for (invalid, expected) in [
            ("10.0.0.5", "the port is missing"),
            ("fd00::5", "brackets"),
            ("fd00::5:8080", "brackets"),
            ("localhost:8080", "a host name is not supported here"),
            ("web1", "a host name is not supported here"),
            ("10.0.0.5:0", "from 1 to 65535"),
            ("10.0.0.5:70000", "from 1 to 65535"),
            ("http://10.0.0.5:8080", "expected an IP address"),
            ("", "expected an IP address"),
        ] {
            assert!(member(invalid).unwrap_err().contains(expected), "{invalid}");
        }
    }

    #[test]
    fn duplicates_are_rejected() {
        assert!(ensure_unique(&[80, 8080]).is_ok());
        let render = |texts: [&str; 2]| texts.map(|text| port(text).unwrap().to_string());
        assert!(
            ensure_unique(&render(["53/udp", "53/tcp"])).is_ok()
                && ensure_unique(&render(["80", "80/http"])).is_err()
        );
        assert_eq!(
            ensure_unique(&[80, 8080, 80]).unwrap_err().to_string(),
            "80 is given twice; nothing was changed"
        );
    }
}
